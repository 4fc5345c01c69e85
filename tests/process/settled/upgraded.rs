//! Tests that directories of ff60e78 settle and compact once their cluster's level has risen. Until
//! then that release must be able to start on them again.

use super::files::{dense, first_segment, wait_until_trimmed};
use super::stream::{COMPACTED, Client, SEGMENT, Stream};
use super::{PATIENCE, assert_whole};
use crate::broker::Broker;
use crate::nodes::bootstrap_of;
use crate::program::hutong;
use crate::released::{check, lone_node_of_ff60e78, three_nodes_of_ff60e78};
use crate::waiting::wait_until;

fn upgrade(nodes: &mut [Broker], groups: usize, expected: &str) {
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
    hutong(&alter).expect(1, "hutong cluster upgrade");
    check(&all, expected);
    for node in nodes.iter() {
        assert_eq!((dense(node), first_segment(node)), (vec![], 0));
    }

    crate::upgrade::raise_level(&all);
    wait_until("the policy changes", PATIENCE, || hutong(&alter).is_ok());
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
fn a_lone_node_of_ff60e78_settles_and_compacts_after_its_upgrade_and_not_before() {
    let node = lone_node_of_ff60e78(1, &["--journal-bytes", "32MiB"]);
    upgrade(&mut [node], 2, "ff60e78/lone.json.gz");
}

#[test]
#[ignore = "it fills nine journals"]
fn three_nodes_of_ff60e78_settle_and_compact_after_their_upgrade_and_not_before() {
    let mut nodes = three_nodes_of_ff60e78(&["--journal-bytes", "32MiB"]);
    upgrade(&mut nodes.all, 3, "ff60e78/three.json.gz");
}
