//! Settled records: the dense files on a disk, the driver's part for jobs, and their own faults.

mod bugs;
mod damage;
pub mod files;
pub mod work;

use std::fmt;

/// What has happened to dense files in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Files that were made from journals, by merges, by compaction, and from other nodes' records.
    pub settled: u64,
    pub merged: u64,
    pub compacted: u64,
    pub pulled: u64,
    /// Files of compaction that were reported while their job went on.
    pub pieces: u64,
    /// Segments that were kept, and the reads of them for consumers.
    pub kept: u64,
    pub kept_reads: u64,
    /// Files that were made on a full disk.
    pub when_full: u64,
    pub removed: u64,
    /// Removed files that were back after a crash.
    pub returned: u64,
    /// Jobs that have failed, and jobs whose process has ended.
    pub failed: u64,
    pub interrupted: u64,
    /// Reads for consumers.
    pub reads: u64,
    /// Files with a flipped bit, and files that were lost.
    pub rotten: u64,
    pub lost: u64,
    /// Records that consumers didn't get, because they were compacted away.
    pub skipped: u64,
    /// Keys that have vanished with their tombstones.
    pub tombstones: u64,
}

impl Counts {
    fn fields(&mut self) -> [(&mut u64, &'static str); 17] {
        [
            (&mut self.settled, "dense files settled"),
            (&mut self.kept, "kept"),
            (&mut self.merged, "merged"),
            (&mut self.compacted, "compacted"),
            (&mut self.pieces, "as early pieces"),
            (&mut self.pulled, "pulled"),
            (&mut self.when_full, "made on a full disk"),
            (&mut self.removed, "removed"),
            (&mut self.returned, "back after a crash"),
            (&mut self.rotten, "rotten"),
            (&mut self.lost, "lost"),
            (&mut self.failed, "jobs failed"),
            (&mut self.interrupted, "jobs interrupted"),
            (&mut self.reads, "dense reads"),
            (&mut self.kept_reads, "of kept segments"),
            (&mut self.skipped, "compacted records skipped"),
            (&mut self.tombstones, "tombstones dropped"),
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
