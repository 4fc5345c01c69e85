//! The memory that a node gives a shard for its journal cache, and what the shard does with it.

use std::time::Duration;

/// The limits for the older entries in a shard's journal cache. Recent entries don't count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheLimit {
    pub bytes: usize,
    /// With a maximum age, an entry stays while it is needed, but no longer than this. With `None`,
    /// it stays until the cache is full or its records are deleted.
    pub age: Option<Duration>,
}

/// Whether the entries that a shard appends should stay cached after they have left the recent
/// ones. The node uses this to decide whether the cache gets more memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Growth {
    #[default]
    None,
    /// The entries may be useful, but no reader is known to need them. So a larger cache isn't
    /// worth slowing down producers.
    Spare,
    Needed,
}

/// The journal cache of a shard, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheUse {
    pub recent_bytes: usize,
    /// How many more bytes can be appended before a journal evicts wanted entries from its recent
    /// ones. It is the minimum over the shard's journals.
    pub recent_room: usize,
    pub older_bytes: usize,
    /// The part of `older_bytes` that is known to be needed. `needed_for` is the age of the oldest
    /// needed entry.
    pub needed_bytes: usize,
    pub needed_for: Duration,
    pub growth: Growth,
    pub older_bytes_max: usize,
    /// The size of all entries that the shard's journals have appended while their older entries
    /// were wanted.
    pub wanted_bytes: u64,
    /// How many produce requests the shard has answered.
    pub produced: u64,
    /// How far back the cache reaches: it has all entries that were appended within this time.
    pub covers: Duration,
}
