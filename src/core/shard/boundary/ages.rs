//! The state that a node stores across restarts to measure the age of records: the jumps of its
//! wall clock, and the partitions that were restored from a backup.

use crate::metadata::Catalog;
use hutong_protocol::model::ids::FirstKey;
use hutong_protocol::model::time::Wallclock;

/// For how long time-based retention skips the partitions of a restored backup, in milliseconds.
const SPARED_MS: i64 = 86_400_000;

/// The stored state of the clock that measures ages (`log/age_clock`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgeNotes {
    /// The time of day at which the other fields were true. `None` if the node has never run.
    pub as_of: Option<Wallclock>,
    /// The jumps of the wall clock, the oldest first.
    pub jumps: Vec<ClockJump>,
    /// The restored partitions that retention skips. The value is kept after its time has run out,
    /// so that another node's copy of it can't start that time again.
    pub spared: Option<Spared>,
    /// How long the node has run at a feature level that stores the arrival times of records.
    /// `None` if it has never run at an older level.
    pub arrival_times_age_ms: Option<i64>,
}

/// A clock jump: the wall clock has changed by more or less than the monotonic clock. A long
/// downtime counts as a jump, since a node can't tell it from a clock that is wrong at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockJump {
    /// How far the clock went forward. It is negative if the clock went back.
    pub by_ms: i64,
    /// How long the node has run since the jump.
    pub age_ms: i64,
}

/// The partitions that time-based retention skips for a while, because they were just restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spared {
    /// The first key of the newest restored partition. Partitions that were created after the
    /// restore have higher keys, and aren't skipped.
    pub last_key: FirstKey,
    /// How long the node must still run until retention treats them like all others.
    pub left_ms: i64,
}

impl AgeNotes {
    /// The notes with which a node begins on a backup that has this catalog.
    pub fn of_restore(catalog: &Catalog) -> AgeNotes {
        let partitions = catalog.stored_topics().flat_map(|topic| &topic.partitions);
        let last_key = partitions.map(|placement| placement.first_key).max();
        let spared = last_key.map(|last_key| Spared { last_key, left_ms: SPARED_MS });
        AgeNotes { spared, ..AgeNotes::default() }
    }
}
