//! Tests records that have left the journal, and tombstones that all members must have passed.

use hutong_core::dense::JobSlot;
use hutong_core::shard::output::Output;
use hutong_protocol::kafka::compact;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{self, BatchProducer, NewRecord, build_timed_batch};
use hutong_protocol::limits::JOURNAL_TIMES_MAX;
use hutong_testkit::requests::{create_topic, fetch_from, produce_batch};
use hutong_testkit::{Cluster, Outcome};

const COMPACTED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "5000"),
    ("segment.ms", "1"),
];

/// Nodes with the topic "t". Their journals keep one segment of fifteen small entries.
fn cluster(nodes: usize, settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::start_with(nodes, |_, config| {
        (config.segment_bytes, config.journal_cache_bytes) = (64 << 10, 16 << 10);
        config.journal_bytes = 0;
    });
    let answer = cluster.call_within(0, 7, &create_topic("t", 1, -1, settings), 100);
    assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");
    cluster
}

/// Produces a value for a key, or a tombstone.
pub fn put(cluster: &mut Cluster, key: &str, has_value: bool) {
    put_into(cluster, "t", key, has_value.then_some(&[b'x'; 1000]));
}

/// Does the same with any topic and value.
pub fn put_into(cluster: &mut Cluster, topic: &str, key: &str, value: Option<&[u8]>) {
    let now = cluster.clocks().wallclock.0;
    let record = NewRecord { key: Some(key.as_bytes()), value, timestamp_delta_ms: 0 };
    let request = produce_batch(topic, 0, build_timed_batch(&[record], now, BatchProducer::NONE));
    let answer = cluster.call_within(cluster.leader(), 11, &request, 1000);
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
}

fn fill(cluster: &mut Cluster, records: usize) {
    (0..records).for_each(|_| put(cluster, "filler", true));
}

/// The offsets of all records that the leader has.
pub fn offsets(cluster: &mut Cluster) -> Vec<i64> {
    let leader = cluster.leader();
    let mut offsets = Vec::new();
    let mut next = 0;
    loop {
        let answer = cluster.call_within(leader, 12, &fetch_from("t", &[(0, next)]), 1000);
        let part = &answer.responses[0].partitions[0];
        if next < part.log_start_offset {
            next = part.log_start_offset;
            continue;
        }
        assert_eq!(part.error_code, 0, "at {next}: {:#?}", cluster.log_of(leader));
        if next == part.high_watermark {
            return offsets;
        }
        let records = part.records.clone().unwrap_or_default();
        assert!(!records.is_empty(), "a fetch at {next} brings a record");
        for (range, batch) in record_batch::batches(&records) {
            compact::keys(&records[range], &mut Vec::new(), |record| offsets.push(record.offset));
            next = batch.last_offset() + 1;
        }
    }
}

/// Starts node 0, and waits until it has its lead back.
pub fn bring_back(cluster: &mut Cluster) {
    cluster.restart(0);
    cluster.run_ms(40_000);
    assert_eq!(cluster.leader(), 0, "{:#?}", cluster.log_of(0));
}

/// Kills node 0, and brings it back with a journal that keeps this many bytes.
pub fn restart_keeping(cluster: &mut Cluster, journal_bytes: u64) {
    cluster.kill(0);
    cluster.reconfigure(0, |config| config.journal_bytes = journal_bytes);
    bring_back(cluster);
}

#[test]
fn a_journal_stays_short_and_small_files_are_merged() {
    let mut cluster = cluster(1, &[]);
    fill(&mut cluster, 600);
    cluster.kill(0);
    bring_back(&mut cluster);
    assert!(cluster.first_segment(0) >= 600 / 15 - 2);
    assert!(cluster.dense_files(0).len() <= 8);
    assert_eq!(offsets(&mut cluster), Vec::from_iter(0..600));
    cluster.delete_records(0, "t", 599);
    cluster.run_ms(2000);
    assert_eq!(cluster.dense_files(0).len(), 0);
}

#[test]
fn without_hard_links_a_producer_that_is_faster_than_settling_is_slowed_and_loses_nothing() {
    let mut cluster = cluster(1, &[]);
    cluster.disk(0).lacks_links = true;
    // A segment is filled in about 6 ms, and settled in 20 ms.
    cluster.slow_reads(0, 20);
    for offset in 0..400 {
        assert_eq!(cluster.produce_value(0, "t", -1, &[b'x'; 16 << 10]), Outcome::At(offset));
        // The others take a burst, or are prepared.
        let segments = cluster.segment_count(0);
        assert!(segments <= JOURNAL_TIMES_MAX + 16, "{segments} segments at offset {offset}");
    }
    assert_eq!(cluster.said(0, "faster than settling"), 1);
    let asked_at = cluster.now_ms();
    cluster.create_topic("other", 1);
    assert!(cluster.now_ms() - asked_at <= 5);
    cluster.run_ms(5000);
    assert!(cluster.rests(0) && cluster.segment_count(0) <= 5);
    assert_eq!(offsets(&mut cluster), Vec::from_iter(0..400));
}

#[test]
fn retention_by_size_counts_settled_records() {
    let mut cluster = cluster(1, &[("retention.bytes", "107000")]);
    fill(&mut cluster, 1000);
    cluster.run_ms(11_000);
    let kept = offsets(&mut cluster).len();
    assert!((100..=130).contains(&kept), "{kept}");
}

#[test]
fn merges_do_not_keep_old_records_alive() {
    let mut cluster = cluster(1, &[("retention.ms", "400000")]);
    for _ in 0..900 {
        fill(&mut cluster, 1);
        cluster.skip_ms(1000);
    }
    let kept = offsets(&mut cluster).len();
    assert!((390..=480).contains(&kept), "{kept}");
}

#[test]
fn a_lone_node_reports_a_rotten_block_and_serves_the_others() {
    let mut cluster = cluster(1, &[]);
    fill(&mut cluster, 100);
    // The base offset of a batch isn't covered by the batch's own checksum.
    cluster.dense_files(0).values_mut().next().unwrap()[7] ^= 1;
    assert_eq!(cluster.fetch(0, "t", 0), Outcome::Error(ErrorCode::KAFKA_STORAGE_ERROR));
    assert_eq!(cluster.fetch(0, "t", 20), Outcome::At(100));
    assert_eq!(cluster.said(0, "damaged block in dense file"), 1);
}

#[test]
fn a_rotten_entry_that_the_others_have_settled_is_replaced_by_their_records() {
    let mut cluster = cluster(3, &[]);
    restart_keeping(&mut cluster, u64::MAX);
    fill(&mut cluster, 100);
    assert!(cluster.first_segment(0) == 0 && cluster.first_segment(1) > 1);
    cluster.rot_in(0, 1, 3);
    (0..30).for_each(|offset| _ = cluster.fetch(0, "t", offset));
    cluster.run_ms(15_000);
    assert_eq!(offsets(&mut cluster), Vec::from_iter(0..100));
}

#[test]
fn a_member_is_brought_up_although_no_journal_has_one_of_its_next_entries() {
    let mut cluster = cluster(3, &[]);
    restart_keeping(&mut cluster, u64::MAX);
    cluster.kill(2);
    fill(&mut cluster, 100);
    cluster.rot_in(0, 1, 3);
    cluster.restart(2);
    cluster.run_ms(60_000);
    assert_eq!(cluster.said(2, "goes on from the snapshot"), 1, "{:#?}", cluster.log_of(0));
    assert_eq!(offsets(&mut cluster), Vec::from_iter(0..100));
}

#[test]
fn the_leader_tells_how_far_a_snapshot_is_with_its_settled_records() {
    let mut cluster = cluster(3, &[]);
    cluster.kill(0);
    cluster.run_ms(2000);
    fill(&mut cluster, 200);
    cluster.run_ms(15_000);
    assert_eq!(cluster.snapshot_progress(0), None);
    let leader = cluster.leader();
    cluster.slow_reads(leader, 20);
    cluster.restart(0);
    let mut told: Vec<_> = (0..1000).filter_map(|_| cluster.snapshot_progress(0)).collect();
    told.dedup();
    assert!(told.len() > 2 && told.is_sorted_by_key(|it| it.bytes), "{told:?}");
    let first = told[0];
    let last = told[told.len() - 1];
    assert!(first.bytes == 0 && first.bytes_max > 200_000, "{told:?}");
    assert!((200_000..=last.bytes_max).contains(&last.bytes), "{told:?}");
    assert!(!cluster.is_marked(0));
    assert_eq!(cluster.snapshot_progress(0), None);
}

#[test]
fn a_tombstone_stays_while_a_member_is_away() {
    let mut cluster = cluster(3, COMPACTED);
    put(&mut cluster, "deleted", true);
    fill(&mut cluster, 49);
    cluster.kill(0);
    cluster.run_ms(3000);
    put(&mut cluster, "deleted", false);
    fill(&mut cluster, 99);
    cluster.run_ms(60_000);
    assert_eq!(offsets(&mut cluster), [50, 148, 149]);
    bring_back(&mut cluster);
    cluster.run_ms(30_000);
    assert_eq!(offsets(&mut cluster), [149]);
}

#[test]
fn an_old_file_does_not_bring_back_a_value_whose_tombstone_is_gone() {
    let mut cluster = cluster(3, COMPACTED);
    put(&mut cluster, "deleted", true);
    put(&mut cluster, "kept", true);
    fill(&mut cluster, 48);
    let old = cluster.dense_files(0).clone();
    assert!(!old.is_empty());
    put(&mut cluster, "deleted", false);
    fill(&mut cluster, 99);
    cluster.run_ms(60_000);
    assert_eq!(offsets(&mut cluster), [1, 148, 149]);
    cluster.kill(0);
    *cluster.dense_files(0) = old;
    bring_back(&mut cluster);
    assert_eq!(offsets(&mut cluster), [1, 149]);
}

/// That member would find the value in its journal again, if it lost a file and started anew.
#[test]
fn a_tombstone_stays_while_the_checkpoint_of_a_member_leads_to_its_value() {
    for member in [0, 1] {
        let mut cluster = cluster(3, COMPACTED);
        cluster.hang(member, |output| matches!(output, Output::WriteCheckpoint { .. }));
        put(&mut cluster, "deleted", true);
        put(&mut cluster, "deleted", false);
        // No segment gets full, so only the tombstone is a reason for a checkpoint.
        fill(&mut cluster, 2);
        cluster.run_ms(60_000);
        assert_eq!(offsets(&mut cluster), [1, 2, 3], "member {member}");
        cluster.hang(member, |_| false);
        cluster.run_ms(30_000);
        assert!(!offsets(&mut cluster).contains(&1), "member {member}");
    }
}

/// Node 0 loses the file with a tombstone. The block before the gap may be rotten, too.
fn no_value_is_served_before_a_gap(is_rotten: bool) {
    // The lag keeps the files apart.
    let mut cluster = cluster(3, &[COMPACTED[0], ("min.compaction.lag.ms", "3600000")]);
    put(&mut cluster, "deleted", true);
    fill(&mut cluster, 34);
    put(&mut cluster, "deleted", false);
    fill(&mut cluster, 64);
    cluster.kill(0);
    let files = cluster.dense_files(0);
    let ids: Vec<_> = files.keys().copied().collect();
    files.remove(&ids[2]);
    files.get_mut(&ids[1]).unwrap()[7] ^= u8::from(is_rotten);
    cluster.reconfigure(0, |config| config.scrub_bytes_per_second = 1 << 20);
    // So nobody gives node 0 what it lacks.
    (1..3).for_each(|other| cluster.hang(other, |output| matches!(output, Output::RunJob(_))));
    bring_back(&mut cluster);
    // The scrub only gets its turns between the questions.
    cluster.run_ms(40_000);
    assert_eq!(cluster.said(0, "damaged block in dense file"), usize::from(is_rotten));
    assert_eq!(cluster.fetch(0, "t", 0), Outcome::Error(ErrorCode::KAFKA_STORAGE_ERROR));
    assert_eq!(cluster.fetch(0, "t", 50), Outcome::At(100));
    (1..3).for_each(|other| cluster.hang(other, |_| false));
    cluster.run_ms(15_000);
    assert_eq!(offsets(&mut cluster), Vec::from_iter(0..100));
}

/// Node 2 has restarted with a damaged dense file, and its disk keeps it from catching up.
fn behind_with_damage() -> Cluster {
    let mut cluster = cluster(3, &[]);
    fill(&mut cluster, 64);
    // So node 2 catches up from the leader's journal, and needs no snapshot.
    restart_keeping(&mut cluster, 1 << 30);
    cluster.stop(2);
    cluster.dense_files(2).values_mut().next().unwrap()[7] ^= 1;
    cluster.reconfigure(2, |config| config.scrub_bytes_per_second = 1 << 20);
    fill(&mut cluster, 64);
    cluster.hang(2, |output| matches!(output, Output::WriteJournal { .. }));
    cluster.restart(2);
    cluster.run_ms(20_000);
    assert_eq!(cluster.said(2, "damaged block in dense file"), 0);
    cluster
}

#[test]
fn the_scrub_of_dense_files_goes_on_beside_a_replica_that_never_catches_up() {
    let mut cluster = behind_with_damage();
    cluster.run_coarsely_ms(14 * 60_000);
    assert_eq!(cluster.said(2, "damaged block in dense file"), 0);
    cluster.run_coarsely_ms(2 * 60_000);
    assert_eq!(cluster.said(2, "damaged block in dense file"), 1);
}

#[test]
fn the_scrub_of_dense_files_waits_until_a_replica_has_caught_up() {
    let mut cluster = behind_with_damage();
    cluster.hang(2, |_| false);
    for write in cluster.take_hanging(2) {
        cluster.carry_out(2, write);
    }
    cluster.run_ms(20_000);
    assert_eq!(cluster.said(2, "damaged block in dense file"), 1);
}

#[test]
fn compacted_records_before_a_lost_file_wait_until_it_is_replaced() {
    no_value_is_served_before_a_gap(false);
}

#[test]
fn a_rotten_block_does_not_hide_the_lost_file_behind_it() {
    no_value_is_served_before_a_gap(true);
}

#[test]
fn young_records_are_not_compacted() {
    let mut cluster = cluster(1, &[COMPACTED, &[("min.compaction.lag.ms", "60000")]].concat());
    fill(&mut cluster, 50);
    cluster.run_ms(55_000);
    assert_eq!(offsets(&mut cluster).len(), 50);
    cluster.run_ms(20_000);
    assert_eq!(offsets(&mut cluster), [48, 49]);
}

#[test]
fn a_copy_is_hurried_once_its_journal_is_far_behind() {
    let mut cluster = cluster(1, &[]);
    cluster.hang(0, |output| matches!(output, Output::RunJob(_) | Output::HurryJob { .. }));
    fill(&mut cluster, 70);
    assert!(matches!(&cluster.take_hanging(0)[..], [Output::RunJob(job)] if !job.is_urgent));
    fill(&mut cluster, 60);
    let hanging = cluster.take_hanging(0);
    assert!(
        matches!(hanging[..], [Output::HurryJob { job_slot: JobSlot::Settle, .. }]),
        "{hanging:?}"
    );
}

/// The leader deletes settled records while a follower is down, and restarts without a checkpoint
/// of that. The other follower dies, and the first comes back and needs a snapshot. Returns the
/// leader and that follower.
fn forget_a_deletion(cluster: &mut Cluster, delete: impl Fn(&mut Cluster, usize)) -> [usize; 2] {
    let leader = cluster.leader();
    let [behind, dead] = [(leader + 1) % 3, (leader + 2) % 3];
    cluster.kill(behind);
    fill(cluster, 100);
    cluster.run_ms(20_000);
    assert!(!cluster.dense_files(leader).is_empty());
    cluster.hang(leader, |output| matches!(output, Output::WriteCheckpoint { .. }));
    delete(cluster, leader);
    cluster.run_ms(2000);
    assert!(cluster.dense_files(leader).is_empty());
    cluster.kill(dead);
    cluster.take_hanging(leader);
    cluster.hang(leader, |_| false);
    cluster.kill(leader);
    cluster.restart(leader);
    cluster.restart(behind);
    [leader, behind]
}

#[test]
fn a_snapshot_ends_without_the_records_whose_deletion_the_leader_must_commit_again() {
    let mut cluster = cluster(3, &[]);
    let delete = |cluster: &mut Cluster, leader| cluster.delete_records(leader, "t", 99);
    let [_, filled] = forget_a_deletion(&mut cluster, delete);
    cluster.run_ms(30_000);
    cluster.assert_said(filled, "settled records are missing");
    cluster.assert_said(filled, "no settled records are missing any more");
    fill(&mut cluster, 1);
    assert_eq!(offsets(&mut cluster), [99, 100]);
}

#[test]
fn a_snapshot_ends_without_the_records_of_a_topic_whose_deletion_the_leader_must_commit_again() {
    let mut cluster = cluster(3, &[]);
    let delete = |cluster: &mut Cluster, leader| cluster.purge_topic(leader, "t");
    let [_, filled] = forget_a_deletion(&mut cluster, delete);
    cluster.run_ms(30_000);
    cluster.assert_said(filled, "settled records are missing");
    cluster.create_topic_at(cluster.leader(), "t", 1);
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(0));
}

#[test]
fn a_snapshot_waits_for_lost_records_that_no_entry_deletes() {
    let mut cluster = cluster(3, &[]);
    let lose_all_and_delete_some = |cluster: &mut Cluster, leader| {
        cluster.delete_records(leader, "t", 10);
        cluster.run_ms(20_000);
        cluster.dense_files(leader).clear();
    };
    let [leader, filled] = forget_a_deletion(&mut cluster, lose_all_and_delete_some);
    cluster.run_ms(30_000);
    assert!(cluster.is_marked(filled), "{:#?}", cluster.log_of(filled));
    cluster.restart(3 - leader - filled);
    cluster.run_ms(30_000);
    assert!(!cluster.is_marked(filled));
    assert_eq!(offsets(&mut cluster), Vec::from_iter(10..100));
}
