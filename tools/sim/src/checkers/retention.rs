//! Checks that retention deletes no record too early, whether it is settled, packed or neither.

use crate::checkers::Checker;

impl Checker<'_> {
    /// Checks the log starts that were committed since the last call.
    ///
    /// # Errors
    /// A record that was too young, or a partition that is left too small.
    pub fn check_retention(&mut self) -> Result<(), String> {
        while let Some((key, offsets)) = self.checks.consensus.ledger.deleted.pop() {
            let Some((topic, history)) = self.history(key) else { continue };
            // A node has to guess the age of the records that it has lost.
            let has_lost =
                self.report.counts.rotten + self.report.dense.rotten + self.report.dense.lost > 0;
            let asked =
                self.checks.visibility.deletable(&self.checks.consensus.placement.ids[&key]);
            if has_lost || offsets.end <= asked {
                continue;
            }
            if let Some(bytes) = topic.retention_bytes
                && let left = history.bytes_from(offsets.end)
                && left < bytes
            {
                let (name, start) = (&topic.name, offsets.end);
                return Err(format!(
                    "retention: {name} keeps {left} of {bytes} bytes from {start}"
                ));
            }
            let Some(retention_ms) = topic.retention_ms else { continue };
            let expired =
                history.records.get(offsets.start.max(asked) as usize..offsets.end as usize);
            let newest = self.wallclock_ms() + self.clock_slack_ms() - retention_ms;
            if let Some(record) = expired.into_iter().flatten().find(|it| it.timestamp > newest) {
                let (name, early) = (&topic.name, record.timestamp - newest);
                return Err(format!("retention: {record:?} of {name} is deleted {early} ms early"));
            }
        }
        Ok(())
    }
}
