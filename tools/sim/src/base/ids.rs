//! The names of shards and partitions.

use hutong_protocol::model::ids::BROKERS_PER_NODE;

/// A shard of a node, which clients connect to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShardAddress {
    pub node: usize,
    pub shard: u16,
}

impl ShardAddress {
    /// The shard that clients know by this broker id.
    pub fn of_broker(broker: i32) -> ShardAddress {
        ShardAddress {
            node: (broker / BROKERS_PER_NODE) as usize,
            shard: (broker % BROKERS_PER_NODE) as u16,
        }
    }
}

/// A partition. It is identified by the topic's id, because a deleted topic's name can be used
/// again.
pub type PartitionId = ([u8; 16], i32);

/// The name of a partition for messages.
pub fn name(partition: &PartitionId) -> String {
    let [a, b, ..] = partition.0;
    format!("partition {} of topic {a:02x}{b:02x}..", partition.1)
}
