//! The number of Raft groups and the segment size that a new cluster gets unless options say
//! otherwise. All its nodes must compute the same numbers.

use super::{Config, ConfigError, ContainerLimits, RawConfig};
use hutong_core::metadata::layout::growth::GROUPS_UNASKED_MAX;
use hutong_core::metadata::placement::REPLICAS_DEFAULT;
use hutong_protocol::limits::{
    GROUPS_MAX, JOURNAL_BYTES_DEFAULT, SEGMENT_BYTES_DEFAULT, SEGMENT_BYTES_MIN,
};

impl Config {
    /// The number of shards of a new node without options.
    ///
    /// # Errors
    /// If such a node couldn't start.
    pub fn default_shards(cpus: usize, limits: ContainerLimits) -> Result<u16, ConfigError> {
        let allowed = Vec::from_iter(0..cpus.max(1));
        let asked = Config { limits, ..Config::new(RawConfig::default(), &allowed)? };
        let config = asked.with_shards(asked.shards_of_new_dir());
        Ok(config.shards)
    }

    /// The number of groups of a new data directory.
    pub(crate) fn groups_of_new_dir(&self) -> u32 {
        let nodes = self.peers.len().max(1) as u32;
        let shards = u32::from(self.shards);
        self.groups.unwrap_or(match nodes > 1 {
            // Raft group 0 gets no partitions. Each node gets at least two other groups, so that a
            // cluster of twice the size still has one to lead for each node.
            true => (1 + nodes * shards.max(2)).min(GROUPS_UNASKED_MAX),
            false => shards.min(GROUPS_MAX),
        })
    }

    /// The segment size of a new data directory. Each journal keeps at least one segment.
    pub(crate) fn segment_bytes_of_new_dir(&self) -> u64 {
        let nodes = self.peers.len().max(1) as u64;
        let groups = u64::from(self.groups_of_new_dir());
        let journals = (groups * nodes.min(REPLICAS_DEFAULT as u64)).div_ceil(nodes);
        let share = self.settling.journal_bytes.max(JOURNAL_BYTES_DEFAULT) / journals;
        self.segment_bytes
            .unwrap_or((1 << share.ilog2()).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_DEFAULT))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shards, the groups and the MiB of a segment.
    fn formed(nodes: u32, cpus: usize, more: &str) -> (u16, u32, u64) {
        let peers =
            Vec::from_iter((0..nodes).map(|node| format!("{node}@127.0.0.{}:9092", node + 1)));
        let text = format!("cluster-id = 'c'\npeers = '{}'\n{more}", peers.join(","));
        let asked =
            Config::new(RawConfig::from_text(&text).unwrap(), &Vec::from_iter(0..cpus)).unwrap();
        let config = asked.with_shards(asked.shards_of_new_dir());
        assert_eq!(config.cpus, asked.cpus, "a machine's own CPUs stay pinned");
        (config.shards, config.groups_of_new_dir(), config.segment_bytes_of_new_dir() >> 20)
    }

    #[test]
    fn big_machines_get_few_shards_and_small_segments() {
        assert_eq!(Config::default_shards(64, ContainerLimits::default()).unwrap(), 16);
        assert_eq!(formed(1, 16, ""), (16, 16, 64));
        assert_eq!(formed(1, 8, ""), (8, 8, 128));
        assert_eq!(formed(3, 1, ""), (1, 7, 128));
        assert_eq!(formed(3, 4, ""), (4, 13, 64));
        assert_eq!(formed(3, 64, ""), (16, 49, 32));
        assert_eq!(formed(30, 64, ""), (16, 481, 32));
        assert_eq!(formed(30, 64, "shards = 64"), (64, 512, 32));
        assert_eq!(formed(3, 64, "journal-bytes = '8GiB'"), (16, 49, 128));
    }
}
