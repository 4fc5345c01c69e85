//! Tests that a busy journal keeps its segments, and copies only what pays.

use kafka_protocol::messages::FetchRequest;

use crate::cluster::settled::{bring_back, restart_keeping};
use hutong_core::dense::JobSlot;
use hutong_core::shard::input::{Input, IoFailure};
use hutong_core::shard::output::Output;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{self, BatchProducer};
use hutong_protocol::model::ids::DenseId;
use hutong_testkit::requests::{fetch_from, produce_request};
use hutong_testkit::{Cluster, Outcome};

const SEGMENT_BYTES: u64 = 1 << 20;
const VALUE_BYTES: usize = 16_000;
/// How many records of that size fill a segment.
const PER_SEGMENT: usize = 63;

/// Nodes with the topics "a", "b" and "t", whose journals keep one segment.
pub fn cluster(nodes: usize) -> Cluster {
    let mut cluster = Cluster::start_with(nodes, |_, config| {
        (config.segment_bytes, config.journal_cache_bytes) = (SEGMENT_BYTES, 256 << 10);
        config.journal_bytes = 0;
    });
    ["a", "b", "t"].into_iter().for_each(|topic| cluster.create_topic(topic, 1));
    cluster
}

/// Produces a record whose bytes are the low byte of its offset.
fn produce(cluster: &mut Cluster, topic: &str, offset: usize, bytes: usize) {
    let outcome = cluster.produce_value(cluster.leader(), topic, -1, &vec![offset as u8; bytes]);
    assert_eq!(outcome, Outcome::At(offset as i64));
}

/// Fills this many segments with records of "a" and "b" in turn. Returns how many each one has.
fn fill(
    cluster: &mut Cluster,
    segments: usize,
    mut between: impl FnMut(&mut Cluster, usize),
) -> usize {
    let count = segments * PER_SEGMENT / 2;
    for offset in 0..count {
        ["a", "b"].into_iter().for_each(|topic| produce(cluster, topic, offset, VALUE_BYTES));
        between(cluster, offset);
    }
    cluster.run_ms(11_000);
    count
}

/// Reads topics in common fetches, checks their records, and returns the bytes read from the disk.
pub fn read(cluster: &mut Cluster, topics: &[&str], count: usize) -> u64 {
    let leader = cluster.leader();
    let mut next = vec![0; topics.len()];
    let before = cluster.read_bytes(leader);
    let mut topics = topics.to_vec();
    while next.iter().any(|next| *next < count as i64) {
        // Clients let the partitions take turns.
        topics.rotate_left(1);
        next.rotate_left(1);
        let wanted = topics
            .iter()
            .zip(&next)
            .flat_map(|(topic, next)| fetch_from(topic, &[(0, *next)]).topics);
        let request =
            FetchRequest::default().with_max_bytes(50 << 20).with_topics(wanted.collect());
        let answer = cluster.call_within(leader, 12, &request, 1000);
        let before = next.clone();
        for (topic, next) in answer.responses.iter().zip(&mut next) {
            assert_eq!(topic.partitions[0].error_code, 0, "{:#?}", cluster.log_of(leader));
            let records = topic.partitions[0].records.clone().unwrap_or_default();
            for (range, batch) in record_batch::batches(&records) {
                assert!(record_batch::crc_matches(&records[range.clone()]));
                assert_eq!((batch.base_offset, records[range.end - 2]), (*next, *next as u8));
                *next += 1;
            }
        }
        assert_ne!(before, next, "a fetch brings a record");
    }
    cluster.read_bytes(leader) - before
}

/// How many kept segments a node has.
fn kept(cluster: &mut Cluster, node: usize) -> usize {
    cluster.dense_files(node).values().filter(|file| file.starts_with(b"HTJS")).count()
}

#[test]
fn a_busy_journal_reads_nothing_and_copies_nothing_on_any_node() {
    let mut cluster = cluster(3);
    let count = fill(&mut cluster, 12, |_, _| ());
    for node in 0..3 {
        assert_eq!(cluster.take_job_bytes(node), (0, 0));
        assert!(kept(&mut cluster, node) >= 9 && cluster.segment_count(node) <= 5);
    }
    cluster.kill(0);
    bring_back(&mut cluster);
    read(&mut cluster, &["a", "b"], count);
    ["a", "b"].into_iter().for_each(|topic| cluster.delete_records(0, topic, count as i64));
    cluster.run_ms(2000);
    assert!((0..3).all(|node| cluster.dense_files(node).is_empty()));
}

/// Makes the first sector of a kept segment unreadable that is full of this byte, and starts the
/// scrub. Returns the file.
fn scrub_with_bad_sector(cluster: &mut Cluster, byte: u8) -> DenseId {
    let (&file, bytes) = cluster.dense_files(0).iter().next().expect("a kept segment");
    let sector = bytes.chunks(4096).position(|block| block == [byte; 4096]).expect("it is there");
    cluster.disk(0).lose_dense(file, sector as u64 * 4096);
    cluster.kill(0);
    cluster.reconfigure(0, |config| config.scrub_bytes_per_second = 64 << 20);
    cluster.restart(0);
    cluster.run_coarsely_ms(20_000);
    file
}

#[test]
fn a_bad_sector_between_the_runs_of_a_block_does_not_spoil_that_block() {
    let mut cluster = cluster(1);
    fill(&mut cluster, 3, |_, _| ());
    // The first such record belongs to "a", and lies between two records of "b".
    scrub_with_bad_sector(&mut cluster, 5);
    cluster.assert_said(0, "of partition 0 of topic a");
    assert_eq!(damaged_blocks(&cluster), 1);
}

#[test]
fn the_scrub_gets_rid_of_a_bad_sector_in_deleted_records_before_a_consumer_reads_across_it() {
    let mut cluster = cluster(1);
    let count = fill(&mut cluster, 3, |cluster, offset| {
        if offset == 5 {
            assert_eq!(cluster.produce_value(0, "t", -1, &[0xAB; 12_000]), Outcome::At(0));
            cluster.delete_records(0, "t", 1);
        }
    });
    let file = scrub_with_bad_sector(&mut cluster, 0xAB);
    cluster.assert_said(0, "has a bad sector between its records");
    assert!(!cluster.dense_files(0).contains_key(&file));
    read(&mut cluster, &["a", "b"], count);
}

fn damaged_blocks(cluster: &Cluster) -> u64 {
    let groups = cluster.shard(0).expect("it runs").groups().iter();
    groups.map(|group| group.log.settled.metrics.damaged).sum()
}

#[test]
fn blocks_that_were_read_stay_in_memory_for_a_minute() {
    let mut cluster = cluster(1);
    let count = fill(&mut cluster, 6, |_, _| ());
    let first = read(&mut cluster, &["a"], count);
    cluster.run_coarsely_ms(50_000);
    assert_eq!(read(&mut cluster, &["a"], count), 0);
    cluster.run_coarsely_ms(11_000);
    assert!(2 * read(&mut cluster, &["a"], count) > first);
}

#[test]
fn without_hard_links_the_records_are_copied() {
    let mut cluster = cluster(1);
    cluster.disk(0).lacks_links = true;
    let count = fill(&mut cluster, 6, |_, _| ());
    assert_eq!((kept(&mut cluster, 0), cluster.said(0, "can't be kept")), (0, 1));
    assert!(cluster.first_segment(0) >= 3);
    read(&mut cluster, &["a", "b"], count);
}

#[test]
fn a_consumer_of_all_partitions_reads_a_kept_segment_once() {
    let mut cluster = cluster(1);
    let count = fill(&mut cluster, 12, |_, _| ());
    let bytes = read(&mut cluster, &["a", "b"], count) as f64;
    let times = bytes / (2 * count * VALUE_BYTES) as f64;
    assert!(times < 1.25, "{times}");
}

#[test]
fn so_does_one_whose_responses_have_room_for_only_some_partitions() {
    let mut cluster = Cluster::start_with(1, |_, config| {
        (config.segment_bytes, config.journal_cache_bytes) = (SEGMENT_BYTES, 256 << 10);
        (config.journal_bytes, config.memory.fetch_response) = (0, 480_000);
    });
    ["a", "b"].into_iter().for_each(|topic| cluster.create_topic(topic, 1));
    let count = fill(&mut cluster, 24, |_, _| ());
    let times = read(&mut cluster, &["a", "b"], count) as f64 / (2 * count * VALUE_BYTES) as f64;
    assert!(times < 1.3, "{times}");
}

#[test]
fn segments_from_before_a_start_are_read_once_and_kept() {
    let mut cluster = cluster(1);
    restart_keeping(&mut cluster, u64::MAX);
    let count = fill(&mut cluster, 6, |_, _| ());
    restart_keeping(&mut cluster, 0);
    let files = kept(&mut cluster, 0);
    let (_, copied) = cluster.take_job_bytes(0);
    assert!(files >= 4 && copied == 0, "{files} files, {copied} bytes");
    read(&mut cluster, &["a", "b"], count);
}

#[test]
fn only_the_small_runs_of_a_quiet_topic_are_copied_and_it_pins_nothing() {
    let mut cluster = cluster(1);
    let count = fill(&mut cluster, 12, |cluster, offset| produce(cluster, "t", offset, 100));
    let files = kept(&mut cluster, 0);
    let (_, copied) = cluster.take_job_bytes(0);
    assert!(files >= 10 && copied < SEGMENT_BYTES / 2, "{files} files, {copied} bytes");
    ["a", "b"].into_iter().for_each(|topic| cluster.delete_records(0, topic, count as i64));
    cluster.run_ms(2000);
    assert_eq!(kept(&mut cluster, 0), 0);
    read(&mut cluster, &["t"], count);
}

/// Fills segments with entries that have a run of this size for both "a" and "b", and reads them
/// back. Returns the number of kept segments, and the bytes that were copied.
fn settle_small_runs(run_bytes: usize, retention_ms: &str) -> (usize, u64) {
    let mut cluster = cluster(1);
    for topic in ["a", "b"] {
        cluster.configure(Some(topic), "retention.ms", retention_ms);
    }
    let count = 4 * SEGMENT_BYTES as usize / run_bytes;
    for offset in 0..count {
        let value = vec![offset as u8; run_bytes];
        let [mut request, other] =
            ["a", "b"].map(|topic| produce_request(BatchProducer::NONE, &value, topic, -1));
        request.topic_data.extend(other.topic_data);
        cluster.call(0, 11, &request);
    }
    cluster.run_ms(11_000);
    let files = kept(&mut cluster, 0);
    let (_, copied) = cluster.take_job_bytes(0);
    read(&mut cluster, &["a", "b"], count);
    (files, copied)
}

#[test]
fn a_segment_that_is_full_of_small_runs_is_kept_and_never_copied() {
    let (files, copied) = settle_small_runs(3800, "604800000");
    assert!(files >= 5 && copied == 0, "{files} files, {copied} bytes");
}

#[test]
fn small_runs_are_copied_if_they_stay_for_long_are_tiny_or_have_much_padding() {
    for (run_bytes, retention_ms) in [(3800, "-1"), (1850, "604800000"), (2500, "604800000")] {
        let (files, copied) = settle_small_runs(run_bytes, retention_ms);
        assert!(files == 0 && copied > 5 * SEGMENT_BYTES, "{run_bytes}: {files}, {copied}");
    }
}

#[test]
fn a_kept_segment_is_rewritten_once_less_than_half_of_it_counts() {
    let mut cluster = cluster(1);
    let count = fill(&mut cluster, 6, |_, _| ());
    cluster.delete_records(0, "a", count as i64);
    cluster.run_ms(45_000);
    assert_eq!(kept(&mut cluster, 0), 0);
    read(&mut cluster, &["b"], count);
}

#[test]
fn on_a_full_disk_a_file_is_rewritten_to_free_a_third_of_it() {
    for lacks_links in [true, false] {
        let mut cluster = cluster(1);
        cluster.disk(0).lacks_links = lacks_links;
        let count = fill(&mut cluster, 4, |cluster, at| produce(cluster, "t", at, VALUE_BYTES));
        let bytes = |it: &mut Cluster| it.dense_files(0).values().map(Vec::len).sum::<usize>();
        cluster.delete_records(0, "t", count as i64);
        cluster.run_ms(45_000);
        let before = bytes(&mut cluster) / cluster.dense_files(0).len();
        assert!(before > SEGMENT_BYTES as usize / 10 * 9, "{before}");
        let old: Vec<_> = cluster.dense_files(0).keys().copied().collect();
        cluster.hang(0, |output| matches!(output, Output::CreateSegment { .. }));
        (count..count + 70).for_each(|offset| produce(&mut cluster, "t", offset, VALUE_BYTES));
        let Some(Output::CreateSegment { group, segment, .. }) = cluster.take_hanging(0).pop()
        else {
            panic!("no segment was asked for")
        };
        cluster.tell(0, Input::SegmentCreated { group, segment, result: Err(IoFailure::NoSpace) });
        cluster.run_ms(11_000);
        assert!(old.iter().all(|file| !cluster.dense_files(0).contains_key(file)));
        read(&mut cluster, &["a", "b"], count);
    }
}

#[test]
fn producers_do_not_wait_for_copies_that_cannot_keep_up() {
    let mut cluster = cluster(1);
    // Each job takes longer than small records need to fill a segment.
    cluster.slow_reads(0, 2000);
    let began = cluster.now_ms();
    (0..10).for_each(|offset| produce(&mut cluster, "a", offset, 3000));
    let each = (cluster.now_ms() - began) / 10;
    let count = 40 * 255;
    (10..count).for_each(|offset| produce(&mut cluster, "a", offset, 3000));
    assert!(cluster.now_ms() - began <= (each + 1) * count as u64);
    assert_eq!(cluster.said(0, "faster than settling"), 0);
    cluster.slow_reads(0, 0);
    cluster.run_ms(15_000);
    assert!(cluster.segment_count(0) <= 5);
    read(&mut cluster, &["a"], count);
}

#[test]
fn each_flipped_bit_of_a_kept_run_or_its_list_is_noticed_and_repaired_from_another_node() {
    // The base offset, the length, the leader epoch, the magic, the checksum and the value of a
    // batch, and then the list behind the segment.
    for byte in [7, 11, 15, 16, 18, 5000, usize::MAX] {
        for nodes in [1, 3] {
            let mut cluster = cluster(nodes);
            let count = fill(&mut cluster, 4, |_, _| ());
            let file = cluster.dense_files(0).values_mut().next().unwrap();
            let list = SEGMENT_BYTES as usize;
            let first_run = u32::from_le_bytes(file[list..list + 4].try_into().unwrap()) as usize;
            file[first_run.checked_add(byte).unwrap_or(list + 5)] ^= 1;
            let refused = Outcome::Error(ErrorCode::KAFKA_STORAGE_ERROR);
            assert_eq!(cluster.fetch(0, "a", 0), refused, "byte {byte}");
            assert_eq!(cluster.said(0, "damaged block in dense file"), 1);
            cluster.run_ms(2000);
            read(&mut cluster, if nodes == 1 { &["b"] } else { &["a", "b"] }, count);
        }
    }
}

#[test]
fn a_member_that_was_away_gets_the_records_of_kept_segments() {
    let mut cluster = cluster(3);
    cluster.kill(0);
    cluster.run_ms(2000);
    let count = fill(&mut cluster, 8, |_, _| ());
    bring_back(&mut cluster);
    assert_eq!(cluster.said(0, "goes on from the snapshot"), 1);
    read(&mut cluster, &["a", "b"], count);
}

#[test]
fn a_snapshot_waits_for_the_job_that_keeps_a_segment_of_the_old_journal() {
    let mut cluster = cluster(3);
    let keeps =
        |it: &Output| matches!(it, Output::RunJob(job) if job.job_slot() == JobSlot::Settle);
    cluster.hang(2, keeps);
    let count = fill(&mut cluster, 3, |_, _| ());
    cluster.pause(2, true);
    cluster.run_ms(30_000);
    (0..8 * PER_SEGMENT).for_each(|offset| produce(&mut cluster, "t", offset, VALUE_BYTES));
    cluster.run_ms(30_000);
    cluster.pause(2, false);
    cluster.run_ms(15_000);
    assert_eq!(cluster.said(2, "gives up its journal"), 1, "{:#?}", cluster.log_of(2));
    assert!(!cluster.is_marked(2) && cluster.first_segment(2) == 0);
    cluster.hang(2, |_| false);
    cluster.run_ms(30_000);
    assert_eq!(cluster.said(2, "goes on from the snapshot"), 1);
    read(&mut cluster, &["a", "b"], count);
}
