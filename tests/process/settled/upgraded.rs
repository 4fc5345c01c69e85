//! Tests that directories of ff60e78, which had no dense files, settle and compact.

use super::stream::{COMPACTED, Client, SEGMENT, Stream};
use super::{PATIENCE, assert_whole};
use crate::broker::Broker;
use crate::disk::segments;
use crate::nodes::bootstrap_of;
use crate::program::hutong;
use crate::released::{check, lone_node_of_ff60e78, three_nodes_of_ff60e78};
use crate::waiting::wait_until;

/// `groups` are the Raft groups that take new partitions.
fn settle_and_compact(nodes: &mut [Broker], groups: [u32; 2], expected: &str) {
    let all = bootstrap_of(nodes);
    let client = &mut Client::new(&all);
    let keyed = Stream::keyed(client, "keyed", &[]);
    keyed.send(client, 100);
    // New partitions go to one group after the other, so each journal is filled.
    let plain = ["first", "second"].map(|name| Stream::plain(client, name, &[]));
    plain.iter().for_each(|stream| stream.send(client, 2 * SEGMENT));
    let settings = COMPACTED.map(|(name, value)| format!("--config={name}={value}"));
    let mut alter = vec!["topic", "alter", "keyed", "--execute", "--bootstrap", &all];
    alter.extend(settings.iter().map(String::as_str));
    hutong(&alter).ok();
    for node in nodes.iter() {
        let is_trimmed =
            |group| segments(&node.data_dir(), group).first().is_some_and(|it| *it > 0);
        wait_until("the journals are trimmed", PATIENCE, || groups.into_iter().all(is_trimmed));
    }
    keyed.wait_until_compacted(client);
    for node in nodes {
        node.kill();
        assert_whole(node);
        node.restart();
    }
    check(&all, expected);
    plain.iter().chain([&keyed]).for_each(|stream| stream.check(client));
}

#[test]
fn a_lone_node_of_ff60e78_settles_and_compacts() {
    let node = lone_node_of_ff60e78(1, &["--journal-bytes", "32MiB"]);
    settle_and_compact(&mut [node], [0, 1], "ff60e78/lone.json.gz");
}

#[test]
#[ignore = "it fills six journals"]
fn three_nodes_of_ff60e78_settle_and_compact() {
    let mut nodes = three_nodes_of_ff60e78(&["--journal-bytes", "32MiB"]);
    settle_and_compact(&mut nodes.all, [1, 2], "ff60e78/three.json.gz");
}
