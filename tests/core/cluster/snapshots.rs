//! Tests nodes that come back after the others have trimmed entries that they lack.

use crate::cluster::readiness::{assert_stays, is_ready, uncounted};
use hutong_core::shard::output::Output;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_core::shard::repair::at_start::Repaired;
use hutong_core::shard::report::readiness::Uncounted;
use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_protocol::model::ids::NodeId;
use hutong_testkit::{Cluster, Outcome};

/// Fifteen entries of the smallest size, after the header.
const SEGMENT_BYTES: u64 = 64 << 10;
const RECORDS: i64 = 200;
const KEPT: i64 = 60;

pub(super) fn cluster(nodes: usize) -> Cluster {
    Cluster::with_topic_and(nodes, |_, config| {
        config.segment_bytes = SEGMENT_BYTES;
        // The cache only has room for a few entries, so that entries are read from the disk before
        // they are sent.
        config.journal_cache_bytes = 16 << 10;
    })
}

/// Produces a record with a sequence number. It nearly fills an entry of the smallest size.
fn produce_numbered(cluster: &mut Cluster, node: usize, sequence: i64) -> Outcome {
    let producer = BatchProducer { id: 4711, epoch: 0, base_sequence: sequence as i32 };
    cluster.produce_as(producer, &[b'x'; 3500], node, "t", -1)
}

/// Stops a node, so that it writes a checkpoint. Then starts it again, and lets time pass.
pub(super) fn restart_cleanly(cluster: &mut Cluster, node: usize, milliseconds: u64) {
    cluster.stop(node);
    cluster.restart(node);
    cluster.run_ms(milliseconds);
}

/// Kills node 0, which is the preferred leader. Then the others produce and delete records, and
/// trim their journals. Returns the cluster and its current leader.
fn while_one_is_away(nodes: usize) -> (Cluster, usize) {
    while_one_misses_all(nodes, |cluster| cluster.kill(0))
}

/// Does the same, and then starts node 0 again. It has discarded its journal, but its disk hangs,
/// so it doesn't receive the snapshot.
fn while_one_is_brought_up(nodes: usize) -> (Cluster, usize) {
    let (mut cluster, leader) = while_one_is_away(nodes);
    cluster.stall_disk(0, true);
    cluster.restart(0);
    cluster.run_ms(3000);
    assert!(cluster.is_marked(0));
    (cluster, leader)
}

fn while_one_misses_all(nodes: usize, go_away: impl FnOnce(&mut Cluster)) -> (Cluster, usize) {
    let mut cluster = cluster(nodes);
    assert_eq!(cluster.leader(), 0);
    cluster.fill(0, -1, 0..20);
    cluster.run_ms(200);
    go_away(&mut cluster);
    cluster.run_ms(2000);
    let leader = cluster.leader();
    cluster.create_topic_at(leader, "meanwhile", 1);
    for number in 20..RECORDS {
        assert_eq!(produce_numbered(&mut cluster, leader, number - 20), Outcome::At(number));
    }
    cluster.commit_offset(leader, "t", 150);
    cluster.delete_records(leader, "t", RECORDS - KEPT);
    // A clean stop writes a checkpoint, after which segments can be removed.
    for node in 1..nodes {
        cluster.run_ms(200);
        restart_cleanly(&mut cluster, node, 3000);
    }
    cluster.run_ms(12_000);
    for node in 1..nodes {
        assert!(cluster.first_segment(node) > 5, "node {node} has let go of what was deleted");
    }
    let leader = cluster.leader();
    (cluster, leader)
}

/// Checks that node 0 has all data, and leads again as the preferred leader.
fn assert_brought_up(cluster: &mut Cluster) {
    cluster.run_ms(12_000);
    assert!(!cluster.is_marked(0));
    assert!(cluster.assert_tails_agree() > KEPT as usize);
    assert!(cluster.first_segment(0) > 5);
    assert_eq!(cluster.leader(), 0);
    assert_eq!(cluster.fetch(0, "t", RECORDS - KEPT), Outcome::At(RECORDS));
    assert_eq!(cluster.committed_offset(0, "t"), 150);
    // A repeated batch is recognized, because the state of the producer was in the snapshot.
    assert_eq!(produce_numbered(cluster, 0, RECORDS - 21), Outcome::At(RECORDS - 1));
    assert_eq!(produce_numbered(cluster, 0, RECORDS - 20), Outcome::At(RECORDS));
    // The snapshot also had the catalog.
    assert_eq!(cluster.produce(0, "meanwhile", -1), Outcome::At(0));
    cluster.run_ms(300);
    cluster.assert_tails_agree();
}

#[test]
fn a_node_is_not_ready_before_it_has_its_snapshot() {
    let (mut cluster, _) = while_one_is_away(3);
    cluster.stall_disk(0, true);
    cluster.restart(0);
    assert_stays(&mut cluster, &[0], false, 6000);
    assert_eq!(uncounted(&cluster, 0), [(0, Uncounted::Installing)]);
    cluster.stall_disk(0, false);
    cluster.run_ms(3000);
    assert!(is_ready(&cluster, 0));
}

#[test]
fn a_node_that_lacks_what_was_trimmed_gets_a_snapshot() {
    let (mut cluster, leader) = while_one_is_away(3);
    cluster.restart(0);
    // New records are produced at the same time.
    for number in 0..20 {
        assert_eq!(cluster.produce(leader, "meanwhile", -1), Outcome::At(number));
    }
    cluster.run_ms(12_000);
    assert_eq!(cluster.said(leader, "node 0 lacks what was trimmed here"), 1);
    assert_eq!(cluster.said(leader, "node 0 goes on from the snapshot"), 1);
    assert_eq!(cluster.said(0, "gives up its journal"), 1);
    assert_eq!(cluster.said(0, "goes on from the snapshot"), 1);
    assert_eq!(cluster.leader(), 0);
    assert_eq!(cluster.fetch(0, "meanwhile", 0), Outcome::At(20));
}

#[test]
fn a_snapshot_brings_records_offsets_producers_and_the_catalog() {
    let (mut cluster, _) = while_one_is_away(3);
    cluster.restart(0);
    assert_brought_up(&mut cluster);
    // The data must also be on the node's own disk.
    restart_cleanly(&mut cluster, 0, 12_000);
    assert_eq!(cluster.leader(), 0);
    assert_eq!(cluster.fetch(0, "t", RECORDS - KEPT), Outcome::At(RECORDS + 1));
}

#[test]
fn a_node_that_dies_while_it_is_brought_up_begins_again() {
    let (mut cluster, _) = while_one_is_away(3);
    cluster.restart(0);
    let is_marked = (0..5000).any(|_| {
        cluster.run_ms(1);
        cluster.is_marked(0)
    });
    assert!(is_marked);
    cluster.kill(0);
    // Each time, the node runs a millisecond longer, until it has the whole snapshot.
    let mut marked = 0;
    while cluster.is_marked(0) {
        assert!(marked < 1000, "it never gets the whole snapshot");
        cluster.run_ms(50);
        cluster.restart(0);
        cluster.run_ms(marked);
        cluster.kill(0);
        marked += 1;
    }
    assert!(marked > 10, "it died {marked} times in the middle");
    cluster.restart(0);
    assert_brought_up(&mut cluster);
}

#[test]
fn a_node_that_is_being_brought_up_does_not_vote_for_who_may_lack_its_snapshot() {
    let (mut cluster, leader) = while_one_is_away(3);
    let other = 3 - leader;
    cluster.run_ms(200);
    let older = cluster.copy_disk(other);
    // This entry is in the snapshot, but not in the other node's journal.
    cluster.commit_offset(leader, "t", 150);
    cluster.kill(other);
    cluster.put_back(other, older);
    cluster.stall_disk(0, true);
    cluster.restart(0);
    cluster.run_ms(5000);
    assert!(cluster.is_marked(0));
    cluster.kill(leader);
    cluster.restart(other);
    cluster.run_ms(5000);
    assert!(!cluster.is_elected(other));
    assert!((0..3).all(|node| !cluster.leads(node)));
    // The node must still know after a restart that it has no journal.
    cluster.kill(0);
    cluster.stall_disk(0, false);
    cluster.restart(0);
    cluster.run_ms(5000);
    assert!(cluster.is_marked(0) && !cluster.is_elected(other));
    assert!((0..3).all(|node| !cluster.leads(node)));
    assert_eq!(cluster.said(0, "takes no part in the group until it has a snapshot"), 1);
    cluster.restart(leader);
    assert_brought_up(&mut cluster);
}

#[test]
fn a_sender_that_has_lost_its_checkpoint_learns_from_the_receiver_what_is_committed() {
    for both_crash in [false, true] {
        let (mut cluster, leader) = while_one_is_away(3);
        cluster.hang(leader, |output| matches!(output, Output::WriteCheckpoint { .. }));
        assert_eq!(cluster.produce(leader, "meanwhile", -1), Outcome::At(0));
        cluster.stall_disk(0, true);
        cluster.restart(0);
        cluster.run_until(|it| it.is_marked(0));
        cluster.kill(3 - leader);
        assert_eq!(cluster.take_hanging(leader).len(), 1);
        cluster.kill(leader);
        cluster.hang(leader, |_| false);
        if both_crash {
            cluster.kill(0);
            cluster.restart(0);
        }
        cluster.stall_disk(0, false);
        cluster.restart(leader);
        cluster.run_ms(20_000);
        assert!(!cluster.is_marked(0));
        assert_eq!(cluster.produce(cluster.leader(), "meanwhile", -1), Outcome::At(1));
    }
}

#[test]
fn a_sender_that_has_lost_the_checkpoint_of_a_second_snapshot_learns_that_it_is_committed() {
    let (mut cluster, leader) = while_one_is_brought_up(3);
    cluster.kill(0);
    // The checkpoints of both nodes have the first snapshot, so node 0 votes for either.
    restart_cleanly(&mut cluster, 3 - leader, 3000);
    restart_cleanly(&mut cluster, leader, 3000);
    let leader = cluster.leader();
    cluster.hang(leader, |output| matches!(output, Output::WriteCheckpoint { .. }));
    assert_eq!(cluster.produce(leader, "meanwhile", -1), Outcome::At(0));
    cluster.restart(0);
    cluster.run_ms(3000);
    assert!(cluster.is_marked(0));
    cluster.kill(3 - leader);
    assert_eq!(cluster.take_hanging(leader).len(), 1);
    cluster.kill(leader);
    cluster.hang(leader, |_| false);
    cluster.stall_disk(0, false);
    cluster.restart(leader);
    cluster.run_ms(20_000);
    assert!(!cluster.is_marked(0));
    assert_eq!(cluster.produce(cluster.leader(), "meanwhile", -1), Outcome::At(1));
}

#[test]
fn a_marker_has_a_term() {
    let (mut cluster, _) = while_one_is_away(3);
    cluster.stall_disk(0, true);
    cluster.restart(0);
    cluster.run_until(|it| it.is_marked(0));
    assert_eq!(cluster.copy_disk(0).checkpoint.unwrap().len(), 32);
}

#[test]
fn two_of_three_nodes_go_on_after_a_crash_in_the_middle_of_a_snapshot() {
    for both_crash in [false, true] {
        let (mut cluster, leader) = while_one_is_brought_up(3);
        assert_eq!(cluster.produce(leader, "meanwhile", -1), Outcome::At(0));
        cluster.kill(3 - leader);
        cluster.kill(leader);
        if both_crash {
            cluster.kill(0);
            cluster.restart(0);
        }
        cluster.stall_disk(0, false);
        cluster.run_ms(1000);
        assert!(cluster.is_marked(0));
        cluster.restart(leader);
        cluster.run_ms(12_000);
        assert!(!cluster.is_marked(0));
        let leader = cluster.leader();
        assert_eq!(cluster.fetch(leader, "t", RECORDS - KEPT), Outcome::At(RECORDS));
        assert_eq!(cluster.produce(leader, "meanwhile", -1), Outcome::At(1));
    }
}

#[test]
fn a_leader_that_has_no_majority_but_with_who_is_being_brought_up_goes_on_with_that() {
    let (mut cluster, leader) = while_one_is_brought_up(3);
    cluster.kill(3 - leader);
    cluster.run_ms(8000);
    assert!(cluster.is_elected(leader), "nobody else can lead");
    cluster.stall_disk(0, false);
    cluster.run_ms(8000);
    assert!(!cluster.is_marked(0));
    assert_eq!(cluster.said(leader, "is offered a snapshot"), 1);
    assert_eq!(cluster.produce(cluster.leader(), "meanwhile", -1), Outcome::At(0));
}

#[test]
fn a_leader_gives_way_when_who_is_being_brought_up_is_gone_as_well() {
    let (mut cluster, leader) = while_one_is_brought_up(3);
    cluster.kill(3 - leader);
    cluster.kill(0);
    cluster.run_ms(2000);
    assert!(!cluster.is_elected(leader));
}

#[test]
fn a_leader_that_is_damaged_does_not_give_way_while_only_one_other_can_vote() {
    let (mut cluster, leader) = while_one_is_brought_up(3);
    let other = 3 - leader;
    cluster.kill(other);
    let mut rotten = 0;
    for offset in RECORDS..RECORDS + 40 {
        if offset == RECORDS + 20 {
            rotten = cluster.snapshot(leader).groups[0].append;
        }
        // These records are only on its own disk.
        let outcome = cluster.produce_value(leader, "t", 3, &[b'x'; 3500]);
        assert_eq!(outcome, Outcome::At(offset));
    }
    // After the restart, none of these records are in memory. The damage comes after the start,
    // which has read the whole journal successfully.
    cluster.kill(leader);
    cluster.restart(leader);
    cluster.rot_in(leader, rotten / SEGMENT_BYTES, rotten % SEGMENT_BYTES / 4096 - 1);
    cluster.restart(other);
    cluster.run_ms(12_000);
    assert!(cluster.is_elected(leader), "with a journal as long as that nobody else can be");
    assert_eq!(cluster.said(leader, "leads the group no more"), 0);
    cluster.stall_disk(0, false);
    cluster.run_ms(20_000);
    assert!(!cluster.is_marked(0));
    assert_eq!(cluster.said(leader, "leads the group no more"), 1);
    cluster.assert_tails_agree();
    let end = cluster.produce(cluster.leader(), "t", -1);
    assert_eq!(end, Outcome::At(RECORDS + 20), "what came before the damage was sent");
}

#[test]
fn a_node_that_has_no_journal_any_more_is_offered_all_that_it_may_have_discarded() {
    for knows in [true, false] {
        let (mut cluster, leader) = while_one_is_brought_up(3);
        cluster.kill(0);
        cluster.stall_disk(0, false);
        // If the node knows what it has discarded, the first snapshot is enough. Otherwise, it may
        // have acknowledged entries that this snapshot lacks, so it needs a later one.
        if !knows {
            cluster.forget_what_was_discarded(0);
        }
        for number in 0..3 {
            assert_eq!(cluster.produce(leader, "meanwhile", -1), Outcome::At(number));
        }
        cluster.restart(0);
        cluster.run_ms(12_000);
        let offers = cluster.log_of(leader).iter().filter_map(|line| {
            let entry = line.split("is offered a snapshot as of entry ").nth(1)?;
            entry.split(',').next()?.parse::<u64>().ok()
        });
        let offers: Vec<u64> = offers.collect();
        let [first, last] = offers[..] else { panic!("{offers:?}") };
        assert!(if knows { first == last } else { last >= first + 3 }, "{offers:?}");
        cluster.assert_tails_agree();
        assert_eq!(cluster.leader(), 0);
        assert_eq!(cluster.fetch(0, "meanwhile", 0), Outcome::At(3));
    }
}

#[test]
fn a_leader_that_has_no_majority_without_it_gives_it_a_snapshot_all_the_same() {
    let (mut cluster, leader) = while_one_is_away(3);
    let other = 3 - leader;
    // Both nodes have the acknowledged records in their checkpoints. One of them doesn't come back.
    cluster.stop(other);
    cluster.stop(leader);
    cluster.restart(leader);
    cluster.restart(0);
    cluster.run_ms(20_000);
    assert_eq!(cluster.said(0, "goes on from the snapshot"), 1);
    let leader = cluster.leader();
    assert_eq!(cluster.fetch(leader, "t", RECORDS - KEPT), Outcome::At(RECORDS));
    assert_eq!(cluster.produce(leader, "meanwhile", -1), Outcome::At(0));
}

#[test]
fn a_leader_that_does_not_know_what_is_committed_gives_it_a_snapshot_of_what_it_knows() {
    let (mut cluster, leader) = while_one_is_away(3);
    cluster.kill(3 - leader);
    // No other node has this record, and it isn't acknowledged.
    assert_eq!(produce_numbered(&mut cluster, leader, RECORDS - 20), Outcome::Nothing);
    cluster.kill(leader);
    cluster.restart(leader);
    cluster.restart(0);
    cluster.run_ms(20_000);
    assert_eq!(cluster.said(0, "goes on from the snapshot"), 1);
    let leader = cluster.leader();
    assert_eq!(cluster.fetch(leader, "t", RECORDS - KEPT), Outcome::At(RECORDS + 1));
    assert_eq!(produce_numbered(&mut cluster, 0, RECORDS - 20), Outcome::At(RECORDS));
    assert_eq!(cluster.produce(leader, "meanwhile", -1), Outcome::At(0));
}

#[test]
fn another_leader_goes_on_with_what_is_missing() {
    let (mut cluster, leader) = while_one_is_brought_up(5);
    assert_eq!(cluster.said(leader, "is offered a snapshot"), 1);
    cluster.kill(leader);
    cluster.run_ms(2000);
    let next = cluster.leader();
    cluster.stall_disk(0, false);
    cluster.run_ms(12_000);
    assert_eq!(cluster.said(next, "is offered a snapshot"), 0, "it had begun already");
    assert_eq!(cluster.said(next, "node 0 goes on from the snapshot"), 1);
    assert_eq!(cluster.said(0, "gives up its journal"), 1);
    cluster.restart(leader);
    assert_brought_up(&mut cluster);
}

#[test]
fn a_node_whose_damage_lies_where_the_others_have_trimmed_gets_a_snapshot() {
    let (mut cluster, leader) = while_one_is_away(3);
    let other = 3 - leader;
    cluster.rot_in(0, 0, 4);
    assert!(!cluster.opens(0));
    // Only the leader can tell that the entry isn't needed any more, because it can send a
    // snapshot.
    assert_eq!(cluster.repair_at_start(0, other), Some(Ok(Repaired::Nothing)));
    assert_eq!(cluster.repair_at_start(0, leader), Some(Ok(Repaired::Trimmed)));
    // The node takes no part in the group, but it keeps its journal until it is offered a snapshot.
    cluster.kill(leader);
    cluster.restart_without_journal(0);
    cluster.run_ms(5000);
    assert!((0..3).all(|node| !cluster.leads(node)), "nobody leads without a majority");
    assert_eq!(cluster.said(0, "have let go of what is damaged here"), 1);
    assert!(!cluster.is_marked(0) && cluster.first_segment(0) == 0);
    cluster.stop(0);
    // So it can still be repaired by hand, and then has its old data.
    cluster.rot_in(0, 0, 4);
    assert!(cluster.opens(0));
    cluster.rot_in(0, 0, 4);
    cluster.restart(leader);
    cluster.restart_without_journal(0);
    assert_brought_up(&mut cluster);
    assert_eq!(cluster.said(0, "goes on from the snapshot"), 1);
    // The data must also be on the node's own disk.
    restart_cleanly(&mut cluster, 0, 12_000);
    assert_eq!(cluster.leader(), 0);
}

#[test]
fn what_has_rotted_is_repaired_before_it_is_sent() {
    // The damage is in the middle of the journal, or in its first entry, which has no known
    // predecessor. It is in the data, or in the size, which is then larger than the rest of the
    // segment.
    for (segment, entry, byte) in [(2, 3, 150), (2, 3, 9), (0, 0, 150), (0, 0, 9)] {
        let (mut cluster, leader) = while_one_is_away(3);
        let segment = cluster.first_segment(leader) + segment;
        cluster.rot_byte(leader, segment, entry, byte);
        cluster.restart(0);
        assert_brought_up(&mut cluster);
        let counted = cluster.snapshot(leader).repairs;
        assert_eq!((counted.damaged, counted.repaired), (1, 1), "{segment} {entry} {byte}");
    }
}

/// Node 0 is stalled in the middle of a snapshot. Its leader keeps entries for it that the others
/// have trimmed. Returns the cluster and that leader.
fn while_only_the_leader_keeps_entries() -> (Cluster, usize) {
    let (mut cluster, leader) = while_one_is_brought_up(5);
    for number in RECORDS..RECORDS + KEPT {
        assert_eq!(produce_numbered(&mut cluster, leader, number - 20), Outcome::At(number));
    }
    cluster.delete_records(leader, "t", RECORDS + KEPT);
    for node in (1..5).filter(|node| *node != leader) {
        restart_cleanly(&mut cluster, node, 3000);
    }
    cluster.run_ms(12_000);
    (cluster, leader)
}

#[test]
fn a_rotten_entry_behind_a_snapshot_that_no_other_node_has_leads_to_a_second_snapshot() {
    let (mut cluster, leader) = while_only_the_leader_keeps_entries();
    let other = (1..5).find(|node| *node != leader).unwrap();
    cluster.rot_in(leader, cluster.first_segment(other) - 1, 3);
    cluster.stall_disk(0, false);
    cluster.run_ms(25_000);
    cluster.assert_said(leader, "no other node that can be reached has the damaged entry");
    assert_eq!(cluster.said(0, "goes on from the snapshot"), 2, "{:#?}", cluster.log_of(0));
    cluster.assert_tails_agree();
}

#[test]
fn what_has_rotted_and_nobody_needs_any_more_is_not_waited_for() {
    let (mut cluster, leader) = while_only_the_leader_keeps_entries();
    // The first segment that wasn't read for the snapshot yet.
    let rotten = cluster.first_segment(leader) + 4;
    for node in (1..5).filter(|node| *node != leader) {
        assert!(cluster.first_segment(node) > rotten, "{} on {node}", cluster.first_segment(node));
    }
    assert_eq!(cluster.leader(), leader);
    cluster.rot_in(leader, rotten, 3);
    cluster.stall_disk(0, false);
    cluster.run_ms(25_000);
    assert_eq!(cluster.said(leader, "no other node that can be reached has the damaged entry"), 1);
    assert!(!cluster.is_marked(0));
    cluster.assert_tails_agree();
}

#[test]
fn a_lost_connection_costs_what_was_on_its_way() {
    let (mut cluster, leader) = while_one_is_brought_up(3);
    cluster.cut_off(0, true);
    cluster.run_ms(500);
    cluster.stall_disk(0, false);
    cluster.cut_off(0, false);
    assert_brought_up(&mut cluster);
    assert_eq!(cluster.said(leader, "is offered a snapshot"), 1);
    assert_eq!(cluster.said(0, "gives up its journal"), 1);
}

#[test]
fn a_node_that_was_cut_off_gets_a_snapshot_while_it_serves() {
    let (mut cluster, leader) = while_one_misses_all(3, |cluster| {
        cluster.cut_off(0, true);
        // The old leader accepts these records, but never acknowledges them as durable.
        assert_eq!(cluster.produce(0, "t", 3), Outcome::At(20));
        assert_eq!(cluster.produce(0, "t", 5), Outcome::Nothing);
    });
    assert_eq!(cluster.late_answers().len(), 1);
    cluster.cut_off(0, false);
    assert_brought_up(&mut cluster);
    assert_eq!(cluster.said(leader, "node 0 goes on from the snapshot"), 1);
}

#[test]
fn offers_to_a_node_whose_disk_hangs_are_logged_once() {
    let (mut cluster, leader) = while_one_misses_all(3, |cluster| {
        cluster.cut_off(0, true);
        // The node can't discard its journal before this write is done.
        cluster.stall_disk(0, true);
        assert_eq!(cluster.produce(0, "t", 2), Outcome::At(20));
    });
    cluster.cut_off(0, false);
    cluster.run_ms(10_000);
    assert_eq!(cluster.said(0, "gives up its journal"), 1);
    assert_eq!(cluster.said(leader, "is offered a snapshot"), 1);
    cluster.stall_disk(0, false);
    assert_brought_up(&mut cluster);
}

#[test]
fn a_node_that_joins_gets_a_snapshot_and_then_a_vote() {
    let (mut cluster, _) = while_one_is_away(3);
    cluster.restart(0);
    assert_brought_up(&mut cluster);
    cluster.change(0, crate::cluster::add(3)).expect("it is added");
    cluster.join(3);
    cluster.run_ms(6000);
    assert_eq!(cluster.said(3, "goes on from the snapshot"), 1);
    assert_eq!(cluster.members(), (vec![0, 1, 2, 3], vec![]));
    // The new node's vote is needed now.
    cluster.kill(0);
    cluster.run_ms(3000);
    let leader = cluster.leader();
    assert_eq!(cluster.fetch(leader, "t", RECORDS - KEPT), Outcome::At(RECORDS + 1));
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(RECORDS + 1));
    cluster.restart(0);
    cluster.run_ms(6000);
    cluster.assert_tails_agree();
}

/// A node with a journal of many segments, whose snapshot for a new node stands still.
fn while_a_new_node_is_brought_up(nodes: usize) -> Cluster {
    let mut cluster = Cluster::with_topic_and(nodes, |_, config| {
        (config.segment_bytes, config.journal_cache_bytes) = (SEGMENT_BYTES, 16 << 10);
        config.checkpoint_bytes = SEGMENT_BYTES;
    });
    for number in 0..RECORDS {
        assert_eq!(produce_numbered(&mut cluster, 0, number), Outcome::At(number));
    }
    cluster.change(0, crate::cluster::add(nodes as u32)).expect("it is added");
    cluster.join(nodes);
    cluster.run_until(|cluster| cluster.said(nodes, "gives up its journal") > 0);
    cluster.stall_disk(nodes, true);
    cluster.run_ms(500);
    cluster.delete_records(0, "t", RECORDS);
    cluster.run_ms(500);
    assert_eq!((cluster.first_segment(0), cluster.members().1), (0, vec![nodes as u32]));
    cluster
}

fn assert_trimmed(cluster: &mut Cluster) {
    cluster.run_ms(25_000);
    for number in RECORDS..RECORDS + 20 {
        assert_eq!(produce_numbered(cluster, 0, number), Outcome::At(number));
    }
    assert!(cluster.first_segment(0) > 5, "the journal is still kept");
}

#[test]
fn no_journal_is_kept_for_a_new_node_that_is_removed_again() {
    for (nodes, ms) in [(1, 500), (1, 0), (3, 500)] {
        let mut cluster = while_a_new_node_is_brought_up(nodes);
        let node = NodeId(nodes as u32);
        cluster.change(0, Change::Remove { node }).expect("it is removed");
        if ms == 0 {
            // The group may be about to give the node a vote.
            let refused = cluster.change(0, Change::Forget { node }).unwrap_err();
            assert!(refused.contains("is still needed"), "{refused}");
        }
        cluster.run_ms(ms.max(100));
        cluster.change(0, Change::Forget { node }).expect("it is forgotten");
        assert_trimmed(&mut cluster);
        assert_eq!(cluster.members(), ((0..node.0).collect(), vec![]));
    }
}

#[test]
fn no_journal_is_kept_for_a_new_node_that_falls_silent() {
    for nodes in [1, 3] {
        let mut cluster = while_a_new_node_is_brought_up(nodes);
        cluster.pause(nodes, true);
        assert_trimmed(&mut cluster);
    }
}

#[test]
fn a_leader_that_dies_before_the_checkpoint_is_there_is_followed_by_one_that_begins_anew() {
    let (mut cluster, leader) = while_one_is_away(5);
    let mut next = leader;
    cluster.restart(0);
    // The node writes the marker in the same turn in which it gets the offer.
    cluster.run_until(|cluster| cluster.is_marked(0));
    cluster.kill(leader);
    while next == leader {
        cluster.run_ms(100);
        next = cluster.leader_if_any().unwrap_or(leader);
    }
    cluster.run_ms(12_000);
    assert_eq!(cluster.said(next, "is offered a snapshot"), 1);
    assert_eq!(cluster.said(next, "node 0 goes on from the snapshot"), 1);
    cluster.restart(leader);
    assert_brought_up(&mut cluster);
}
