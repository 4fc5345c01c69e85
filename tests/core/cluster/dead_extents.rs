//! Tests that a compacted topic pays for its own erasure: its records are copied out of kept
//! segments and erased there, and its neighbours' records stay where they are.

use crate::cluster::kept::{cluster, read};
use crate::cluster::settled::{bring_back, offsets, put_into, restart_keeping};
use hutong_core::dense::jobs::Task;
use hutong_core::journal::format::{Entry, RunKind};
use hutong_core::shard::output::Output;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_testkit::Cluster;
use hutong_testkit::requests::produce_batch;

const SECRET: &[u8] = b"a secret";
const VALUE_BYTES: usize = 50_000;
/// How many records of that size fill a segment.
const PER_SEGMENT: usize = 19;
const WEEK: &str = "604800000";
const NO_DEADLINE: &str = "9223372036854775807";

/// Nodes with the busy topic "a" and the compacted topic "t".
struct Load {
    cluster: Cluster,
    /// The number of records in "a".
    count: usize,
}

impl Load {
    fn new(nodes: usize, lag_ms: &str) -> Load {
        let mut cluster = cluster(nodes);
        cluster.configure(Some("t"), "cleanup.policy", "compact");
        cluster.configure(Some("t"), "min.cleanable.dirty.ratio", "1");
        cluster.configure(Some("t"), "max.compaction.lag.ms", lag_ms);
        Load { cluster, count: 0 }
    }

    /// Writes one entry with a record of each of these topics, and one of "a".
    fn send(&mut self, topics: &[&str]) {
        let now = self.cluster.clocks().wallclock.0;
        let batch =
            |value: &[u8]| build_batch(&[(Some(&b"key"[..]), value)], now, BatchProducer::NONE);
        let mut request = produce_batch("a", 0, batch(&vec![self.count as u8; VALUE_BYTES]));
        for topic in topics {
            let value = if *topic == "t" { SECRET.repeat(20) } else { vec![7; 100] };
            request.topic_data.splice(..0, produce_batch(topic, 0, batch(&value)).topic_data);
        }
        let answer = self.cluster.call_within(self.cluster.leader(), 11, &request, 1000);
        assert!(answer.responses.iter().all(|it| it.partition_responses[0].error_code == 0));
        self.count += 1;
    }

    /// Fills a segment in each two seconds. Every tenth entry has records of these topics.
    fn fill(&mut self, segments: usize, topics: &[&str]) {
        for _ in 0..segments * PER_SEGMENT {
            self.send(if self.count.is_multiple_of(10) { topics } else { &[] });
            self.cluster.run_ms(100);
        }
    }

    /// Replaces the secret, and waits for a deadline of 30 seconds.
    fn assert_erases(&mut self) {
        let cluster = &mut self.cluster;
        put_into(cluster, "t", "key", Some(b"forgotten"));
        let nodes = 0..cluster.node_count();
        assert!(nodes.clone().all(|node| cluster.disk(node).holds(SECRET)));
        cluster.run_coarsely_ms(55_000);
        assert_eq!(nodes.filter(|node| cluster.disk(*node).holds(SECRET)).count(), 0);
        assert_eq!(offsets(cluster).len(), 1);
        read(cluster, &["a"], self.count);
    }

    /// Checks that jobs have read and written little for this many segments. Most of it is the
    /// directories of files, which weigh much in segments as small as these.
    #[track_caller]
    fn assert_cheap(&mut self, segments: u64) {
        for node in 0..self.cluster.node_count() {
            let (read, written) = self.cluster.take_job_bytes(node);
            let erasures = std::mem::take(&mut self.cluster.disk(node).erasures);
            let [read, written] = [read, written].map(|it| it as f64 / (segments << 20) as f64);
            println!("node {node}: {read:.2} read, {written:.2} written, {erasures} erasures");
            assert!(read < 0.5 && written < 0.2 && (segments..5 * segments).contains(&erasures));
            assert_eq!(self.cluster.said(node, "snapshot") + self.cluster.said(node, "damaged"), 0);
        }
    }

    fn kept_with_secret(&mut self) -> usize {
        let kept = self.cluster.dense_files(0).values().filter(|file| file.len() > 1 << 20);
        kept.filter(|file| file.windows(SECRET.len()).any(|it| it == SECRET)).count()
    }
}

fn erases(output: &Output) -> bool {
    matches!(output, Output::RunJob(job) if matches!(job.task, Task::Erase(_)))
}

#[test]
fn other_topics_are_not_copied_for_a_deadline_and_removed_values_leave_all_disks() {
    for (nodes, lag_ms) in [(3, "30000"), (1, WEEK)] {
        let mut load = Load::new(nodes, lag_ms);
        load.fill(24, &["t"]);
        load.cluster.configure(Some("t"), "max.compaction.lag.ms", "30000");
        load.assert_erases();
        load.assert_cheap(24);
    }
}

#[test]
fn a_journal_that_is_longer_than_the_deadline_is_neither_read_nor_copied() {
    let mut load = Load::new(1, "30000");
    restart_keeping(&mut load.cluster, 1 << 30);
    load.fill(40, &["t"]);
    load.assert_erases();
    load.assert_cheap(40);
}

#[test]
fn a_busy_journal_is_not_copied_for_compacted_topics_without_a_deadline_either() {
    for lag_ms in [NO_DEADLINE, WEEK] {
        let mut load = Load::new(1, lag_ms);
        load.cluster.configure(Some("b"), "cleanup.policy", "compact");
        load.cluster.configure(Some("b"), "min.cleanable.dirty.ratio", "1");
        // The journal doesn't know at first that it is busy.
        load.fill(8, &["b", "t"]);
        (load.cluster.disk(0).job_bytes, load.cluster.disk(0).erasures) = Default::default();
        load.fill(12, &["b", "t"]);
        load.assert_cheap(12);
        load.cluster.configure(Some("t"), "max.compaction.lag.ms", "30000");
        load.assert_erases();
    }
}

#[test]
fn a_quiet_journal_only_has_padding_for_a_deadline() {
    for (lag_ms, paddings) in [(WEEK, 1), (NO_DEADLINE, 0)] {
        let mut load = Load::new(1, lag_ms);
        load.send(&["t", "b"]);
        let position = load.cluster.position_of(0, 0);
        let mut bytes = load.cluster.block(0, position);
        bytes.resize(2 * VALUE_BYTES, 0);
        let kinds = Vec::from_iter(Entry::of_buffer(&bytes, position).runs().map(|it| it.0.kind));
        assert_eq!(kinds.len(), 3 + paddings);
        assert_eq!(kinds[2] == RunKind::Padding, paddings > 0);
    }
}

#[test]
fn segments_without_padding_are_copied_and_never_erased() {
    let mut load = Load::new(1, NO_DEADLINE);
    restart_keeping(&mut load.cluster, 1 << 30);
    load.fill(4, &["t"]);
    load.cluster.configure(Some("t"), "max.compaction.lag.ms", "30000");
    load.assert_erases();
    assert_eq!(load.cluster.disk(0).erasures, 0);
}

#[test]
fn dead_extents_wait_for_the_journal_and_are_erased_once_across_restarts() {
    let removes = |output: &Output| matches!(output, Output::RemoveSegment { .. });
    for hangs in [erases, removes] {
        let mut load = Load::new(1, WEEK);
        load.cluster.hang(0, hangs);
        load.fill(6, &["t"]);
        assert!(load.kept_with_secret() >= 3 && load.cluster.disk(0).erasures == 0);
        load.cluster.kill(0);
        load.cluster.take_hanging(0);
        load.cluster.hang(0, |_| false);
        bring_back(&mut load.cluster);
        assert_eq!(load.kept_with_secret(), 0);
        let erasures = load.cluster.disk(0).erasures;
        restart_keeping(&mut load.cluster, 0);
        assert!(erasures > 0 && load.cluster.disk(0).erasures == erasures);
        read(&mut load.cluster, &["a"], load.count);
    }
}

#[test]
fn a_file_that_cannot_be_erased_is_rewritten() {
    let mut load = Load::new(1, "30000");
    load.cluster.disk(0).refuses_erasures = true;
    load.fill(5, &["t"]);
    load.assert_erases();
    assert_eq!(load.cluster.said(0, "can't be erased"), 1);
}

#[test]
fn a_segment_that_mostly_has_records_with_a_deadline_is_copied() {
    let mut load = Load::new(1, WEEK);
    for _ in 0..30 {
        load.send(&[]);
        put_into(&mut load.cluster, "t", "key", Some(&vec![1; 3 * VALUE_BYTES]));
    }
    load.cluster.run_ms(11_000);
    assert!(load.cluster.first_segment(0) >= 3 && load.cluster.disk(0).erasures == 0);
}
