//! The memory that a node gives a shard for its journal cache, and what the shard does with it.

use std::time::Duration;

/// How many older entries a shard's journals keep together, beside their recent ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheLimit {
    pub bytes: usize,
    /// With an age, an entry stays while somebody needs it, but no longer than this. Without one,
    /// it stays until its memory is needed or its records are deleted.
    pub age: Option<Duration>,
}

/// Who wants the entries that a shard appends, once they have left the recent ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Growth {
    #[default]
    None,
    /// Nobody is known to need them, so they aren't worth slowing producers.
    Spare,
    Needed,
}

/// The journal cache of a shard, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheUse {
    pub recent_bytes: usize,
    /// How many more bytes the fullest journal can append before wanted entries leave its recent
    /// ones.
    pub recent_room: usize,
    pub older_bytes: usize,
    /// The part of `older_bytes` that somebody is known to need, and the age of its oldest entry.
    pub needed_bytes: usize,
    pub needed_for: Duration,
    pub growth: Growth,
    pub older_bytes_max: usize,
    /// The size of all entries that the shard's journals have appended while their older entries
    /// were wanted.
    pub wanted_bytes: u64,
    /// How many produce requests the shard has answered.
    pub produced: u64,
    /// All entries that the shard has appended in this time are in the cache.
    pub covers: Duration,
}
