//! Ids. Each kind has its own type, so that they can't be mixed up.

use std::fmt;

/// A process of the cluster. It is between 0 and 2,000,000, so that every broker id fits into an
/// `i32`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u32);

/// The part of a node that runs on one CPU, counted from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u16);

/// A Raft group: one journal with all its partitions. Kafka's groups are *consumer groups*.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RaftGroupId(pub u32);

/// A listener of this node, by its place in the list of them. The first is the one that other nodes
/// use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerId(pub u8);

/// A connection of a shard. The runtime assigns these ids, and never uses one twice in a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// This bit is set in the ids of connections that a shard has dialed itself, and in no others.
pub const DIALED_CONNECTION: u64 = 1 << 63;

/// The key by which the journal identifies a partition. The catalog assigns these keys, and never
/// uses one twice in a cluster. So entries of a deleted partition can't be mistaken for those of
/// another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionKey(pub u32);

/// The key that a partition got when it was created. A move gives the partition another
/// [`PartitionKey`], so committed offsets and the parts of transactions name it by this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FirstKey(pub u32);

/// A topic's UUID (KIP-516). A topic that is created again under its old name gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicId(pub [u8; 16]);

/// A journal write in progress. Each group counts the writes of each purpose from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId {
    pub purpose: WriteFor,
    pub number: u64,
}

/// The purpose of a write to a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WriteFor {
    /// New entries, at the end of the journal.
    Append,
    /// An entry that is damaged on the disk. It lies before the flush position, where nothing else
    /// is written any more.
    Repair,
}

/// A journal read in progress. Each purpose has its own numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId {
    pub purpose: ReadFor,
    pub number: u64,
}

/// The purpose of a read of a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReadFor {
    /// Consumers.
    Fetch,
    /// For a member that lacks entries from before the recent ones of the journal cache.
    CatchUp,
    /// For a member that receives a snapshot.
    Snapshot,
    /// To repair damaged entries, here or on another node.
    Repair,
}

/// A journal segment. Its number is a position divided by the segment size. No number is used twice
/// in a journal, except after a truncation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentId(pub u64);

/// A dense file of a group. Each node numbers its own files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DenseId(pub u32);

/// The group whose journal holds the catalog.
pub const CATALOG_GROUP: RaftGroupId = RaftGroupId(0);

/// The shard that runs the catalog's group on every node.
pub const CATALOG_SHARD: ShardId = ShardId(0);

/// How many shards of a node can have broker ids.
pub const BROKERS_PER_NODE: i32 = 1000;

/// The broker id of a shard for Kafka clients.
pub fn broker_id(node: NodeId, shard: ShardId) -> i32 {
    node.0 as i32 * BROKERS_PER_NODE + i32::from(shard.0)
}

/// The node and the shard that a broker id stands for. `None` if it is negative.
pub fn node_and_shard_of(broker: i32) -> Option<(NodeId, ShardId)> {
    let node = broker / BROKERS_PER_NODE;
    let shard = broker % BROKERS_PER_NODE;
    (broker >= 0).then_some((NodeId(node as u32), ShardId(shard as u16)))
}

/// The shard of a node that runs a group.
pub fn shard_of_group(group: RaftGroupId, shards: u16) -> ShardId {
    ShardId((group.0 % u32::from(shards)) as u16)
}

macro_rules! display_as_number {
    ($($id:ident),*) => {$(
        impl fmt::Display for $id {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    )*};
}
pub(super) use display_as_number;

display_as_number!(NodeId, ShardId, RaftGroupId, ConnectionId, PartitionKey, SegmentId, DenseId);
display_as_number!(FirstKey);

impl fmt::Display for WriteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}", self.purpose, self.number)
    }
}

impl fmt::Display for ReadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}", self.purpose, self.number)
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for byte in self.0 {
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}
