//! Tells the registry when its topic may lack ids that producers still use.
//!
//! A backup, a standby or the last node of a cluster may lack the newest schemas, and a registry of
//! others forgets the ids that it has deleted for good. Each such event changes the *lineage*. The
//! registry stores the lineage under which it gives out ids, and skips some when it finds another.
//!
//! The command that restores can't skip the ids itself, since it writes files and can't append a
//! record. A skip takes 5 million ids on average, so the ids last for about 400 restores.

use std::hash::{BuildHasher, RandomState};

use hutong_core::shard::boundary::schemas::RegistryTopic;

/// So many registrations may be lost without an id being used twice.
const IDS_SKIPPED_MIN: u32 = 10_000;
/// The skip is a random multiple of that, up to this one. Two clusters that are restored from the
/// same backup can't know of each other, so only chance keeps their ids apart.
const SKIPS_MAX: u64 = 1000;

/// The topic's identity, with the count of the cluster's restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lineage(pub(super) RegistryTopic);

impl Lineage {
    /// The lineage as it is stored. It is the same on all nodes.
    pub fn text(&self) -> String {
        format!("{}/{}", self.0.id, self.0.restores)
    }

    /// How many ids to skip if the log ends at `end`, and has another lineage or none. Each call
    /// gives another number.
    pub fn ids_to_skip(&self, end: i64) -> u32 {
        // A backup or a standby may be older than the first schema.
        if end == 0 && self.0.restores == 0 && !self.0.was_promoted {
            return 0;
        }
        IDS_SKIPPED_MIN * (1 + RandomState::new().hash_one(end) % SKIPS_MAX) as u32
    }
}
