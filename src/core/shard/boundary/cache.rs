//! The memory that a node gives a shard for its journal cache, and what the shard does with it.

use std::time::Duration;

/// How many older entries a shard's journals keep together, beside their recent ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheLimit {
    pub bytes: usize,
    /// An entry is evicted at this age. Without an age, it stays until its memory is needed.
    pub age: Option<Duration>,
}

/// The journal cache of a shard, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheUse {
    pub recent_bytes: usize,
    /// How many more bytes the fullest journal can append before entries leave its recent ones.
    pub recent_room: usize,
    pub older_bytes: usize,
    pub older_bytes_max: usize,
    /// The size of all entries that have come into the caches of the journals that the shard has
    /// now.
    pub appended_bytes: u64,
    /// All entries that the shard has appended in this time are in the cache.
    pub covers: Duration,
}
