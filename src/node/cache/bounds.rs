//! The most memory that the older entries of the journal cache may take.

use std::time::Duration;

use super::free_memory;
use crate::config::{ByteSize, Config, cgroups};
use crate::os::disk_memory::ARENA_BYTES;
use hutong_protocol::limits::{JOURNAL_CACHE_AGE, JOURNAL_CACHE_BYTES_DEFAULT};

/// Without a memory limit, the cache takes up to this part of the machine's memory. So three nodes
/// fit on one machine.
const HOST_DIVISOR: usize = 4;

/// The bounds of the older entries. The recent entries come on top.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheBounds {
    pub node_bytes: usize,
    pub shard_bytes: usize,
    /// With an age, entries only stay while somebody needs them, and no longer than this.
    pub age: Option<Duration>,
}

impl CacheBounds {
    /// The bounds of a node on this machine. The settings must have been fitted to the container.
    pub fn of(config: &Config) -> CacheBounds {
        CacheBounds::within(config, free_memory::total_bytes(), cgroups::own_memory_limit())
    }

    fn within(config: &Config, host_bytes: usize, own_limit: Option<u64>) -> CacheBounds {
        let shards = usize::from(config.shards);
        if config.is_journal_cache_given() {
            let shard_bytes = config.journal_cache_bytes - config.recent_cache_bytes();
            let node_bytes = shards * shard_bytes.next_multiple_of(ARENA_BYTES);
            return CacheBounds { node_bytes, shard_bytes, age: None };
        }
        let of_host =
            (host_bytes / HOST_DIVISOR).saturating_sub(shards * JOURNAL_CACHE_BYTES_DEFAULT);
        // A limit that is higher than the machine's memory says nothing about this node's part.
        let is_binding = config.limits.memory.is_some_and(|limit| limit <= host_bytes as u64);
        let spare = config.spare_memory.filter(|_| is_binding);
        let bytes = spare.map_or(of_host, |spare| spare / 4 * 3);
        // Other programs share the limit of a parent group, so it can only make the cache smaller.
        let bytes = if own_limit == config.limits.memory { bytes } else { bytes.min(of_host) };
        let node_bytes = bytes - bytes % ARENA_BYTES;
        CacheBounds { node_bytes, shard_bytes: node_bytes, age: Some(JOURNAL_CACHE_AGE) }
    }

    pub(super) fn node_arenas(&self) -> usize {
        self.node_bytes / ARENA_BYTES
    }

    pub(super) fn shard_arenas(&self) -> usize {
        self.shard_bytes.div_ceil(ARENA_BYTES)
    }

    /// A line for the log, if the node has chosen the size of its cache.
    pub fn describe(&self, config: &Config) -> Option<String> {
        let recent = usize::from(config.shards) * config.recent_cache_bytes();
        let minutes = self.age?.as_secs() / 60;
        let size = ByteSize((self.node_bytes + recent) as u64);
        (self.node_bytes > 0).then(|| {
            format!(
                "records of the last {minutes} minutes stay in memory while a reader still needs \
                 them, in up to {size}, or less if the machine runs low"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ContainerLimits, RawConfig};

    /// The bounds in MiB of the node and of a shard, on a machine with 24 GiB.
    fn bounds(text: &str, limit_mib: Option<u64>) -> (usize, usize, bool) {
        shared_bounds(text, limit_mib, limit_mib)
    }

    fn shared_bounds(text: &str, limit_mib: Option<u64>, own: Option<u64>) -> (usize, usize, bool) {
        let mut config = Config::new(RawConfig::from_text(text).unwrap(), &[0, 1]).unwrap();
        config.limits = ContainerLimits { memory: limit_mib.map(|mib| mib << 20), cpus: None };
        config.fit_memory(config.shards.into(), true).unwrap();
        let bounds = CacheBounds::within(&config, 24 << 30, own.map(|mib| mib << 20));
        (bounds.node_bytes >> 20, bounds.shard_bytes >> 20, bounds.age.is_some())
    }

    #[test]
    fn the_cache_takes_a_quarter_of_the_machine_or_most_of_what_a_limit_leaves() {
        assert_eq!(bounds("", None), (6144 - 96, 6144 - 96, true));
        assert_eq!(bounds("shards = 1", Some(1024)), (0, 0, true));
        let (node, shard, _) = bounds("shards = 1", Some(8192));
        assert!(node == shard && (4096..6144).contains(&node), "{node}");
        assert_eq!(bounds("", Some(1 << 20)), bounds("", None));
    }

    #[test]
    fn the_limit_of_a_shared_parent_never_makes_the_cache_larger() {
        assert!(bounds("", Some(20 << 10)).0 > 12 << 10);
        assert_eq!(shared_bounds("", Some(20 << 10), None), bounds("", None));
        assert_eq!(shared_bounds("", Some(20 << 10), Some(22 << 10)), bounds("", None));
        assert_eq!(shared_bounds("", Some(4096), None), bounds("", Some(4096)));
    }

    #[test]
    fn a_given_size_is_that_of_each_shard_whatever_the_age_of_its_entries() {
        assert_eq!(bounds("journal-cache = '1GiB'", None), (2 * 992, 1024 - 48, false));
        assert_eq!(bounds("journal-cache = '1GiB'", Some(16 << 10)), (2 * 992, 1024 - 48, false));
        assert_eq!(bounds("journal-cache = '48MiB'", None), (0, 0, false));
        assert_eq!(bounds("dev = true", None), (0, 0, false));
    }
}
