//! The facts that nodes must know about each other's programs: their release, the protocol versions
//! that they speak, and the feature level of their cluster.
//!
//! Nodes are upgraded one after the other. So nodes of neighbouring releases work together, and a
//! node can return to the previous release. That only works if no node writes or sends anything
//! that the other release can't read. So every new feature waits for the cluster's
//! [`FeatureLevel`]. The level rises when an operator asks for it and every node supports it. It
//! never falls.

use std::fmt;

use super::ids::display_as_number;

/// This program's version. A node adds the commit that it was built from, if that is known.
pub const NAME: &str = env!("CARGO_PKG_VERSION");

/// The newest version of the peer protocol that this program speaks.
pub const PEER_PROTOCOL: u16 = 12;

/// The oldest version of the peer protocol that this program speaks: that of the previous release.
pub const PEER_PROTOCOL_OLDEST: u16 = 11;

/// Decides what the nodes of a cluster may write and send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeatureLevel(pub u16);

impl FeatureLevel {
    /// The level of clusters whose nodes don't know levels.
    pub const FIRST: FeatureLevel = FeatureLevel(1);

    /// The first level with transactions.
    pub const TRANSACTIONS: FeatureLevel = FeatureLevel(2);
    /// The first level at which the catalog stores users, ACLs and quotas.
    pub const ACCESS: FeatureLevel = FeatureLevel(2);
    /// The first level at which records leave the journal for dense files.
    pub const DENSE_FILES: FeatureLevel = FeatureLevel(2);

    /// The first level with share groups, and with the settings of queues.
    pub const QUEUES: FeatureLevel = FeatureLevel(3);
    /// The first level with racks, one port for all shards, backups of a whole cluster, and a group
    /// 0 that is kept free of records.
    pub const ZONES: FeatureLevel = FeatureLevel(3);
    /// The first level at which a whole segment may be kept as a dense file.
    pub const KEPT_SEGMENTS: FeatureLevel = FeatureLevel(3);
    /// The first level at which followers accept a segment that is closed before it is full.
    pub const CLOSED_SEGMENTS: FeatureLevel = FeatureLevel(3);
    /// The first level at which a checkpoint is written in sections.
    pub const CHECKPOINT_SECTIONS: FeatureLevel = FeatureLevel(3);
    /// The first level at which a data directory may store its number of shards.
    pub const STORED_SHARDS: FeatureLevel = FeatureLevel(3);
    /// The first level at which the layout has each node's number of shards and its rack.
    pub const SHARDS_IN_LAYOUT: FeatureLevel = FeatureLevel(3);
    /// The first level at which an ACL may have a host name, as in Kafka.
    pub const ACL_HOST_NAMES: FeatureLevel = FeatureLevel(3);
    /// The first level that stores all of Kafka's settings which have no effect here.
    pub const SETTINGS_WITHOUT_EFFECT: FeatureLevel = FeatureLevel(3);
    /// The first level at which consumer groups and share groups have settings of their own.
    pub const GROUP_SETTINGS: FeatureLevel = FeatureLevel(3);

    /// The first level with order by key, and with retention that waits for queues.
    pub const JOBS: FeatureLevel = FeatureLevel(4);
    /// The first level at which a cluster remembers what mirrors have copied and promoted, and has
    /// producer ids of its own.
    pub const MOVES: FeatureLevel = FeatureLevel(4);
    /// The first level at which new partitions may go to only some of the journals.
    pub const SHARED_DISKS: FeatureLevel = FeatureLevel(4);
    /// The first level at which backups list their files with checksums, and retention can be held.
    pub const SAFE_RESTORES: FeatureLevel = FeatureLevel(4);
    /// The first level with records and backups in a bucket.
    pub const BUCKETS: FeatureLevel = FeatureLevel(4);
    /// The first level at which the runs of compacted topics are padded, so that they can be erased
    /// from a kept segment.
    pub const ERASING_IN_PLACE: FeatureLevel = FeatureLevel(4);
    /// The first feature level at which a replica that discards its journal for a snapshot stores
    /// the term of its last discarded entry.
    pub const MARKER_TERMS: FeatureLevel = FeatureLevel(4);
    /// The first level at which nodes tell each other where their partitions begin.
    pub const LOG_STARTS: FeatureLevel = FeatureLevel(4);

    /// The first feature level at which each partition has a number that is added to Raft's term to
    /// give its leader epoch.
    pub const EPOCH_BASES: FeatureLevel = FeatureLevel(5);
    /// The first level that stores all sizes which Kafka accepts in settings.
    pub const ALL_SIZES: FeatureLevel = FeatureLevel(5);
    /// The first level at which a topic that asks for two replicas may get three.
    pub const THIRD_REPLICA: FeatureLevel = FeatureLevel(5);
    /// The first level with a setting that keeps the cluster from adding Raft groups.
    pub const GROWTH_SETTING: FeatureLevel = FeatureLevel(5);
    /// The first level at which a cluster moves leaders by their load.
    pub const BALANCE_BY_LOAD: FeatureLevel = FeatureLevel(5);
    /// The first level at which a partition can move to another Raft group.
    pub const PARTITION_MOVES: FeatureLevel = FeatureLevel(5);

    /// The first level at which the catalog keeps the brokers that were named for a partition.
    pub const ASSIGNMENTS: FeatureLevel = FeatureLevel(6);
    /// The first level at which a move's target hears how far the source has tiered and compacted.
    pub const SOURCE_ENDS: FeatureLevel = FeatureLevel(6);
    /// The first level at which files name their cluster, and a checkpoint its group.
    pub const FILE_OWNERS: FeatureLevel = FeatureLevel(6);

    /// The lowest level at which a node serves clients: the newest one of the previous release. A
    /// cluster that is below it rises by itself.
    pub const FLOOR: FeatureLevel = FeatureLevel(5);

    /// The newest level that this program supports.
    pub const NEWEST: FeatureLevel = FeatureLevel(6);

    /// Checks that this program can work with a cluster of the previous release at this level.
    ///
    /// # Errors
    /// A sentence with the cure, if the level is below [`FeatureLevel::FLOOR`].
    pub fn check_floor(self) -> Result<(), String> {
        let floor = FeatureLevel::FLOOR;
        if self >= floor {
            return Ok(());
        }
        Err(format!(
            "the cluster is at level {self}, and this release needs level {floor}: run 'hutong \
             cluster upgrade' first, or use release {}",
            floor.release()
        ))
    }

    /// The first release that supports the level.
    pub fn release(self) -> &'static str {
        match self.0 {
            0 | 1 => "0.1.0",
            2 => "0.2.0",
            3 => "0.3.0",
            4 => "0.4.0",
            5 => "0.5.0",
            6 => "0.6.0",
            _ => "a later one than this",
        }
    }
}

display_as_number!(FeatureLevel);

/// A program's description of itself for other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The release's name, for users.
    pub name: String,
    /// The newest version of the peer protocol that the program speaks.
    pub protocol: u16,
    /// The newest feature level that the program supports.
    pub level: FeatureLevel,
}

impl Release {
    /// This program.
    pub fn this() -> Release {
        Release { name: NAME.to_owned(), protocol: PEER_PROTOCOL, level: FeatureLevel::NEWEST }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "release {}", self.name)
    }
}
