//! Compares a repeated batch with the stored one, before its producer is told that it is stored.
//!
//! Kafka only compares the sequence numbers. But some clients give the numbers of a failed request
//! to their next records, although a part of that request was stored. Those records would be
//! acknowledged and dropped.
//!
//! A stored batch that is deleted, compacted or unreadable can't be compared. The repeated batch
//! then counts as a duplicate, since a true retry must not fail.

use std::collections::BTreeMap;

use crate::shard::api::fetch::{Read, ReadFor, ReadResult};
use crate::shard::api::work::ApiWork;
use crate::shard::log::duplicates::{BatchComparison, Fingerprint};
use crate::shard::log::outcome::{Appended, ProduceOutcome};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::{DUPLICATE_READ_MS, DUPLICATE_READS_MAX, TURN_DECOMPRESSED_BYTES};
use hutong_protocol::model::time::Time;

const OTHER_RECORDS: ProduceOutcome = ProduceOutcome::Refused(
    ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
    "the producer has used these sequence numbers for other records, which are stored: send these \
     records with a new producer",
);

/// The reads of stored batches that wait for the disk or the bucket.
#[derive(Debug, Default)]
pub(crate) struct DuplicateReads {
    /// The comparisons by the number of their read. A read stays here without its comparison if
    /// that has waited too long.
    reads: BTreeMap<u64, Option<DuplicateRead>>,
    next_number: u64,
}

#[derive(Debug)]
struct DuplicateRead {
    comparison: BatchComparison,
    /// From when on the stored batch counts as unreadable.
    unreadable_at: Time,
}

impl DuplicateRead {
    fn deadline(&self) -> Time {
        self.unreadable_at.min(self.comparison.duplicate.deadline)
    }
}

impl DuplicateReads {
    /// When the next comparison gives up waiting for its read.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.reads.values().flatten().map(DuplicateRead::deadline).min()
    }
}

impl ApiWork<'_> {
    /// Advances the comparisons, and answers those that end. Returns whether any still waits.
    pub(crate) fn poll_duplicates(&mut self, now: Time) -> bool {
        for (number, found) in self.apis.fetches.take_found_for_duplicates() {
            if let Some(reading) = self.apis.duplicate_reads.reads.remove(&number).flatten() {
                self.compare(reading.comparison, found);
            }
        }
        let reads = self.apis.duplicate_reads.reads.values_mut();
        let overdue = reads.filter_map(|read| read.take_if(|reading| reading.deadline() <= now));
        for DuplicateRead { comparison, unreadable_at } in Vec::from_iter(overdue) {
            let outcome = match unreadable_at <= now {
                true => ProduceOutcome::Appended(comparison.stored),
                false => ProduceOutcome::TimedOut,
            };
            self.produce().answer(comparison.duplicate.answer, outcome);
        }
        // One comparison always begins, so that a turn full of new requests can't starve them.
        while let Some(comparison) = self.apis.produce.duplicates.pop_front() {
            self.read_stored(comparison, now);
            if self.apis.produce.decompressed_bytes >= TURN_DECOMPRESSED_BYTES {
                break;
            }
        }
        let has_more = !self.apis.produce.duplicates.is_empty();
        *self.again |= has_more;
        has_more || !self.apis.duplicate_reads.reads.is_empty()
    }

    fn read_stored(&mut self, comparison: BatchComparison, now: Time) {
        let duplicates = &mut self.apis.duplicate_reads;
        let place = self.cluster.control.catalog.placement(comparison.duplicate.key);
        let Some(place) = place.filter(|_| duplicates.reads.len() < DUPLICATE_READS_MAX) else {
            return self.produce().answer(comparison.duplicate.answer, ProduceOutcome::TimedOut);
        };
        let number = duplicates.next_number;
        duplicates.next_number += 1;
        let offsets = comparison.stored.base_offset..comparison.stored.base_offset + 1;
        let read = Read { place, offsets, bytes_max: None, committed_only: false, since: None };
        let (fetches, mut context) = self.fetching();
        match fetches.read_for_broker(now, ReadFor::Duplicate(number), read, &mut context) {
            Some(found) => self.compare(comparison, found),
            None => {
                let reading =
                    DuplicateRead { comparison, unreadable_at: now.after_ms(DUPLICATE_READ_MS) };
                self.apis.duplicate_reads.reads.insert(number, Some(reading));
            }
        }
    }

    fn compare(&mut self, comparison: BatchComparison, found: Result<ReadResult, ErrorCode>) {
        let outcome = match found {
            Ok(found) => comparison.outcome(&found, &mut self.apis.produce.decompressed_bytes),
            // The partition has left this shard, so the producer must ask its new leader.
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                ProduceOutcome::TimedOut
            }
            Err(_) => ProduceOutcome::Appended(comparison.stored),
        };
        self.produce().answer(comparison.duplicate.answer, outcome);
    }
}

impl BatchComparison {
    fn outcome(&self, found: &ReadResult, decompressed: &mut u64) -> ProduceOutcome {
        let mut batches = found.batches();
        let stored = batches.find(|(_, header)| header.base_offset == self.stored.base_offset);
        let Some((bytes, header)) = stored else { return ProduceOutcome::Appended(self.stored) };
        if !header.has_gaps()
            && let Some(repeated) = self.duplicate.fingerprint
            && Fingerprint::of(bytes, decompressed).is_some_and(|stored| stored != repeated)
        {
            return OTHER_RECORDS;
        }
        let append_time = if header.append_time() { header.max_timestamp } else { -1 };
        ProduceOutcome::Appended(Appended { append_time, ..self.stored })
    }
}
