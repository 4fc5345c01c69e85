//! Tests that the older entries of the journal cache stand in for the disk, stay while somebody
//! needs them, and give way.

use std::ops::Range;
use std::time::Duration;

use crate::cluster::kept::{self, read};
use crate::cluster::settled::{offsets, put};
use crate::cluster::with_roles;
use hutong_core::dense::jobs::Task;
use hutong_core::shard::boundary::cache::Growth;
use hutong_core::shard::output::Output;
use hutong_protocol::model::ids::ConnectionId;
use hutong_testkit::requests::fetch_from;
use hutong_testkit::{Cluster, Outcome};

const PLENTY: usize = 1 << 30;
const AGE: Duration = Duration::from_secs(300);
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
        let mut cluster = cluster(1);
        let count = count_of(bytes);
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
    let mut cluster = cluster(1);
    let count = count_of(SMALL);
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
fn small_entries_take_little_memory_and_stay_at_any_age_in_a_cache_of_a_given_size() {
    let mut cluster = cluster(1);
    fill(&mut cluster, 0..1000, 10);
    cluster.pass_until(400_000, |_| false);
    let older_bytes = cluster.cache_use(0).older_bytes;
    assert!((1..2000 * 4096 / 6).contains(&older_bytes), "{older_bytes}");
    assert_eq!(read(&mut cluster, TOPICS, 1000), 0);
    assert!(cluster.cache_use(0).covers >= Duration::from_secs(400));
}

#[test]
fn deleted_records_leave_a_cache_of_a_given_size() {
    let mut cluster = cluster(1);
    let count = count_of(LARGE);
    fill(&mut cluster, 0..count, LARGE);
    let all = cluster.cache_use(0).older_bytes;
    cluster.delete_records(0, "a", count as i64 / 2);
    cluster.pass_until(12_000, |_| false);
    assert!(cluster.cache_use(0).older_bytes > all / 10 * 9, "the other topic has these entries");
    cluster.purge_topic(0, "b");
    cluster.pass_until(12_000, |_| false);
    assert!((all / 3..all / 2).contains(&cluster.cache_use(0).older_bytes));
}

#[test]
fn a_follower_that_lacks_trimmed_entries_gets_them_from_the_cache_and_leads_from_its_own() {
    let (mut cluster, leader, [away, _]) = with_roles(cluster(3));
    let count = count_of(LARGE);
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
        let (mut cluster, leader, [away, _]) = with_roles(cluster(3));
        let count = count_of(LARGE);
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
    let with = bytes_read(4 << 20);
    let without = bytes_read(0);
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
        let mut cluster = cluster(1);
        let count = count_of(bytes);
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

/// A cluster whose caches go by their readers, with a producer of "a".
struct Load {
    cluster: Cluster,
    end: i64,
    value_bytes: usize,
    /// The producer writes a record this often.
    pause_ms: u64,
}

/// A consumer of "a" at the leader.
struct Consumer {
    connection: ConnectionId,
    next: i64,
}

impl Load {
    fn new(nodes: usize) -> Load {
        Load::on(kept::cluster(nodes))
    }

    fn on(mut cluster: Cluster) -> Load {
        cluster.limit_caches(PLENTY, Some(AGE));
        Load { cluster, end: 0, value_bytes: LARGE, pause_ms: 100 }
    }

    fn consumer(&mut self, next: i64) -> Consumer {
        Consumer { connection: self.cluster.new_connection(self.cluster.leader()), next }
    }

    fn poll(&mut self, consumer: &mut Consumer) {
        let request = fetch_from("a", &[(0, consumer.next)]).with_max_wait_ms(0);
        let call = self.cluster.send_on(consumer.connection, 12, &request);
        let outcome = (0..1000).find_map(|_| {
            self.cluster.run_ms(1);
            self.cluster.fetched(&call, consumer.next)
        });
        let Some(Outcome::At(next)) = outcome else { panic!("{outcome:?} at {}", consumer.next) };
        consumer.next = next;
    }

    /// Produces for this long, while these consumers keep up.
    fn run(&mut self, seconds: u64, consumers: &mut [&mut Consumer]) {
        let until = self.cluster.now_ms() + 1000 * seconds;
        while self.cluster.now_ms() < until {
            let next_ms = self.cluster.now_ms() + self.pause_ms;
            let leader = self.cluster.leader();
            let value = vec![self.end as u8; self.value_bytes];
            assert_eq!(self.cluster.produce_value(leader, "a", -1, &value), Outcome::At(self.end));
            self.end += 1;
            consumers.iter_mut().for_each(|consumer| self.poll(consumer));
            self.cluster.pass_until(next_ms.saturating_sub(self.cluster.now_ms()), |_| false);
        }
    }

    /// Lets a consumer read to the end. Returns the bytes that the disk has read for it.
    fn catch_up(&mut self, consumer: &mut Consumer) -> u64 {
        let before = self.cluster.read_bytes(self.cluster.leader());
        while consumer.next < self.end {
            self.poll(consumer);
        }
        self.cluster.read_bytes(self.cluster.leader()) - before
    }

    /// How many seconds of the load the older entries of the leader have.
    fn seconds(&self) -> u64 {
        let bytes = self.cluster.cache_use(self.cluster.leader()).older_bytes;
        let records = bytes / LARGE.next_multiple_of(4096);
        records as u64 * self.pause_ms / 1000
    }
}

#[test]
fn the_cache_grows_only_while_a_consumer_is_behind() {
    let mut load = Load::new(1);
    let mut steady = load.consumer(0);
    let mut pausing = load.consumer(0);
    load.run(20, &mut [&mut steady, &mut pausing]);
    assert!(load.seconds() <= 1);
    load.run(100, &mut [&mut steady]);
    assert!((95..=102).contains(&load.seconds()), "{}", load.seconds());
    assert_eq!(load.catch_up(&mut pausing), 0);
    load.run(4, &mut [&mut steady, &mut pausing]);
    assert!(load.seconds() <= 1);
}

#[test]
fn a_consumer_that_never_returns_is_forgotten_at_the_age_of_the_cache() {
    let mut load = Load::new(1);
    let mut steady = load.consumer(0);
    let mut gone = load.consumer(0);
    load.pause_ms = 500;
    load.run(40, &mut [&mut steady, &mut gone]);
    load.cluster.hang_up(gone.connection);
    load.run(290, &mut [&mut steady]);
    assert!(load.seconds() >= 270, "{}", load.seconds());
    load.run(15, &mut [&mut steady]);
    assert_eq!(load.seconds(), 0);
}

#[test]
fn a_look_at_some_records_is_soon_forgotten() {
    let mut load = Load::new(1);
    let mut steady = load.consumer(0);
    load.run(10, &mut [&mut steady]);
    let mut once = load.consumer(load.end - 1);
    load.poll(&mut once);
    load.cluster.hang_up(once.connection);
    load.run(7, &mut [&mut steady]);
    assert!(load.seconds() <= 1, "{}", load.seconds());
}

#[test]
fn a_consumer_that_returns_on_a_new_connection_takes_the_place_of_one_stopped_reader() {
    for is_closed in [true, false] {
        let mut load = Load::new(1);
        let mut first = load.consumer(0);
        let mut second = load.consumer(0);
        load.run(20, &mut [&mut first, &mut second]);
        for consumer in [&first, &second].into_iter().filter(|_| is_closed) {
            load.cluster.hang_up(consumer.connection);
        }
        load.run(20, &mut []);
        // Both begin again at a committed offset, a second before they have stopped.
        let mut first = load.consumer(first.next - 10);
        assert_eq!(load.catch_up(&mut first), 0);
        load.run(10, &mut [&mut first]);
        let mut second = load.consumer(second.next - 10);
        assert_eq!(load.catch_up(&mut second), 0);
        load.run(4, &mut [&mut first, &mut second]);
        assert!(load.seconds() <= 1, "{}", load.seconds());
    }
}

#[test]
fn a_replay_does_not_take_the_place_of_a_consumer_that_pauses() {
    let mut load = Load::new(1);
    let mut pausing = load.consumer(0);
    load.run(3, &mut [&mut pausing]);
    load.run(5, &mut []);
    let mut replay = load.consumer(0);
    load.catch_up(&mut replay);
    load.run(20, &mut [&mut replay]);
    assert_eq!(load.catch_up(&mut pausing), 0);
}

#[test]
fn a_reader_at_the_end_of_an_idle_partition_holds_nothing_until_records_come() {
    let mut load = Load::new(1);
    let mut waiting = load.consumer(0);
    load.poll(&mut waiting);
    let other = load.cluster.new_connection(0);
    for offset in 0..200 {
        load.cluster.produce_value(0, "b", -1, &[0; LARGE]);
        let call = load.cluster.send_on(other, 12, &fetch_from("b", &[(0, offset)]));
        call.answer(&mut load.cluster);
        load.cluster.pass_until(100, |_| false);
    }
    assert!(load.seconds() <= 1, "{}", load.seconds());
    load.run(30, &mut []);
    assert_eq!(load.catch_up(&mut waiting), 0);
}

/// A load whose first consumer has come late, has read from the disk, and is long gone.
fn after_a_late_consumer() -> Load {
    let mut load = Load::new(1);
    load.run(12, &mut []);
    assert_eq!(load.cluster.cache_use(0).older_bytes, 0, "nobody is expected");
    let mut late = load.consumer(0);
    assert!(load.catch_up(&mut late) > 0);
    load.cluster.pass_until(6000, |_| false);
    load.cluster.hang_up(late.connection);
    load.cluster.pass_until(60_000, |_| false);
    load
}

#[test]
fn records_without_a_reader_stay_only_for_an_hour_after_a_consumer_has_come_late() {
    let mut load = after_a_late_consumer();
    let from = load.end;
    load.run(12, &mut []);
    let mut first = load.consumer(from);
    assert_eq!(load.catch_up(&mut first), 0);
    load.cluster.hang_up(first.connection);

    load.cluster.skip_ms(3_600_000);
    load.cluster.pass_until(30_000, |_| false);
    load.run(12, &mut []);
    assert_eq!(load.cluster.cache_use(0).older_bytes, 0);
}

#[test]
fn records_without_a_reader_wait_for_a_first_one_but_not_for_ever() {
    let mut load = after_a_late_consumer();
    load.run(30, &mut []);
    assert!((12..=15).contains(&load.seconds()), "{}", load.seconds());
    assert_eq!(load.cluster.cache_use(0).needed_bytes, 0);
    load.run(20, &mut []);
    let used = load.cluster.cache_use(0);
    assert_eq!((used.older_bytes, used.growth), (0, Growth::None));
    // After a rest, the next burst waits again.
    load.cluster.pass_until(30_000, |_| false);
    let from = load.end;
    load.run(12, &mut []);
    let mut first = load.consumer(from);
    assert_eq!(load.catch_up(&mut first), 0);
}

#[test]
fn a_leader_keeps_what_an_absent_member_lacks_and_followers_keep_nothing() {
    let (cluster, leader, [away, other]) = with_roles(kept::cluster(3));
    let mut load = Load::on(cluster);
    let mut steady = load.consumer(0);
    load.run(10, &mut [&mut steady]);
    assert!(load.seconds() <= 1);
    load.cluster.kill(away);
    load.run(40, &mut [&mut steady]);
    assert!(load.seconds() >= 35 && load.cluster.cache_use(other).older_bytes == 0);
    load.cluster.restart(away);
    load.run(10, &mut [&mut steady]);
    assert!(!load.cluster.log_of(leader).iter().any(|line| line.contains("snapshot")));
    assert_eq!((load.cluster.read_bytes(leader), load.seconds() <= 1), (0, true));
}

#[test]
fn followers_that_keep_up_make_a_leader_ask_for_no_memory() {
    let (cluster, leader, [away, _]) = with_roles(kept::cluster(3));
    let mut load = Load { value_bytes: 3500, pause_ms: 200, ..Load::on(cluster) };
    load.run(20, &mut []);
    assert_eq!(load.cluster.cache_use(leader).growth, Growth::None);
    load.cluster.kill(away);
    load.run(30, &mut []);
    assert_eq!(load.cluster.cache_use(leader).growth, Growth::Needed);
    load.cluster.restart(away);
    load.run(10, &mut []);
    assert_eq!(load.cluster.replica_lag(away).map(|lag| lag.bytes), Some(0));
    assert_eq!(load.cluster.read_bytes(leader), 0);
}

#[test]
fn a_leader_that_is_deposed_forgets_its_consumers() {
    let (cluster, old, _) = with_roles(kept::cluster(3));
    let mut load = Load::on(cluster);
    let mut steady = load.consumer(0);
    load.run(10, &mut [&mut steady]);
    load.cluster.cut_off(old, true);
    load.cluster.run_ms(3000);
    load.cluster.cut_off(old, false);
    load.cluster.run_ms(500);
    load.run(1, &mut []);
    assert_ne!(load.cluster.leader(), old);
    assert_eq!(load.cluster.cache_use(old).growth, Growth::None);
}

#[test]
fn small_runs_wait_for_their_copy() {
    // The journal turns over in 36 s, and then in 8 s, as one of a shard's many journals does.
    for (pause_ms, seconds) in [(140, 150), (30, 40)] {
        let mut load = Load::new(1);
        (load.value_bytes, load.pause_ms) = (SMALL, pause_ms);
        let mut steady = load.consumer(0);
        load.run(seconds, &mut [&mut steady]);
        let (jobs_read, copied) = load.cluster.take_job_bytes(0);
        assert!(jobs_read == 0 && copied > 0, "{pause_ms} ms: {jobs_read} {copied}");
    }
}
