//! Tests damage behind a node's checkpoint. The node can't start before another one has given it
//! the entry, and that entry may never have been committed.

use crate::cluster::damage::{RECORDS, SCRUB, SCRUB_PAUSE_MS, filled, repairs};
use crate::cluster::{Roles, with_roles};
use hutong_core::replica::Vote;
use hutong_core::replica::vote::VoteFile;
use hutong_core::shard::repair::at_start::Repaired;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::position::{Position, Term};
use hutong_testkit::{Cluster, Outcome};

#[test]
fn a_node_does_not_start_without_what_is_damaged_behind_its_checkpoint() {
    for (first, last) in [(20, 20), (20, 24), (0, 30)] {
        let (mut cluster, leader, [away, other]) = filled(0);
        cluster.kill(away);
        for offset in first..=last {
            let position = cluster.position_of(leader, offset);
            cluster.rot(away, position, 60);
        }
        assert!(!cluster.opens(away));
        let repaired = cluster.repair_at_start(away, other).expect("it is damaged");
        assert_eq!(repaired, Ok(Repaired::Entries((last - first + 1) as u64)));
        assert_eq!(cluster.repair_at_start(away, other), None);
        cluster.restart(away);
        cluster.run_ms(1500);
        cluster.assert_journals_agree();
    }
}

#[test]
fn the_first_entry_of_another_journal_is_replaced() {
    let (mut cluster, leader, [away, _]) = filled(0);
    let first = Position(ENTRY_ALIGN_BYTES as u64);
    let stray = Cluster::start(1).block(0, first);
    cluster.run_ms(4000);
    cluster.kill(away);
    // A start only reads that entry if the first checkpoint was never written.
    cluster.disk(away).checkpoint = None;
    cluster.put_block(away, first, &stray);
    assert!(!cluster.opens(away));
    assert_eq!(cluster.repair_at_start(away, leader), Some(Ok(Repaired::Entries(1))));
    cluster.restart(away);
    cluster.run_ms(1500);
    cluster.assert_journals_agree();
}

#[test]
fn an_entry_of_a_journal_that_begins_alike_is_only_replaced_if_the_next_one_names_the_right_one() {
    for has_next in [true, false] {
        let [(mut cluster, leader, [away, _]), (mut twin, ..)] = [filled(0), filled(0)];
        let at = Position(cluster.snapshot(leader).groups[0].append);
        assert_eq!(twin.produce_value(leader, "t", -1, b"stray"), Outcome::At(RECORDS));
        cluster.fill(leader, -1, RECORDS..2 * RECORDS);
        cluster.kill(away);
        cluster.put_block(away, at, &twin.block(leader, at));
        if !has_next {
            cluster.rot(away, Position(at.0 + ENTRY_ALIGN_BYTES as u64), 60);
        }
        assert!(!cluster.opens(away));
        let repaired = cluster.repair_at_start(away, leader).expect("it is damaged");
        if has_next {
            assert_eq!(repaired, Ok(Repaired::Entries(1)));
            cluster.restart(away);
            cluster.run_ms(1500);
            cluster.assert_journals_agree();
        } else {
            assert!(repaired.unwrap_err().contains("both are of term"));
        }
    }
}

/// There are so few entries that the last ones may have been in progress at the same time.
#[test]
fn what_has_rotted_among_the_last_entries_is_told_from_what_never_was_on_disk() {
    let (mut cluster, leader, [away, _]) = with_roles(Cluster::with_topic(3));
    cluster.fill(leader, -1, 0..5);
    cluster.run_ms(4000);
    cluster.kill(away);
    let position = cluster.position_of(leader, 2);
    cluster.rot(away, position, 60);
    assert!(!cluster.opens(away));
    assert_eq!(cluster.repair_at_start(away, leader), Some(Ok(Repaired::Entries(1))));
    cluster.restart(away);
    cluster.run_ms(1500);
    cluster.assert_journals_agree();
}

#[test]
fn nodes_that_all_have_such_damage_repair_each_other_while_none_is_open() {
    let (mut cluster, ..) = filled(0);
    let places = [[10, 20, 21], [22, 30, 40], [11, 23, 39]];
    let positions = places.map(|offsets| offsets.map(|offset| cluster.position_of(0, offset)));
    for (node, positions) in positions.into_iter().enumerate() {
        cluster.kill(node);
        positions.into_iter().for_each(|position| cluster.rot(node, position, 60));
        assert!(!cluster.opens(node));
    }
    for node in 0..3 {
        let mut repaired = 0;
        while let Some(told) = cluster.repair_at_start(node, (node + 1) % 3) {
            let Ok(Repaired::Entries(entries)) = told else { panic!("node {node}: {told:?}") };
            repaired += entries;
        }
        assert_eq!(repaired, 3, "node {node}");
    }
    (0..3).for_each(|node| cluster.restart(node));
    cluster.run_ms(5000);
    cluster.assert_journals_agree();
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(RECORDS));
}

#[test]
fn a_row_of_damaged_entries_is_put_together_from_nodes_that_each_have_a_part() {
    let (mut cluster, ..) = filled(0);
    let row = [20, 21, 22, 23].map(|offset| cluster.position_of(0, offset));
    (0..3).for_each(|node| cluster.kill(node));
    for (position, other) in row.into_iter().zip([1, 2, 1, 2]) {
        cluster.rot(0, position, 60);
        cluster.rot(other, position, 60);
    }
    assert_eq!(cluster.repair_from_any(0, &[1, 2]), Some(Ok(Repaired::Entries(4))));
    for node in [1, 2, 1, 2] {
        assert_eq!(cluster.repair_at_start(node, 0), Some(Ok(Repaired::Entries(1))));
    }
    (0..3).for_each(|node| cluster.restart(node));
    cluster.run_ms(5000);
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(RECORDS));
}

#[test]
fn a_node_that_knows_of_no_leader_gives_what_it_has_all_the_same() {
    let (mut cluster, _, [damaged, whole]) = filled(0);
    (0..3).for_each(|node| cluster.kill(node));
    let position = cluster.position_of(whole, 20);
    cluster.rot(damaged, position, 60);
    // The node can't be elected alone, so it doesn't know which entries are committed.
    cluster.restart(whole);
    cluster.run_ms(3000);
    assert_eq!(cluster.repair_at_start(damaged, whole), Some(Ok(Repaired::Entries(1))));
    cluster.restart(damaged);
    cluster.run_ms(5000);
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(RECORDS));
}

/// Starts three nodes that have one record. Then cuts off the leader, and produces this many more
/// records there. They are only on its own disk.
pub fn cut_off_with(records: i64, scrub_bytes_per_second: u64) -> Roles {
    let (mut cluster, old, others) = with_roles(Cluster::with_topic_and(3, |_, config| {
        config.scrub_bytes_per_second = scrub_bytes_per_second;
    }));
    assert_eq!(cluster.produce(old, "t", -1), Outcome::At(0));
    cluster.run_ms(100);
    cluster.cut_off(old, true);
    cluster.fill(old, 3, 1..=records);
    (cluster, old, others)
}

/// Does the same with five records, and then stops the old leader and damages an entry in the
/// middle of them.
fn damaged_in_what_nobody_else_has() -> Roles {
    let (mut cluster, old, others) = cut_off_with(5, 0);
    let position = cluster.position_of(old, 3);
    cluster.kill(old);
    cluster.rot(old, position, 60);
    (cluster, old, others)
}

#[test]
fn what_nobody_else_has_is_waited_for_and_what_was_never_committed_is_let_go_of() {
    let (mut cluster, old, others) = damaged_in_what_nobody_else_has();
    assert!(!cluster.opens(old));
    let repaired = cluster.repair_at_start(old, others[0]);
    assert_eq!(repaired, Some(Ok(Repaired::Nothing)), "it has nothing there yet");
    cluster.run_ms(2000);
    let new = others.into_iter().find(|node| cluster.leads(*node)).expect("a new leader");
    cluster.fill(new, -1, 1..9);
    cluster.run_ms(100);
    // A node that isn't open can't know that the other node's entry is committed. So it doesn't
    // replace its own one.
    cluster.kill(new);
    assert_eq!(cluster.repair_at_start(old, new), Some(Ok(Repaired::Nothing)));
    cluster.restart(new);
    cluster.run_ms(3000);
    assert!(matches!(cluster.repair_at_start(old, new), Some(Ok(Repaired::Entries(1..)))));
    assert_eq!(cluster.repair_at_start(old, new), None);
    cluster.cut_off(old, false);
    cluster.restart(old);
    cluster.run_ms(2000);
    cluster.assert_journals_agree();
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(9));
}

/// Replaces the old leader's twenty records by one of the new leader. Returns these two nodes.
fn made_shorter_at_the_start() -> (Cluster, usize, usize) {
    let (mut cluster, old, others) = cut_off_with(20, 0);
    // The vote file learns how far the journal is on disk.
    cluster.run_ms(5000);
    let position = cluster.position_of(old, 10);
    cluster.kill(old);
    cluster.rot(old, position, 60);
    let new = cluster.first_that(others, Cluster::leads);
    cluster.fill(new, -1, 1..2);
    // The node has heard of the new term, so the terms of the new entries don't tell of the repair.
    let file = &mut cluster.disk(old).vote;
    let mut state = VoteFile::decode(file).unwrap();
    let (at, slot) = state.next(Vote { term: Term(state.vote.term.0 + 1), voted_for: None });
    file[at as usize..][..slot.len()].copy_from_slice(&slot);
    assert!(matches!(cluster.repair_at_start(old, new), Some(Ok(Repaired::Entries(2..10)))));
    (cluster, old, new)
}

#[test]
fn a_journal_that_a_later_leader_has_made_shorter_has_lost_nothing() {
    let (mut cluster, old, new) = made_shorter_at_the_start();
    // Without the third node, nothing is committed unless the repaired one takes part.
    cluster.kill(3 - old - new);
    cluster.run_ms(3000);
    cluster.cut_off(old, false);
    cluster.restart(old);
    cluster.run_ms(5000);
    assert_eq!(cluster.said(old, "was on disk up to"), 0);
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(2));
}

#[test]
fn a_journal_that_was_made_shorter_still_shows_a_later_loss() {
    let (mut cluster, old, new) = made_shorter_at_the_start();
    cluster.restart(old);
    cluster.run_ms(5000);
    cluster.kill(old);
    let last = cluster.position_of(new, 1);
    cluster.put_block(old, last, &[0; ENTRY_ALIGN_BYTES]);
    cluster.restart(old);
    cluster.run_ms(100);
    assert_eq!(cluster.said(old, &format!("ends at position {last}, and was on disk")), 1);
}

#[test]
fn a_leader_that_needs_who_is_damaged_gives_it_what_it_can_not_commit_without() {
    let (mut cluster, old, others) = damaged_in_what_nobody_else_has();
    // One of the other nodes is elected. The node that voted for it dies before anything is
    // committed.
    let new = cluster.first_that(others, Cluster::is_elected);
    let third = others[usize::from(new == others[0])];
    cluster.kill(third);
    cluster.run_ms(20);
    assert!(cluster.is_elected(new) && !cluster.leads(new), "it has no majority");
    assert!(matches!(cluster.repair_at_start(old, new), Some(Ok(Repaired::Entries(1..)))));
    assert_eq!(cluster.repair_at_start(old, new), None);
    cluster.cut_off(old, false);
    cluster.restart(old);
    cluster.run_ms(3000);
    let leader = cluster.leader();
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(1));
    // These are more records than were discarded.
    cluster.fill(leader, -1, 1..9);
    cluster.restart(third);
    cluster.run_ms(2000);
    cluster.assert_journals_agree();
}

#[test]
fn a_leader_whose_damage_nobody_else_can_repair_gives_way_to_one_that_can_lead() {
    let (mut cluster, old, others) = cut_off_with(5, 0);
    others.into_iter().for_each(|node| cluster.kill(node));
    let position = cluster.position_of(old, 3);
    cluster.kill(old);
    cluster.cut_off(old, false);
    cluster.restart(old);
    // The damage comes after the start, which has read the whole journal successfully.
    cluster.rot(old, position, 60);
    cluster.restart(others[0]);
    assert_eq!(cluster.first_that([old, others[0]], Cluster::is_elected), old);
    cluster.run_ms(1000);
    assert!(!cluster.leads(old), "it can't commit what it can't send");
    cluster.restart(others[1]);
    cluster.run_ms(12_000);
    assert_eq!(cluster.said(old, "leads the group no more"), 1);
    let leader = cluster.leader();
    // The entries before the damage were sent to the others. Those after it were never committed.
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(3));
    cluster.run_ms(200);
    cluster.assert_tails_agree();
}

#[test]
fn a_leader_that_was_replaced_has_nothing_for_who_knows_a_later_term() {
    let (mut cluster, old, others) = cut_off_with(3, 0);
    let new = cluster.first_that(others, Cluster::leads);
    cluster.fill(new, -1, 1..6);
    let position = cluster.position_of(new, 3);
    cluster.kill(new);
    cluster.rot(new, position, 60);
    assert!(!cluster.opens(new));
    assert!(cluster.is_elected(old), "it doesn't know that it was replaced");
    assert_eq!(cluster.repair_at_start(new, old), Some(Ok(Repaired::Nothing)));
    let third = others[usize::from(new == others[0])];
    assert_eq!(cluster.repair_at_start(new, third), Some(Ok(Repaired::Entries(1))));
    cluster.cut_off(old, false);
    cluster.restart(new);
    cluster.run_ms(3000);
    cluster.assert_journals_agree();
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(6));
}

#[test]
fn what_only_a_node_has_that_waits_is_given_to_one_that_runs() {
    let last = RECORDS - 1;
    // If the damage is in the data, the damaged entry still identifies itself. If it is in the
    // magic, the checksum, the position or the previous checksum, only the next entry can do that,
    // or the fact that it was the last one.
    for (byte, offsets) in [
        (150, vec![20, 30, last]),
        (0, vec![20]),
        (5, vec![20]),
        (17, vec![20]),
        (57, vec![20]),
        (0, vec![last]),
        (5, vec![last]),
    ] {
        let case = format!("byte {byte} at {offsets:?}");
        let (mut cluster, runs, [waits, away]) = filled(SCRUB);
        cluster.kill(waits);
        cluster.kill(away);
        for offset in &offsets {
            let position = cluster.position_of(away, *offset);
            cluster.rot(runs, Position(position.0 + byte), 1);
        }
        // This entry must be repaired before the node can start.
        let position = cluster.position_of(away, 30);
        cluster.rot(waits, position, 60);
        assert!(!cluster.opens(waits));
        cluster.skip_ms(SCRUB_PAUSE_MS);
        cluster.run_ms(3000);
        let damaged = offsets.len() as u64;
        let had = offsets.iter().filter(|offset| **offset != 30).count() as u64;
        assert_eq!(repairs(&cluster, runs), (damaged, 0), "{case}");
        for _ in 0..2 {
            cluster.give_at_start(waits, runs);
            cluster.run_ms(100);
            assert_eq!(repairs(&cluster, runs), (damaged, had), "{case}");
        }
        let said = format!("is whole again: node {waits} had it");
        assert_eq!(cluster.said(runs, &said) as u64, had, "{case}");

        cluster.restart(away);
        assert_eq!(cluster.repair_at_start(waits, away), Some(Ok(Repaired::Entries(1))));
        cluster.restart(waits);
        cluster.run_ms(3000);
        // After a while, the node asks the others again.
        cluster.skip_ms(SCRUB_PAUSE_MS);
        cluster.run_ms(3000);
        assert_eq!(repairs(&cluster, runs), (damaged, damaged), "{case}");
        cluster.assert_journals_agree();
    }
}

#[test]
fn what_was_never_committed_is_given_and_not_taken() {
    // Either the damaged entry or the next one still identifies the original entry.
    for byte in [27, 5] {
        let (mut cluster, old, others) = cut_off_with(5, SCRUB);
        let new = cluster.first_that(others, Cluster::leads);
        cluster.fill(new, -1, 1..6);
        cluster.run_ms(100);
        // The first position at which both nodes have written different entries.
        let common = cluster.position_of(new, 0);
        let position = Position(common.0 + cluster.block(new, common).len() as u64);
        let others = [cluster.block(new, position), cluster.block(old, position)];
        assert_ne!(others[0][4..8], others[1][4..8]);
        (0..3).filter(|node| *node != new).for_each(|node| cluster.kill(node));
        cluster.rot(new, Position(position.0 + byte), 1);
        let damaged = cluster.block(new, position);
        cluster.skip_ms(SCRUB_PAUSE_MS);
        cluster.run_ms(3000);
        assert_eq!(repairs(&cluster, new), (1, 0), "byte {byte}");
        cluster.give_at_start(old, new);
        cluster.run_ms(100);
        assert_eq!(repairs(&cluster, new), (1, 0), "byte {byte}");
        assert!(cluster.block(new, position) == damaged, "byte {byte}");
    }
}
