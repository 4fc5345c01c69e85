//! Tests that no id names two schemas after the restore of a cluster or of the topic, and that a
//! node misses no deletion while it is away.

use std::path::Path;

use nix::sys::signal::Signal;
use serde_json::json;

use super::caller::Caller;
use super::with_registry;
use crate::broker::{Broker, Scratch};
use crate::nodes::Nodes;
use crate::program::{ask, hutong};
use crate::waiting::{LONG_PATIENCE, PATIENCE, wait_for, wait_until};

/// So many registrations may be lost.
const SKIPPED: u32 = 10_000;

fn numbered(node: &Broker, number: u32) -> u32 {
    let schema = json!({ "type": "fixed", "name": "F", "size": number }).to_string();
    Caller::at(node).register(&format!("s{number}"), &schema)
}

fn status_of(node: &Broker, id: u32) -> u16 {
    Caller::at(node).get(&format!("/schemas/ids/{id}")).status
}

fn back_up(node: &Broker, place: &Path) {
    ask(&node.address(), &format!("cluster backup {}", place.display())).ok();
}

/// Puts a restored data directory in the place of the node's own.
fn restore(node: &mut Broker, place: &Path) {
    node.kill();
    node.lose_disk(Scratch::new());
    let from = place.to_str().unwrap();
    let to = node.data_dir();
    hutong(&["cluster", "restore", from, to.to_str().unwrap()]).ok();
    node.restart();
}

/// Checks a node that has the first schema, and has lost the second.
#[track_caller]
fn assert_skips(node: &Broker) {
    let next = numbered(node, 3);
    assert!(next > SKIPPED + 1, "{next}");
    assert_eq!((numbered(node, 1), numbered(node, 4)), (1, next + 1));
    assert_eq!(status_of(node, 2), 404);
}

#[test]
fn a_restored_cluster_skips_ids_even_if_its_backup_had_none() {
    let mut node = Broker::small(1, &with_registry(""));
    let dir = Scratch::new();
    let [empty, with_one] = ["empty", "one"].map(|name| dir.path.join(name));
    back_up(&node, &empty);
    assert_eq!(numbered(&node, 1), 1);
    back_up(&node, &with_one);
    node.kill_and_restart();
    assert_eq!(numbered(&node, 2), 2);
    restore(&mut node, &with_one);
    assert_skips(&node);
    restore(&mut node, &empty);
    assert!(numbered(&node, 5) > SKIPPED);
}

#[test]
fn a_restored_topic_skips_ids_and_replaces_what_the_node_had() {
    let node = Broker::small(1, &with_registry(""));
    let dir = Scratch::new();
    let place = dir.path.join("backups");
    let at = node.address();
    assert_eq!(numbered(&node, 1), 1);
    back_up(&node, &place);
    assert_eq!(numbered(&node, 2), 2);
    ask(&at, "topic delete _schemas").expect(1, "hutong.registry=false");
    ask(&at, "topic alter _schemas --config hutong.registry=false").ok();
    ask(&at, "topic delete _schemas").ok();
    ask(&at, &format!("topic restore {} _schemas", place.display())).ok();
    assert_skips(&node);
}

#[test]
fn a_topic_that_is_restored_beside_another_registry_gets_a_warning() {
    let [node, other] = [(); 2].map(|()| Broker::small(1, &with_registry("")));
    let dir = Scratch::new();
    let place = dir.path.join("backups");
    assert_eq!((numbered(&node, 1), numbered(&other, 2)), (1, 1));
    ask(&node.address(), "topic create t").ok();
    back_up(&node, &place);
    let line = format!("topic restore {} t --as copy", place.display());
    let warns = |at: &Broker| {
        let ran = ask(&at.address(), &line);
        assert!(ran.is_ok(), "{}", ran.err);
        ran.err.contains("another topic _schemas")
    };
    assert_eq!((warns(&node), warns(&other)), (false, true));
}

#[test]
#[ignore = "it waits for two rounds of compaction"]
fn a_node_that_has_missed_a_tombstone_reads_the_topic_again() {
    let nodes = Nodes::start(3, &with_registry(""));
    let settings = "-c cleanup.policy=compact -c hutong.registry=true -c delete.retention.ms=0 -c \
                    max.compaction.lag.ms=1000";
    let line = format!("topic create _schemas --replication-factor 1 {settings}");
    ask(&nodes.bootstrap(), &line).ok();
    let leads = |node: &Broker| node.client().fetch("_schemas", 0, 0).0 == 0;
    let holder = wait_for("a leader", PATIENCE, || nodes.all.iter().position(leads));
    let away = &nodes.all[(holder + 1) % 3];
    let holder = &nodes.all[holder];
    let id = numbered(away, 1);
    away.signal(Signal::SIGSTOP);
    Caller::at(holder).delete("/subjects/s1").ok();
    Caller::at(holder).delete("/subjects/s1?permanent=true").ok();
    let kept = numbered(holder, 2);
    wait_until("the tombstone is gone", LONG_PATIENCE, || {
        let (_, _, _, batches) = holder.client().fetch("_schemas", 0, 0);
        !String::from_utf8_lossy(&batches).contains(r#""subject":"s1""#)
    });
    away.signal(Signal::SIGCONT);
    assert_eq!(Caller::at(away).get("/subjects?deleted=true").ok(), json!(["s2"]));
    assert_eq!([id, kept].map(|id| status_of(away, id)), [404, 200]);
}
