//! Checks that a partition's log start only passes records that may be deleted, whether they are in
//! the journal, in dense files or in the bucket.
//!
//! The check asks no node for its settings or its clock. A record may go if a client has asked for
//! that, or if a policy allows it that may have been in force after the record was written. Its
//! age counts by the true time, up to the end of that policy. It begins with the record's
//! timestamp or its arrival, whichever is later. `compaction` and `manifests` hold each replica to
//! the same rule.

use crate::base::SECOND;
use crate::checkers::Checker;
use crate::kafka::Role;
use crate::machine::true_wallclock;
use hutong_core::shard::log::arrival_times::PRECISION_MS;
use hutong_protocol::model::ids::PartitionKey;

impl Checker<'_> {
    /// Checks the log starts that were committed since the last call.
    ///
    /// # Errors
    /// Fails if a log start has passed a record that no retention policy allows to be deleted.
    pub fn check_retention(&mut self) -> Result<(), String> {
        while let Some((key, offsets)) = self.checks.consensus.ledger.deleted.pop() {
            let Some((topic, history)) = self.history(key) else { continue };
            let partition = &self.checks.consensus.placement.ids[&key];
            let first = offsets.start.max(self.checks.visibility.deletable(partition));
            // A copy follows the log start of its source, which was checked there.
            let source = self.checks.consensus.placement.sources.get(&key);
            let source = source.and_then(|source| self.checks.consensus.ledger.history(*source));
            let first = first.max(source.map_or(0, |source| source.log_start));
            let left = history.bytes_from(offsets.end);
            let passed = history.records.get(first as usize..offsets.end as usize);
            // A node that has lost records from its dense files doesn't know their timestamps. It
            // may then assume that they are no younger than later records.
            let group = self.checks.consensus.group_of(partition);
            let may_guess =
                self.checks.compaction.repaired.iter().any(|(_, of)| Some(of.0) == group);
            let mut born = i64::MAX;
            for record in passed.into_iter().flatten().rev() {
                born = history.born(record).min(if may_guess { born } else { i64::MAX });
                let since = self.arrived(key, record.offset).map_or(born, |at| born.max(at));
                let written_at = history.written_at(record);
                let policies = || topic.policies.between(written_at, self.now);
                let may_go = policies().any(|(policy, until)| {
                    let age = true_wallclock(until) + self.clock_slack_ms() - since;
                    policy.retention_ms.is_some_and(|ms| age >= ms)
                        || policy.retention_bytes.is_some_and(|bytes| left >= bytes)
                });
                if !may_go && record.role != Role::Gap && !self.was_compacted(key, record) {
                    return Err(format!(
                        "retention: offset {} of partition {} of {} is deleted early. It was \
                         written at {:.3} s and is {} ms old, and the partition keeps {left} \
                         bytes. The policies since, each with its end: {:?}",
                        record.offset,
                        partition.1,
                        topic.name,
                        written_at as f64 / SECOND as f64,
                        self.wallclock_ms() - since,
                        Vec::from_iter(policies())
                    ));
                }
            }
        }
        Ok(())
    }

    /// The earliest time of day that the nodes may take for a record's arrival. A move doesn't
    /// change it.
    fn arrived(&self, key: PartitionKey, offset: i64) -> Option<i64> {
        let ledger = &self.checks.consensus.ledger;
        let placement = &self.checks.consensus.placement;
        let keys = std::iter::successors(Some(key), |key| placement.sources.get(key).copied());
        let first = keys.filter_map(|key| ledger.history(key)?.arrived(offset)).min()?;
        Some(first - PRECISION_MS)
    }
}
