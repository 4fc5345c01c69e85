//! Tests that the older entries of the journal cache stand in for the disk, and give way.

use std::ops::Range;
use std::time::Duration;

use crate::cluster::kept::{self, read};
use crate::cluster::settled::{offsets, put};
use crate::cluster::with_roles;
use hutong_core::dense::jobs::Task;
use hutong_core::shard::output::Output;
use hutong_testkit::{Cluster, Outcome};

const PLENTY: usize = 1 << 30;
/// Segments with records of the first size are kept, and those with the second are copied.
const LARGE: usize = 16_000;
const SMALL: usize = 1000;
const TOPICS: &[&str] = &["a", "b"];

/// Nodes whose journals keep one segment of 1 MiB, and whose caches keep everything.
fn cluster(nodes: usize) -> Cluster {
    let mut cluster = kept::cluster(nodes);
    cluster.limit_caches(PLENTY, None);
    cluster
}

/// Produces records to both topics. Their bytes are the low byte of their offset.
fn fill(cluster: &mut Cluster, offsets: Range<usize>, bytes: usize) {
    for (offset, topic) in offsets.flat_map(|offset| TOPICS.iter().map(move |to| (offset, to))) {
        let value = vec![offset as u8; bytes];
        let outcome = cluster.produce_value(cluster.leader(), topic, -1, &value);
        assert_eq!(outcome, Outcome::At(offset as i64));
    }
}

/// How many records of each topic fill about six segments.
fn count_of(bytes: usize) -> usize {
    (3 << 20) / bytes.next_multiple_of(4096)
}

#[test]
fn consumers_and_copies_read_nothing_from_the_disk_until_the_cache_shrinks() {
    for bytes in [LARGE, SMALL] {
        let (mut cluster, count) = (cluster(1), count_of(bytes));
        fill(&mut cluster, 0..count, bytes);
        cluster.run_ms(11_000);
        assert!(cluster.dense_files(0).len() >= 3, "the records have left the journal");
        let (jobs_read, copied) = cluster.take_job_bytes(0);
        assert_eq!((jobs_read, copied > 0), (0, bytes == SMALL));
        assert_eq!(read(&mut cluster, TOPICS, count), 0);

        let all = cluster.cache_use(0).older_bytes;
        cluster.limit_caches(all / 2, None);
        assert!((all / 3..=all / 2).contains(&cluster.cache_use(0).older_bytes));
        assert!(read(&mut cluster, TOPICS, count) > 0);
        cluster.limit_caches(0, None);
        assert_eq!(cluster.cache_use(0).older_bytes, 0);
        cluster.kill(0);
        cluster.restart(0);
        cluster.run_ms(100);
        read(&mut cluster, TOPICS, count);
    }
}

#[test]
fn a_copy_whose_entries_are_recalled_reads_the_disk() {
    let (mut cluster, count) = (cluster(1), count_of(SMALL));
    cluster.hang(0, |output| matches!(output, Output::RunJob(_)));
    fill(&mut cluster, 0..count, SMALL);
    let jobs = cluster.take_hanging(0);
    assert!(matches!(&jobs[..], [Output::RunJob(job)] if matches!(job.task, Task::Settle(_))));
    cluster.limit_caches(0, None);
    cluster.hang(0, |_| false);
    jobs.into_iter().for_each(|job| cluster.carry_out(0, job));
    assert!(cluster.take_job_bytes(0).0 > 0);
    cluster.run_ms(11_000);
    assert!(read(&mut cluster, TOPICS, count) > 0);
}

#[test]
fn small_entries_take_little_memory_and_leave_at_their_age() {
    let (mut cluster, age) = (cluster(1), Duration::from_secs(300));
    cluster.limit_caches(PLENTY, Some(age));
    fill(&mut cluster, 0..1000, 10);
    let older_bytes = cluster.cache_use(0).older_bytes;
    assert!((1..2000 * 4096 / 6).contains(&older_bytes), "{older_bytes}");
    assert_eq!(read(&mut cluster, TOPICS, 1000), 0);
    cluster.pass_until(280_000, |_| false);
    assert_eq!(cluster.cache_use(0).older_bytes, older_bytes);
    assert!(cluster.cache_use(0).covers >= Duration::from_secs(280));
    cluster.pass_until(22_000, |_| false);
    assert_eq!(cluster.cache_use(0).older_bytes, 0);
}

#[test]
fn a_follower_that_lacks_trimmed_entries_gets_them_from_the_cache_and_leads_from_its_own() {
    let ((mut cluster, leader, [away, _]), count) = (with_roles(cluster(3)), count_of(LARGE));
    cluster.kill(away);
    fill(&mut cluster, 0..count, LARGE);
    cluster.run_ms(11_000);
    assert!(cluster.segment_count(leader) <= 5, "the journal was trimmed");
    cluster.restart(away);
    cluster.limit_caches(PLENTY, None);
    cluster.run_ms(3000);
    assert_eq!(cluster.replica_lag(away).map(|lag| lag.bytes), Some(0));
    assert!(!cluster.log_of(leader).iter().any(|line| line.contains("snapshot")));
    assert_eq!(cluster.read_bytes(leader), 0);
    cluster.kill(leader);
    cluster.run_ms(1500);
    assert_eq!(read(&mut cluster, TOPICS, count), 0);
}

#[test]
fn a_follower_that_lacks_more_than_the_cache_has_gets_a_snapshot_partly_from_it() {
    let bytes_read = |cache_bytes| {
        let ((mut cluster, leader, [away, _]), count) = (with_roles(cluster(3)), count_of(LARGE));
        cluster.kill(away);
        cluster.limit_caches(cache_bytes, None);
        fill(&mut cluster, 0..count, LARGE);
        cluster.run_ms(11_000);
        cluster.restart(away);
        cluster.run_ms(15_000);
        assert!(
            cluster.log_of(leader).iter().any(|line| line.contains("goes on from the snapshot"))
        );
        let of_journal_and_files = (cluster.read_bytes(leader), cluster.take_job_bytes(leader).0);
        cluster.kill(leader);
        cluster.run_ms(1500);
        read(&mut cluster, TOPICS, count);
        of_journal_and_files
    };
    let (with, without) = (bytes_read(4 << 20), bytes_read(0));
    assert!(with.0 == 0 && without.0 > 0 && with.1 < without.1 / 3 * 2, "{with:?}, {without:?}");
}

#[test]
fn values_that_compaction_has_removed_do_not_return_from_the_cache() {
    let offsets_left = |cache_bytes| {
        let mut cluster = cluster(1);
        cluster.limit_caches(cache_bytes, None);
        cluster.configure(Some("t"), "cleanup.policy", "compact");
        (0..1500).for_each(|_| put(&mut cluster, "key", true));
        cluster.run_coarsely_ms(60_000);
        let compacted = offsets(&mut cluster);
        cluster.configure(Some("t"), "cleanup.policy", "delete");
        assert_eq!(offsets(&mut cluster), compacted);
        compacted
    };
    let with_cache = offsets_left(PLENTY);
    assert!(with_cache.len() < 1000 && with_cache == offsets_left(0), "{with_cache:?}");
}

#[test]
fn the_scrub_reads_each_new_file_from_the_disk_without_a_wait_for_its_next_round() {
    let mut cluster = cluster(1);
    cluster.kill(0);
    cluster.reconfigure(0, |config| config.scrub_bytes_per_second = 1 << 30);
    cluster.restart(0);
    cluster.limit_caches(PLENTY, None);
    let count = count_of(LARGE);
    fill(&mut cluster, 0..count, LARGE);
    // The pause between two rounds has grown to many minutes by then.
    cluster.pass_until(3_000_000, |_| false);
    cluster.take_job_bytes(0);
    let before = cluster.dense_files(0).len();
    fill(&mut cluster, count..2 * count, LARGE);
    cluster.pass_until(60_000, |_| false);
    let new_files = (cluster.dense_files(0).len() - before) as u64;
    assert!(new_files >= 5 && cluster.take_job_bytes(0).0 >= new_files * 900_000);
}

#[test]
fn only_records_from_the_disk_count_as_misses_and_name_their_reader() {
    for bytes in [LARGE, SMALL] {
        let (mut cluster, count) = (cluster(1), count_of(bytes));
        fill(&mut cluster, 0..count, bytes);
        cluster.run_ms(11_000);
        read(&mut cluster, TOPICS, count);
        let cached = cluster.snapshot(0);
        assert!(cached.fetch.cache_hits > 0 && cached.fetch.cache_misses == 0);
        assert!(cached.cache.disk_readers.iter().all(|reader| reader.bytes == 0));
        assert!(cached.cache.bytes as u64 >= cached.fetch.bytes);
        assert!(cached.cache.limit_bytes > PLENTY && cached.cache.covers.as_secs() >= 11);

        cluster.client_id = "late";
        // A new start leaves nothing of these records in the cache.
        cluster.kill(0);
        cluster.restart(0);
        cluster.run_ms(100);
        read(&mut cluster, TOPICS, count);
        let uncached = cluster.snapshot(0);
        let mut readers = uncached.cache.disk_readers;
        assert!(uncached.fetch.cache_misses > 0);
        assert_eq!(readers.pop().map(|others| others.bytes), Some(0));
        readers.sort_by_key(|reader| reader.topic.clone());
        assert_eq!(Vec::from_iter(readers.iter().map(|reader| reader.topic.as_str())), TOPICS);
        assert!(readers.iter().all(|reader| reader.client_id == "late"));
        assert_eq!(readers.iter().map(|reader| reader.bytes).sum::<u64>(), uncached.fetch.bytes);
    }
}
