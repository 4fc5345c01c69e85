//! Tests that no id names two schemas, and that none is lost, whatever happens to the nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::caller::Caller;
use super::{record, with_registry};
use crate::broker::{Broker, Scratch};
use crate::console::run;
use crate::full_disk::{SmallDisk, fill};
use crate::nodes::Nodes;
use crate::program::ask;
use crate::waiting::{Background, LONG_PATIENCE, wait_for, wait_until};

/// What the nodes have acknowledged.
#[derive(Default)]
struct Ledger {
    /// The port of each node. It changes with a restart.
    callers: Vec<Caller>,
    schemas: BTreeMap<u32, String>,
    /// The ids whose deletion was asked for.
    deleted: Vec<u32>,
    /// How many registrations each node has acknowledged.
    counts: [usize; 3],
}

/// Registers new schemas at one node, and deletes every third one for good. The next node must
/// know each at once.
fn register_at(node: usize, ledger: &Mutex<Ledger>, goes_on: &dyn Fn() -> bool) {
    let send = |node: usize, line: &str, body: &Value| {
        let caller = ledger.lock().unwrap().callers[node % 3].clone();
        caller.try_send(line, body).filter(|reply| reply.status < 500)
    };
    for number in (0..).take_while(|_| goes_on()) {
        let name = format!("n{node}_{number}");
        let schema = record(&name, &[]);
        let line = format!("POST /subjects/{name}/versions");
        let Some(reply) = send(node, &line, &json!({ "schema": schema })) else {
            std::thread::sleep(std::time::Duration::from_millis(20));
            continue;
        };
        let id = reply.ok()["id"].as_u64().unwrap() as u32;
        if let Some(reply) = send(node + 1, &format!("GET /schemas/ids/{id}"), &Value::Null) {
            assert_eq!(reply.ok()["schema"], schema);
        }
        let mut noted = ledger.lock().unwrap();
        assert_eq!(noted.schemas.insert(id, schema), None, "the id {id} is given twice");
        noted.counts[node] += 1;
        if number % 3 == 0 {
            noted.deleted.push(id);
            drop(noted);
            for query in ["", "?permanent=true"] {
                send(node, &format!("DELETE /subjects/{name}{query}"), &Value::Null);
            }
        }
    }
}

#[test]
fn three_nodes_register_at_once_while_leaders_are_killed() {
    let mut nodes = Nodes::start(3, &with_registry(""));
    let bootstrap = nodes.bootstrap();
    let callers = nodes.all.iter().map(Caller::at).collect();
    let ledger = Arc::new(Mutex::new(Ledger { callers, ..Ledger::default() }));
    let writers = [0, 1, 2].map(|node| {
        let ledger = ledger.clone();
        Background::start(move |goes_on| register_at(node, &ledger, goes_on))
    });
    let all_go_on_but = |down: Option<usize>| {
        let before = ledger.lock().unwrap().counts;
        wait_until("each node registers", LONG_PATIENCE, || {
            let now = ledger.lock().unwrap().counts;
            (0..3).all(|node| Some(node) == down || now[node] >= before[node] + 5)
        });
    };
    all_go_on_but(None);
    let quickly = "--config max.compaction.lag.ms=1000 --config delete.retention.ms=1000";
    run(&bootstrap, &format!("topic alter _schemas {quickly} --execute"));
    for _ in 0..std::env::var("HUTONG_REGISTRY_KILLS").map_or(2, |kills| kills.parse().unwrap()) {
        let leader = wait_for("the topic has a leader", LONG_PATIENCE, || {
            let told: Value =
                serde_json::from_str(&ask(&bootstrap, "topic describe _schemas --json").out)
                    .ok()?;
            let broker = told[0]["partitions"][0]["leader"].as_u64()?;
            nodes
                .all
                .iter()
                .position(|node| node.said().contains(&format!("ready: node {},", broker / 1000)))
        });
        nodes.all[leader].kill();
        all_go_on_but(Some(leader));
        nodes.all[leader].restart();
        ledger.lock().unwrap().callers[leader] = Caller::at(&nodes.all[leader]);
        all_go_on_but(None);
    }
    writers.into_iter().for_each(Background::stop);

    // The highest id is deleted for good, and compaction removes all its records.
    let caller = Caller::at(&nodes.all[0]);
    let highest = caller.register("highest", "\"int\"");
    ["", "?permanent=true"]
        .iter()
        .for_each(|query| _ = caller.delete(&format!("/subjects/highest{query}")).ok());
    wait_until("the topic is compacted", LONG_PATIENCE, || {
        let read = ask(&bootstrap, "consume _schemas --from beginning --until-end");
        read.is_ok() && !read.out.contains(r#""subject":"highest""#)
    });
    nodes.all[1].kill_and_restart();
    assert!(Caller::at(&nodes.all[1]).register("next", "\"long\"") > highest);
    let ledger = ledger.lock().unwrap();
    let kept = || ledger.schemas.iter().filter(|(id, _)| !ledger.deleted.contains(id));
    for caller in nodes.all.iter().map(Caller::at) {
        let all = caller.get("/schemas").ok();
        let texts = all
            .as_array()
            .unwrap()
            .iter()
            .map(|one| (one["id"].as_u64().unwrap() as u32, &one["schema"]));
        let texts = BTreeMap::from_iter(texts);
        kept().for_each(|(id, schema)| assert_eq!(texts[id], schema));
    }

    // Without a majority, a known id is answered, and an unknown one isn't denied.
    nodes.all[1..].iter_mut().for_each(Broker::kill);
    let (id, schema) = kept().next().unwrap();
    assert_eq!(caller.text(*id), *schema);
    caller.try_send("GET /schemas/ids/99999999", &Value::Null).unwrap().expect(50002, "_schemas");
}

#[test]
fn a_full_disk_refuses_changes_and_serves_reads() {
    let Some(disk) = SmallDisk::mount() else { return };
    let flags = with_registry("--no-pin --segment-bytes 32MiB");
    let broker = Broker::start_in(Scratch::below(disk.path()), 1, &flags);
    let caller = Caller::at(&broker);
    let id = caller.register("s", "\"int\"");
    fill(&mut broker.with_topic("full", 1, &[]), 0);
    let large = json!({ "type": "fixed", "name": "F", "size": 1, "doc": "x".repeat(900_000) });
    caller.post("t", json!({ "schema": large.to_string() })).expect(50001, "");
    assert_eq!(caller.get("/subjects").ok(), json!(["s"]));
    assert_eq!(caller.register("s", "\"int\""), id);
}
