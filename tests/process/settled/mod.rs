//! Tests records that have left the journal for dense files, and their compaction.
//!
//! All nodes have one group, whose journal is as small as it can be.

mod files;
mod stream;

mod backups;
mod compaction;
mod dead_extents;
mod kept;
mod kills;
mod limited;
mod members;
mod misplaced;
mod rot;
mod tools;
mod upgraded;

use std::time::Duration;

use serde_json::Value;

use crate::broker::Broker;
use crate::program::{Ran, hutong};

/// Work may take several rounds, and the machine may be busy.
const PATIENCE: Duration = Duration::from_secs(180);
/// The journal cache is small, too, so that consumers and other nodes read the dense files.
const SMALL_JOURNAL: [&str; 6] =
    ["--journal-bytes", "32MiB", "--groups", "1", "--journal-cache", "48MiB"];

/// Starts a node that is alone.
fn lone_node() -> Broker {
    Broker::start(1, &[&SMALL_JOURNAL[..], &["--segment-bytes", "32MiB"]].concat())
}

/// Runs a command of `hutong journal` on a node that doesn't run.
fn journal(node: &Broker, command: &str, more: &[&str]) -> Ran {
    hutong(&[&["journal", command, node.data_dir().to_str().unwrap()], more].concat())
}

/// Like `journal`. Returns the report about the first group.
fn journal_json(node: &Broker, command: &str, more: &[&str]) -> (i32, Value) {
    let ran = journal(node, command, &[more, &["--json"]].concat());
    let mut report: Value = serde_json::from_str(&ran.said()).unwrap_or_else(|_| panic!("{ran:?}"));
    (ran.code, report["groups"][0].take())
}

fn assert_whole(node: &Broker) {
    journal(node, "verify", &[]).ok();
}

/// Kills all nodes, and starts one of them as a cluster of its own. It can ask nobody for records.
fn leave_alone(nodes: &mut [Broker], last: usize) {
    nodes.iter_mut().for_each(Broker::kill);
    assert_whole(&nodes[last]);
    let dir = nodes[last].data_dir();
    hutong(&["cluster", "recover", dir.to_str().unwrap(), "--give-up-other-nodes"]).ok();
    nodes[last].restart();
}
