//! The limits that clients fill over time, and how much of each is used.
//!
//! The log, the metrics, `hutong cluster status` and the web UI all warn from this one list.

use std::fmt;

use hutong_protocol::model::ids::RaftGroupId;

/// From this share of a limit on, operators are warned.
pub const NEAR_PERCENT: u64 = 80;

const DELETE_GROUPS: &str = "new groups are refused: delete unused ones with 'hutong group delete \
                             --idle 1d', or set offsets.retention.minutes";
const DELETE_SHARE_GROUPS: &str =
    "new ones are refused: delete unused share groups with 'hutong group delete --match PATTERN'";
const DELETE_TOPICS: &str = "new topics and partitions are refused: delete unused topics, and \
                             remove them from the trash with 'hutong topic purge'";
const REMOVE_ACLS: &str = "new ACLs are refused: remove some, or use prefixes";
const DELETE_SUBJECTS: &str = "new schemas are refused: delete unused subjects with permanent=true";

/// The unit of a limit's amounts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LimitUnit {
    Items,
    Bytes,
}

macro_rules! limits {
    ($($limit:ident $name:literal $unit:ident $what:literal $then:expr;)*) => {
        /// A limit that clients fill over time.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FilledLimit {
            $(#[doc = $what] $limit,)*
        }

        impl FilledLimit {
            /// All such limits.
            pub const ALL: &[FilledLimit] = &[$(FilledLimit::$limit,)*];

            /// The limit's name in the metrics.
            pub fn name(self) -> &'static str {
                match self {
                    $(FilledLimit::$limit => $name,)*
                }
            }

            /// The unit, what is counted, and what happens at the limit, with the cure.
            fn words(self) -> (LimitUnit, &'static str, &'static str) {
                match self {
                    $(FilledLimit::$limit => (LimitUnit::$unit, $what, $then),)*
                }
            }
        }
    };
}

limits! {
    Partitions "partitions" Items "partitions" DELETE_TOPICS;
    CatalogMemory "catalog_memory" Bytes "topics, partitions, share groups and ACLs" DELETE_TOPICS;
    Users "users" Items "users" "new users are refused: delete some";
    Acls "acls" Items "ACLs" REMOVE_ACLS;
    AclText "acl_text" Bytes "the texts of ACLs" REMOVE_ACLS;
    Quotas "quotas" Items "quotas" "new quotas are refused: remove some";
    ConfiguredGroups "configured_groups" Items "groups with settings of their own"
        "further ones are refused: delete the settings of unused groups";
    ShareGroups "share_groups" Items "share groups" DELETE_SHARE_GROUPS;
    Subscriptions "subscriptions" Items "subscriptions of share groups" DELETE_SHARE_GROUPS;
    AlteredStarts "altered_starts" Items "altered start offsets" DELETE_SHARE_GROUPS;

    ConsumerGroups "consumer_groups" Items "consumer groups" DELETE_GROUPS;
    OffsetMemory "offset_memory" Bytes "consumer groups and their offsets" DELETE_GROUPS;
    OffsetGrowth "offset_growth" Bytes "the offsets of existing groups"
        "groups can't commit in further partitions: delete unused ones with 'hutong group delete \
         --idle 1d'";
    MemberMemory "member_memory" Bytes "the members of consumer groups"
        "new members are refused: run fewer consumers";
    StagedOffsets "staged_offsets" Bytes "the offsets of open transactions"
        "producers wait: end long transactions, which 'hutong transaction list' shows";
    TransactionalIds "transactional_ids" Items "transactional ids"
        "new ids are refused: reuse ids, or shorten transactional.id.expiration.ms";
    TransactionParts "transaction_partitions" Items "the partitions of open transactions"
        "further ones are refused: end long transactions, which 'hutong transaction list' shows";
    AbortedTransactions "aborted_transactions" Items "aborted transactions"
        "new transactions are refused: shorten the retention of their topics, or trim them";
    Queues "queues" Items "queues" DELETE_SHARE_GROUPS;
    QueuePlaces "queue_places" Items "the waiting records and ranges of queues"
        "queues stall: mend what fails, or delete unused share groups";
    ShareMembers "share_members" Items "the members of share groups and their topics"
        "new members are refused: run fewer workers";

    ShareSessions "share_sessions" Items "share sessions"
        "new workers are refused: run fewer of them, or more shards";
    Connections "connections" Items "connections"
        "new clients are turned away: raise --connections-max and ulimit -n";

    SchemaMemory "schema_memory" Bytes "schemas" DELETE_SUBJECTS;
    SchemaEntries "schema_entries" Items "the versions and settings of schemas" DELETE_SUBJECTS;
    SubjectVersions "subject_versions" Items "the versions of the largest subject"
        "new versions are refused: delete some with permanent=true";
}

/// How much of a limit is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitUse {
    pub limit: FilledLimit,
    /// The Raft group, if each has such a limit.
    pub group: Option<RaftGroupId>,
    pub used: usize,
    pub max: usize,
    /// Whether `max` is what the smallest node's memory allows, and so less than the fixed limit.
    pub follows_memory: bool,
}

impl LimitUse {
    /// The use of a limit that doesn't depend on the memory.
    pub fn fixed(limit: FilledLimit, used: usize, max: usize) -> LimitUse {
        LimitUse { limit, group: None, used, max, follows_memory: false }
    }

    /// The use of a limit that is `fixed_max`, unless the memory only allows `max`.
    pub fn by_memory(limit: FilledLimit, used: usize, max: usize, fixed_max: usize) -> LimitUse {
        let follows_memory = max < fixed_max;
        LimitUse { limit, group: None, used, max: max.min(fixed_max), follows_memory }
    }

    /// The used share of the limit. It is above 100 if the limit has fallen below the use.
    pub fn percent(&self) -> u64 {
        (self.used as u64).saturating_mul(100) / self.max.max(1) as u64
    }
}

/// A warning with the cause and the cure.
impl fmt::Display for LimitUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, what, then) = self.limit.words();
        if let Some(group) = self.group {
            write!(f, "in Raft group {group}, ")?;
        }
        write!(f, "{what} take {} % of their limit of ", self.percent())?;
        match unit {
            LimitUnit::Items => write!(f, "{}", self.max)?,
            LimitUnit::Bytes => write!(f, "{:.1} MiB", self.max as f64 / f64::from(1 << 20))?,
        }
        write!(f, ". At the limit, {then}")?;
        if self.follows_memory {
            write!(f, ". More memory for the smallest node raises the limit")?;
        }
        Ok(())
    }
}
