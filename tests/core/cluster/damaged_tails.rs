//! Tests starts that find damage in the last entries, unreadable blocks, or entries that were cut
//! off before.

use crate::cluster::damage_at_start::cut_off_with;
use crate::cluster::older_copies::{produce, three};
use hutong_core::replica::vote::VoteFile;
use hutong_core::shard::repair::at_start::Repaired;
use hutong_protocol::model::position::Position;
use hutong_testkit::{Cluster, Outcome};

/// Changes the entry at a position of a node's journal.
type Fault = fn(&mut Cluster, usize, Position);

const FLIP: Fault = |cluster, node, entry| cluster.rot(node, Position(entry.0 + 150), 1);
const FAULTS: [Fault; 2] = [FLIP, Cluster::lose];

/// Two nodes acknowledge the records 10 to 14, and crash before their vote files tell of them.
/// Returns the leader, the follower, and the node that lacks these records. Only that one runs.
fn crashed() -> (Cluster, [usize; 3]) {
    let (mut cluster, leader, [follower, behind]) = three();
    cluster.kill(behind);
    produce(&mut cluster, 10, 5);
    for node in [leader, follower] {
        cluster.kill(node);
        let flushed = VoteFile::decode(&cluster.disk(node).vote).unwrap().flushed;
        assert!(flushed <= cluster.position_of(node, 10));
    }
    cluster.restart(behind);
    (cluster, [leader, follower, behind])
}

fn assert_serves(cluster: &mut Cluster, started: usize, records: i64) {
    cluster.restart(started);
    cluster.run_ms(4000);
    produce(cluster, records, 1);
}

#[test]
fn damage_in_the_last_entries_waits_for_the_voter_that_has_them() {
    for (fault, offset) in FAULTS.into_iter().flat_map(|fault| [(fault, 10), (fault, 14)]) {
        let (mut cluster, [whole, damaged, behind]) = crashed();
        let position = cluster.position_of(damaged, offset);
        fault(&mut cluster, damaged, position);
        for _ in 0..2 {
            assert!(!cluster.opens(damaged));
            assert_eq!(cluster.repair_at_start(damaged, behind), Some(Ok(Repaired::Nothing)));
        }
        assert_eq!(cluster.repair_at_start(damaged, whole), Some(Ok(Repaired::Entries(1))));
        assert_serves(&mut cluster, damaged, 15);
    }
}

#[test]
fn different_damage_in_the_last_entries_of_both_copies_loses_nothing() {
    let (mut cluster, [leader, follower, behind]) = crashed();
    for (node, offset) in [(leader, 14), (follower, 11)] {
        let position = cluster.position_of(node, offset);
        FLIP(&mut cluster, node, position);
    }
    for (node, other) in [(leader, follower), (follower, leader)] {
        assert_eq!(cluster.repair_from_any(node, &[behind, other]), Some(Ok(Repaired::Entries(1))));
    }
    assert_serves(&mut cluster, leader, 15);
}

#[test]
fn damage_is_truncated_once_all_voters_have_no_copy() {
    let (mut cluster, [leader, follower, behind]) = crashed();
    let position = cluster.position_of(leader, 14);
    FLIP(&mut cluster, leader, position);
    cluster.lose(follower, position);
    assert_eq!(cluster.repair_at_start(follower, leader), Some(Ok(Repaired::Nothing)));
    assert_eq!(cluster.repair_from_any(follower, &[leader, behind]), Some(Ok(Repaired::Truncated)));
    assert_serves(&mut cluster, follower, 14);
    assert!(matches!(cluster.repair_at_start(leader, behind), Some(Ok(Repaired::Entries(_)))));
    assert_serves(&mut cluster, leader, 15);
    cluster.assert_journals_agree();
}

#[test]
fn a_last_entry_that_the_vote_files_know_needs_no_leader_for_its_repair_or_its_cut() {
    for (damaged, outcome, records) in [(2, Repaired::Entries(1), 10), (3, Repaired::Truncated, 9)]
    {
        let (mut cluster, ..) = three();
        cluster.run_ms(4000);
        let position = cluster.position_of(0, 9);
        (0..3).for_each(|node| cluster.kill(node));
        (0..damaged).for_each(|node| FLIP(&mut cluster, node, position));
        for node in 0..2 {
            assert_eq!(cluster.repair_from_any(node, &[1 - node, 2]), Some(Ok(outcome)));
        }
        cluster.restart(0);
        assert_serves(&mut cluster, 1, records);
    }
}

#[test]
fn a_torn_tail_waits_for_nobody_whatever_lies_behind_it() {
    let (mut cluster, [_, torn, _]) = crashed();
    let [unwritten, flipped] = [11, 13].map(|offset| cluster.position_of(torn, offset));
    cluster.put_block(torn, unwritten, &[0; 4096]);
    FLIP(&mut cluster, torn, flipped);
    assert_serves(&mut cluster, torn, 11);
    assert_eq!((cluster.said(torn, "cut a torn tail"), cluster.said(torn, "acknowledged")), (1, 0));
}

#[test]
fn a_single_node_cuts_a_damaged_tail_off_and_warns() {
    for fault in FAULTS {
        let mut cluster = Cluster::with_topic(1);
        produce(&mut cluster, 0, 5);
        cluster.kill(0);
        let position = cluster.position_of(0, 4);
        fault(&mut cluster, 0, position);
        assert_serves(&mut cluster, 0, 4);
        cluster.assert_said(0, "may have been acknowledged");
        assert_eq!(cluster.said(0, "torn"), 0);
    }
}

#[test]
fn unreadable_blocks_in_a_header_an_entry_and_unused_space_keep_no_node_from_starting() {
    let (mut cluster, leader, [node, _]) = three();
    cluster.run_ms(4000);
    cluster.kill(node);
    let entry = cluster.position_of(node, 3);
    for position in [Position(0), entry, Position(entry.0 + (1 << 20))] {
        cluster.lose(node, position);
    }
    // The first attempt writes the header.
    assert_eq!(cluster.repair_at_start(node, leader), None);
    assert_eq!(cluster.repair_at_start(node, leader), Some(Ok(Repaired::Entries(1))));
    assert_serves(&mut cluster, node, 10);
    cluster.assert_said(node, "the disk can't read 1 blocks");
    cluster.assert_journals_agree();
}

#[test]
fn a_replica_with_a_damaged_checkpoint_and_a_trimmed_journal_gets_a_snapshot() {
    let mut cluster = Cluster::with_topic_and(3, |_, config| config.segment_bytes = 64 << 10);
    produce(&mut cluster, 0, 30);
    cluster.stop(2);
    cluster.disk(2).segments.remove(0);
    cluster.disk(2).checkpoint.as_mut().expect("a stop writes one").fill(0xff);
    assert_serves(&mut cluster, 2, 30);
    cluster.assert_said(2, "goes on from the snapshot");
}

/// The leader remembers up to which index the node had its entries, and old ones lie there now.
#[test]
fn entries_that_were_truncated_and_are_back_at_a_start_are_never_committed() {
    for later_records in [0, 2] {
        let (mut cluster, old, others) = cut_off_with(5, 0);
        let stale = cluster.copy_disk(old);
        let new = cluster.first_that(others, Cluster::leads);
        cluster.fill(new, -1, 1..3);
        cluster.cut_off(old, false);
        cluster.run_until(|cluster| cluster.said(old, "were cut off") == 1);
        cluster.run_ms(50);
        cluster.kill(old);
        let stale = stale.with_vote_of(cluster.disk(old));
        cluster.disk(old).put_folder(stale);
        cluster.fill(new, -1, 3..3 + later_records);
        cluster.restart(old);
        cluster.run_ms(6000);
        assert_eq!(cluster.said(old, "older than what was"), 0, "{:#?}", cluster.log_of(old));
        cluster.assert_tails_agree();
        assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(3 + later_records));
    }
}
