//! Finds the jobs of compacted topics whose keys have got another value since, or were deleted.
//! Sending such a job back would make its old value the current one again.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;

use anyhow::{Result, ensure};

use super::{FETCH_BYTES, LetterOrigin, Resender};
use crate::connection::check;
use crate::produce::OutgoingRecord;
use crate::records::FETCH_DECOMPRESSED_BYTES_MAX;
use crate::settings::{Of, describe, value_of};
use crate::topic::offsets::{EARLIEST, LATEST};

/// The current values of the compacted partitions that have been read. Each is read once.
#[derive(Default)]
pub(super) struct CurrentValues {
    /// Keys and values are only kept as hashes, so that a large topic fits into memory.
    hasher: RandomState,
    is_compacted: HashMap<String, bool>,
    partitions: HashMap<(String, i32), ReplacedPartition>,
}

struct ReplacedPartition {
    start: i64,
    /// The hash of each key's last value, by the key's hash.
    values: HashMap<u64, u64>,
}

impl Resender<'_> {
    /// Whether a job's topic is compacted, and its key has another value there now, or none.
    pub(super) fn is_replaced(&mut self, job: &OutgoingRecord<LetterOrigin>) -> Result<bool> {
        let LetterOrigin { topic, partition, offset, .. } = &job.origin;
        if job.key.is_none() || !self.is_compacted(topic)? {
            return Ok(false);
        }
        let place = (topic.clone(), *partition);
        if !self.current.partitions.contains_key(&place) {
            let read = self.read_values(topic, *partition)?;
            self.current.partitions.insert(place.clone(), read);
        }
        let hasher = &self.current.hasher;
        let read = &self.current.partitions[&place];
        Ok(match read.values.get(&hasher.hash_one(job.key.as_deref())) {
            Some(value) => *value != hasher.hash_one(job.value.as_deref()),
            // Compaction has removed the key and its tombstone, unless retention took the job.
            None => *offset >= read.start,
        })
    }

    /// A user who may not see a topic's settings is told nothing, and its jobs are sent.
    fn is_compacted(&mut self, topic: &str) -> Result<bool> {
        if let Some(known) = self.current.is_compacted.get(topic) {
            return Ok(*known);
        }
        let mut told = self.retry_timeout.retry(|| describe(self.cluster, &[Of::Topic(topic)]))?;
        let settings = told.pop().and_then(|(_, told)| told.ok()).unwrap_or_default();
        let policy = value_of(&settings, "cleanup.policy").unwrap_or_default();
        let is_compacted = policy.contains("compact");
        self.current.is_compacted.insert(topic.to_owned(), is_compacted);
        Ok(is_compacted)
    }

    fn read_values(&mut self, topic: &str, partition: i32) -> Result<ReplacedPartition> {
        let start = self.offset_at(topic, partition, EARLIEST)?;
        let end = self.offset_at(topic, partition, LATEST)?;
        let mut next = start;
        let mut values = HashMap::new();
        while next < end {
            self.retry_timeout.check_stop()?;
            ensure!(
                next == start || !self.is_late(),
                "there is no time to check the keys of the compacted topic {topic}: use 'hutong \
                 group resend-dead'"
            );
            let fetched = self.fetch(topic, partition, next, FETCH_BYTES)?;
            check(fetched.code.0, None)?;
            let hasher = &self.current.hasher;
            next = fetched.read(&mut { FETCH_DECOMPRESSED_BYTES_MAX }, |record| {
                values.insert(hasher.hash_one(record.key), hasher.hash_one(record.value));
                ControlFlow::Continue(())
            })?;
        }
        Ok(ReplacedPartition { start, values })
    }
}
