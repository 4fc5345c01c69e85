//! Tests damage that stays: bad sectors, a group's only replica, and blocks that no node has whole.

use crate::cluster::damage::{RECORDS, filled, repairs};
use crate::cluster::settled::{put_into, restart_keeping};
use hutong_core::shard::boundary::files::{FileQuestion, GroupFile};
use hutong_core::shard::input::Input;
use hutong_core::shard::output::Output;
use hutong_core::shard::peers::wire::admin_call::AdminCall;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::limits::READ_CHUNK_BYTES;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;
use hutong_testkit::requests::fetch_from;
use hutong_testkit::{Cluster, Outcome};

const GIVEN_UP: &str = "were in a damaged entry";

/// Nodes whose journals keep these bytes, in segments of fifteen small entries.
fn cluster(nodes: usize, journal_bytes: u64) -> Cluster {
    Cluster::with_topic_and(nodes, |_, config| {
        (config.segment_bytes, config.journal_cache_bytes) = (64 << 10, 16 << 10);
        (config.journal_bytes, config.scrub_bytes_per_second) = (journal_bytes, 0);
    })
}

/// The offsets of "t" before `end` that a node serves, and those for which it has an error.
fn served_and_lost(cluster: &mut Cluster, node: usize, end: i64) -> (Vec<i64>, Vec<i64>) {
    let mut served = Vec::new();
    let mut lost = Vec::new();
    let mut next = 0;
    while next < end {
        let answer = cluster.call_within(node, 12, &fetch_from("t", &[(0, next)]), 1000);
        let part = &answer.responses[0].partitions[0];
        let records = part.records.clone().unwrap_or_default();
        if records.is_empty() {
            assert_eq!(ErrorCode(part.error_code), ErrorCode::KAFKA_STORAGE_ERROR);
            lost.push(next);
        }
        for (range, batch) in record_batch::batches(&records) {
            assert!(batch.has_crc_of(&records[range]));
            served.push(batch.base_offset);
            next = batch.base_offset;
        }
        next += 1;
    }
    (served, lost)
}

pub fn assert_serves_all(cluster: &mut Cluster, node: usize, end: i64) {
    let found = served_and_lost(cluster, node, end);
    assert_eq!(found, (Vec::from_iter(0..end), vec![]), "{:#?}", cluster.log_of(node));
}

#[test]
fn a_lone_node_loses_only_the_records_of_its_damaged_entries() {
    let harms: [fn(&mut Cluster, Position); 3] = [
        |cluster, at| cluster.rot(0, Position(at.0 + 150), 1),
        |cluster, at| cluster.rot(0, at, 4096),
        |cluster, at| cluster.lose(0, at),
    ];
    for harm in harms {
        // The first record, several places, and the last record of a quiet partition.
        for lost in [&[0][..], &[2, 3, 6], &[7]] {
            let mut cluster = cluster(1, 0);
            cluster.create_topic("busy", 1);
            cluster.fill(0, -1, 0..8);
            let places = Vec::from_iter(lost.iter().map(|offset| cluster.position_of(0, *offset)));
            places.into_iter().for_each(|place| harm(&mut cluster, place));
            (0..100).for_each(|_| put_into(&mut cluster, "busy", "key", Some(b"value")));
            cluster.run_coarsely_ms(75_000);
            assert!(cluster.first_segment(0) >= 5, "{lost:?}: {:#?}", cluster.log_of(0));
            let last = lost[lost.len() - 1];
            cluster.assert_said(0, &format!("to {last} of partition 0 of topic t {GIVEN_UP}"));
            cluster.kill(0);
            cluster.restart(0);
            cluster.run_ms(1000);
            let (served, found) = served_and_lost(&mut cluster, 0, 8);
            assert_eq!((served.len(), &found[..]), (8 - lost.len(), lost));
            assert_eq!(cluster.fetch(0, "busy", 0), Outcome::At(100));
        }
    }
}

#[test]
fn a_lone_node_gives_no_records_up_while_retention_is_held() {
    let mut cluster = cluster(1, 0);
    cluster.configure(None, "hutong.retention.hold", "true");
    cluster.fill(0, -1, 0..8);
    let position = cluster.position_of(0, 3);
    cluster.rot(0, position, 4096);
    cluster.fill(0, -1, 8..100);
    cluster.run_coarsely_ms(75_000);
    assert_eq!((cluster.first_segment(0), cluster.said(0, GIVEN_UP)), (0, 0));
    cluster.configure(None, "hutong.retention.hold", "false");
    cluster.run_coarsely_ms(45_000);
    cluster.assert_said(0, GIVEN_UP);
}

#[test]
fn bad_sectors_in_many_segments_hold_a_lone_node_up_no_longer_than_one() {
    let mut cluster = cluster(1, 0);
    cluster.configure(None, "hutong.retention.hold", "true");
    cluster.fill(0, -1, 0..5);
    let first = cluster.position_of(0, 3);
    cluster.lose(0, first);
    cluster.fill(0, -1, 5..700);
    (1..10).for_each(|number| cluster.lose_in(0, SegmentId(4 * number), first.0));
    cluster.configure(None, "hutong.retention.hold", "false");
    cluster.run_coarsely_ms(100_000);
    assert!(cluster.first_segment(0) > 36, "{:#?}", cluster.log_of(0));
    cluster.assert_said(0, &format!("to 543 of partition 0 of topic t {GIVEN_UP}"));
}

#[test]
fn records_that_were_given_up_do_not_count_as_kept_bytes() {
    let mut cluster = cluster(1, 256 << 10);
    cluster.fill_with(0, -1, &[b'x'; 3000], 0..8);
    let places = Vec::from_iter((1..7).map(|offset| cluster.position_of(0, offset)));
    places.into_iter().for_each(|place| cluster.rot(0, place, 4096));
    cluster.fill_with(0, -1, &[b'x'; 100], 8..300);
    cluster.run_coarsely_ms(75_000);
    cluster.assert_said(0, GIVEN_UP);
    // About 53,000 bytes lie behind the first record, and 18,000 more were lost.
    for (bytes, is_kept) in [("58000", true), ("20000", false)] {
        cluster.configure(Some("t"), "retention.bytes", bytes);
        cluster.run_coarsely_ms(25_000);
        assert_eq!(cluster.fetch(0, "t", 0) == Outcome::At(1), is_kept);
    }
}

#[test]
fn records_that_were_given_up_do_not_count_as_older_than_they_are() {
    let mut cluster = cluster(1, 0);
    cluster.configure(Some("t"), "message.timestamp.type", "LogAppendTime");
    cluster.create_topic("busy", 1);
    cluster.fill(0, -1, 0..3);
    cluster.pass_days(5);
    cluster.fill(0, -1, 3..6);
    let places = Vec::from_iter((3..6).map(|offset| cluster.position_of(0, offset)));
    places.into_iter().for_each(|place| cluster.rot(0, place, 4096));
    (0..100).for_each(|_| put_into(&mut cluster, "busy", "key", Some(b"value")));
    cluster.run_coarsely_ms(75_000);
    cluster.assert_said(0, GIVEN_UP);
    // Records are kept for a week. Until then, a consumer must hear that it misses some.
    for (days, error) in [(3, ErrorCode::KAFKA_STORAGE_ERROR), (5, ErrorCode::OFFSET_OUT_OF_RANGE)]
    {
        cluster.pass_days(days);
        cluster.run_coarsely_ms(25_000);
        assert_eq!(cluster.fetch(0, "t", 3), Outcome::Error(error), "after {days} more days");
    }
}

#[test]
fn reads_that_fail_for_a_while_cost_a_lone_node_nothing() {
    // A sector for most of a minute, and the whole file for much longer.
    for (blocks, milliseconds) in [(7..8, 50_000), (0..16, 200_000)] {
        let mut cluster = cluster(1, 0);
        cluster.fill(0, -1, 0..16);
        let places = blocks.map(|block| Position(block * 4096));
        let good = Vec::from_iter(places.map(|at| (at, cluster.block(0, at))));
        good.iter().for_each(|(at, _)| cluster.lose(0, *at));
        cluster.fill(0, -1, 16..100);
        cluster.run_coarsely_ms(milliseconds);
        assert_eq!(cluster.first_segment(0), 0);
        good.iter().for_each(|(at, block)| cluster.put_block(0, *at, block));
        cluster.run_coarsely_ms(45_000);
        assert!(cluster.first_segment(0) > 0);
        assert_serves_all(&mut cluster, 0, 100);
    }
}

#[test]
fn a_lone_node_compacts_around_lost_records_and_keeps_the_tombstones() {
    for is_settled in [false, true] {
        let mut cluster = cluster(1, 0);
        for offset in 0..60 {
            let key = if offset == 30 { "deleted" } else { "key" };
            put_into(&mut cluster, "t", key, (offset != 30).then_some(b"value"));
            if offset == 5 && !is_settled {
                let position = cluster.position_of(0, 3);
                cluster.rot(0, position, 1);
            }
        }
        if is_settled {
            cluster.dense_files(0).values_mut().next().expect("a file")[70] ^= 1;
        }
        cluster.configure(Some("t"), "cleanup.policy", "compact");
        cluster.configure(Some("t"), "min.cleanable.dirty.ratio", "0");
        cluster.configure(Some("t"), "delete.retention.ms", "1");
        cluster.configure(Some("t"), "segment.ms", "1");
        cluster.run_coarsely_ms(60_000);
        assert_eq!(served_and_lost(&mut cluster, 0, 60).0, [30, 59], "{:#?}", cluster.log_of(0));
        cluster.take_job_bytes(0);
        cluster.run_coarsely_ms(60_000);
        assert_eq!(cluster.take_job_bytes(0).1, 0, "the rounds have an end");
    }
}

#[test]
fn a_bad_sector_is_repaired_for_a_member_that_catches_up_or_gets_a_snapshot() {
    for needs_snapshot in [false, true] {
        let (mut cluster, leader, [away, whole]) = filled(0);
        cluster.kill(away);
        if needs_snapshot {
            cluster.discard_journal(away);
        }
        cluster.fill_with(leader, -1, &[b'x'; 6000], RECORDS..RECORDS + 60);
        // The head of one entry, and the rest of another.
        for (offset, byte) in [(RECORDS + 3, 0), (RECORDS + 30, 4096)] {
            let position = cluster.position_of(whole, offset);
            cluster.lose(leader, Position(position.0 + byte));
        }
        cluster.restart(away);
        cluster.run_ms(6000);
        assert_eq!(repairs(&cluster, leader), (2, 2), "{:#?}", cluster.log_of(leader));
        cluster.assert_journals_agree();
    }
}

#[test]
fn a_bad_sector_at_the_end_of_a_consumers_longest_chunk_is_repaired() {
    // After a start, the first chunk reaches up to the first new entry, if that is near enough.
    let (mut cluster, leader, _) = filled(0);
    cluster.fill(leader, -1, RECORDS..300);
    cluster.kill(leader);
    cluster.restart(leader);
    cluster.run_coarsely_ms(10_000);
    let position = cluster.position_of(leader, 295);
    assert!(position.0 > cluster.position_of(leader, 0).0 + READ_CHUNK_BYTES as u64);
    cluster.lose(leader, position);
    assert_serves_all(&mut cluster, leader, 300);
    assert_eq!(repairs(&cluster, leader), (1, 1));
}

#[test]
fn a_bad_sector_behind_the_last_entry_of_a_segment_harms_no_consumer() {
    for nodes in [1, 3] {
        // Entries of six blocks leave the last three blocks of a segment unused.
        for block in 13..16 {
            let mut cluster = cluster(nodes, u64::MAX);
            cluster.fill_with(0, -1, &[b'x'; 22_000], 0..12);
            cluster.lose_in(0, SegmentId(2), block * 4096);
            assert_serves_all(&mut cluster, 0, 12);
            cluster.assert_said(0, "a journal read failed");
            assert_eq!(repairs(&cluster, 0), (0, 0));
        }
    }
}

#[test]
fn a_bad_sector_in_a_lone_nodes_journal_costs_only_its_own_records_and_only_while_it_lasts() {
    let mut cluster = cluster(1, u64::MAX);
    cluster.fill_with(0, -1, &[b'x'; 5000], 0..30);
    let second_block = Position(cluster.position_of(0, 2).0 + 4096);
    let intact = cluster.block(0, second_block);
    cluster.lose(0, second_block);
    assert_eq!(served_and_lost(&mut cluster, 0, 30).1, [2]);
    cluster.assert_said(0, "damaged entry in segment 0");
    cluster.put_block(0, second_block, &intact);
    assert_serves_all(&mut cluster, 0, 30);
}

#[test]
fn a_bad_sector_is_repaired_for_settling() {
    // The others still have the entry, or only its records.
    for journal_bytes in [u64::MAX, 0] {
        let mut cluster = cluster(3, journal_bytes);
        restart_keeping(&mut cluster, 256 << 10);
        cluster.fill(0, -1, 0..5);
        let position = cluster.position_of(0, 2);
        cluster.lose(0, position);
        cluster.fill(0, -1, 5..120);
        cluster.run_coarsely_ms(30_000);
        cluster.assert_said(0, &format!("damaged entry in segment 0 at position {position}"));
        assert!(cluster.first_segment(0) > 0 && cluster.said(0, GIVEN_UP) == 0);
        assert_serves_all(&mut cluster, 0, 120);
    }
}

/// Checks that node 0 settles a segment with 160 damaged entries in a row within 20 s. The other
/// nodes keep `journal_bytes`. `run_ms` lets the time pass.
fn settle_damaged_row(journal_bytes: u64, run_ms: fn(&mut Cluster, u64)) -> Cluster {
    let mut cluster = Cluster::with_topic_and(3, |_, config| {
        (config.segment_bytes, config.journal_cache_bytes) = (1 << 20, 16 << 10);
        (config.journal_bytes, config.scrub_bytes_per_second) = (journal_bytes, 0);
    });
    restart_keeping(&mut cluster, 3 << 20);
    cluster.fill_with(0, -1, &[b'x'; 3000], 0..200);
    let places = Vec::from_iter((20..180).map(|offset| cluster.position_of(0, offset)));
    places.into_iter().for_each(|place| cluster.rot(0, place, 4096));
    cluster.fill_with(0, -1, &[b'x'; 3000], 200..1100);
    run_ms(&mut cluster, 20_000);
    assert!(cluster.first_segment(0) > 0, "{:#?}", cluster.log_of(0));
    assert_serves_all(&mut cluster, 0, 1100);
    cluster
}

#[test]
fn a_long_row_of_damaged_entries_that_the_others_have_settled_is_passed_without_pauses() {
    let cluster = settle_damaged_row(0, Cluster::run_coarsely_ms);
    cluster.assert_said(0, "no other node that can be reached has the damaged entry");
}

#[test]
fn a_long_row_of_damaged_entries_that_the_others_still_have_is_repaired_without_pauses() {
    // Each repair takes several steps, so these must be short.
    assert_eq!(settle_damaged_row(u64::MAX, Cluster::run_ms).said(0, "is whole again"), 160);
}

/// Lets a backup's read of a file on node 0 fail.
fn fail_backup_read(cluster: &mut Cluster, file: GroupFile) {
    cluster.hang(0, |output| matches!(output, Output::ReadFiles { .. }));
    let question = FileQuestion::Read { file, at: 0, bytes: 1 << 20 };
    cluster
        .admin_call(0, &AdminCall::Files { group: RaftGroupId(0), question })
        .expect_err("it hangs");
    let [Output::ReadFiles { reply, .. }] = cluster.take_hanging(0)[..] else { panic!("no read") };
    cluster.tell(0, Input::FilesRead { reply, result: Err("a bad sector".into()) });
    cluster.run_ms(1000);
    cluster.assert_said(0, "a read for a backup has failed: a bad sector");
}

#[test]
fn a_bad_sector_is_repaired_for_a_backup() {
    let (mut journals, ..) = filled(0);
    let position = journals.position_of(0, 20);
    journals.lose(0, position);
    fail_backup_read(&mut journals, GroupFile::Segment(SegmentId(0)));
    assert_eq!(repairs(&journals, 0), (1, 1));

    let mut cluster = cluster(3, 0);
    cluster.fill(0, -1, 0..60);
    let (&file, bytes) = cluster.dense_files(0).iter_mut().next().expect("a file");
    bytes[70] ^= 1;
    fail_backup_read(&mut cluster, GroupFile::Dense(file));
    assert!(!cluster.dense_files(0).contains_key(&file));
    assert_serves_all(&mut cluster, 0, 60);
}

/// Flips a bit in the batch with this offset, in a node's dense files.
fn rot_batch(cluster: &mut Cluster, node: usize, offset: i64, byte: usize) {
    let begins_with_it = |bytes: &[u8]| {
        let first = record_batch::batches(bytes).next();
        first.is_some_and(|(range, batch)| {
            batch.base_offset == offset && batch.has_crc_of(&bytes[range])
        })
    };
    let found = cluster
        .dense_files(node)
        .values_mut()
        .find_map(|file| Some(((0..file.len()).find(|at| begins_with_it(&file[*at..]))?, file)));
    let (at, file) = found.expect("a file has the batch");
    file[at + byte] ^= 0x40;
}

/// Two nodes with 60 records, of which the first ones are settled. The third one has none.
fn settled_on_two(value_bytes: usize) -> Cluster {
    let mut cluster = cluster(3, 0);
    cluster.kill(2);
    for offset in 0..60 {
        cluster.fill_with(0, -1, &vec![offset as u8; value_bytes], offset..offset + 1);
    }
    cluster.run_ms(1000);
    cluster
}

#[test]
fn a_block_that_is_damaged_in_different_batches_on_two_nodes_is_put_together() {
    // Small records are copied, and large ones stay in their segment.
    for value_bytes in [100, 12_000] {
        // The damage is in a record, the length, the base offset or the leader epoch.
        for (own, other) in [(80, 80), (11, 11), (7, 7), (15, 80)] {
            let mut cluster = settled_on_two(value_bytes);
            rot_batch(&mut cluster, 0, 1, own);
            rot_batch(&mut cluster, 1, 2, other);
            cluster.restart(2);
            cluster.run_coarsely_ms(30_000);
            for node in 0..3 {
                cluster.assert_said(node, "no settled records are missing any more");
            }
            assert_serves_all(&mut cluster, 0, 60);
        }
    }
}

#[test]
fn a_record_behind_a_lost_entry_is_settled_though_the_other_node_has_lost_it() {
    // The record is in the same segment as the lost entry, or in a later one.
    for behind in [5, 40] {
        let mut cluster = cluster(3, 0);
        restart_keeping(&mut cluster, u64::MAX);
        cluster.kill(2);
        cluster.fill_with(0, -1, &[b'x'; 100], 0..80);
        cluster.run_ms(1000);
        let position = cluster.position_of(0, 2);
        cluster.lose(0, position);
        rot_batch(&mut cluster, 1, behind, 80);
        cluster.send(0, 12, &fetch_from("t", &[(0, 2)]));
        cluster.run_coarsely_ms(60_000);
        cluster.assert_said(1, "no settled records are missing any more");
        assert!(cluster.first_segment(0) > 0 && cluster.said(0, GIVEN_UP) == 0);
        assert_serves_all(&mut cluster, 0, 80);
    }
}

#[test]
fn a_slow_fetch_gets_the_records_of_a_lost_entry_that_have_come_meanwhile() {
    let mut cluster = cluster(3, 0);
    restart_keeping(&mut cluster, u64::MAX);
    cluster.create_topic("slow", 1);
    cluster.fill(0, -1, 0..80);
    put_into(&mut cluster, "slow", "key", Some(b"value"));
    cluster.fill(0, -1, 80..100);
    cluster.run_ms(1000);
    let position = cluster.position_of(0, 2);
    cluster.rot(0, Position(position.0 + 150), 1);
    cluster.hang(0, |output| matches!(output, Output::ReadJournal { segment: SegmentId(5), .. }));
    let mut request = fetch_from("t", &[(0, 2)]);
    request.topics.extend(fetch_from("slow", &[(0, 0)]).topics);
    let fetch = cluster.send(0, 12, &request);
    assert!(fetch.within(&mut cluster, 3000).is_none());
    cluster.assert_said(0, "consumers get KAFKA_STORAGE_ERROR");
    cluster.hang(0, |_| false);
    let answer = fetch.answer(&mut cluster);
    let part = &answer.responses[0].partitions[0];
    let records = part.records.clone().unwrap_or_default();
    let first = record_batch::batches(&records).next().map(|(_, batch)| batch.base_offset);
    assert_eq!((part.error_code, first), (0, Some(2)));
}

#[test]
fn a_slow_fetch_is_not_failed_by_a_lost_entry_that_has_left_the_journal_meanwhile() {
    let mut cluster = cluster(1, 5 * (64 << 10));
    cluster.create_topic("rare", 1);
    put_into(&mut cluster, "rare", "first", Some(b"value"));
    cluster.fill(0, -1, 0..4);
    // Without this entry's header, the reader of "rare" can't trust the entries behind it.
    let position = cluster.position_of(0, 2);
    cluster.rot(0, position, 100);
    cluster.fill(0, -1, 4..75);
    put_into(&mut cluster, "rare", "second", Some(b"value"));
    // The index forgets the second record's place meanwhile, so its reader begins at the first.
    cluster.fill(0, -1, 75..120);
    cluster.hang(0, |output| matches!(output, Output::ReadJournal { segment: SegmentId(6), .. }));
    let fetch = cluster.send_fetch(0, "rare", 1, 0);
    cluster.run_coarsely_ms(75_000);
    assert!(cluster.first_segment(0) > 0 && fetch.take(&mut cluster).is_none());
    cluster.hang(0, |_| false);
    cluster.run_ms(100);
    assert_eq!(cluster.fetched(&fetch, 1), Some(Outcome::At(2)), "{:#?}", cluster.log_of(0));
}

#[test]
fn the_intact_batches_of_a_block_are_saved_if_the_other_node_has_none_of_it() {
    let mut cluster = settled_on_two(100);
    rot_batch(&mut cluster, 0, 1, 80);
    cluster.dense_files(1).values_mut().next().expect("a file")[..4096].fill(0);
    cluster.fetch(0, "t", 0);
    cluster.run_coarsely_ms(10_000);
    assert_eq!(served_and_lost(&mut cluster, 0, 60).1, [1]);
}

#[test]
fn batches_that_only_look_intact_mend_no_block() {
    let mut cluster = settled_on_two(100);
    rot_batch(&mut cluster, 0, 1, 80);
    rot_batch(&mut cluster, 1, 1, 15);
    cluster.fetch(0, "t", 0);
    cluster.run_coarsely_ms(5000);
    cluster.take_job_bytes(0);
    cluster.run_coarsely_ms(20_000);
    let (read, written) = cluster.take_job_bytes(0);
    assert!(read < 4 << 20 && written == 0, "{read} bytes were read, and {written} written");
    assert_eq!(served_and_lost(&mut cluster, 0, 60).1, [1]);
}

#[test]
fn a_lone_node_saves_the_other_batches_of_a_damaged_block() {
    for value_bytes in [100, 12_000] {
        let mut cluster = cluster(1, 0);
        cluster.fill_with(0, -1, &vec![b'x'; value_bytes], 0..60);
        [0, 2].into_iter().for_each(|offset| rot_batch(&mut cluster, 0, offset, 80));
        cluster.fetch(0, "t", 1);
        cluster.run_ms(100);
        assert_eq!(served_and_lost(&mut cluster, 0, 60).1, [0, 2]);
        // What is left of the block must not count as a whole one for retention.
        cluster.configure(Some("t"), "retention.bytes", &(60 * (value_bytes + 70)).to_string());
        cluster.kill(0);
        cluster.restart(0);
        cluster.run_coarsely_ms(25_000);
        assert_eq!(served_and_lost(&mut cluster, 0, 60).1, [0, 2]);
    }
}
