//! Tests that the Raft groups of one shard make their entries of small requests together.

use hutong_core::shard::output::Output;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::Cluster;
use hutong_testkit::requests::produce_batch;

const SMALL: usize = 100;
const LARGE: usize = 70_000;

/// A node that leads three groups with a partition each, and whose journal writes hang.
struct Writer {
    cluster: Cluster,
    /// The writes that have begun and aren't done.
    writes: Vec<Output>,
}

impl Writer {
    fn start() -> Writer {
        let mut cluster = Cluster::start_with(1, |_, config| config.groups = 3);
        cluster.create_topic("t", 3);
        cluster.run_ms(100);
        cluster.hang(0, |output| matches!(output, Output::WriteJournal { .. }));
        Writer { cluster, writes: Vec::new() }
    }

    /// Sends a record. Returns the partitions whose groups begin a write.
    fn send(&mut self, partition: i32, bytes: usize, acks: i16) -> Vec<i32> {
        let now = self.cluster.clocks().wallclock.0;
        let batch = build_batch(&[(None, &vec![7; bytes])], now, BatchProducer::NONE);
        self.cluster.send(0, 9, &produce_batch("t", partition, batch).with_acks(acks));
        self.new_writes()
    }

    /// Completes the oldest write. Returns the partitions whose groups begin a write.
    fn complete_oldest(&mut self) -> Vec<i32> {
        self.cluster.carry_out(0, self.writes.remove(0));
        self.new_writes()
    }

    fn new_writes(&mut self) -> Vec<i32> {
        self.cluster.run_ms(1);
        let writes = self.cluster.take_hanging(0);
        let has_write = |group: RaftGroupId| {
            writes.iter().any(
                |write| matches!(write, Output::WriteJournal { group: of, .. } if *of == group),
            )
        };
        let partitions =
            (0..3).filter(|partition| has_write(self.cluster.group_of(("t", *partition))));
        let partitions = partitions.collect();
        self.writes.extend(writes);
        partitions
    }
}

#[test]
fn small_requests_wait_for_all_writes_of_the_shard_and_then_go_together() {
    let mut writer = Writer::start();
    assert_eq!(writer.send(0, SMALL, -1), [0], "a lone request doesn't wait");
    assert!(writer.send(1, SMALL, -1).is_empty());
    assert!(writer.send(0, SMALL, -1).is_empty());
    assert_eq!(writer.complete_oldest(), [0, 1]);
    assert!(writer.send(0, SMALL, -1).is_empty());
    assert!(writer.send(1, SMALL, -1).is_empty());
    assert!(writer.complete_oldest().is_empty());
    assert_eq!(writer.complete_oldest(), [0, 1]);
}

#[test]
fn a_write_that_hangs_holds_up_other_groups_for_10_ms_and_its_own_for_good() {
    let mut writer = Writer::start();
    assert_eq!(writer.send(0, SMALL, -1), [0]);
    assert!(writer.send(0, SMALL, -1).is_empty());
    assert!(writer.send(1, SMALL, -1).is_empty());
    writer.cluster.run_ms(8);
    assert_eq!(writer.new_writes(), [1]);
    writer.cluster.run_ms(100);
    assert!(writer.new_writes().is_empty());
}

#[test]
fn an_entry_that_cannot_wait_takes_the_small_requests_of_other_groups_along() {
    for (bytes, acks) in [(LARGE, -1), (SMALL, 2)] {
        let mut writer = Writer::start();
        assert_eq!(writer.send(0, SMALL, -1), [0]);
        assert!(writer.send(1, SMALL, -1).is_empty());
        assert_eq!(writer.send(2, bytes, acks), [1, 2], "{bytes} bytes with acks={acks}");
    }
}
