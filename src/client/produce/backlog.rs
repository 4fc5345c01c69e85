//! The records that wait for one partition, and their sequence numbers.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;

use super::entry::OutgoingRecord;
use crate::records::now_ms;
use hutong_protocol::kafka::record_batch::{BatchProducer, NewRecord, build_full_batch};

/// The most bytes of a batch before compression. Kafka's default limit is a little higher.
pub(super) const BATCH_BYTES_MAX: usize = 1_000_000;

/// The records that wait to be sent to one partition. Only one batch of a partition is in flight at
/// a time, so retries can't change the order.
pub(super) struct Backlog<O> {
    waiting: VecDeque<OutgoingRecord<O>>,
    producer: BatchProducer,
    batch_bytes_max: usize,
    /// The batch under way. A retry must send the same records, or the broker can't recognize it.
    sealed: Option<Sealed>,
}

struct Sealed {
    batch: Bytes,
    records: usize,
    /// The size of the records before compression.
    bytes: usize,
}

impl<O> Backlog<O> {
    /// A partition to which `producer` hasn't written yet.
    pub fn new(producer: BatchProducer) -> Backlog<O> {
        let batch_bytes_max = BATCH_BYTES_MAX;
        Backlog { waiting: VecDeque::new(), producer, batch_bytes_max, sealed: None }
    }

    /// Adds a record behind the others.
    pub fn push(&mut self, entry: OutgoingRecord<O>) {
        self.waiting.push_back(entry);
    }

    /// The first record that isn't acknowledged.
    pub fn first(&self) -> Option<&OutgoingRecord<O>> {
        self.waiting.front()
    }

    /// The batch to send now. A record must be waiting.
    pub fn batch(&mut self, codec: u8) -> io::Result<Bytes> {
        if let Some(sealed) = &self.sealed {
            return Ok(sealed.batch.clone());
        }
        let mut records = 0;
        let mut bytes = 0;
        for size in self.waiting.iter().map(OutgoingRecord::bytes) {
            if records > 0 && bytes + size > self.batch_bytes_max {
                break;
            }
            records += 1;
            bytes += size;
        }
        let now = now_ms();
        let base = self.first().and_then(|first| first.timestamp).unwrap_or(now);
        let taken = self.waiting.iter().take(records).map(|entry| {
            let key = entry.key.as_deref();
            let value = entry.value.as_deref();
            let timestamp_delta_ms = entry.timestamp.unwrap_or(now) - base;
            (NewRecord { key, value, timestamp_delta_ms }, &entry.headers[..])
        });
        let batch = Bytes::from(build_full_batch(taken, base, self.producer, codec)?);
        self.sealed = Some(Sealed { batch: batch.clone(), records, bytes });
        Ok(batch)
    }

    /// Drops the batch that the broker has taken, and says where its records came from.
    pub fn acknowledge(&mut self) -> Vec<O> {
        let records = self.sealed.take().map_or(0, |sealed| sealed.records);
        if self.producer != BatchProducer::NONE {
            // After the largest number, a sequence goes on with 0.
            let next = self.producer.base_sequence.wrapping_add(records as i32);
            self.producer.base_sequence = next & i32::MAX;
        }
        let origins = self.waiting.drain(..records).map(|entry| entry.origin).collect();
        if self.waiting.is_empty() {
            // The empty queue's memory is freed, or each of many partitions would keep as much as
            // it once needed.
            self.waiting.shrink_to_fit();
        }
        origins
    }

    /// Limits further batches to half the size of the one that the broker has refused. Returns
    /// false if that batch had only one record.
    pub fn halve(&mut self) -> bool {
        let Some(refused) = self.sealed.take_if(|sealed| sealed.records > 1) else { return false };
        self.batch_bytes_max = refused.bytes / 2;
        true
    }

    /// Continues with a new producer id, after the broker has refused the old one.
    pub fn restart(&mut self, producer: BatchProducer) {
        self.producer = producer;
        self.sealed = None;
    }
}
