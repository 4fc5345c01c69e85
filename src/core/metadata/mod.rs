//! The replicated catalog: topics, their partitions and settings, broker settings, producer ids,
//! users, ACLs and quotas.
//!
//! The catalog is a deterministic state machine. [`Command`]s are entries of Raft group 0's
//! journal. Every shard applies them in order to its own [`Catalog`], so catalogs with an equal
//! [`Catalog::version`] are equal. Nothing here does I/O, reads a clock, uses random numbers or
//! iterates over a hash map. Random parts of a command, such as topic ids, are chosen before the
//! command is made. In this module, "group" alone means a Raft group.
//!
//! Later releases must keep to one rule: a command or setting that was accepted once must be
//! accepted forever. Otherwise, replicas of different releases would end up with different
//! catalogs, and old snapshots would be unreadable. If a release accepts more than before, it must
//! wait for the cluster's feature level ([`Catalog::level`]).
//!
//! - `catalog`: the state and its lookups
//! - `command`, `apply`: the commands, and the code that checks them and carries them out
//! - `error`: the reasons for which a command is refused
//! - `sizes`: how much memory the catalog takes
//! - `snapshot`, `codec`: the encoded catalog
//! - `placement`: chooses the groups for new partitions and for consumer groups
//! - `epochs`: the leader epochs of partitions, which never fall under one topic name
//! - `moves`, `move_target`: partitions that move to another group, and the choice of that group
//! - `assignments`: the lists of brokers that operators have named for partitions
//! - `trash/`: the deleted topics that can still be restored
//! - `group_counts`: how many partitions of a topic each group has
//! - `spreading`: plans the moves that spread existing topics over all shards
//! - `relief`: plans the moves that take traffic off an overloaded shard
//! - `layout/`: which nodes the cluster has, and which of them should hold each group. It computes
//!   the new layout when nodes come and go
//! - `layout/balance`, `layout/spread`: the planner: its goals, and the search that spreads
//!   replicas and leaders over shards
//! - `layout/groups`: the fixed rules by which a topic finds or creates its groups
//! - `legacy/`: the rules by which commands of older levels are replayed
//! - `settings/`: the settings of topics, groups and the cluster
//! - `transaction_version`: the feature that selects their protocol
//! - `share_groups`: the subscriptions of share groups
//! - `letter_topics`: the topics for dead letters, and those that the cluster makes by itself
//! - `schemas`: the rules that protect the registry's topic
//! - `name`: Kafka's rules for topic names
//! - `access/`: users, ACLs, quotas and their settings: the state, its changes, and their bytes
//! - `mirrored`: the promoted topics, and which ACLs and quotas were copied
//! - `promotion`: turns a mirror's copy into a topic of its own
//! - `extract`: changes the catalog of a backup from which only some topics are read
//! - `words`: describes commands as text, for the audit log

pub mod access;
mod apply;
mod assignments;
mod catalog;
mod codec;
pub mod command;
pub(crate) mod epochs;
mod error;
mod extract;
mod group_counts;
pub mod layout;
pub mod legacy;
mod letter_topics;
mod mirrored;
mod move_target;
mod moves;
pub mod name;
pub mod placement;
mod promotion;
pub(crate) mod relief;
mod schemas;
pub mod settings;
mod share_groups;
mod sizes;
mod snapshot;
mod spreading;
mod transaction_version;
mod trash;
mod words;

#[cfg(test)]
mod tests;

pub use assignments::Assignment;
pub use catalog::{Catalog, Topic};
pub use command::{Command, NewLetterTopic};
pub use epochs::Terms;
pub use error::CatalogError;
pub use layout::Layout;
pub(crate) use letter_topics::Destination;
pub use mirrored::FingerprintChange;
pub use move_target::MoveTarget;
pub use moves::{Handover, Move, MoveChange};
pub use placement::PartitionPlacement;
pub use settings::asked::Requested;
pub use settings::balance_config::{BalanceConfig, BalanceMode};
pub use settings::broker_config::{BrokerConfig, ConsumerGroupConfig};
pub use settings::broker_facts::BrokerFacts;
pub use settings::bucket_config::{BucketConfig, Tiering};
pub use settings::group_config::GroupConfigs;
pub use settings::setting::{ConfigChange, ConfigError, ConfigKind, ConfigSource, DescribedConfig};
pub use settings::share_config::{Reset, ShareConfig};
pub use settings::topic_config::{Compaction, ForAllTopics, TopicConfig};
pub use settings::topic_settings::default_of_all;
pub use settings::transaction_config::TransactionConfig;
pub use share_groups::{
    AlteredStart, ShareChange, ShareGroup, ShareGroups, ShareSubscription, StartOffset,
};
pub use spreading::Proposed;
pub(crate) use trash::{EXPIRIES_PER_COMMAND_MAX, PurgeCause, Purged};
pub use trash::{Expiry, Restoration, Trash, TrashChange, Trashed};

pub use hutong_protocol::model::codec::DecodeError;
use hutong_protocol::model::ids::{PartitionKey, TopicId};

/// The change that a command has made in the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    /// A topic was created. Its placement is in `Catalog::topic_by_id`.
    TopicCreated {
        /// The new topic.
        id: TopicId,
        /// The key of each partition, from partition 0.
        keys: Vec<PartitionKey>,
    },
    /// A topic was deleted for good, with all its partitions.
    TopicDeleted {
        /// The deleted topic.
        id: TopicId,
        /// The name of the deleted topic.
        name: String,
        /// The keys of the deleted topic's partitions, from partition 0, and then those of their
        /// copies in other groups. They are never used again.
        keys: Vec<PartitionKey>,
    },
    /// A topic has gone into the trash.
    TopicTrashed {
        /// How many milliseconds the topic stays in the trash.
        ms: i64,
        /// The keys of its partitions.
        keys: Vec<PartitionKey>,
        /// The keys of the copies made by the topic's unfinished moves. They are never used again.
        copies: Vec<PartitionKey>,
    },
    /// A topic has come back from the trash.
    TopicRestored {
        /// The keys of its partitions, and of those of the topic that it has replaced.
        keys: Vec<PartitionKey>,
        /// The keys of the copies made by the replaced topic's unfinished moves.
        copies: Vec<PartitionKey>,
    },
    /// Topics in the trash were purged.
    TopicsPurged,
    /// A topic has got more partitions.
    PartitionsCreated {
        /// The topic.
        id: TopicId,
        /// The number of the first new partition.
        first: i32,
        /// The keys of the new partitions, from partition `first`.
        keys: Vec<PartitionKey>,
    },
    /// A move has begun, ended, or abandoned an attempt.
    MoveChanged {
        /// The key of a new copy.
        added: Option<PartitionKey>,
        /// The key that a partition has left, or that of a cancelled copy. It is never used again.
        deleted: Option<PartitionKey>,
    },
    /// A topic's settings have changed.
    ConfigAltered {
        /// The topic.
        id: TopicId,
        /// Whether the topic was a mirror's copy until now.
        is_promoted: bool,
    },
    /// The broker settings of the cluster have changed.
    BrokerConfigAltered,
    /// A consumer group's settings have changed.
    GroupConfigAltered,
    /// A share group was created, changed or deleted.
    ShareGroupChanged,
    /// The shard that asked owns the producer ids `first .. first + count`. They are never
    /// allocated again.
    ProducerIds {
        /// The first id.
        first: i64,
        /// The number of ids.
        count: u32,
    },
    /// The layout has changed.
    LayoutChanged,
    /// The cluster is at the feature level that was asked for, or at a later one.
    LevelRaised,
    /// Users, ACLs, quotas or their settings have changed.
    AccessChanged,
}
