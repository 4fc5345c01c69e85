//! Fits the settings that no option has set to the limits of the node's container.
//!
//! The sizes of caches and jobs follow the limits at each start. The number of shards follows them
//! only when a data directory is made, and is then stored there. Clients and other nodes know the
//! shards' ports, so a later change of the limits must not change their number.

use std::num::NonZero;

use super::byte_size::ByteSize;
use super::memory::{MIB, MemoryDemand};
use super::options::RawConfig;
use super::port_memory::PortMemory;
use super::{Config, ContainerLimits, CpuPlacement};
use hutong_protocol::limits::{
    ALLOCATOR_KEPT_BYTES_MAX, COMPACTION_KEY_BYTES, JOURNAL_CACHE_BYTES_DEFAULT,
};

/// By default, a new data directory gets at most this many shards. So many already write more than
/// a disk or a network takes. Each shard is also a broker, which costs every librdkafka client a
/// thread.
pub const SHARDS_DEFAULT_MAX: u16 = 16;
/// A new data directory gets no more than one shard for this much memory.
const MEMORY_PER_SHARD: u64 = 256 << 20;

/// The settings that a person has decided, which limits don't change.
#[derive(Clone, Copy, Debug)]
pub struct Given {
    shards: bool,
    pinning: bool,
    journal_cache: Option<usize>,
    compaction: Option<usize>,
    /// The number of CPUs that the process may use.
    cpus: usize,
}

impl Given {
    pub(super) fn of(raw: &RawConfig, cpus: usize) -> Given {
        Given {
            shards: raw.shards.is_some() || raw.cpus.is_some(),
            pinning: raw.no_pin.is_some(),
            journal_cache: raw.journal_cache.map(|size| size.0 as usize),
            compaction: raw.compaction_memory.map(|size| size.0 as usize),
            cpus,
        }
    }
}

impl ContainerLimits {
    /// The smallest memory limit into which a node with one shard fits.
    pub fn least_memory() -> u64 {
        let one = MemoryDemand {
            shards: 1,
            groups: 1,
            has_bucket: false,
            has_records_port: false,
            has_registry_port: false,
            is_alone: true,
            journal_cache: None,
            compaction: None,
        };
        one.least_limit() as u64
    }

    /// How much freed memory the allocator may keep.
    pub(crate) fn allocator_kept_bytes(&self) -> usize {
        let share = self.memory.map_or(usize::MAX, |limit| limit as usize / 32);
        share.min(ALLOCATOR_KEPT_BYTES_MAX)
    }

    /// The sizes of the pools of the ports for records and for the registry.
    pub fn port_memory(&self) -> PortMemory {
        PortMemory::within(self.memory.map_or(usize::MAX, |limit| limit as usize))
    }

    /// The number of CPUs that the quota keeps busy. Shards beyond that would be throttled.
    fn whole_cpus(&self) -> usize {
        self.cpus.map_or(usize::MAX, |cpus| (cpus as usize).max(1))
    }
}

impl Config {
    /// The number of shards that a new data directory stores. `None` if options have
    /// set the number, or if the limits allow a shard for each CPU.
    pub(crate) fn shards_of_new_dir(&self) -> Option<NonZero<u16>> {
        let by_memory = self.limits.memory.map_or(u64::MAX, |limit| limit / MEMORY_PER_SHARD);
        let shards = self.limits.whole_cpus().min(by_memory.max(1) as usize);
        let shards = shards.min(SHARDS_DEFAULT_MAX.into());
        let is_open = !self.given.shards;
        if is_open && shards < self.given.cpus { NonZero::new(shards as u16) } else { None }
    }

    /// Returns the settings adjusted to the number of shards that the data directory has stored.
    pub(crate) fn with_shards(&self, stored: Option<NonZero<u16>>) -> Config {
        let mut config = self.clone();
        if let Some(shards) = stored
            && !self.given.shards
            && shards.get() < self.shards
        {
            config.shards = shards.get();
            // Under a container's limits, shards aren't pinned. Otherwise all containers of a
            // machine would choose its first CPUs.
            let is_limited = config.shards < SHARDS_DEFAULT_MAX || self.limits.cpus.is_some();
            if is_limited && !self.given.pinning {
                config.cpus = CpuPlacement::Unpinned;
            }
        }
        config
    }

    /// Lets the state that clients store take a quarter of the machine's memory at most.
    pub(crate) fn fit_machine(&mut self, machine_bytes: usize) {
        if machine_bytes > 0 {
            self.memory.state = self.memory.state.min(machine_bytes / 4);
        }
    }

    /// Whether an option has set the size of the journal cache.
    pub(crate) fn is_journal_cache_given(&self) -> bool {
        self.given.journal_cache.is_some()
    }

    /// The size of the recent entries in a shard's journal cache.
    pub(crate) fn recent_cache_bytes(&self) -> usize {
        self.journal_cache_bytes.min(JOURNAL_CACHE_BYTES_DEFAULT)
    }

    /// Sizes the caches, queues and jobs of a node that holds this many Raft groups. Returns a line
    /// for the log if a container's limits apply.
    ///
    /// # Errors
    /// A warning, if even the smallest sizes don't fit into the memory limit. The node then runs
    /// with the smallest sizes, since it needs far less under little load.
    pub(crate) fn fit_memory(
        &mut self,
        groups: usize,
        is_alone: bool,
    ) -> Result<Option<String>, String> {
        let shards = counted(f64::from(self.shards), "shard");
        let quota = self.limits.cpus.map(|cpus| counted((cpus * 100.0).round() / 100.0, "CPU"));
        let Some(limit) = self.limits.memory else {
            let is_stored = !self.given.shards && usize::from(self.shards) < self.given.cpus;
            let stored =
                || format!("{shards}, as at the first start; --shards sets another number");
            let line = quota.map(|quota| format!("limited to {quota}: {shards}"));
            return Ok(line.or_else(|| is_stored.then(stored)));
        };
        let Given { journal_cache, compaction, .. } = self.given;
        let demand = MemoryDemand {
            shards: self.shards.into(),
            has_bucket: self.bucket.is_some(),
            has_records_port: self.rest.as_ref().is_some_and(|port| !port.is_implied),
            has_registry_port: self.registry.as_ref().is_some_and(|port| !port.is_implied),
            groups,
            is_alone,
            journal_cache,
            compaction,
        };
        let shares = demand.within(limit as usize);
        self.journal_cache_bytes = shares.journal_cache;
        self.spare_memory = Some(demand.spare(&shares, limit as usize));
        self.settling.compaction_keys = shares.compaction / COMPACTION_KEY_BYTES;
        self.memory = shares.sizes;
        self.room.by_memory = Some(demand.groups_within(&shares, limit as usize));
        // The kernel's limit is a number of pages, which needn't be round.
        let shown = ByteSize(limit - limit % MIB as u64);
        if demand.least_limit() > limit as usize {
            return Err(too_small(shown, &demand));
        }
        let size = |bytes: usize| ByteSize(bytes as u64);
        Ok(Some(format!(
            "limited to {shown} of memory{}: {shards}, --journal-cache {}, --compaction-memory {}, \
             {} for sorting older records, {} for topics, offsets and other state, and other \
             caches and queues at {} % of their usual sizes",
            quota.map_or(String::new(), |quota| format!(" and {quota}")),
            size(shares.journal_cache),
            size(shares.compaction),
            size(shares.sizes.settle),
            size(shares.sizes.state / MIB * MIB),
            shares.percent,
        )))
    }
}

/// Says which limit a node needs, and which options would make it need less.
fn too_small(limit: ByteSize, demand: &MemoryDemand) -> String {
    let needed = demand.least_limit();
    let smaller = [
        (", or lower --journal-cache", MemoryDemand { journal_cache: None, ..*demand }),
        (", or lower --compaction-memory", MemoryDemand { compaction: None, ..*demand }),
        (", or leave out --http", MemoryDemand { has_records_port: false, ..*demand }),
        (", or leave out --registry", MemoryDemand { has_registry_port: false, ..*demand }),
        (", or lower --shards", MemoryDemand { shards: 1, ..*demand }),
    ];
    let helping = smaller.iter().filter(|(_, demand)| demand.least_limit() < needed);
    format!(
        "the memory limit of {limit} is too small for {} with {}, so the kernel may kill this node \
         under load: raise the limit to {}{}",
        counted(demand.shards as f64, "shard"),
        counted(demand.groups as f64, "Raft group")
            + if demand.has_bucket { " and a bucket" } else { "" },
        ByteSize(needed as u64),
        helping.map(|(cure, _)| *cure).collect::<String>(),
    )
}

fn counted(count: f64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1.0 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::limits::MemorySizes;

    /// The settings of a node on eight CPUs.
    fn config(text: &str, memory_mib: Option<u64>, cpus: Option<f64>) -> Config {
        let config = Config::new(RawConfig::from_text(text).unwrap(), &Vec::from_iter(0..8));
        let limits = ContainerLimits { memory: memory_mib.map(|mib| mib << 20), cpus };
        Config { limits, ..config.unwrap() }
    }

    fn new_shards(config: &Config) -> Option<u16> {
        config.shards_of_new_dir().map(NonZero::get)
    }

    #[test]
    fn without_a_limit_nothing_changes_and_nothing_is_said() {
        let asked = config("", None, None);
        let mut fitted = asked.with_shards(asked.shards_of_new_dir());
        assert_eq!(fitted.fit_memory(8, true), Ok(None));
        assert_eq!(format!("{fitted:?}"), format!("{asked:?}"));
        assert_eq!(asked.limits.allocator_kept_bytes(), ALLOCATOR_KEPT_BYTES_MAX);
    }

    #[test]
    fn a_new_directory_gets_the_shards_that_both_limits_allow() {
        for (memory, cpus, shards) in [
            (None, Some(0.25), Some(1)),
            (None, Some(2.9), Some(2)),
            (None, Some(8.0), None),
            (Some(200), None, Some(1)),
            (Some(1024), Some(6.0), Some(4)),
            (Some(1 << 30), None, None),
        ] {
            assert_eq!(new_shards(&config("", memory, cpus)), shards, "{memory:?}, {cpus:?}");
        }
        assert_eq!(new_shards(&config("shards = 4", None, Some(1.0))), None);
        assert_eq!(new_shards(&config("cpus = '0-3'", None, Some(1.0))), None);
    }

    #[test]
    fn a_directory_keeps_its_shards_whatever_the_limits_become() {
        let two = NonZero::new(2);
        let all = CpuPlacement::Pinned(Vec::from_iter(0..8));
        let old = config("", Some(200), Some(1.0)).with_shards(None);
        assert_eq!((old.shards, &old.cpus), (8, &all));
        for cpus in [None, Some(1.0), Some(4.0)] {
            let mut kept = config("", None, cpus).with_shards(two);
            assert_eq!((kept.shards, kept.groups_of_new_dir()), (2, 2));
            assert_eq!(kept.cpus, CpuPlacement::Unpinned);
            assert!(kept.fit_memory(2, true).unwrap().unwrap().contains("2 shards"));
        }
        assert_eq!(config("", None, None).with_shards(NonZero::new(12)).shards, 8);
        assert_eq!(config("shards = 4", None, None).with_shards(two).shards, 4);
        assert_eq!(config("no-pin = false", None, None).with_shards(two).cpus, all);
    }

    #[test]
    fn sizes_grow_with_the_limit_up_to_the_usual_ones() {
        let fitted = |mib| {
            let mut config = config("shards = 1", Some(mib), Some(1.5));
            let line = config.fit_memory(1, true).unwrap().unwrap();
            (config, line)
        };
        let (small, line) = fitted(200);
        assert!(line.starts_with("limited to 200MiB of memory and 1.5 CPUs: 1 shard, "), "{line}");
        let (larger, _) = fitted(512);
        assert!(small.memory.settle < 32 << 20 && small.memory.settle < larger.memory.settle);
        assert!(small.journal_cache_bytes < larger.journal_cache_bytes);
        assert!(small.settling.compaction_keys < larger.settling.compaction_keys);
        assert_eq!(small.memory.state, 50 << 20);
        assert_eq!(small.memory.fetch_session_partitions, 32_768);
        assert!(small.memory.uncommitted <= small.memory.peer_queue);
        let large = fitted(8192).0;
        let usual = config("", None, None);
        assert_eq!(large.memory, MemorySizes { state: 2 << 30, ..usual.memory });
        assert_eq!(large.journal_cache_bytes, usual.journal_cache_bytes);
        assert_eq!(large.settling.compaction_keys, usual.settling.compaction_keys);
    }

    #[test]
    fn given_sizes_win_and_leave_less_for_the_rest() {
        let mut plain = config("shards = 1", Some(400), None);
        let text = "shards = 1\njournal-cache = '100MiB'\ncompaction-memory = 290000";
        let mut given = config(text, Some(400), None);
        assert!(plain.fit_memory(1, true).is_ok() && given.fit_memory(1, true).is_ok());
        assert_eq!(
            (given.journal_cache_bytes, given.settling.compaction_keys),
            (100 << 20, 10_000)
        );
        assert!(given.memory.settle < plain.memory.settle);
    }

    #[test]
    fn a_limit_that_is_too_small_gets_a_cure_that_works() {
        assert_eq!(ContainerLimits::least_memory(), 128 << 20);
        for (text, is_alone, cure) in [
            ("shards = 1", true, "128MiB"),
            ("dev = true", true, "128MiB"),
            ("shards = 1", false, "MiB"),
            ("shards = 4", true, "MiB, or lower --shards"),
            ("shards = 1\nregistry = '127.0.0.1:8081'", true, "MiB, or leave out --registry"),
            ("shards = 1\njournal-cache = '1GiB'", true, "MiB, or lower --journal-cache"),
            ("shards = 1\ncompaction-memory = '1GiB'", true, "MiB, or lower --compaction-memory"),
        ] {
            let fit = |mib| config(text, Some(mib), None).fit_memory(1, is_alone);
            let said = fit(64).unwrap_err();
            assert!(
                said.starts_with("the memory limit of 64MiB") && said.ends_with(cure),
                "{said}"
            );
            let needed = said.split("limit to ").nth(1).unwrap().split("MiB").next().unwrap();
            let needed: u64 = needed.parse().unwrap();
            assert!(fit(needed).is_ok() && fit(needed - 1).is_err(), "{said}");
        }
    }
}
