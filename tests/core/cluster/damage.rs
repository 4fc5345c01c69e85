//! Tests the repair of bytes that were damaged on one node's disk. Readers or the scrub find them,
//! and another node has the entry.

use crate::cluster::lasting_damage::assert_serves_all;
use crate::cluster::{Roles, with_roles};
use hutong_core::shard::output::Output;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, READ_CHUNK_BYTES};
use hutong_protocol::model::ids::ReadFor;
use hutong_protocol::model::position::Position;
use hutong_testkit::{Cluster, Outcome};

pub const RECORDS: i64 = 120;
const STORAGE: Outcome = Outcome::Error(ErrorCode::KAFKA_STORAGE_ERROR);
/// So fast that the scrub reads the whole journal at once.
pub const SCRUB: u64 = 64 << 20;
/// The time from the end of one round of the scrub to the next.
pub const SCRUB_PAUSE_MS: u64 = 3_600_000;

/// Three nodes whose caches have room for 16 entries, and more records than that.
pub fn filled(scrub_bytes_per_second: u64) -> Roles {
    let mut cluster = Cluster::with_topic_and(3, |_, config| {
        config.journal_cache_bytes = 64 << 10;
        config.scrub_bytes_per_second = scrub_bytes_per_second;
    });
    cluster.fill(cluster.leader(), -1, 0..RECORDS);
    cluster.run_ms(200);
    with_roles(cluster)
}

pub fn repairs(cluster: &Cluster, node: usize) -> (u64, u64) {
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
fn entries_that_the_disk_can_not_read_are_repaired_while_their_consumer_waits() {
    let (mut cluster, leader, _) = filled(0);
    for offset in [10, 20] {
        let position = cluster.position_of(leader, offset);
        cluster.lose(leader, position);
    }
    assert_serves_all(&mut cluster, leader, RECORDS);
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(RECORDS));
    assert_eq!(repairs(&cluster, leader), (2, 2));
    let said = cluster.log_of(leader).join("\n");
    assert!(said.contains("a journal read failed"), "{said}");
    assert_eq!(said.matches("is whole again").count(), 2, "{said}");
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
    let from = cluster.position_of(leader, 10);
    let to = cluster.position_of(leader, 30);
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
fn the_scrub_returns_to_what_it_has_left_out_once_the_header_before_that_is_repaired() {
    let (mut cluster, _, [follower, whole]) = filled(SCRUB);
    cluster.run_ms(3000);
    // Without its magic, an entry doesn't say where the next one begins.
    for offset in [20, 60] {
        let position = cluster.position_of(whole, offset);
        cluster.rot(follower, position, 1);
    }
    cluster.cut_off(follower, true);
    cluster.skip_ms(SCRUB_PAUSE_MS);
    cluster.run_ms(3000);
    assert_eq!(repairs(&cluster, follower), (1, 0));
    cluster.cut_off(follower, false);
    cluster.run_ms(15_000);
    assert_eq!(repairs(&cluster, follower), (2, 2));
    cluster.assert_journals_agree();
    let read = cluster.snapshot(follower).scrub_bytes;
    cluster.run_ms(5000);
    assert_eq!(cluster.snapshot(follower).scrub_bytes, read, "it pauses again");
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
