//! Tests that a status tells the truth while nodes are down.

use std::collections::BTreeMap;

use nix::sys::signal::Signal;
use serde_json::Value;

use super::caller::{Caller, values, with_http};
use crate::console::{consume, produce, run};
use crate::nodes::Nodes;
use crate::program::ask;
use crate::waiting::{LONG_PATIENCE, wait_until};

/// Whether a connection to this port has at least so many bytes that its server hasn't read.
fn has_unread(port: u16, bytes: usize) -> bool {
    let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
    sockets.lines().skip(1).any(|line| {
        let fields = Vec::from_iter(line.split_whitespace());
        let after_colon = |at: usize| usize::from_str_radix(fields[at].split_once(':')?.1, 16).ok();
        after_colon(1) == Some(port.into()) && after_colon(4) >= Some(bytes)
    })
}

#[test]
fn a_write_in_doubt_is_not_repeated_in_a_topic_that_takes_the_name() {
    let nodes = Nodes::start(3, &with_http(""));
    let all = &nodes.bootstrap();
    run(all, "topic create t -p 1");
    produce(all, "t", "old\n");
    run(all, "topic delete t");
    run(all, "topic create t -p 1 --replication-factor 1");
    produce(all, "t", "new\n");
    let told: Value = serde_json::from_str(&run(all, "topic describe t --json")).unwrap();
    let holder = told[0]["partitions"][0]["leader"].as_u64().unwrap() as usize / 1000 - 1;
    let leader = &nodes.all[holder];
    let door = &nodes.all[(holder + 1) % 3];
    let caller = Caller::at(door);
    caller.post("t/records", "first").ok();

    // The stopped leader gets the record, and can't answer.
    let value = "x".repeat(30_000);
    leader.signal(Signal::SIGSTOP);
    let reply = std::thread::scope(|scope| {
        let write = scope.spawn(|| caller.try_send("POST /topics/t/records", value.as_bytes()));
        wait_until("the record is sent", LONG_PATIENCE, || has_unread(leader.port(), value.len()));
        wait_until("the topic is back", LONG_PATIENCE, || {
            ask(&door.address(), "topic undelete t --replace --force --timeout 1");
            ask(&door.address(), "topic list --timeout 1").out.contains("t.replaced")
        });
        write.join().unwrap()
    });
    leader.signal(Signal::SIGCONT);
    reply.expect(504, "it is unknown whether the records were written");
    caller.post("t/records", "next").ok();
    assert_eq!(consume(all, "t"), "old\nnext\n");
}

#[test]
fn any_node_answers_and_no_status_lies() {
    let mut nodes = Nodes::start(3, &with_http(""));
    // With this setting, a leader that is left alone would acknowledge a Kafka client's record.
    run(&nodes.bootstrap(), "topic create t -p 3 --config hutong.acks.all=received");
    let callers = Vec::from_iter(nodes.all.iter().map(Caller::at));
    let mut statuses = BTreeMap::new();
    let mut write = |caller: &Caller, partition: usize| {
        let value = statuses.len().to_string();
        let line = format!("POST /topics/t/records?partition={partition}");
        *statuses.entry(value.clone()).or_insert(caller.try_send(&line, value.as_bytes()).status)
    };
    let mut write_through = |callers: &[Caller]| {
        for (caller, partition) in
            callers.iter().flat_map(|caller| (0..3).map(move |at| (caller, at)))
        {
            wait_until("a record is written", LONG_PATIENCE, || write(caller, partition) == 200);
        }
    };
    write_through(&callers);
    let (mut read, cursor) = callers[2].read_all("t", "");
    nodes.all[2].kill();
    write_through(&callers[..2]);

    nodes.all[1].kill();
    let alone = std::thread::scope(|scope| {
        let write = |partition| {
            let caller = &callers[0];
            let value = format!("alone {partition}");
            let line = format!("POST /topics/t/records?partition={partition}");
            scope.spawn(move || (value.clone(), caller.try_send(&line, value.as_bytes()).status))
        };
        [0, 1, 2].map(write).map(|thread| thread.join().unwrap())
    });
    assert!(alone.iter().all(|(_, status)| [503, 504].contains(status)), "{alone:?}");
    nodes.all[1].restart();
    // A record that was given up must not make the leader drop the next one as its repetition.
    write_through(&callers[..1]);

    read.extend(Caller::at(&nodes.all[1]).read_all("t", &cursor).0);
    for (value, status) in statuses.into_iter().chain(alone) {
        let times = values(&read).iter().filter(|found| **found == value).count();
        let is_true = times == usize::from(status == 200) || (status, times) == (504, 1);
        assert!(is_true, "{value} has got {status}, and is read {times} times");
    }
}
