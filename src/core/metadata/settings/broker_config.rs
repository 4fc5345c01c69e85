//! The broker settings that users can see, and those that can be changed while a broker runs.
//!
//! A change applies to the whole cluster. It comes from a command, or from the nodes' options
//! (`node_options`). A few settings also have a value of each node, which the shard passes in.

use std::collections::{BTreeMap, BTreeSet};

use super::balance_config::{BALANCE, BALANCE_SETTINGS, BalanceConfig};
use super::broker_facts::BrokerFacts;
use super::origins::{Origins, SettingOrigin};
use super::setting::{
    ConfigChange, ConfigError, ConfigKind, ConfigSource, DefaultValue, DescribedConfig, Rule,
    Setting, Tables, Value, boolean, change_settings, find, int, text,
};
use super::topic_config::ForAllTopics;
use super::topic_settings::{
    ALL_DEFAULT_SIZES, FOR_ALL_TOPICS, RETENTION_MS, RETENTION_MS_DEFAULT, default_of_all,
    stands_for,
};
use super::transaction_config::{
    ID_EXPIRATION, TIMEOUT_MAX, TRANSACTION_SETTINGS, TransactionConfig,
};
use super::without_effect::OF_BROKERS;
use crate::metadata::legacy;
use crate::metadata::placement::{ADDS_GROUPS, JOURNALS_PER_NODE};
use crate::metadata::settings::bucket_config::{BUCKET_SETTINGS, BucketConfig, TIERING_DEFAULTS};
use crate::metadata::trash::settings::TRASH_SETTINGS;
use hutong_protocol::limits::{
    CONSUMER_GROUP_MEMBERS_MAX, FETCH_SESSIONS_DEFAULT, RECORD_BATCH_BYTES_DEFAULT,
    TOPIC_PARTITIONS_MAX,
};
use hutong_protocol::model::release::FeatureLevel;

const NUM_PARTITIONS: &str = "num.partitions";
const AUTO_CREATE: &str = "auto.create.topics.enable";
const GROUP_DELAY: &str = "group.initial.rebalance.delay.ms";
const GROUP_SESSION_MIN: &str = "group.min.session.timeout.ms";
const GROUP_SESSION_MAX: &str = "group.max.session.timeout.ms";
const GROUP_SIZE_MAX: &str = "group.max.size";
const CONSUMER_SESSION: &str = "group.consumer.session.timeout.ms";
const CONSUMER_HEARTBEAT: &str = "group.consumer.heartbeat.interval.ms";
const CONSUMER_SIZE_MAX: &str = "group.consumer.max.size";
const CONSUMER_ASSIGNORS: &str = "group.consumer.assignors";
const CONSUMER_MIGRATION: &str = "group.consumer.migration.policy";
const OFFSETS_RETENTION: &str = "offsets.retention.minutes";
/// The largest `offsets.retention.minutes`, which stands for no limit. Tools that write a value
/// back only accept Kafka's range, so -1 can't stand for no limit.
const OFFSETS_STAY: i64 = i32::MAX as i64;
const PRODUCER_EXPIRATION: &str = "producer.id.expiration.ms";
const FETCH_SESSION_SLOTS: &str = "max.incremental.fetch.session.cache.slots";
/// The setting that keeps retention from deleting anything.
pub(crate) const RETENTION_HOLD: &str = "hutong.retention.hold";
pub(crate) const EXACT_FACTOR: &str = "hutong.replication.factor.exact";
const BROKER_ID: &str = "broker.id";
const LISTENERS: &str = "advertised.listeners";
const LOG_DIRS: &str = "log.dirs";

/// The values of `group.consumer.assignors`. The first assignor of a list is the default.
const ASSIGNORS: &[&str] = &["uniform,range", "range,uniform", "uniform", "range"];
const MIGRATIONS: &[&str] = &["bidirectional", "upgrade", "downgrade", "disabled"];

const AT_START: Rule = Rule::ReadOnly { why: "It is set when the broker is started" };
const PER_TOPIC: Rule = Rule::ReadOnly { why: "Set it for each topic instead" };

/// The settings that brokers have at this feature level.
fn at(level: FeatureLevel) -> Tables<'static> {
    if level < FeatureLevel::FLOOR { legacy::settings::of_brokers(level) } else { TABLES }
}

/// The tables of broker settings. If several tables have a setting, the earliest counts.
pub(crate) const TABLES: Tables<'static> = &[
    TRASH_SETTINGS,
    ALL_DEFAULT_SIZES,
    REPLICA_SETTINGS,
    GROWTH_SETTINGS,
    BALANCE_SETTINGS,
    FOR_ALL_TOPICS,
    BROKER_SETTINGS,
    TRANSACTION_SETTINGS,
    PRODUCER_SETTINGS,
    FETCH_SETTINGS,
    HOLD_SETTINGS,
    DISK_SETTINGS,
    TIERING_DEFAULTS,
    BUCKET_SETTINGS,
    OF_BROKERS,
];

const PRODUCER_EXPIRATION_MS_DEFAULT: i64 = 24 * 3_600_000;

/// The settings of idempotent producers.
pub(crate) const PRODUCER_SETTINGS: &[Setting] =
    &[int(PRODUCER_EXPIRATION, PRODUCER_EXPIRATION_MS_DEFAULT, 1)
        .about("How long a partition remembers an idempotent producer after its last batch.")];

/// The settings of fetch sessions.
pub(crate) const FETCH_SETTINGS: &[Setting] =
    &[int(FETCH_SESSION_SLOTS, FETCH_SESSIONS_DEFAULT as i64, 0)
        .about("How many fetch sessions each broker keeps.")];

/// `hutong.retention.hold`, which keeps retention from deleting anything.
pub(crate) const HOLD_SETTINGS: &[Setting] = &[boolean(RETENTION_HOLD, false).about(
    "Whether records and committed offsets stay although they have passed their retention.",
)];

/// The settings for slow disks.
pub(crate) const DISK_SETTINGS: &[Setting] = &[int(JOURNALS_PER_NODE, 0, 0).about(
    "How many journals of a node take new partitions; 0 means all. A new cluster on a slow disk \
     sets it by itself.",
)];

/// The settings for the number of replicas.
pub(crate) const REPLICA_SETTINGS: &[Setting] = &[boolean(EXACT_FACTOR, false).about(
    "Whether a new topic with replication factor 2 gets two replicas, and so stops when either \
     stops. Otherwise it gets three if there are three nodes. It is true by default in a cluster \
     that was formed below level 5.",
)];

/// The settings for a cluster that grows.
pub(crate) const GROWTH_SETTINGS: &[Setting] = &[boolean(ADDS_GROUPS, true).about(
    "Whether the cluster adds Raft groups when it gets more nodes or shards. It adds none while a \
     node runs with --groups.",
)];

/// The broker settings that every release knows, in the order in which DescribeConfigs lists them.
pub(crate) const BROKER_SETTINGS: &[Setting] = &[
    Setting {
        name: NUM_PARTITIONS,
        kind: ConfigKind::Int,
        default: DefaultValue::Number(1),
        rule: Rule::Number { min: 1, max: TOPIC_PARTITIONS_MAX as i64 },
        documentation: "How many partitions a topic gets when its creator doesn't say.",
    },
    boolean(AUTO_CREATE, true)
        .about("Whether a topic is made when a client asks for one that isn't there."),
    Setting {
        name: "log.retention.ms",
        kind: ConfigKind::Long,
        default: DefaultValue::Number(RETENTION_MS_DEFAULT),
        rule: PER_TOPIC,
        documentation: "How long topics keep records that don't set retention.ms.",
    },
    Setting {
        name: "message.max.bytes",
        kind: ConfigKind::Int,
        default: DefaultValue::Number(RECORD_BATCH_BYTES_DEFAULT as i64),
        rule: PER_TOPIC,
        documentation: "The largest record batch of topics that don't set max.message.bytes.",
    },
    int(GROUP_DELAY, 3_000, 0)
        .about("How long a consumer group that was empty waits for more members."),
    int(GROUP_SESSION_MIN, 6_000, 1)
        .about("The shortest session that a member of a consumer group may ask for."),
    int(GROUP_SESSION_MAX, 1_800_000, 1)
        .about("The longest session that a member of a consumer group may ask for."),
    int(GROUP_SIZE_MAX, CONSUMER_GROUP_MEMBERS_MAX as i64, 1)
        .about("How many members a consumer group may have; never more than 10000."),
    int(CONSUMER_SESSION, 45_000, 1)
        .about("How long a member of the consumer protocol may be silent."),
    int(CONSUMER_HEARTBEAT, 5_000, 1)
        .about("How often members of the consumer protocol are to be heard of."),
    int(CONSUMER_SIZE_MAX, CONSUMER_GROUP_MEMBERS_MAX as i64, 1).about(
        "How many members a group of the consumer protocol may have; never more than 10000.",
    ),
    Setting {
        name: CONSUMER_ASSIGNORS,
        kind: ConfigKind::List,
        default: DefaultValue::Text(ASSIGNORS[0]),
        rule: Rule::OneOf(ASSIGNORS),
        documentation: "The assignors of the consumer protocol, the default first.",
    },
    text(CONSUMER_MIGRATION, MIGRATIONS[0], Rule::OneOf(MIGRATIONS)).about(
        "Whether a group with members may go from the classic protocol to the consumer protocol \
         (upgrade), back (downgrade), or both.",
    ),
    int(OFFSETS_RETENTION, OFFSETS_STAY, 1).about(
        "How long a consumer group without members keeps its offsets. The default means no limit.",
    ),
    fact(BROKER_ID, ConfigKind::Int, "The number of this broker: one shard of one node."),
    fact(LISTENERS, ConfigKind::String, "Where clients reach this broker."),
    fact(LOG_DIRS, ConfigKind::String, "The directory that holds the journals."),
];

const fn fact(name: &'static str, kind: ConfigKind, documentation: &'static str) -> Setting {
    Setting { kind, ..text(name, "", AT_START).about(documentation) }
}

/// The settings of consumer groups, with Kafka's names and units. All of them can be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerGroupConfig {
    /// `group.initial.rebalance.delay.ms`, if it was changed. It overrides the value with which the
    /// broker was started.
    pub initial_rebalance_delay_ms: Option<i64>,
    /// `group.min.session.timeout.ms`
    pub session_timeout_ms_min: i64,
    /// `group.max.session.timeout.ms`
    pub session_timeout_ms_max: i64,
    /// `group.max.size`
    pub members_max: i64,
    /// `group.consumer.session.timeout.ms`
    pub consumer_session_timeout_ms: i64,
    /// `group.consumer.heartbeat.interval.ms`
    pub consumer_heartbeat_interval_ms: i64,
    /// `group.consumer.max.size`
    pub consumer_members_max: i64,
    /// `group.consumer.assignors`: uniform, range, or both in either order.
    pub consumer_assignors: &'static str,
    /// `group.consumer.migration.policy`: bidirectional, upgrade, downgrade or disabled.
    pub consumer_migration: &'static str,
    /// `offsets.retention.minutes`, regardless of the feature level. See
    /// [`BrokerConfig::offsets_retention_ms`].
    pub offsets_retention_minutes: i64,
}

impl Default for ConsumerGroupConfig {
    fn default() -> Self {
        ConsumerGroupConfig {
            initial_rebalance_delay_ms: None,
            session_timeout_ms_min: default_number(GROUP_SESSION_MIN),
            session_timeout_ms_max: default_number(GROUP_SESSION_MAX),
            members_max: default_number(GROUP_SIZE_MAX),
            consumer_session_timeout_ms: default_number(CONSUMER_SESSION),
            consumer_heartbeat_interval_ms: default_number(CONSUMER_HEARTBEAT),
            consumer_members_max: default_number(CONSUMER_SIZE_MAX),
            consumer_assignors: ASSIGNORS[0],
            consumer_migration: MIGRATIONS[0],
            offsets_retention_minutes: default_number(OFFSETS_RETENTION),
        }
    }
}

fn default_number(name: &str) -> i64 {
    let setting = BROKER_SETTINGS.iter().find(|setting| setting.name == name);
    match setting.map(|setting| setting.default) {
        Some(DefaultValue::Number(number)) => number,
        _ => unreachable!("{name} is a number of the table"),
    }
}

/// The broker settings that were changed while the cluster ran.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerConfig {
    /// `num.partitions`, if it was changed. It overrides the value with which the broker was
    /// started.
    pub num_partitions: Option<i32>,
    /// `auto.create.topics.enable`, if it was changed. It overrides the value with which the broker
    /// was started.
    pub auto_create_topics: Option<bool>,
    /// `hutong.replication.factor.exact`, if it was changed.
    pub has_exact_factors: Option<bool>,
    /// Whether `hutong.retention.hold` is on, so that retention deletes nothing.
    pub holds_retention: bool,
    /// Whether `hutong.raft.groups.auto` is off.
    pub has_fixed_groups: bool,
    pub balance: BalanceConfig,
    pub bucket: BucketConfig,
    /// The settings of consumer groups.
    pub consumer_groups: ConsumerGroupConfig,
    /// The settings of transactions.
    pub transactions: TransactionConfig,
    /// The defaults for topics that don't have these settings themselves, by the names of the topic
    /// settings.
    pub topic_defaults: BTreeMap<&'static str, String>,
    /// The settings that were changed, with their values as they were written.
    pub raw: BTreeMap<String, String>,
    pub origins: Origins,
}

impl BrokerConfig {
    /// Reads the settings in `raw`, as they are defined at this feature level.
    ///
    /// Refuses unknown and read-only settings, and invalid values.
    pub(crate) fn from_map(
        raw: &BTreeMap<String, String>,
        level: FeatureLevel,
    ) -> Result<BrokerConfig, ConfigError> {
        let mut config = BrokerConfig::default();
        for (name, text) in raw {
            let setting = find(at(level), name)?;
            let value = setting.parse(text)?;
            if let Some(name) = stands_for(name) {
                config.topic_defaults.insert(name, setting.stored(text));
            }
            config.balance.set(name, value);
            config.bucket.set(name, value);
            match (name.as_str(), value) {
                (NUM_PARTITIONS, Value::Number(count)) => {
                    config.num_partitions = i32::try_from(count).ok();
                }
                (AUTO_CREATE, Value::Boolean(enabled)) => config.auto_create_topics = Some(enabled),
                (EXACT_FACTOR, Value::Boolean(exact)) => config.has_exact_factors = Some(exact),
                (RETENTION_HOLD, Value::Boolean(holds)) => config.holds_retention = holds,
                (ADDS_GROUPS, Value::Boolean(adds)) => config.has_fixed_groups = !adds,
                (TIMEOUT_MAX, Value::Number(ms)) => config.transactions.timeout_ms_max = ms,
                (ID_EXPIRATION, Value::Number(ms)) => config.transactions.id_expiration_ms = ms,
                (name, Value::Number(number)) => config.consumer_groups.set(name, number),
                (name, Value::Text(text)) => config.consumer_groups.choose(name, text),
                _ => {}
            }
            config.raw.insert(name.clone(), setting.stored(text));
        }
        Ok(config)
    }

    /// Returns these settings with the changes of a command, like
    /// [`TopicConfig::changed`](crate::metadata::TopicConfig::changed). `replace_all` doesn't reset
    /// the values that come from the nodes' options.
    pub fn changed(
        &self,
        changes: &[(String, ConfigChange)],
        replace_all: bool,
        level: FeatureLevel,
    ) -> Result<BrokerConfig, ConfigError> {
        let mut kept = self.raw.clone();
        kept.retain(|name, _| !replace_all || self.is_from_options(name));
        let mut config = self.with_changes(&kept, changes, level)?;
        if legacy::has_origins(level) {
            config.origins.note(changes, SettingOrigin::Command);
        }
        Ok(config)
    }

    /// Applies those changes that contradict no other setting, and returns them with the new
    /// settings. So if one of a node's options conflicts with a value that a command has set, its
    /// other options still take effect.
    pub(crate) fn with_fitting(
        mut self,
        mut changes: Vec<(String, ConfigChange)>,
        level: FeatureLevel,
    ) -> (BrokerConfig, Vec<(String, ConfigChange)>) {
        // Try all changes at once first, since some are only valid together.
        if let Ok(config) = self.with_changes(&self.raw, &changes, level) {
            return (config, changes);
        }
        changes.retain(|change| {
            let changed = self.with_changes(&self.raw, std::slice::from_ref(change), level);
            changed.map(|config| self = config).is_ok()
        });
        (self, changes)
    }

    /// Applies changes to the settings in `kept`, and checks that the results are consistent.
    fn with_changes(
        &self,
        kept: &BTreeMap<String, String>,
        changes: &[(String, ConfigChange)],
        level: FeatureLevel,
    ) -> Result<BrokerConfig, ConfigError> {
        let raw = change_settings(at(level), kept, changes, false)?;
        let mut config = BrokerConfig::from_map(&raw, level)?;
        // `transaction.version` is a feature and not a setting, so it stays even if all settings
        // are replaced.
        config.transactions.version = self.transactions.version;
        config.transactions.version_changes = self.transactions.version_changes;
        config.origins = self.origins.clone();
        config.origins.limit_to(&raw);
        config.consumer_groups.check()?;
        ForAllTopics { level, defaults: &config.topic_defaults }.check_lags(&BTreeMap::new())?;
        Ok(config)
    }

    /// For how long idle consumer groups keep their offsets. `None` if there is no limit.
    pub fn offsets_retention_ms(&self) -> Option<i64> {
        let minutes = self.consumer_groups.offsets_retention_minutes;
        (minutes != OFFSETS_STAY).then_some(minutes * 60_000)
    }

    /// The value of a setting, which may be its default.
    pub(crate) fn value(&self, setting: &Setting) -> String {
        self.raw.get(setting.name).cloned().unwrap_or_else(|| setting.default_text().into_owned())
    }

    /// Whether a setting has its value from the nodes' options.
    pub(crate) fn is_from_options(&self, name: &str) -> bool {
        self.origins.of(name) == SettingOrigin::Options
    }

    /// Reports a topic setting's default as `ConfigSource::Static` if it comes from the nodes'
    /// options.
    pub(crate) fn with_origin(&self, mut of_topic: DescribedConfig) -> DescribedConfig {
        if default_of_all(of_topic.name).is_some_and(|name| self.is_from_options(name)) {
            let below = of_topic.below.iter_mut().map(|(source, _)| source);
            let sources = below.chain([&mut of_topic.source]);
            sources
                .filter(|source| **source == ConfigSource::ForAllTopics)
                .for_each(|source| *source = ConfigSource::Static);
        }
        of_topic
    }

    /// `producer.id.expiration.ms`
    pub(crate) fn producer_expiration_ms(&self) -> i64 {
        let set = self.raw.get(PRODUCER_EXPIRATION).and_then(|text| text.trim().parse().ok());
        set.unwrap_or(PRODUCER_EXPIRATION_MS_DEFAULT)
    }

    /// `max.incremental.fetch.session.cache.slots`
    pub(crate) fn fetch_session_slots(&self) -> usize {
        let set = self.raw.get(FETCH_SESSION_SLOTS).and_then(|text| text.trim().parse().ok());
        set.unwrap_or(FETCH_SESSIONS_DEFAULT)
    }

    /// How many journals of each node take new partitions (`hutong.journals.per.node`). `None` if
    /// all do.
    pub(crate) fn journals_per_node(&self) -> Option<usize> {
        self.journals_set().filter(|journals| *journals > 0)
    }

    /// The value of `hutong.journals.per.node`, if it is set.
    pub(crate) fn journals_set(&self) -> Option<usize> {
        self.raw.get(JOURNALS_PER_NODE)?.trim().parse().ok()
    }

    /// All settings of a broker, with their values. A setting that Hutong accepts but ignores is
    /// only listed if it is set. Its value then replaces the one in `facts`, since tools read back
    /// what they have set.
    pub fn describe(&self, facts: &BrokerFacts) -> Vec<DescribedConfig> {
        let settings = BROKER_SETTINGS.iter().map(|setting| setting.name);
        let more = TABLES.iter().copied().flatten().map(|setting| setting.name);
        let mut seen = BTreeSet::new();
        let retention_ms = self.topic_defaults.get(RETENTION_MS).and_then(|ms| ms.parse().ok());
        let unstored = facts.describe(retention_ms.unwrap_or(RETENTION_MS_DEFAULT));
        settings
            .chain(more)
            .filter(|name| seen.insert(*name))
            .filter_map(|name| find(TABLES, name).ok())
            .filter(|setting| setting.has_effect() || self.raw.contains_key(setting.name))
            .map(|setting| {
                let mut described = setting.describe(self.raw.get(setting.name));
                if !setting.has_effect() {
                    // A setting that Hutong ignores is described without fallback values.
                    described.below.clear();
                }
                let started_with = facts.value(setting.name);
                if let Some(value) = started_with.filter(|value| *value != setting.default_text()) {
                    described.put_above_default(ConfigSource::Static, value);
                }
                if self.is_from_options(setting.name) {
                    described.source = ConfigSource::Static;
                } else if described.source == ConfigSource::Dynamic
                    && let Some(value) = self.origins.asked(setting, None)
                {
                    described.put_above_default(ConfigSource::Static, value);
                }
                described
            })
            .chain(unstored.filter(|fact| !self.raw.contains_key(fact.name)))
            .collect()
    }
}

impl ConsumerGroupConfig {
    /// Checks combinations that would keep consumers from joining a group or from staying in it.
    fn check(&self) -> Result<(), ConfigError> {
        let less = |low: &str, lower: i64, high: &str, upper: i64| {
            Err(ConfigError(format!("{low} ({lower}) must be less than {high} ({upper})")))
        };
        let heartbeat = self.consumer_heartbeat_interval_ms;
        let session = self.consumer_session_timeout_ms;
        if heartbeat >= session {
            return less(CONSUMER_HEARTBEAT, heartbeat, CONSUMER_SESSION, session);
        }
        let min = self.session_timeout_ms_min;
        let max = self.session_timeout_ms_max;
        if min > max { less(GROUP_SESSION_MIN, min, GROUP_SESSION_MAX, max) } else { Ok(()) }
    }

    fn set(&mut self, name: &str, number: i64) {
        match name {
            GROUP_DELAY => self.initial_rebalance_delay_ms = Some(number),
            GROUP_SESSION_MIN => self.session_timeout_ms_min = number,
            GROUP_SESSION_MAX => self.session_timeout_ms_max = number,
            GROUP_SIZE_MAX => self.members_max = number,
            CONSUMER_SESSION => self.consumer_session_timeout_ms = number,
            CONSUMER_HEARTBEAT => self.consumer_heartbeat_interval_ms = number,
            CONSUMER_SIZE_MAX => self.consumer_members_max = number,
            OFFSETS_RETENTION => self.offsets_retention_minutes = number,
            _ => {}
        }
    }

    fn choose(&mut self, name: &str, text: &str) {
        let one_of =
            |choices: &[&'static str]| choices.iter().find(|choice| **choice == text).copied();
        match name {
            CONSUMER_ASSIGNORS => {
                self.consumer_assignors = one_of(ASSIGNORS).unwrap_or(self.consumer_assignors);
            }
            CONSUMER_MIGRATION => {
                self.consumer_migration = one_of(MIGRATIONS).unwrap_or(self.consumer_migration);
            }
            _ => {}
        }
    }
}

impl BrokerFacts {
    fn value(&self, name: &str) -> Option<String> {
        match name {
            BROKER_ID => Some(self.broker_id.to_string()),
            LISTENERS => Some(self.advertised_listeners.clone()),
            LOG_DIRS => Some(self.data_directory.clone()),
            NUM_PARTITIONS => Some(self.num_partitions.to_string()),
            GROUP_DELAY => Some(self.initial_rebalance_delay_ms.to_string()),
            EXACT_FACTOR => Some(self.has_exact_factors.to_string()),
            BALANCE => Some(self.balance.name().to_owned()),
            AUTO_CREATE => Some(self.auto_create_topics.to_string()),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(name: &str, value: &str) -> Result<BrokerConfig, ConfigError> {
        let changes = [(name.to_owned(), ConfigChange::Set(value.to_owned()))];
        BrokerConfig::default().changed(&changes, false, FeatureLevel::NEWEST)
    }

    fn facts() -> BrokerFacts {
        BrokerFacts {
            broker_id: 1001,
            advertised_listeners: "PLAINTEXT://here:9092".to_owned(),
            data_directory: "/data".to_owned(),
            num_partitions: 4,
            initial_rebalance_delay_ms: 3000,
            auto_create_topics: true,
            ..BrokerFacts::default()
        }
    }

    #[test]
    fn some_settings_can_be_changed_and_the_others_not() {
        assert_eq!(set("num.partitions", "6").unwrap().num_partitions, Some(6));
        let config = set("auto.create.topics.enable", "False").unwrap();
        assert_eq!(config.auto_create_topics, Some(false));
        let config = set("group.initial.rebalance.delay.ms", "0").unwrap();
        assert_eq!(config.consumer_groups.initial_rebalance_delay_ms, Some(0));
        assert_eq!(BrokerConfig::default().consumer_groups.initial_rebalance_delay_ms, None);
        let config = set("group.consumer.session.timeout.ms", "7000").unwrap();
        assert_eq!(config.consumer_groups.consumer_session_timeout_ms, 7000);
        let config = set("group.consumer.assignors", "range").unwrap().consumer_groups;
        assert_eq!(
            (config.consumer_assignors, config.consumer_migration),
            ("range", "bidirectional")
        );
        let config = set("group.consumer.migration.policy", "disabled").unwrap();
        assert_eq!(config.consumer_groups.consumer_migration, "disabled");
        assert!(set("group.consumer.assignors", "sticky").is_err());
        assert!(set("num.partitions", "0").is_err());
        assert!(set("broker.id", "1").unwrap_err().0.contains("when the broker is started"));
        assert!(set("nothing", "1").is_err());
    }

    #[test]
    fn settings_that_would_keep_all_consumers_out_are_refused() {
        let refused = |name, value| set(name, value).unwrap_err().0;
        assert_eq!(
            refused("group.consumer.session.timeout.ms", "5000"),
            "group.consumer.heartbeat.interval.ms (5000) must be less than \
             group.consumer.session.timeout.ms (5000)"
        );
        assert!(refused("group.min.session.timeout.ms", "1800001").contains("must be less than"));
        assert!(set("group.min.session.timeout.ms", "1800000").is_ok());
    }

    #[test]
    fn described_values_say_who_set_them() {
        let config = set("auto.create.topics.enable", "false").unwrap();
        let described = config.describe(&facts());
        let of = |name: &str| described.iter().find(|config| config.name == name).unwrap();
        let seen = |name: &str| (of(name).value.as_str(), of(name).source, of(name).read_only);
        assert_eq!(seen("auto.create.topics.enable"), ("false", ConfigSource::Dynamic, false));
        assert_eq!(seen("num.partitions"), ("4", ConfigSource::Static, false));
        assert_eq!(seen("broker.id"), ("1001", ConfigSource::Static, true));
        assert_eq!(seen("message.max.bytes"), ("1048588", ConfigSource::Default, false));
        let below = |name: &str| of(name).below.clone();
        // `below` has the next value that would apply: here, the default.
        assert_eq!(
            below("auto.create.topics.enable"),
            [(ConfigSource::Default, "true".to_owned())]
        );
        assert_eq!(below("num.partitions"), [(ConfigSource::Default, "1".to_owned())]);
        assert_eq!(below("broker.id"), []);
        let described = set("num.partitions", "6").unwrap().describe(&facts());
        let altered = described.iter().find(|config| config.name == "num.partitions").unwrap();
        let values: Vec<&str> = altered.below.iter().map(|(_, value)| value.as_str()).collect();
        assert_eq!((altered.value.as_str(), values), ("6", vec!["4", "1"]));
    }
}
