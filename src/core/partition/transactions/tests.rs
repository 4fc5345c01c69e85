//! Compares the transactions of a partition with plain lists, and tests them in large numbers.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::partition::producers::SequenceCheck;
use hutong_protocol::limits::PRODUCERS_PER_PARTITION_MAX;
use hutong_protocol::model::ids::PartitionKey;

fn empty() -> Partition {
    Partition::new(PartitionKey(1))
}

/// Commits records without indexing them. Returns the first offset.
fn grow(partition: &mut Partition, records: i64) -> Offset {
    let first = partition.log_end;
    partition.log_end.0 += records;
    partition.commit(partition.log_end);
    first
}

fn send(partition: &mut Partition, producer: i64, records: i64) -> Offset {
    partition.begin_transaction(producer, partition.log_end);
    grow(partition, records)
}

fn end(partition: &mut Partition, producer: i64, commit: bool) -> Offset {
    partition.end_transaction(producer, partition.log_end, commit);
    grow(partition, 1)
}

fn encoded(partition: &Partition) -> Vec<u8> {
    let mut bytes = Vec::new();
    partition.encode_transactions(&mut bytes);
    bytes
}

fn restarted(partition: &Partition) -> Partition {
    let mut bytes = Vec::new();
    partition.encode(0, &mut bytes);
    let mut new = Partition::decode(&mut &bytes[..]).expect("a partition");
    if partition.has_transactions_to_encode() {
        let bytes = encoded(partition);
        let mut reader = Reader::new(&bytes);
        new.decode_transactions(&mut reader).and(reader.end()).expect("its transactions");
    }
    new
}

#[derive(Clone, Copy, Debug)]
enum ProducerAction {
    Send(i64, i64),
    End(i64, bool),
    /// Trims the partition this many percent of the way from the log start to the end.
    Trim(i64),
    Forget(i64),
    Restart,
}

fn step() -> impl Strategy<Value = ProducerAction> {
    // Ids that are far apart take many bytes, and so fill blocks soon. The transactions of the
    // rarely chosen producers stay open over several blocks.
    let producer = || prop_oneof![200 => 0..3i64, 1 => 3..7i64].prop_map(|id| id << 60);
    prop_oneof![
        300 => (producer(), 1..400i64).prop_map(|(id, records)| ProducerAction::Send(id, records)),
        300 => (producer(), 0..8).prop_map(|(id, dice)| ProducerAction::End(id, dice == 0)),
        1 => (0..=100i64).prop_map(ProducerAction::Trim),
        1 => (0..=100i64).prop_map(ProducerAction::Forget),
        5 => Just(ProducerAction::Restart),
    ]
}

#[derive(Default)]
struct TransactionsModel {
    open: BTreeMap<i64, Offset>,
    aborted: Vec<Aborted>,
    forgotten: Offset,
    records_end: Offset,
}

impl TransactionsModel {
    fn take(&mut self, step: ProducerAction, partition: &mut Partition) {
        match step {
            ProducerAction::Send(id, records) => {
                self.open.entry(id).or_insert(send(partition, id, records));
                self.records_end = partition.log_end;
            }
            ProducerAction::End(producer_id, commit) => {
                let marker = end(partition, producer_id, commit);
                let first = self.open.remove(&producer_id).filter(|_| !commit);
                self.aborted.extend(first.map(|first| Aborted { producer_id, first, marker }));
            }
            ProducerAction::Trim(percent) | ProducerAction::Forget(percent) => {
                let to = part_way(partition, percent);
                match step {
                    ProducerAction::Trim(_) => _ = partition.trim(to),
                    _ => partition.forget_aborted(to),
                }
                for gone in self.aborted.extract_if(.., |aborted| aborted.marker < to) {
                    self.forgotten = Offset(gone.marker.0 + 1);
                }
                if self.forgotten <= partition.log_start {
                    self.forgotten = Offset(0);
                }
            }
            ProducerAction::Restart => *partition = restarted(partition),
        }
    }

    fn check(&self, partition: &Partition, from: Offset, to: Offset) {
        let oldest = self.open.values().min().unwrap_or(&partition.log_end);
        assert_eq!(partition.stable_offset(), partition.log_start.max(*oldest));
        assert_eq!(partition.records_end(), partition.log_start.max(self.records_end));
        assert_eq!(BTreeMap::from_iter(partition.open_transactions()), self.open);
        assert_eq!(partition.aborted_count(), self.aborted.len());
        assert_eq!(partition.forgotten(), self.forgotten);
        let mut expected = self.aborted.clone();
        expected.retain(|aborted| aborted.marker >= from && aborted.first < to);
        expected.sort_by_key(|aborted| aborted.first);
        assert_eq!(partition.aborted(from, to), expected);
    }
}

fn part_way(partition: &Partition, percent: i64) -> Offset {
    Offset(partition.log_start.0 + (partition.log_end.0 - partition.log_start.0) * percent / 100)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn transactions_are_those_of_a_plain_model(
        steps in prop::collection::vec((step(), 0..=100i64, 0..2000i64), 0..3000),
    ) {
        let mut model = TransactionsModel::default();
        let mut partition = empty();
        let mut other_model = TransactionsModel::default();
        let mut never_restarted = empty();
        for (step, percent, length) in steps {
            model.take(step, &mut partition);
            let from = part_way(&partition, percent);
            model.check(&partition, from, Offset(from.0 + length));
            match step {
                ProducerAction::Restart => {
                    assert_eq!(encoded(&partition), encoded(&never_restarted));
                }
                _ => other_model.take(step, &mut never_restarted),
            }
        }
        for aborted in &model.aborted {
            for edge in [aborted.first.0, aborted.marker.0, aborted.marker.0 + 1] {
                model.check(&partition, Offset(edge), Offset(edge + 1));
            }
        }
    }
}

/// Aborts transactions of 5,000 producers, which all have one open at the same time.
fn abort_and_restart(count: usize) {
    let mut partition = empty();
    for _ in 0..count / 5000 {
        (0..5000).for_each(|id| _ = send(&mut partition, id, 1));
        (0..5000).for_each(|id| _ = end(&mut partition, id * 7 % 5000, false));
    }
    assert!(encoded(&partition).len() < 5 * count);
    let mut partition = restarted(&partition);
    assert_eq!(partition.aborted_count(), count);
    let middle = Offset(count as i64);
    let expected = Aborted { producer_id: 0, first: middle, marker: Offset(middle.0 + 5000) };
    assert_eq!(partition.aborted(middle, Offset(middle.0 + 1)), [expected]);
    partition.trim(middle);
    assert_eq!(partition.aborted_count(), count / 2);
    partition.trim(partition.log_end);
    assert!(!partition.has_transactions_to_encode());
}

#[test]
fn trap_17_aborted_transactions_take_few_bytes_and_go_with_the_log_start() {
    abort_and_restart(50_000);
}

#[test]
#[ignore = "takes some seconds"]
fn trap_17_ten_million_aborted_transactions_survive_a_restart() {
    abort_and_restart(10_000_000);
}

#[test]
fn damaged_transactions_are_refused_or_stay_within_the_partition() {
    let mut partition = empty();
    (0..9).for_each(|id| _ = send(&mut partition, id << 59, 100));
    (2..9).for_each(|id| _ = end(&mut partition, id << 59, false));
    let bytes = encoded(&partition);
    for at in 0..bytes.len() {
        assert!(partition.decode_transactions(&mut Reader::new(&bytes[..at])).is_err());
        for byte in [0, 1, 0x7f, 0x80, 0xff] {
            let mut damaged = bytes.clone();
            damaged[at] = byte;
            if partition.decode_transactions(&mut Reader::new(&damaged)).is_ok() {
                for aborted in partition.aborted(Offset(0), Offset(i64::MAX)) {
                    assert!(aborted.first < aborted.marker && aborted.marker < partition.log_end);
                }
            }
        }
    }
}

#[test]
fn only_producers_without_an_open_transaction_make_room() {
    let mut partition = empty();
    let limit = PRODUCERS_PER_PARTITION_MAX as i64;
    let batch = |producer_id| Sequence { producer_id, epoch: 0, first: 0, count: 1 };
    for id in 0..2 * limit + 2 {
        let at = if id <= limit { send(&mut partition, id, 1) } else { grow(&mut partition, 1) };
        partition.remember(&batch(id), at, Default::default());
    }
    let is_unknown = |id: &i64| partition.producers.judge(&batch(*id)) == SequenceCheck::Append;
    assert_eq!(Vec::from_iter((0..2 * limit + 2).filter(is_unknown)), [limit + 1]);
}
