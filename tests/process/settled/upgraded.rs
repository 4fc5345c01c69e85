//! Tests that directories of ff60e78, which had no dense files, settle and compact.

use super::assert_whole;
use super::files::wait_until_trimmed;
use super::stream::{COMPACTED, Client, SEGMENT, Stream};
use crate::broker::Broker;
use crate::nodes::bootstrap_of;
use crate::program::hutong;
use crate::released::{check, lone_node_of_ff60e78, three_nodes_of_ff60e78};

fn settle_and_compact(nodes: &mut [Broker], groups: usize, expected: &str) {
    let all = bootstrap_of(nodes);
    let client = &mut Client::new(&all);
    let keyed = Stream::keyed(client, "keyed", &[]);
    keyed.send(client, 100);
    // New partitions go to one group after the other, so each journal is filled.
    let names = ["first", "second", "third"].into_iter().take(groups);
    let plain: Vec<Stream> = names.map(|name| Stream::plain(client, name, &[])).collect();
    plain.iter().for_each(|stream| stream.send(client, 2 * SEGMENT));
    let settings = COMPACTED.map(|(name, value)| format!("--config={name}={value}"));
    let mut alter = vec!["topic", "alter", "keyed", "--bootstrap", &all];
    alter.extend(settings.iter().map(String::as_str));
    hutong(&alter).ok();
    nodes.iter().for_each(|node| wait_until_trimmed(node, 1));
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
    settle_and_compact(&mut [node], 2, "ff60e78/lone.json.gz");
}

#[test]
#[ignore = "it fills nine journals"]
fn three_nodes_of_ff60e78_settle_and_compact() {
    let mut nodes = three_nodes_of_ff60e78(&["--journal-bytes", "32MiB"]);
    settle_and_compact(&mut nodes.all, 3, "ff60e78/three.json.gz");
}
