//! Tests that a node gets records from the others that they have only in dense files.

use super::files::{first_segment, wait_until_trimmed};
use super::stream::{COMPACTED, Client, SEGMENT, Stream};
use super::{PATIENCE, SMALL_JOURNAL, leave_alone};
use crate::broker::Broker;
use crate::membership::{changed, newcomer};
use crate::nodes::Nodes;
use crate::scrape::{METRICS, Scrape};
use crate::waiting::wait_until;

#[test]
fn a_node_that_was_away_gets_what_was_settled_meanwhile_and_serves_it_alone() {
    let mut nodes = Nodes::start(3, &[&SMALL_JOURNAL[..], &METRICS].concat());
    let client = &mut Client::new(&nodes.bootstrap());
    let keyed = Stream::keyed(client, "keyed", &COMPACTED);
    let plain = Stream::plain(client, "plain", &[]);
    keyed.send(client, 50);
    plain.send(client, SEGMENT);
    nodes.all[2].kill();
    keyed.send(client, 50);
    plain.send(client, 2 * SEGMENT);
    nodes.all[..2].iter().for_each(|node| wait_until_trimmed(node, 2));
    nodes.all[2].restart();
    wait_until_filled(&nodes.all[2]);
    // With another node down, what is acknowledged is on this one.
    nodes.all[0].kill();
    plain.send(client, 1);
    leave_alone(&mut nodes.all, 2);
    assert!(first_segment(&nodes.all[2]) >= 2);
    plain.check(client);
    keyed.check(client);
}

#[test]
#[ignore = "it waits for several rounds of compaction"]
fn a_new_node_gets_settled_and_compacted_records_and_serves_them_alone() {
    let mut nodes = Nodes::start(1, &SMALL_JOURNAL);
    let first = nodes.all[0].address();
    let client = &mut Client::new(&first);
    let keyed = Stream::keyed(client, "keyed", &COMPACTED);
    let plain = Stream::plain(client, "plain", &[]);
    keyed.send(client, 200);
    plain.send(client, 4 * SEGMENT);
    wait_until_trimmed(&nodes.all[0], 3);
    keyed.wait_until_compacted(client);
    let mut node = newcomer(&nodes).with_flags(&SMALL_JOURNAL);
    node.spawn();
    let second = node.address();
    nodes.all.push(node);
    changed(&first, &["add", &format!("2@{second}")]);
    // The command has said that the node has its groups, so nothing more is waited for.
    leave_alone(&mut nodes.all, 1);
    let client = &mut Client::new(&second);
    plain.check(client);
    assert_eq!(keyed.read(client, 0), keyed.lasting());
}

#[test]
#[ignore = "it waits for several rounds of compaction"]
fn what_was_deleted_while_a_node_was_away_does_not_come_back_with_it() {
    let mut nodes = Nodes::start(3, &[&SMALL_JOURNAL[..], &METRICS].concat());
    let client = &mut Client::new(&nodes.bootstrap());
    let keyed = Stream::keyed(client, "keyed", &COMPACTED);
    let plain = Stream::plain(client, "plain", &[]);
    keyed.send(client, 100);
    plain.send(client, 1);
    keyed.wait_until_compacted(client);
    nodes.all[2].kill();
    keyed.send(client, 100);
    plain.send(client, 4 * SEGMENT);
    nodes.all[..2].iter().for_each(|node| wait_until_trimmed(node, 3));
    nodes.all[2].restart();
    wait_until_filled(&nodes.all[2]);
    keyed.wait_until_compacted(client);
    leave_alone(&mut nodes.all, 2);
    keyed.wait_until_compacted(client);
}

fn wait_until_filled(node: &Broker) {
    wait_until("the node has a snapshot, and all that belongs to it", PATIENCE, || {
        node.said().contains("group 0: goes on from the snapshot")
            && Scrape::of(node).sum("hutong_group_filling", &[]) == 0.0
    });
}
