//! What a reader of committed records must not see: aborted batches, and undecided ones.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use hutong_protocol::kafka::record_batch::BatchHeader;

use super::evidence::Write;
use super::record::{Stamp, is_abort_marker};

/// Finds the aborted batches in one partition of one response, by the rules of Java's consumer.
pub struct Aborted {
    /// The producer id and the first offset of the transactions still to come, the next one last.
    ahead: Vec<(i64, i64)>,
    /// The producers whose aborted transaction has begun, and whose marker hasn't come yet.
    producers: BTreeSet<i64>,
}

impl Aborted {
    /// Takes the response's list of producer ids and first offsets.
    pub fn new(listed: impl Iterator<Item = (i64, i64)>) -> Aborted {
        let mut ahead: Vec<(i64, i64)> = listed.collect();
        ahead.sort_unstable_by_key(|&(_, first)| Reverse(first));
        Aborted { ahead, producers: BTreeSet::new() }
    }

    /// Whether the batch is aborted. It must be asked about all batches, in their order.
    pub fn hides(&mut self, header: &BatchHeader, batch: &[u8]) -> bool {
        while let Some((producer, _)) = self.ahead.pop_if(|it| it.1 <= header.last_offset()) {
            self.producers.insert(producer);
        }
        if header.is_control() && is_abort_marker(batch) {
            self.producers.remove(&header.producer_id);
        }
        header.is_transactional() && self.producers.contains(&header.producer_id)
    }
}

/// Tells consumers which records belong to transactions whose end nobody has asked for yet.
#[derive(Debug, Default)]
pub struct Undecided {
    /// For each producer and partition, the first such sequence. It is empty without transactions.
    from: Vec<Vec<AtomicU64>>,
}

impl Undecided {
    /// All records of these producers are undecided at first.
    pub fn new(producers: usize, partitions: usize) -> Undecided {
        let of_producer = |_| (0..partitions).map(|_| AtomicU64::new(0)).collect();
        Undecided { from: (0..producers).map(of_producer).collect() }
    }

    /// Notes that the producer is about to end the transaction with these batches.
    pub fn release(&self, producer: u32, writes: &[Write]) {
        for write in writes {
            let from = &self.from[producer as usize][write.partition as usize];
            from.fetch_max(write.sequences().end, Ordering::SeqCst);
        }
    }

    /// Whether the record is undecided now.
    pub fn contains(&self, stamp: &Stamp) -> bool {
        let of_producer = self.from.get(stamp.producer as usize);
        let from = of_producer.and_then(|it| it.get(stamp.partition as usize));
        from.is_some_and(|from| stamp.sequence >= from.load(Ordering::SeqCst))
    }
}
