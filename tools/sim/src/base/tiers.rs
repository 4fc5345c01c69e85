//! The randomly chosen parameters of a run with tiered storage. A *pack* is an object in the bucket
//! that holds records.

use crate::base::plan::{MS, Plan, RARE, SECOND};
use crate::base::random::Random;
use hutong_protocol::limits::PackSizes;

/// The sizes and times of packs, and the faults of the bucket.
#[derive(Clone, Copy, Debug)]
pub struct Tiers {
    /// The sizes of packs and their indexes. They are tiny, so that a short run makes many.
    pub sizes: PackSizes,
    pub pack_ms: u64,
    pub erase_ms: u64,
    /// The nanoseconds between two checks of retention, which also drop packs and free their
    /// records from the disk.
    pub retention_interval: u64,
    /// How long an old claim still protects its objects from the garbage collector, in nanoseconds.
    pub grace: u64,
    /// The mean time that a request to the bucket takes, in nanoseconds.
    pub request: u64,
    /// The percentage of requests that are slow, and of those that fail.
    pub fault_percent: u64,
    /// Whether objects get lost, and `fault_percent` of the downloads are cut short or have a
    /// flipped bit.
    pub spoils: bool,
    pub outage_every: u64,
    /// The percentage of checks of a node's free disk space that report a shortage.
    pub short_percent: u64,
}

impl Plan {
    /// Adds a bucket, and enough time and load for records to get there.
    pub fn with_bucket(&mut self, random: &mut Random) {
        self.bucket = Some(Tiers {
            sizes: PackSizes {
                pack: random.pick(&[2 << 10, 32 << 10, 512 << 10]),
                block: random.pick(&[1, 256, 2 << 10]),
                index_lines: random.pick(&[2, 5, 16]),
                cache: random.pick(&[256 << 10, 4 << 20, 64 << 20]),
            },
            pack_ms: random.pick(&[5, 50, 200]),
            erase_ms: random.pick(&[1000, 5000, 20_000]),
            retention_interval: random.pick(&[1, 1, 3, 10]) * SECOND,
            grace: random.pick(&[1, 5, 20]) * SECOND,
            request: random.pick(&[2, 20, 100]) * MS,
            fault_percent: random.pick(&[0, 3, 15]),
            spoils: random.chance(40),
            outage_every: random.pick(&[8 * SECOND, 20 * SECOND, RARE]),
            short_percent: random.pick(&[0, 0, 2]),
        });
        if let Some(load) = &mut self.transactions {
            load.is_brief = false;
        }
        self.faults_for = self.faults_for.max(40 * SECOND);
        self.consumers += 1;
        // A leader with a large journal would upload nothing during the run, so most nodes get
        // small journals.
        self.settling
            .journal_bytes
            .iter_mut()
            .take(1.max(self.nodes - 1))
            .for_each(|bytes| *bytes = 0);
        self.settling.awaits_compaction &= random.chance(30);
        if self.share_groups == 0 && !self.settling.has_large_runs {
            self.think = self.think.min(15 * MS);
        }
    }
}
