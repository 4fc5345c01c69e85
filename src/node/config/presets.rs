//! Other defaults for tests and for containers. Whatever a person has set overrides them.

use super::byte_size::ByteSize;
use super::options::RawConfig;
use super::page::PORT_DEFAULT as PAGE_PORT;
use super::{JOURNAL_CACHE_BYTES_MIN, JournalSync};

/// The container image sets this variable to 1.
pub(crate) const CONTAINER_VARIABLE: &str = "HUTONG_CONTAINER";

/// The memory of compaction with `--dev`. It is enough for about 140,000 keys in one round.
const DEV_COMPACTION_MEMORY: ByteSize = ByteSize(4 << 20);

impl RawConfig {
    /// Fills the unset settings with the defaults of `--dev`.
    pub(super) fn for_dev(self) -> RawConfig {
        self.on_one_shard().over(RawConfig {
            journal_cache: Some(ByteSize(JOURNAL_CACHE_BYTES_MIN)),
            compaction_memory: Some(DEV_COMPACTION_MEMORY),
            // Measuring which way to sync is faster would take most of the start's time.
            journal_sync: Some(JournalSync::Dsync),
            group_initial_rebalance_delay_ms: Some(0),
            page_changes: Some(true),
            ..RawConfig::default()
        })
    }

    /// Fills the unset settings with the defaults for a container, in which a mapped port can't
    /// reach the loopback address. Its network may have IPv4, IPv6 or both.
    pub(super) fn for_container(mut self) -> RawConfig {
        if self.listen.is_none() && self.listeners.is_none() && self.peers.is_none() {
            self.listen = Some("[::]:9092".into());
            if self.advertised_listeners.is_none() {
                self.advertise.get_or_insert_with(|| "localhost".into());
            }
            self.page.get_or_insert_with(|| format!("[::]:{PAGE_PORT}"));
            self.opens_container = true;
        }
        self.on_one_shard()
    }

    /// Defaults to a single shard, which needs only one port. The shard isn't pinned, since all
    /// such nodes of a machine would choose the same CPU.
    fn on_one_shard(mut self) -> RawConfig {
        if self.cpus.is_none() {
            self.no_pin.get_or_insert(true);
            self.shards.get_or_insert(1);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Config, CpuPlacement};
    use super::*;

    fn raw(text: &str) -> RawConfig {
        RawConfig::from_text(text).unwrap()
    }

    #[test]
    fn a_setting_beats_dev() {
        let config = |text| Config::new(raw(text), &[0, 1, 2]).unwrap();
        let dev = config("dev = true");
        assert_eq!((dev.shards, dev.groups_of_new_dir()), (1, 1));
        assert_eq!((dev.cpus, dev.initial_rebalance_delay_ms), (CpuPlacement::Unpinned, 0));
        let set = config("dev = true\ncpus = '1-2'\ngroup.initial.rebalance.delay.ms = 7");
        assert_eq!(set.cpus, CpuPlacement::Pinned(vec![1, 2]));
        assert_eq!(set.initial_rebalance_delay_ms, 7);
    }

    #[test]
    fn a_container_opens_its_ports_unless_it_is_told_where_to_listen() {
        let config = |text| Config::new(raw(text).for_container(), &[0, 1]).unwrap();
        let plain = config("");
        assert_eq!((plain.shards, &plain.listeners[0].reach.advertise_host[..]), (1, "localhost"));
        assert_eq!(plain.listeners[0].reach.listen[0].to_string(), "[::]:9092");
        assert_eq!(plain.page.unwrap().address.to_string(), "[::]:9088");
        assert_eq!(config("no-page = true").page, None);
        assert_eq!(config("advertise = 'b1'").listeners[0].reach.advertise_host, "b1");
        assert!(config("listen = '127.0.0.1:1'").page.unwrap().address.ip().is_loopback());
    }
}
