//! Kafka's settings that are accepted and checked but have no effect, and that the first release
//! didn't know.
//!
//! At the first level of a cluster, they aren't stored. All nodes must get the same catalog from
//! the same commands, but a node of the first release refuses a command with an unknown setting. At
//! later levels, those of topics are stored like any other setting, and the brokers' defaults for
//! compaction take effect: the tables of a level go before the ones here.
//!
//! Settings without effect that every release knows are in the tables of topic and broker settings.

use super::setting::{ConfigKind, DefaultValue, Rule, Setting};
use super::topic_settings::ONLY_DELETE;

/// Kafka hides this setting when a client asks for all settings.
pub(super) const HIDDEN: &str = "internal.segment.bytes";

/// The topic settings among them.
pub(super) const KEPT_WITHOUT_EFFECT: &[Setting] = &[
    setting(
        COMPRESSION_TYPE,
        ConfigKind::String,
        "producer",
        Rule::OneOf(COMPRESSION_TYPES),
        COMPRESSED_BY_PRODUCERS,
    ),
    setting(
        "compression.gzip.level",
        ConfigKind::Int,
        "-1",
        Rule::NumberOr { or: -1, min: 1, max: 9 },
        COMPRESSED_BY_PRODUCERS,
    ),
    number("compression.lz4.level", ConfigKind::Int, 9, (1, 17), COMPRESSED_BY_PRODUCERS),
    number("compression.zstd.level", ConfigKind::Int, 3, (-131_072, 22), COMPRESSED_BY_PRODUCERS),
    setting("leader.replication.throttled.replicas", ConfigKind::List, "", Rule::Any, UNTHROTTLED),
    setting(
        "follower.replication.throttled.replicas",
        ConfigKind::List,
        "",
        Rule::Any,
        UNTHROTTLED,
    ),
    setting("remote.storage.enable", ConfigKind::Boolean, "false", Rule::Boolean, LOCAL),
    setting("remote.log.copy.disable", ConfigKind::Boolean, "false", Rule::Boolean, LOCAL),
    setting("remote.log.delete.on.disable", ConfigKind::Boolean, "false", Rule::Boolean, LOCAL),
    number("local.retention.ms", ConfigKind::Long, -2, (-2, i64::MAX), LOCAL),
    number("local.retention.bytes", ConfigKind::Long, -2, (-2, i64::MAX), LOCAL),
    number(HIDDEN, ConfigKind::Int, 0, (0, i32::MAX as i64), ""),
];

const COMPRESSED_BY_PRODUCERS: &str =
    "Accepted for compatibility, without effect: batches stay as their producer compressed them.";
const UNTHROTTLED: &str =
    "Accepted for compatibility, without effect: nodes find the pace of copying themselves.";
const LOCAL: &str = "Accepted for compatibility, without effect: all records are on the \
     disks of the nodes, for as long as retention.ms and retention.bytes say.";

/// Broker settings with the name and the values of a topic setting.
const AS_OF_TOPICS: &[&str] = &[
    COMPRESSION_TYPE,
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.zstd.level",
];

/// Broker settings that Kafka can change at runtime, and those of its transaction coordinator,
/// grouped by their minimum value.
const BROKER_NUMBERS: &[(i64, &[&str])] = &[
    (-2, &["log.local.retention.bytes", "log.local.retention.ms"]),
    (
        0,
        &[
            "follower.replication.throttled.rate",
            "group.consumer.assignment.interval.ms",
            "group.share.assignment.interval.ms",
            "group.streams.assignment.interval.ms",
            "leader.replication.throttled.rate",
            "log.cleaner.backoff.ms",
            "log.cleaner.dedupe.buffer.size",
            "log.cleaner.delete.retention.ms",
            "log.cleaner.io.buffer.size",
            "log.cleaner.min.compaction.lag.ms",
            "log.cleaner.threads",
            "log.flush.interval.ms",
            "log.index.interval.bytes",
            "log.roll.jitter.ms",
            "log.segment.delete.delay.ms",
            "max.connection.creation.rate",
            "max.connections",
            "max.connections.per.ip",
            "replica.alter.log.dirs.io.max.bytes.per.second",
        ],
    ),
    (
        1,
        &[
            "background.threads",
            "log.cleaner.max.compaction.lag.ms",
            "log.flush.interval.messages",
            "log.roll.ms",
            "min.insync.replicas",
            "num.io.threads",
            "num.network.threads",
            "num.recovery.threads.per.data.dir",
            "num.replica.fetchers",
            "producer.id.expiration.ms",
            "remote.fetch.max.wait.ms",
            "remote.list.offsets.request.timeout.ms",
            "remote.log.index.file.cache.total.size.bytes",
            "remote.log.manager.copier.thread.pool.size",
            "remote.log.manager.copy.max.bytes.per.second",
            "remote.log.manager.expiration.thread.pool.size",
            "remote.log.manager.fetch.max.bytes.per.second",
            "remote.log.manager.follower.thread.pool.size",
            "remote.log.reader.threads",
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            "transaction.remove.expired.transaction.cleanup.interval.ms",
            "transaction.state.log.load.buffer.size",
            "transaction.state.log.min.isr",
            "transaction.state.log.num.partitions",
            "transaction.state.log.replication.factor",
            "transaction.state.log.segment.bytes",
        ],
    ),
    (4, &["log.index.size.max.bytes"]),
    (
        512 << 10,
        &["group.coordinator.cached.buffer.max.bytes", "share.coordinator.cached.buffer.max.bytes"],
    ),
    (1 << 20, &["log.segment.bytes"]),
];

const BROKER_BOOLEANS: &[&str] = &[
    "follower.fetch.last.tiered.offset.enable",
    "log.preallocate",
    "transaction.partition.verification.enable",
    "transaction.two.phase.commit.enable",
    "unclean.leader.election.enable",
];

const BROKER_TEXTS: &[(&str, Rule)] = &[
    ("config.providers", Rule::Any),
    ("cordoned.log.dirs", Rule::Any),
    ("log.cleaner.io.buffer.load.factor", Rule::Any),
    ("log.cleaner.io.max.bytes.per.second", Rule::Any),
    ("log.cleaner.min.cleanable.ratio", Rule::Ratio),
    ("log.cleanup.policy", ONLY_DELETE),
    ("max.connections.per.ip.overrides", Rule::Any),
    ("metric.reporters", Rule::Any),
];

pub(super) const COMPRESSION_TYPE: &str = "compression.type";

/// The values of [`COMPRESSION_TYPE`] in Kafka.
pub(super) const COMPRESSION_TYPES: &[&str] =
    &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"];

/// The topic setting with this name, if it is one without effect.
pub(super) fn of_topics(name: &str) -> Option<Setting> {
    KEPT_WITHOUT_EFFECT.iter().find(|setting| setting.name == name).copied()
}

/// The broker setting with this name, if it is one without effect.
pub(super) fn of_brokers(name: &str) -> Option<Setting> {
    let named = |names: &[&'static str]| names.iter().find(|known| **known == name).copied();
    let numbers = BROKER_NUMBERS.iter().find_map(|(min, names)| {
        Some(number(named(names)?, ConfigKind::Long, 0, (*min, i64::MAX), ""))
    });
    let boolean = || {
        let name = named(BROKER_BOOLEANS)?;
        Some(setting(name, ConfigKind::Boolean, "false", Rule::Boolean, ""))
    };
    let text = || {
        let (name, rule) = BROKER_TEXTS.iter().find(|(known, _)| *known == name)?;
        Some(setting(name, ConfigKind::List, "", *rule, ""))
    };
    let as_of_topics = || of_topics(named(AS_OF_TOPICS)?);
    numbers.or_else(boolean).or_else(text).or_else(as_of_topics)
}

const fn setting(
    name: &'static str,
    kind: ConfigKind,
    default: &'static str,
    rule: Rule,
    documentation: &'static str,
) -> Setting {
    Setting { name, kind, default: DefaultValue::Text(default), rule, documentation }
}

const fn number(
    name: &'static str,
    kind: ConfigKind,
    default: i64,
    (min, max): (i64, i64),
    documentation: &'static str,
) -> Setting {
    let rule = Rule::Number { min, max };
    Setting { name, kind, default: DefaultValue::Number(default), rule, documentation }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lowest and the highest value of a setting in Kafka 4.3.
    const BOUNDS: &[(&str, i64, i64)] = &[
        ("compression.gzip.level", 1, 9),
        ("compression.lz4.level", 1, 17),
        ("compression.zstd.level", -131_072, 22),
    ];
    const LOWEST_OF_TOPICS: &[(&str, i64)] =
        &[("local.retention.ms", -2), ("local.retention.bytes", -2)];
    const LOWEST_OF_BROKERS: &[(&str, i64)] = &[
        ("log.cleaner.threads", 0),
        ("log.flush.interval.messages", 1),
        ("log.index.interval.bytes", 0),
        ("log.index.size.max.bytes", 4),
        ("log.local.retention.ms", -2),
        ("log.segment.bytes", 1_048_576),
        ("group.coordinator.cached.buffer.max.bytes", 524_288),
        ("min.insync.replicas", 1),
    ];

    fn accepts(setting: Option<Setting>, value: i64) -> bool {
        setting.unwrap().parse(&value.to_string()).is_ok()
    }

    #[test]
    fn numbers_have_the_bounds_that_kafka_has() {
        for (name, min, max) in BOUNDS {
            for setting in [of_topics(name), of_brokers(name)] {
                assert!(accepts(setting, *min) && accepts(setting, *max), "{name}");
                assert!(!accepts(setting, min - 1) && !accepts(setting, max + 1), "{name}");
            }
        }
        // This stands for gzip's own default.
        assert!(accepts(of_topics("compression.gzip.level"), -1));
        let of_topics = LOWEST_OF_TOPICS.iter().map(|(name, min)| (of_topics(name), *min));
        let of_brokers = LOWEST_OF_BROKERS.iter().map(|(name, min)| (of_brokers(name), *min));
        for (setting, min) in of_topics.chain(of_brokers) {
            assert!(accepts(setting, min) && !accepts(setting, min - 1), "{setting:?}");
        }
    }
}
