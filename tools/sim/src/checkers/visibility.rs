//! Checks that consumers only see committed records. The end of a partition that they were told
//! never goes back. Log starts only move forward, and only as far as they were asked to.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{PartitionId, name};
use crate::kafka::FetchedPart;

/// The ends of each partition that consumers were told.
#[derive(Debug, Default)]
pub struct Visibility {
    /// By node, because a former leader that doesn't know yet that it was replaced may be behind.
    ends: BTreeMap<(PartitionId, usize), Ends>,
    /// The highest offset that any DeleteRecords request has named.
    deletable: BTreeMap<PartitionId, i64>,
    /// Topics whose old records are deleted by retention.
    retained: BTreeSet<[u8; 16]>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Ends {
    log_start: i64,
    high_watermark: i64,
}

impl Visibility {
    /// A topic keeps its records only for a limited time.
    pub fn retains(&mut self, topic: [u8; 16]) {
        self.retained.insert(topic);
    }

    /// A client is about to send DeleteRecords.
    pub fn deletes(&mut self, partition: PartitionId, offset: i64) {
        let deletable = self.deletable.entry(partition).or_default();
        *deletable = offset.max(*deletable);
    }

    /// The highest offset that any DeleteRecords request has named.
    pub fn deletable(&self, partition: &PartitionId) -> i64 {
        self.deletable.get(partition).copied().unwrap_or(0)
    }

    /// The highest end of a partition that any client was told.
    pub fn end(&self, partition: &PartitionId) -> i64 {
        let told = self.ends.range((*partition, 0)..=(*partition, usize::MAX));
        told.map(|(_, ends)| ends.high_watermark).max().unwrap_or(0)
    }

    /// A response that was just created contains a partition's ends.
    pub fn told(
        &mut self,
        node: usize,
        partition: PartitionId,
        log_start: Option<i64>,
        high_watermark: Option<i64>,
    ) -> Result<(), String> {
        let may_go = self.retained.contains(&partition.0);
        let deletable = self.deletable(&partition);
        let ends = self.ends.entry((partition, node)).or_default();
        let before = *ends;
        ends.log_start = log_start.unwrap_or(before.log_start);
        ends.high_watermark = high_watermark.unwrap_or(before.high_watermark);
        let limit = if may_go { ends.high_watermark.max(ends.log_start) } else { deletable };
        if ends.log_start < before.log_start
            || ends.high_watermark < before.high_watermark
            || ends.log_start > limit
            || ends.log_start > ends.high_watermark.max(limit)
        {
            return Err(format!(
                "visibility: {} was {before:?} and is now {ends:?}",
                name(&partition)
            ));
        }
        Ok(())
    }

    /// Checks a Fetch response. A follower may tell earlier ends after a restart.
    pub fn fetched(&mut self, leader: Option<usize>, part: &FetchedPart) -> Result<(), String> {
        if let Some(node) = leader {
            self.told(node, part.partition, Some(part.log_start), Some(part.high_watermark))?;
        }
        match part.records.last() {
            Some(last) if last.offset >= part.high_watermark => Err(format!(
                "visibility: {} gave offset {} with the high watermark at {}",
                name(&part.partition),
                last.offset,
                part.high_watermark
            )),
            _ => Ok(()),
        }
    }
}
