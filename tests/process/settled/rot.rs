//! Tests that damage in a dense file is repaired from another node, or reported and never served.

use super::files::{DenseFile, Harm, dense, wait_until_trimmed};
use super::stream::{Client, PER_BATCH, SEGMENT, Stream};
use super::{PATIENCE, SMALL_JOURNAL, assert_whole, journal, leave_alone, lone_node};
use crate::nodes::Nodes;
use crate::waiting::wait_until;

fn harm_a_lone_node(keeps: bool, harms: &[Harm]) {
    let mut node = lone_node();
    let client = &mut Client::new(&node.address());
    let plain = Stream::to_settle(client, keeps);
    plain.fill_two_segments(client);
    wait_until_trimmed(&node, 1);
    node.kill();
    assert_eq!(DenseFile::oldest(&node).directory.class.is_kept(), keeps);
    for harm in harms {
        println!("{harm:?}");
        let file = DenseFile::oldest(&node);
        let said = node.said().len();
        let lost = file.harm(*harm);
        node.restart();
        // The node may save the other batches of such a block. `fetch` checks each of their bytes.
        let may_be_saved = matches!(harm, Harm::Batch | Harm::BaseOffset);
        let may_be_served = |offset: &i64| may_be_saved || !lost.contains(offset);
        let mut next = 0;
        while next < plain.end() {
            let fetched = plain.fetch(client, next);
            let is_right =
                if fetched.is_some() { may_be_served(&next) } else { lost.contains(&next) };
            assert!(is_right, "at {next}, without {lost:?}");
            let offsets = fetched.unwrap_or_default();
            assert!(offsets.iter().zip(next..).all(|(it, due)| *it == due && may_be_served(it)));
            next = offsets.last().map_or(lost.end.min(next + 20 * PER_BATCH), |last| last + 1);
        }
        plain.send(client, 1);
        if lost.is_empty() {
            wait_until("the file is written anew", PATIENCE, || !file.path.exists());
            node.kill();
        } else {
            let is_told = || node.said()[said..].contains("KAFKA_STORAGE_ERROR");
            wait_until("the loss is reported", PATIENCE, is_told);
            node.kill();
            assert_eq!(file.path.exists(), *harm != Harm::Lost, "what is left of it is kept");
            file.restore();
            file.remove_saved(&node, &lost);
        }
        assert_whole(&node);
    }
    node.restart();
    plain.check(client);
}

#[test]
#[ignore = "the node is started again for each part"]
fn rot_in_any_part_of_a_dense_file_and_a_lost_file_are_repaired_from_another_node() {
    let mut nodes = Nodes::start(3, &SMALL_JOURNAL);
    let client = &mut Client::new(&nodes.bootstrap());
    let plain = Stream::plain(client, "plain", &[]);
    plain.send(client, 2 * SEGMENT);
    nodes.all.iter().for_each(|node| wait_until_trimmed(node, 1));
    // With another node down, what is acknowledged is on this one.
    nodes.all[1].kill();
    plain.send(client, 1);
    nodes.all[1].restart();
    let node = &mut nodes.all[2];
    node.kill();
    // No consumer reads here. The node must find the damage by itself.
    node.set_flag("--scrub-per-second", "256MiB");
    for harm in Harm::ALL {
        println!("{harm:?}");
        let file = DenseFile::oldest(node);
        file.harm(harm);
        assert_eq!(journal(node, "verify", &[]).code, 1);
        wait_until("all files are whole", PATIENCE, || {
            let before = dense(node);
            node.restart();
            wait_until("the file is replaced", PATIENCE, || {
                dense(node) != before && (harm == Harm::Lost || !file.path.exists())
            });
            node.kill();
            journal(node, "verify", &[]).code == 0
        });
    }
    leave_alone(&mut nodes.all, 2);
    plain.check(client);
}

#[test]
fn a_lone_node_reports_a_rotten_block_or_a_lost_file_and_serves_all_else() {
    harm_a_lone_node(true, &[Harm::BaseOffset, Harm::Lost]);
}

#[test]
#[ignore = "the node is started again for each part"]
fn a_lone_node_serves_no_rot_in_any_part_of_a_dense_file() {
    harm_a_lone_node(true, &Harm::ALL);
    harm_a_lone_node(false, &Harm::ALL);
}

#[test]
fn a_rotten_block_that_a_consumer_asks_for_is_fetched_from_another_node() {
    let flags = [&SMALL_JOURNAL[..], &["--scrub-per-second", "0"]].concat();
    let nodes = Nodes::start(3, &flags);
    let client = &mut Client::new(&nodes.bootstrap());
    let plain = Stream::plain(client, "plain", &[]);
    plain.send(client, 2 * SEGMENT);
    nodes.all.iter().for_each(|node| wait_until_trimmed(node, 1));
    // Any of them may lead, so each loses another block.
    for (number, node) in nodes.all.iter().enumerate() {
        DenseFile::oldest(node).rot_at(1000 * number as i64);
    }
    for offset in [0, 1000, 2000] {
        wait_until("the records are served", PATIENCE, || plain.fetch(client, offset).is_some());
    }
    wait_until("a node tells of the damage", PATIENCE, || {
        nodes.all.iter().any(|node| node.said().contains("dense file"))
    });
}
