//! Checks the copy of a made-up log:
//!
//! - The committed records are the beginning of that log, at the same offsets. `manifests` and
//!   `compaction` compare each member's files with them.
//! - A copied range is committed when it is acknowledged.
//! - No producer's record comes before the promotion, and no mirrored one behind a producer's.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::base::PartitionId;
use crate::checkers::Checker;
use crate::kafka::{Record, Role};

/// The log that mirrors copy, and what is known of its copy.
#[derive(Debug, Default)]
pub struct Source {
    pub partition: Option<PartitionId>,
    /// Each copied range and its end, by its `from`.
    pub copied_ranges: BTreeMap<i64, (Bytes, i64)>,
    pub records: BTreeMap<i64, Record>,
    pub acknowledged_end: i64,
    /// Whether a client has asked for the promotion.
    pub may_be_promoted: bool,
    /// The offset of the first committed record of a producer.
    pub produced_from: Option<i64>,
    checked: usize,
}

impl Checker<'_> {
    /// Checks the records that were committed since the last call.
    pub fn check_mirror(&mut self) -> Result<(), String> {
        let source = &mut self.checks.mirror;
        let consensus = &self.checks.consensus;
        let key = source.partition.and_then(|partition| consensus.placement.keys.get(&partition));
        let history = key.and_then(|key| consensus.ledger.history(*key));
        let records = history.map_or(&[][..], |history| &history.records);
        let content = |record: &Record| (record.key, record.value, record.timestamp, record.role);
        for record in &records[std::mem::replace(&mut source.checked, records.len())..] {
            let original = source.records.get(&record.offset);
            let is_right = if record.producer.id >= 0 {
                source.produced_from.get_or_insert(record.offset);
                self.report.mirror.produced += 1;
                source.may_be_promoted
            } else {
                let copy = Some(record).filter(|record| record.role != Role::Gap);
                source.produced_from.is_none() && copy.map(content) == original.map(content)
            };
            if !is_right {
                return Err(format!("mirror: the copy has {record:?}, its source {original:?}"));
            }
        }
        if source.acknowledged_end > records.len() as i64 {
            return Err(format!("mirror: offset {} is acknowledged too early", records.len()));
        }
        Ok(())
    }
}
