//! Checks the schema registry's topic, and the topics whose records are checked:
//!
//! - A batch of the registry stands at the offset for which it was decided, and is committed when
//!   it is acknowledged.
//! - No answer lacks a batch that was acknowledged before its request.
//! - A topic with checks only has records that have passed one.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::PartitionId;
use crate::checkers::Checker;
use crate::kafka::{Record, Role, Topic};
use hutong_protocol::model::ids::PartitionKey;

/// What the registries and the checks have done.
#[derive(Debug, Default)]
pub struct Schemas {
    /// Whether the run uses schemas.
    pub is_on: bool,
    /// The partition of the registry's topic, once it exists.
    pub partition: Option<PartitionId>,
    /// The log end for which each value of that topic was decided, by the value's checksum.
    pub decided: BTreeMap<u32, i64>,
    pub acknowledged_end: i64,
    /// The checksums of the values that have passed a check.
    pub passed: BTreeSet<u32>,
    /// How many records of each partition were looked at.
    seen: BTreeMap<PartitionKey, usize>,
}

impl Schemas {
    /// Checks the end that a leader has told, for a request that began when `known` was
    /// acknowledged.
    pub fn check_end(known: i64, told: i64) -> Result<(), String> {
        match told < known {
            true => {
                Err(format!("schemas: a leader tells the end {told}, after {known} was stored"))
            }
            false => Ok(()),
        }
    }
}

impl Checker<'_> {
    /// Checks the records that were committed since the last call.
    pub fn check_schemas(&mut self) -> Result<(), String> {
        let schemas = &mut self.checks.schemas;
        let consensus = &self.checks.consensus;
        if !schemas.is_on {
            return Ok(());
        }
        let checked = self.topics.live().filter(|topic| topic.is_checked);
        for partition in checked.flat_map(Topic::partition_ids).chain(schemas.partition) {
            let Some(key) = consensus.placement.keys.get(&partition) else { continue };
            let records = consensus.ledger.history(*key).map_or(&[][..], |all| &all.records);
            let is_registry = Some(partition) == schemas.partition;
            let seen = schemas.seen.insert(*key, records.len()).unwrap_or(0);
            let has_value =
                |record: &&Record| matches!(record.role, Role::Plain | Role::Transactional);
            for record in records.iter().skip(seen).filter(has_value) {
                let value = record.value.unwrap_or_default();
                if is_registry && schemas.decided.get(&value) != Some(&record.batch_offset) {
                    return Err(format!("schemas: {record:?} was decided for another end"));
                }
                if !is_registry && !schemas.passed.contains(&value) {
                    return Err(format!("schemas: {record:?} has passed no check"));
                }
            }
        }
        Ok(())
    }

    /// Checks that the registry's record with this value is committed at `offset`.
    pub fn check_registered(&mut self, offset: i64, value: u32) -> Result<(), String> {
        let schemas = &mut self.checks.schemas;
        let consensus = &self.checks.consensus;
        let key = schemas.partition.and_then(|partition| consensus.placement.keys.get(&partition));
        let history = key.and_then(|key| consensus.ledger.history(*key));
        let record = history.and_then(|history| history.records.get(offset as usize));
        // The copy of a move lacks what compaction has removed.
        if !record.is_some_and(|record| record.value == Some(value) || record.role == Role::Gap) {
            return Err(format!("schemas: offset {offset} is acknowledged, and has {record:?}"));
        }
        schemas.acknowledged_end = schemas.acknowledged_end.max(offset + 1);
        Ok(())
    }
}
