//! Tests that directories of ff60e78 settle and compact once their cluster's level has risen. Until
//! then that release must be able to start on them again.

use super::files::{dense, first_segment, wait_until_trimmed};
use super::stream::{COMPACTED, Client, SEGMENT, Stream};
use super::{PATIENCE, assert_whole, hutong};
use crate::broker::{Broker, Scratch, wait_until};
use crate::nodes::Nodes;
use crate::released::{check, unpack};

fn upgrade(nodes: &mut [Broker], groups: usize, expected: &str) {
    let all = nodes.iter().map(Broker::address).collect::<Vec<_>>().join(",");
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
    let (code, said) = hutong(&alter);
    assert!(code != 0 && said.contains("hutong cluster upgrade"), "{said}");
    check(&all, expected);
    for node in nodes.iter() {
        assert_eq!((dense(node), first_segment(node)), (vec![], 0));
    }

    let succeeds = |args: &[&str]| hutong(args).0 == 0;
    wait_until("the level rises", PATIENCE, || {
        succeeds(&["cluster", "upgrade", "--bootstrap", &all])
    });
    wait_until("the policy changes", PATIENCE, || succeeds(&alter));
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
    let dir = Scratch::new();
    unpack("ff60e78/lone.tar.zst", &dir.path.join("data"));
    let node = Broker::start_in(dir, 1, &["--no-pin", "--journal-bytes", "32MiB"]);
    upgrade(&mut [node], 2, "ff60e78/lone.json.gz");
}

#[test]
#[ignore = "it fills nine journals"]
fn three_nodes_of_ff60e78_settle_and_compact_after_their_upgrade_and_not_before() {
    let mut nodes = Nodes::start_on(3, &["--journal-bytes", "32MiB"], |number, data_dir| {
        unpack(&format!("ff60e78/node-{}.tar.zst", number + 1), data_dir);
    });
    upgrade(&mut nodes.all, 3, "ff60e78/three.json.gz");
}
