//! What has happened to transactions in a run.

use std::fmt;

/// The counts for the summary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Transactions, by their outcomes.
    pub committed: u64,
    pub aborted: u64,
    /// Aborts that only the time-out can have caused.
    pub timed_out: u64,
    /// Transactions with markers in several groups.
    pub spanning: u64,
    /// Requests that were refused because a newer producer had the id.
    pub fenced: u64,
    /// Requests that were answered or shut out after their transaction had ended.
    pub late: u64,
    /// Requests that have succeeded a second time.
    pub repeated: u64,
    /// How often a producer has reached the highest epoch.
    pub new_ids: u64,
    /// Offsets of consumer groups that were committed.
    pub offsets: u64,
    /// How often OffsetFetch has met an offset of an open transaction.
    pub unstable: u64,
    /// Aborted records that readers of committed records have passed.
    pub filtered: u64,
    /// Records of transactions and markers that a new dense file has left out.
    pub compacted: u64,
    /// Backups that were restored, and the records in them that the run has aborted.
    pub restores: u64,
    pub restored_aborts: u64,
}

impl Counts {
    fn fields(&mut self) -> [(&mut u64, &'static str); 14] {
        [
            (&mut self.committed, "transactions committed"),
            (&mut self.aborted, "aborted"),
            (&mut self.timed_out, "timed out"),
            (&mut self.spanning, "across groups"),
            (&mut self.fenced, "requests fenced"),
            (&mut self.late, "late requests"),
            (&mut self.repeated, "answers repeated"),
            (&mut self.new_ids, "producer ids used up"),
            (&mut self.offsets, "offsets committed in transactions"),
            (&mut self.unstable, "found unstable"),
            (&mut self.filtered, "aborted records filtered"),
            (&mut self.compacted, "records of transactions compacted"),
            (&mut self.restores, "backups restored"),
            (&mut self.restored_aborts, "aborted records in them"),
        ]
    }

    /// Each count with its words in the summary.
    pub fn named(mut self) -> impl Iterator<Item = (u64, &'static str)> {
        self.fields().map(|(count, name)| (*count, name)).into_iter()
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: Counts) {
        for ((count, _), (more, _)) in self.fields().into_iter().zip(other.named()) {
            *count += more;
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<_> = self.named().map(|(count, name)| format!("{count} {name}")).collect();
        out.write_str(&parts.join(", "))
    }
}
