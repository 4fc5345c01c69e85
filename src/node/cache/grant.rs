//! The mail by which a shard learns the limit of its journal cache.

use crate::os::disk_memory::ReadyArena;
use hutong_core::shard::boundary::cache::CacheLimit;

/// A shard's new limit, with the memory that it may have gained.
#[derive(Debug)]
pub struct Grant {
    pub limit: CacheLimit,
    pub arena: Option<ReadyArena>,
    /// Whether the memory beyond a lower limit is needed elsewhere.
    pub is_pressing: bool,
}
