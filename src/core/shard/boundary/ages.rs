//! What a node stores between its starts to judge the age of records: its clock's jumps, and the
//! partitions that a restore has brought.

use crate::metadata::Catalog;
use hutong_protocol::model::ids::FirstKey;
use hutong_protocol::model::time::Wallclock;

/// How long retention by age spares the partitions of a restored backup, in milliseconds.
const SPARED_MS: i64 = 86_400_000;

/// A node's notes on the time that has really passed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgeNotes {
    /// The time of day at which the other fields were true. `None` if the node has never run.
    pub as_of: Option<Wallclock>,
    /// The oldest jump comes first.
    pub jumps: Vec<Jump>,
    /// It stays when its time is over, so that no other node can bring it back.
    pub spared: Option<Spared>,
    /// How long the node has run at a level with arrival times, if it has ever run without them.
    pub arrival_times_age_ms: Option<i64>,
}

/// A change of the time of day that the steady clock didn't share. A long stop counts as one,
/// since a node can't tell it from a clock that is wrong at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Jump {
    /// How far the clock went forward. It is negative if the clock went back.
    pub by_ms: i64,
    /// How long the node has run since.
    pub age_ms: i64,
}

/// The partitions in which retention deletes nothing for its age, because they were restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spared {
    /// The first key of the newest restored partition. Later partitions have higher keys.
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
