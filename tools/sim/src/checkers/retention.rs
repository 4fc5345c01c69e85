//! Checks that `retention.ms` deletes no record before its time, whether it is settled or not.

use crate::checkers::Checker;

impl Checker<'_> {
    /// Checks the log starts that were committed since the last call.
    ///
    /// # Errors
    /// A record that was too young.
    pub fn check_retention(&mut self) -> Result<(), String> {
        while let Some((key, offsets)) = self.checks.consensus.ledger.deleted.pop() {
            let Some((topic, history)) = self.history(key) else { continue };
            // A node has to guess the age of the records that it has lost.
            let has_lost =
                self.report.counts.rotten + self.report.dense.rotten + self.report.dense.lost > 0;
            let Some(retention_ms) = topic.retention_ms.filter(|_| !has_lost) else { continue };
            let asked =
                self.checks.visibility.deletable(&self.checks.consensus.placement.ids[&key]);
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
