//! Tests the repair of bytes that were damaged on one node's disk. Readers or the scrub find them,
//! and another node has the entry.

use crate::cluster::{Roles, with_roles};
use hutong_core::shard::output::Output;
use hutong_core::shard::repair::at_start::Repaired;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, READ_CHUNK_BYTES};
use hutong_protocol::model::ids::ReadFor;
use hutong_protocol::model::position::Position;
use hutong_testkit::{Cluster, Outcome};

const RECORDS: i64 = 120;
const STORAGE: Outcome = Outcome::Error(ErrorCode::KAFKA_STORAGE_ERROR);
/// So fast that the scrub reads the whole journal at once.
const SCRUB: u64 = 64 << 20;
/// The time from the end of one round of the scrub to the next.
const SCRUB_PAUSE_MS: u64 = 3_600_000;

/// Three nodes whose caches have room for 16 entries, and more records than that.
fn filled(scrub_bytes_per_second: u64) -> Roles {
    let mut cluster = Cluster::with_topic_and(3, |_, config| {
        config.journal_cache_bytes = 64 << 10;
        config.scrub_bytes_per_second = scrub_bytes_per_second;
    });
    cluster.fill(cluster.leader(), -1, 0..RECORDS);
    cluster.run_ms(200);
    with_roles(cluster)
}

fn repairs(cluster: &Cluster, node: usize) -> (u64, u64) {
    let counted = cluster.snapshot(node).repairs;
    (counted.damaged, counted.repaired)
}

fn assert_silent(cluster: &Cluster) {
    for node in 0..3 {
        let said = cluster.log_of(node).join("\n");
        assert!(!said.contains("damaged"), "node {node} said: {said}");
    }
}

#[test]
fn a_consumer_gets_what_has_rotted_on_the_leader_from_another_node() {
    // The damage is in the data, in the checksum, in the size (with a possible value, and with one
    // that is too large), in the position, in the previous checksum, or in the magic.
    for byte in [150, 5, 9, 10, 17, 57, 0] {
        let (mut cluster, leader, _) = filled(0);
        let position = cluster.position_of(leader, 20);
        cluster.rot(leader, Position(position.0 + byte), 1);
        // The records before the damage are returned at once.
        assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(20), "byte {byte}");
        assert_eq!(cluster.fetch(leader, "t", 20), Outcome::At(RECORDS), "byte {byte}");
        assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(RECORDS), "byte {byte}");
        assert_eq!(repairs(&cluster, leader), (1, 1), "byte {byte}");
        cluster.assert_journals_agree();
        let said = cluster.log_of(leader).join("\n");
        let found = format!("damaged entry in segment 0 at position {position}: consumers wait");
        assert_eq!(said.matches(&found).count(), 1, "{said}");
        assert_eq!(said.matches("is whole again").count(), 1, "{said}");
    }
}

#[test]
fn what_the_disk_can_not_read_any_more_is_repaired_for_who_asks_again() {
    let (mut cluster, leader, _) = filled(0);
    for offset in [10, 20] {
        let position = cluster.position_of(leader, offset);
        cluster.lose(leader, position);
    }
    // The entries are repaired one at a time, because the journal after the first damage wasn't
    // read yet.
    for _ in 0..2 {
        assert_eq!(cluster.fetch(leader, "t", 0), STORAGE);
        cluster.run_ms(100);
    }
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(RECORDS));
    assert_eq!(repairs(&cluster, leader), (2, 2));
    let said = cluster.log_of(leader).join("\n");
    assert_eq!(said.matches("the disk can't read it").count(), 2, "{said}");
    cluster.assert_journals_agree();
}

#[test]
fn a_reader_that_begins_at_the_damage_gets_it_too() {
    let (mut cluster, leader, _) = filled(0);
    let position = cluster.position_of(leader, 0);
    cluster.rot(leader, position, 100);
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(RECORDS));
    assert_eq!(repairs(&cluster, leader), (1, 1));
    cluster.assert_journals_agree();
}

#[test]
fn a_reader_that_begins_at_damage_at_the_end_of_a_segment_asks_for_that_and_nothing_behind_it() {
    const SEGMENT_BYTES: u64 = 64 << 10;
    let mut cluster = Cluster::with_topic_and(3, |_, config| {
        config.segment_bytes = SEGMENT_BYTES;
        config.journal_cache_bytes = 16 << 10;
        config.scrub_bytes_per_second = 0;
    });
    cluster.create_topic("beside", 1);
    let leader = cluster.leader();
    let append = |cluster: &Cluster| Position(cluster.snapshot(leader).groups[0].append);
    while append(&cluster).0 % SEGMENT_BYTES != SEGMENT_BYTES - ENTRY_ALIGN_BYTES as u64 {
        assert!(matches!(cluster.produce(leader, "beside", -1), Outcome::At(_)));
    }
    let last = append(&cluster);
    // After the first record of `t`, the next segment has some entries without records of `t`.
    for topic in ["t", "beside", "beside", "beside", "t"].into_iter().chain(["beside"; 20]) {
        assert!(matches!(cluster.produce(leader, topic, -1), Outcome::At(_)));
    }
    cluster.run_ms(200);
    cluster.rot(leader, last, 100);
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(2));
    assert_eq!(repairs(&cluster, leader), (1, 1));
    let said = cluster.log_of(leader).join("\n");
    assert!(said.contains(&format!("damaged entry in segment 0 at position {last}")), "{said}");
    cluster.assert_tails_agree();
}

#[test]
fn a_whole_stretch_that_has_rotted_comes_back_entry_by_entry() {
    let (mut cluster, leader, _) = filled(0);
    let (from, to) = (cluster.position_of(leader, 10), cluster.position_of(leader, 30));
    cluster.rot(leader, from, to.0 - from.0);
    let mut offset = 0;
    while offset < RECORDS {
        match cluster.fetch(leader, "t", offset) {
            Outcome::At(next) => offset = next,
            other => panic!("{other:?} at offset {offset}"),
        }
    }
    assert_eq!(repairs(&cluster, leader), (20, 20));
    cluster.assert_journals_agree();
}

#[test]
fn what_has_rotted_on_all_nodes_is_an_error_and_one_that_comes_back_repairs_it() {
    let (mut cluster, leader, _) = filled(0);
    let position = cluster.position_of(leader, 20);
    (0..3).for_each(|node| cluster.rot(node, position, 1));
    assert_eq!(cluster.fetch(leader, "t", 20), STORAGE);
    assert_eq!(cluster.fetch(leader, "t", 20), STORAGE);
    assert_eq!(repairs(&cluster, leader), (1, 0));
    let said = cluster.log_of(leader).join("\n");
    assert_eq!(said.matches("no other node that can be reached has").count(), 1, "{said}");
    // The segment is restored from a copy on one node. The leader asks again by itself.
    cluster.rot((leader + 1) % 3, position, 1);
    cluster.run_ms(11_000);
    assert_eq!(repairs(&cluster, leader), (1, 1));
    assert_eq!(cluster.fetch(leader, "t", 20), Outcome::At(RECORDS));
}

#[test]
fn without_other_nodes_the_damage_is_told_and_repaired_once_they_are_back() {
    let (mut cluster, leader, _) = filled(0);
    let position = cluster.position_of(leader, 20);
    cluster.rot(leader, position, 1);
    cluster.cut_off(leader, true);
    // It is still the leader, because it hasn't noticed that it is cut off.
    assert_eq!(cluster.fetch(leader, "t", 20), STORAGE);
    cluster.cut_off(leader, false);
    cluster.run_ms(12_000);
    assert_eq!(repairs(&cluster, leader), (1, 1));
    cluster.assert_journals_agree();
}

#[test]
fn the_scrub_finds_what_has_rotted_before_anybody_needs_it() {
    let (mut cluster, leader, [follower, whole]) = filled(SCRUB);
    cluster.skip_ms(SCRUB_PAUSE_MS);
    cluster.run_ms(3000);
    assert_silent(&cluster);
    for node in 0..3 {
        let snapshot = cluster.snapshot(node);
        assert_eq!(snapshot.scrub_rounds, 2, "node {node}");
        assert_eq!(snapshot.groups[0].scrub, snapshot.groups[0].apply, "node {node}");
        assert!(snapshot.scrub_bytes > 60 * 4096, "node {node}");
    }
    let places = [(follower, 3, 9), (follower, 20, 150), (leader, 21, 0), (leader, 22, 0)];
    // All journals are equal, and that of `whole` stays undamaged.
    for (node, offset, byte) in places {
        let position = cluster.position_of(whole, offset);
        cluster.rot(node, Position(position.0 + byte), 1);
    }
    cluster.skip_ms(SCRUB_PAUSE_MS);
    cluster.run_ms(3000);
    assert_eq!((repairs(&cluster, follower), repairs(&cluster, leader)), ((2, 2), (2, 2)));
    cluster.assert_journals_agree();
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(RECORDS));
}

#[test]
fn what_was_repaired_while_the_scrub_read_it_is_no_end_of_the_scrub() {
    let (mut cluster, leader, _) = filled(SCRUB);
    let [first, second] = [20, 21].map(|offset| cluster.position_of(leader, offset));
    cluster.run_ms(3000);
    cluster.rot(leader, first, 1);
    cluster.skip_ms(SCRUB_PAUSE_MS);
    let reached = |cluster: &Cluster| cluster.snapshot(leader).groups[0].scrub;
    let mut waited = 0;
    while reached(&cluster) != first.0 {
        cluster.run_ms(1);
        waited += 1;
        assert!(waited < 1000, "the scrub is at {}", reached(&cluster));
    }
    // The next read takes so long that a consumer can have the entry repaired in the meantime.
    cluster.slow_reads(leader, 500);
    cluster.run_ms(20);
    cluster.slow_reads(leader, 0);
    assert_eq!(cluster.fetch(leader, "t", 20), Outcome::At(RECORDS));
    assert_eq!(repairs(&cluster, leader), (1, 1));
    cluster.rot(leader, second, 1);
    cluster.run_ms(1000);
    assert_eq!(repairs(&cluster, leader), (3, 3));
    assert_eq!(cluster.snapshot(leader).scrub_rounds, 2);
    cluster.assert_journals_agree();
    let said = cluster.log_of(leader).join("\n");
    assert!(!said.contains("isn't damage"), "{said}");
}

#[test]
fn a_reader_that_has_skipped_an_entry_before_its_repair_does_not_report_it_again() {
    let (mut cluster, leader, _) = filled(SCRUB);
    let position = cluster.position_of(leader, 20);
    cluster.run_ms(3000);
    cluster.rot(leader, Position(position.0 + 150), 1);
    cluster.hang(leader, |output| matches!(output, Output::ReadJournal { .. }));
    cluster.skip_ms(SCRUB_PAUSE_MS);
    let fetch = cluster.send_fetch(leader, "t", 20, 0);
    cluster.run_ms(20);
    // The reader gets the damaged entry, and waits for what follows while the scrub repairs it.
    cluster.hang(leader, |output| {
        matches!(output, Output::ReadJournal { read, .. }
            if read.purpose == ReadFor::Fetch && read.number > 1)
    });
    cluster.run_ms(1000);
    assert_eq!((repairs(&cluster, leader), cluster.fetched(&fetch, 20)), ((1, 1), None));
    cluster.hang(leader, |_| false);
    cluster.run_ms(100);
    assert_eq!(cluster.fetched(&fetch, 20), Some(Outcome::At(RECORDS)));
    assert_eq!(repairs(&cluster, leader), (1, 1));
}

#[test]
fn a_member_that_is_behind_gets_what_has_rotted_on_the_leader_as_well() {
    // The damage is in the data, in the checksum, in the size (with a possible value, and with one
    // that is too large), in the index, or in the previous checksum.
    for byte in [150, 5, 9, 10, 27, 57] {
        let (mut cluster, leader, [away, whole]) = filled(0);
        cluster.kill(away);
        cluster.fill(leader, -1, RECORDS..RECORDS + 100);
        for offset in [RECORDS + 3, RECORDS + 40] {
            let position = cluster.position_of(whole, offset);
            cluster.rot(leader, Position(position.0 + byte), 1);
        }
        cluster.restart(away);
        cluster.run_ms(6000);
        assert_eq!(repairs(&cluster, leader), (2, 2), "byte {byte}");
        cluster.assert_journals_agree();
        assert_eq!(cluster.leader(), leader);
    }
}

#[test]
fn a_size_that_has_rotted_past_where_an_entry_is_known_to_begin_is_seen_by_who_catches_up() {
    let (mut cluster, leader, [away, _]) = filled(0);
    cluster.kill(away);
    cluster.fill(leader, -1, RECORDS..5 * RECORDS);
    // All entries have the smallest size. The leader knows where the first one begins, which is
    // after the segment's header. The next known start is one chunk later.
    let before_known = READ_CHUNK_BYTES as u64;
    cluster.rot(leader, Position(before_known + 9), 1);
    cluster.restart(away);
    cluster.run_ms(6000);
    assert_eq!(repairs(&cluster, leader), (1, 1));
    cluster.assert_journals_agree();
}

#[test]
fn a_size_that_has_rotted_to_where_no_entry_begins_is_seen_by_a_reader_of_what_is_in_memory() {
    let mut cluster = Cluster::with_topic_and(3, |_, config| {
        config.journal_cache_bytes = 64 << 10;
        config.scrub_bytes_per_second = 0;
    });
    let leader = cluster.leader();
    for number in 0..RECORDS {
        let bytes = if number == 20 { 100 } else { 10_000 };
        let outcome = cluster.produce_value(leader, "t", -1, &vec![b'x'; bytes]);
        assert_eq!(outcome, Outcome::At(number));
    }
    cluster.run_ms(200);
    // According to its damaged size, the entry ends in the middle of another one, a few entries
    // later.
    let position = cluster.position_of(leader, 20);
    cluster.rot(leader, Position(position.0 + 9), 1);
    assert_eq!(cluster.fetch(leader, "t", 24), Outcome::At(RECORDS));
    assert_eq!(cluster.fetch(leader, "t", 15), Outcome::At(20));
    assert_eq!(cluster.fetch(leader, "t", 20), Outcome::At(RECORDS));
    assert_eq!(repairs(&cluster, leader), (1, 1));
    cluster.assert_journals_agree();
}

#[test]
fn a_size_that_has_rotted_to_more_than_is_left_of_its_segment_is_seen_by_all_who_read_it() {
    /// As many records as two fetches return.
    const FEW: i64 = 60;
    for reader in ["consumer", "member"] {
        let mut cluster = Cluster::with_topic_and(3, |_, config| {
            config.segment_bytes = 64 << 10;
            config.journal_cache_bytes = 16 << 10;
        });
        let leader = cluster.leader();
        let away = (leader + 1) % 3;
        cluster.kill(away);
        cluster.fill_with(leader, -1, &[b'x'; 3500], 0..FEW);
        // The damaged size is 65,000 bytes too large. That is less than the data after the entry.
        cluster.rot_byte(leader, 1, 3, 9);
        if reader == "member" {
            cluster.restart(away);
            cluster.run_ms(6000);
        } else {
            let first = cluster.fetch(leader, "t", 0);
            assert!(matches!(first, Outcome::At(1..FEW)), "{first:?}");
            let Outcome::At(next) = first else { unreachable!() };
            assert_eq!(cluster.fetch(leader, "t", next), Outcome::At(FEW));
            cluster.restart(away);
            cluster.run_ms(3000);
        }
        assert_eq!(repairs(&cluster, leader), (1, 1), "found by a {reader}");
        assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(FEW));
        cluster.assert_tails_agree();
    }
}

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
fn cut_off_with(records: i64, scrub_bytes_per_second: u64) -> Roles {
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
