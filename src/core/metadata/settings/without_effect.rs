//! Kafka's settings that are accepted and checked but have no effect, and that the first release
//! didn't know.
//!
//! All nodes must get the same catalog from the same commands, and a node refuses a command with a
//! setting that its release doesn't know. So a cluster at feature level 1 stores none of them, at
//! level 2 most of the topic settings, and at level 3 all. Some take effect at a later level, such
//! as the brokers' defaults for compaction. That level's own tables then take precedence over the
//! ones here.
//!
//! Settings without effect that every release knows are in the tables of topic and broker settings.

use std::ops::RangeInclusive;

use super::setting::ConfigKind::{self, Boolean, Double, Int, List, Long};
use super::setting::{DefaultValue, Rule, Setting, find};
use super::topic_settings::{ONLY_DELETE, TAKES_LETTERS};

/// Kafka hides this setting when a client asks for all settings.
pub(crate) const HIDDEN: &str = "internal.segment.bytes";

/// The topic settings without effect that clusters store from feature level 2 on.
pub(crate) const KEPT_WITHOUT_EFFECT: &[Setting] = &[
    COMPRESSION,
    GZIP_LEVEL,
    LZ4_LEVEL,
    ZSTD_LEVEL,
    setting("leader.replication.throttled.replicas", List, "", Rule::Any, UNTHROTTLED),
    setting("follower.replication.throttled.replicas", List, "", Rule::Any, UNTHROTTLED),
    setting("remote.storage.enable", Boolean, "false", Rule::Boolean, LOCAL),
    setting("remote.log.copy.disable", Boolean, "false", Rule::Boolean, LOCAL),
    setting("remote.log.delete.on.disable", Boolean, "false", Rule::Boolean, LOCAL),
    number("local.retention.ms", Long, -2, -2..=i64::MAX, LOCAL),
    number("local.retention.bytes", Long, -2, -2..=i64::MAX, LOCAL),
    number(HIDDEN, Int, 0, 0..=i32::MAX as i64, ""),
];

/// The topic settings without effect that clusters store from feature level 3 on.
pub(crate) const KEPT_LATER: &[Setting] = &[
    DECOMPRESSED_MAX,
    number("remote.copy.lag.ms", Long, 0, -1..=i64::MAX, PACKED),
    number("remote.copy.lag.bytes", Long, -1, -1..=i64::MAX, PACKED),
    setting(
        TAKES_LETTERS,
        Boolean,
        "false",
        Rule::Boolean,
        "Accepted for compatibility, without effect: share groups need level 3 of the cluster.",
    ),
];

// Topics and brokers have these settings under the same name.
const COMPRESSION: Setting = setting(
    COMPRESSION_TYPE,
    ConfigKind::String,
    "producer",
    Rule::OneOf(COMPRESSION_TYPES),
    COMPRESSED_BY_PRODUCERS,
);
const GZIP_LEVEL: Setting = setting(
    "compression.gzip.level",
    Int,
    "-1",
    Rule::NumberOr { or: -1, min: 1, max: 9 },
    COMPRESSED_BY_PRODUCERS,
);
const LZ4_LEVEL: Setting = number("compression.lz4.level", Int, 9, 1..=17, COMPRESSED_BY_PRODUCERS);
const ZSTD_LEVEL: Setting =
    number("compression.zstd.level", Int, 3, -131_072..=22, COMPRESSED_BY_PRODUCERS);
const DECOMPRESSED_MAX: Setting = number(
    "max.decompressed.message.bytes",
    Int,
    2_147_483_639,
    1..=i32::MAX as i64,
    "Accepted for compatibility, without effect: there is a fixed limit for all that is \
     decompressed for one request.",
);

const COMPRESSED_BY_PRODUCERS: &str =
    "Accepted for compatibility, without effect: batches stay as their producer compressed them.";
const UNTHROTTLED: &str =
    "Accepted for compatibility, without effect: nodes find the pace of copying themselves.";
const LOCAL: &str =
    "Accepted for compatibility, without effect: a bucket needs level 4 of the cluster.";
const PACKED: &str = "Accepted for compatibility, without effect: see hutong.bucket.pack.ms.";

/// The broker settings without effect: those that Kafka can change at runtime, and those of its
/// transaction coordinator. They have no defaults here, so only those that are set are described.
pub(crate) const OF_BROKERS: &[Setting] = &[
    COMPRESSION,
    GZIP_LEVEL,
    LZ4_LEVEL,
    ZSTD_LEVEL,
    DECOMPRESSED_MAX,
    at_least("background.threads", Int, 1),
    of_broker("config.providers", List, Rule::Any),
    of_broker("cordoned.log.dirs", List, Rule::Any),
    of_broker("follower.fetch.last.tiered.offset.enable", Boolean, Rule::Boolean),
    at_least("follower.replication.throttled.rate", Long, 0),
    at_least("group.consumer.assignment.interval.ms", Int, 0),
    at_least("group.coordinator.cached.buffer.max.bytes", Int, 512 << 10),
    at_least("group.share.assignment.interval.ms", Int, 0),
    at_least("group.streams.assignment.interval.ms", Int, 0),
    at_least("leader.replication.throttled.rate", Long, 0),
    at_least("log.cleaner.backoff.ms", Long, 0),
    at_least("log.cleaner.dedupe.buffer.size", Long, 0),
    at_least("log.cleaner.delete.retention.ms", Long, 0),
    of_broker("log.cleaner.io.buffer.load.factor", Double, Rule::Any),
    at_least("log.cleaner.io.buffer.size", Int, 0),
    of_broker("log.cleaner.io.max.bytes.per.second", Double, Rule::Any),
    at_least("log.cleaner.max.compaction.lag.ms", Long, 1),
    of_broker("log.cleaner.min.cleanable.ratio", Double, Rule::Ratio),
    at_least("log.cleaner.min.compaction.lag.ms", Long, 0),
    at_least("log.cleaner.threads", Int, 0),
    of_broker("log.cleanup.policy", List, ONLY_DELETE),
    at_least("log.flush.interval.messages", Long, 1),
    at_least("log.flush.interval.ms", Long, 0),
    at_least("log.index.interval.bytes", Int, 0),
    at_least("log.index.size.max.bytes", Int, 4),
    at_least("log.local.retention.bytes", Long, -2),
    at_least("log.local.retention.ms", Long, -2),
    of_broker("log.preallocate", Boolean, Rule::Boolean),
    at_least("log.remote.copy.lag.bytes", Long, -1),
    at_least("log.remote.copy.lag.ms", Long, -1),
    at_least("log.roll.jitter.ms", Long, 0),
    at_least("log.roll.ms", Long, 1),
    at_least("log.segment.bytes", Int, 1 << 20),
    at_least("log.segment.delete.delay.ms", Long, 0),
    at_least("max.connection.creation.rate", Int, 0),
    at_least("max.connections", Int, 0),
    at_least("max.connections.per.ip", Int, 0),
    of_broker("max.connections.per.ip.overrides", List, Rule::Any),
    of_broker("metric.reporters", List, Rule::Any),
    at_least("min.insync.replicas", Int, 1).about(
        "Accepted for compatibility, without effect: a record is committed when a majority of its \
         replicas has it.",
    ),
    at_least("num.io.threads", Int, 1),
    at_least("num.network.threads", Int, 1),
    at_least("num.recovery.threads.per.data.dir", Int, 1),
    at_least("num.replica.fetchers", Int, 1),
    at_least("producer.id.expiration.ms", Int, 1),
    at_least("remote.fetch.max.wait.ms", Int, 1),
    at_least("remote.list.offsets.request.timeout.ms", Long, 1),
    at_least("remote.log.index.file.cache.total.size.bytes", Long, 1),
    at_least("remote.log.manager.copier.thread.pool.size", Int, 1),
    at_least("remote.log.manager.copy.max.bytes.per.second", Long, 1),
    at_least("remote.log.manager.expiration.thread.pool.size", Int, 1),
    at_least("remote.log.manager.fetch.max.bytes.per.second", Long, 1),
    at_least("remote.log.manager.follower.thread.pool.size", Int, 1),
    at_least("remote.log.reader.threads", Int, 1),
    at_least("replica.alter.log.dirs.io.max.bytes.per.second", Long, 0),
    at_least("share.coordinator.cached.buffer.max.bytes", Int, 512 << 10),
    at_least("transaction.abort.timed.out.transaction.cleanup.interval.ms", Int, 1),
    of_broker("transaction.partition.verification.enable", Boolean, Rule::Boolean),
    at_least("transaction.remove.expired.transaction.cleanup.interval.ms", Int, 1),
    at_least("transaction.state.log.load.buffer.size", Int, 1),
    at_least("transaction.state.log.min.isr", Int, 1),
    at_least("transaction.state.log.num.partitions", Int, 1),
    at_least("transaction.state.log.replication.factor", Int, 1),
    at_least("transaction.state.log.segment.bytes", Int, 1),
    of_broker("transaction.two.phase.commit.enable", Boolean, Rule::Boolean),
    of_broker("unclean.leader.election.enable", Boolean, Rule::Boolean),
];

const COMPRESSION_TYPE: &str = "compression.type";

/// The values of [`COMPRESSION_TYPE`] in Kafka.
const COMPRESSION_TYPES: &[&str] = &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"];

/// The broker setting with this name, if it is one without effect.
pub(crate) fn of_brokers(name: &str) -> Option<Setting> {
    find(&[OF_BROKERS], name).ok().copied()
}

const fn of_broker(name: &'static str, kind: ConfigKind, rule: Rule) -> Setting {
    setting(name, kind, "", rule, "Accepted for compatibility, without effect.")
}

const fn at_least(name: &'static str, kind: ConfigKind, min: i64) -> Setting {
    of_broker(name, kind, Rule::Number { min, max: i64::MAX })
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
    range: RangeInclusive<i64>,
    documentation: &'static str,
) -> Setting {
    let rule = Rule::Number { min: *range.start(), max: *range.end() };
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

    fn of_topics(name: &str) -> Option<Setting> {
        find(&[KEPT_WITHOUT_EFFECT, KEPT_LATER], name).ok().copied()
    }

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
