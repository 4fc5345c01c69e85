//! The table of topic settings: Kafka's settings with Kafka's defaults, and Hutong's own.
//!
//! Some of Kafka's settings have no meaning here. They are checked like in Kafka and then ignored,
//! so that tools which set them work. Their documentation says so.

use super::schema_settings::SCHEMA_SETTINGS;
use super::setting::{ConfigKind, DefaultValue, Rule, Setting, Tables, boolean, int, long, text};
use super::topic_config::Compaction;
use super::without_effect::{KEPT_LATER, KEPT_WITHOUT_EFFECT};
use crate::metadata::legacy;
use crate::metadata::settings::bucket_config::{TIERING_DEFAULTS, TIERING_SETTINGS};
use crate::metadata::trash::settings::{DELETE_ENABLE, TRASH_MS, TRASH_SETTINGS};
use hutong_protocol::limits::{RECORD_BATCH_BYTES_DEFAULT, RECORD_BATCH_BYTES_MAX};
use hutong_protocol::model::letters::{GROUP, OVERRIDES, SOURCES};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::{MIRROR_EPOCH, MIRROR_SOURCE, MIRRORED_DEFAULTS};

pub(crate) const RETENTION_MS: &str = "retention.ms";
pub(crate) const RETENTION_BYTES: &str = "retention.bytes";
pub(crate) const CLEANUP_POLICY: &str = "cleanup.policy";
pub(crate) const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
pub(crate) const TIMESTAMP_TYPE: &str = "message.timestamp.type";
pub(crate) const TIMESTAMP_BEFORE_MAX_MS: &str = "message.timestamp.before.max.ms";
pub(crate) const TIMESTAMP_AFTER_MAX_MS: &str = "message.timestamp.after.max.ms";
pub(crate) const ACKS_ONE: &str = "hutong.acks.one";
pub(crate) const ACKS_ALL: &str = "hutong.acks.all";
pub(crate) const CHECK_COMPRESSED: &str = "hutong.check.compressed";
pub(crate) const DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";
pub(crate) const DELETE_RETENTION_MS: &str = "delete.retention.ms";
pub(crate) const MIN_LAG_MS: &str = "min.compaction.lag.ms";
pub(crate) const MAX_LAG_MS: &str = "max.compaction.lag.ms";
pub(crate) const SEGMENT_MS: &str = "segment.ms";
pub(crate) const SEGMENT_BYTES: &str = "segment.bytes";
pub(crate) const DELAY_MS: &str = "hutong.delay.ms";
pub(crate) const DELAY_MAX_MS: &str = "hutong.delay.max.ms";
pub(crate) const PRIORITIES: &str = "hutong.priorities";
pub(crate) const RETENTION_QUEUES: &str = "hutong.retention.queues";
pub(crate) const TAKES_LETTERS: &str = "errors.deadletterqueue.group.enable";

/// The items of [`CLEANUP_POLICY`].
pub(crate) const COMPACT: &str = "compact";
pub(crate) const DELETE: &str = "delete";

/// The default of [`RETENTION_QUEUES`].
pub(crate) const AUTO: &str = "auto";

/// The value of [`TIMESTAMP_TYPE`] for timestamps from the broker's clock.
pub(crate) const LOG_APPEND_TIME: &str = "LogAppendTime";

/// The default of [`RETENTION_MS`], which is a week.
pub(crate) const RETENTION_MS_DEFAULT: i64 = 604_800_000;

/// The default of [`TIMESTAMP_AFTER_MAX_MS`], which is an hour.
pub(crate) const TIMESTAMP_AFTER_MAX_MS_DEFAULT: i64 = 3_600_000;

/// The names of `AckLevel::WITH_RESPONSE`. A test compares them.
const LEVELS: &[&str] = &["received", "flushed", "replicated", "durable"];

/// The settings that topics can have at this feature level.
pub(crate) fn at(level: FeatureLevel) -> Tables<'static> {
    if level < FeatureLevel::FLOOR { legacy::settings::of_topics(level) } else { described(level) }
}

/// The tables with the defaults and documentation that clients are shown at this feature level.
pub(crate) fn described(level: FeatureLevel) -> Tables<'static> {
    if level >= FeatureLevel::PROMOTED_EPOCHS { TABLES } else { &TABLES[1..] }
}

/// The tables of topic settings. The first table that has a setting counts. The table at index 0
/// needs [`FeatureLevel::PROMOTED_EPOCHS`].
pub(crate) const TABLES: Tables<'static> = &[
    OF_MIRRORED_EPOCHS,
    WITH_SAFE_DEFAULTS,
    OF_MIRRORED_DEFAULTS,
    OF_LETTER_TOPICS,
    TRASH_SETTINGS,
    SCHEMA_SETTINGS,
    ALL_SIZES,
    OF_COMPACTION,
    TIERING_SETTINGS,
    KEPT_WITHOUT_EFFECT,
    OF_QUEUES_AND_MIRRORS,
    OF_QUEUE_RETENTION,
    KEPT_LATER,
    TOPIC_SETTINGS,
];

/// The settings whose defaults have changed with feature level 6. Their old defaults keep their
/// meanings where a user has set them.
const WITH_SAFE_DEFAULTS: &[Setting] = &[
    long(DELAY_MAX_MS, -1, -1).about(
        "How far ahead the header hutong.deliver.at of a record may be, in milliseconds. A record \
         with a later or an unreadable time is refused, and the value is added to retention.ms. \
         With -1 no record is refused, and with 0 the header has no meaning.",
    ),
    text(RETENTION_QUEUES, AUTO, Rule::OneOf(&[AUTO, "ignore", "wait", "follow"])).about(
        "Whether retention waits until all share groups of the topic have finished a record. With \
         auto, only a retention by age waits that the topic inherits from the cluster. With \
         ignore, none waits. With wait, all retention does. With follow, finished records are \
         deleted at once. The last two keep all records while the topic has no share group.",
    ),
];

/// The defaults that a mirror brings from its source.
pub(crate) const OF_MIRRORED_DEFAULTS: &[Setting] = &[
    long(MIRRORED_DEFAULTS[0].1, -2, -2).about(
        "The retention.ms that the topic inherits; -2 takes the cluster's. A mirror sets it if its \
         source has another default.",
    ),
    long(MIRRORED_DEFAULTS[1].1, -2, -2).about(
        "The retention.bytes that the topic inherits; -2 takes the cluster's. A mirror sets it if \
         its source has another default.",
    ),
];

/// The setting in which a mirror notes the leader epochs that a promotion must get above.
pub(crate) const OF_MIRRORED_EPOCHS: &[Setting] = &[int(MIRROR_EPOCH, 0, 0).about(
    "A leader epoch that this copy or its source has reached. A mirror sets it if that is high. \
     The promotion gives the topic higher epochs, and removes the setting.",
)];

/// The settings in which the cluster stores its own state about a dead-letter topic.
pub(crate) const OF_LETTER_TOPICS: &[Setting] = &[
    text(GROUP, "", Rule::Long).about(
        "The share group for whose dead letters the cluster has made this topic. The cluster sets \
         it.",
    ),
    Setting { kind: ConfigKind::List, ..text(SOURCES, "", Rule::Long) }.about(
        "The topics whose dead letters this topic has. With ACLs, its readers need READ on all of \
         them. The cluster sets it, and no topic can be taken off the list.",
    ),
    Setting { kind: ConfigKind::List, ..text(OVERRIDES, "", Rule::Any) }.about(
        "The settings of a topic for dead letters that no longer follow the topic of its jobs, \
         because somebody has set them. The cluster sets it.",
    ),
];

/// `retention.bytes` and `max.message.bytes` with Kafka's full ranges, which are wider than the
/// first feature levels can store.
pub(crate) const ALL_SIZES: &[Setting] = &[
    Setting { rule: Rule::Number { min: i64::MIN, max: i64::MAX }, ..RETENTION_BYTES_SETTING },
    Setting { rule: Rule::Number { min: 0, max: i32::MAX as i64 }, ..MAX_MESSAGE_BYTES_SETTING },
];

/// The brokers' defaults for the sizes in [`ALL_SIZES`], with the same ranges.
pub(crate) const ALL_DEFAULT_SIZES: &[Setting] = &[
    Setting { name: "log.retention.bytes", ..ALL_SIZES[0] },
    Setting { name: "message.max.bytes", ..ALL_SIZES[1] },
];

/// The settings of queues and mirrors.
pub(crate) const OF_QUEUES_AND_MIRRORS: &[Setting] = &[
    long(DELAY_MS, 0, 0).about(
        "How old a record must be before any consumer gets it, in milliseconds. It is added to \
         retention.ms.",
    ),
    long(DELAY_MAX_MS, 0, 0).about(
        "How far ahead the header hutong.deliver.at of a record may be, in milliseconds. Share \
         groups get the record at that time. With 0 the header has no meaning. It is added to \
         retention.ms.",
    ),
    Setting { rule: Rule::Number { min: 1, max: 4 }, ..int(PRIORITIES, 1, 1) }.about(
        "How many priorities the header hutong.priority of a record can name. A share group keeps \
         the number with which it began to read a partition, until its offsets are reset.",
    ),
    boolean(TAKES_LETTERS, false).about(
        "Whether share groups may put their dead letters into this topic. It then gets a \
         partition beside each partition that they read.",
    ),
    text(MIRROR_SOURCE, "", Rule::Any).about(
        "The topic that this one is a copy of. While it is set, only a mirror can write here, \
         and retention deletes nothing. 'hutong mirror run' sets it, and 'hutong mirror promote' \
         removes it.",
    ),
];

pub(crate) const OF_QUEUE_RETENTION: &[Setting] =
    &[text(RETENTION_QUEUES, "ignore", Rule::OneOf(&["ignore", "wait", "follow"])).about(
        "With wait, retention only deletes records that all share groups of the topic have \
         finished. With follow, it deletes these at once, however young they are. Both keep all \
         records while the topic has no share group.",
    )];

/// The settings of compaction. The first feature level accepts them without effect, or with fewer
/// values. Each value that it accepts must stay valid, because topics may have it already.
pub(crate) const OF_COMPACTION: &[Setting] = &[
    CLEANUP_POLICY_SETTING,
    DIRTY_RATIO_SETTING,
    DELETE_RETENTION_SETTING,
    MIN_LAG_SETTING,
    MAX_LAG_SETTING,
    SEGMENT_MS_SETTING,
    SEGMENT_BYTES_SETTING,
];

/// The values of [`CLEANUP_POLICY`] at the first feature level.
pub(crate) const ONLY_DELETE: Rule = Rule::Only {
    value: DELETE,
    why: "Compaction needs level 2 of the cluster: raise it with 'hutong cluster upgrade'",
};

const RETENTION_MS_SETTING: Setting = long(RETENTION_MS, RETENTION_MS_DEFAULT, -1).about(
    "How long records are kept, in milliseconds; -1 keeps them for ever. Records may be kept \
     longer, since they are deleted many at a time. Unless the topic itself has this setting, \
     records also stay until its share groups have finished them.",
);
const RETENTION_BYTES_SETTING: Setting = long(RETENTION_BYTES, -1, -1).about(
    "How many bytes of records each partition keeps at least before old ones may go; -1 sets no \
     bound.",
);
const CLEANUP_POLICY_SETTING: Setting = Setting {
    name: CLEANUP_POLICY,
    kind: ConfigKind::List,
    default: DefaultValue::Text(DELETE),
    rule: Rule::ListOf(&[COMPACT, DELETE]),
    documentation: "What happens to old records: delete removes them by retention.ms and \
                    retention.bytes, compact keeps the last one of each key, compact,delete does \
                    both, and an empty value keeps them all.",
};
const DIRTY_RATIO_SETTING: Setting = Setting {
    name: DIRTY_RATIO,
    kind: ConfigKind::Double,
    default: DefaultValue::Text("0.5"),
    rule: Rule::Ratio,
    documentation: "A partition of a compacted topic is compacted when more than this share of its \
                    settled bytes is new since the last time.",
};
const DELETE_RETENTION_SETTING: Setting =
    long(DELETE_RETENTION_MS, Compaction::DEFAULT.delete_retention_ms, 0).about(
        "How long a tombstone stays after all replicas have compacted it, in milliseconds. A \
         consumer that reads from the start within this time misses no deletion.",
    );
const MIN_LAG_SETTING: Setting = long(MIN_LAG_MS, Compaction::DEFAULT.min_lag_ms, 0)
    .about("How old a record must be before compaction may remove it, in milliseconds.");
const MAX_LAG_SETTING: Setting = long(MAX_LAG_MS, Compaction::DEFAULT.max_lag_ms, 1).about(
    "How long a record of a compacted topic may wait for compaction, in milliseconds, whatever \
     min.cleanable.dirty.ratio says.",
);
const SEGMENT_MS_SETTING: Setting = long(SEGMENT_MS, Compaction::DEFAULT.segment_ms, 1).about(
    "After how many milliseconds records of a compacted topic are settled at the latest, so that \
     compaction can reach them. Other topics ignore it.",
);
const SEGMENT_BYTES_SETTING: Setting =
    int(SEGMENT_BYTES, Compaction::DEFAULT.segment_bytes as i64, 14).about(
        "How many bytes a partition of a compacted topic may have in the journal before they are \
         settled, so that compaction can reach them. Other topics ignore it.",
    );
const MAX_MESSAGE_BYTES_SETTING: Setting = Setting {
    name: MAX_MESSAGE_BYTES,
    kind: ConfigKind::Int,
    default: DefaultValue::Number(RECORD_BATCH_BYTES_DEFAULT as i64),
    rule: Rule::Number { min: 0, max: RECORD_BATCH_BYTES_MAX as i64 },
    documentation: "The largest record batch that is accepted, in bytes, after compression. \
                    Batches above 16 MiB are refused whatever it says.",
};
const TIMESTAMP_TYPE_SETTING: Setting =
    text(TIMESTAMP_TYPE, "CreateTime", Rule::OneOf(&["CreateTime", LOG_APPEND_TIME])).about(
        "Whose clock gives records their timestamp: the producer's (CreateTime) or the broker's \
     (LogAppendTime).",
    );
const TIMESTAMP_BEFORE_SETTING: Setting = long(TIMESTAMP_BEFORE_MAX_MS, i64::MAX, 0).about(
    "How far behind the broker's clock producers may date a record, in milliseconds. Older ones \
     are refused. Without effect with LogAppendTime.",
);
const TIMESTAMP_AFTER_SETTING: Setting =
    long(TIMESTAMP_AFTER_MAX_MS, TIMESTAMP_AFTER_MAX_MS_DEFAULT, 0).about(
        "How far ahead of the broker's clock producers may date a record, in milliseconds. Later \
         ones are refused: they would be kept until their time has come, and all that shares their \
         disk space with them. Without effect with LogAppendTime.",
    );

/// Broker settings that are the defaults of topic settings.
pub(crate) const FOR_ALL_TOPICS: &[Setting] = &[
    Setting { name: "log.retention.ms", ..RETENTION_MS_SETTING },
    Setting { name: "log.retention.bytes", ..RETENTION_BYTES_SETTING },
    Setting { name: "message.max.bytes", ..MAX_MESSAGE_BYTES_SETTING },
    Setting { name: "log.message.timestamp.type", ..TIMESTAMP_TYPE_SETTING },
    Setting { name: "log.message.timestamp.before.max.ms", ..TIMESTAMP_BEFORE_SETTING },
    Setting { name: "log.message.timestamp.after.max.ms", ..TIMESTAMP_AFTER_SETTING },
    Setting { name: "log.cleanup.policy", ..CLEANUP_POLICY_SETTING },
    Setting { name: "log.cleaner.min.cleanable.ratio", ..DIRTY_RATIO_SETTING },
    Setting { name: "log.cleaner.delete.retention.ms", ..DELETE_RETENTION_SETTING },
    Setting { name: "log.cleaner.min.compaction.lag.ms", ..MIN_LAG_SETTING },
    Setting { name: "log.cleaner.max.compaction.lag.ms", ..MAX_LAG_SETTING },
    Setting { name: "log.roll.ms", ..SEGMENT_MS_SETTING },
    Setting {
        name: "log.segment.bytes",
        rule: Rule::Number { min: 1 << 20, max: i32::MAX as i64 },
        ..SEGMENT_BYTES_SETTING
    },
];

/// The topic setting for which the broker setting `name` is the default, if there is one.
pub(crate) fn stands_for(name: &str) -> Option<&'static str> {
    Some(match name {
        "log.retention.ms" => RETENTION_MS,
        "log.retention.bytes" => RETENTION_BYTES,
        "message.max.bytes" => MAX_MESSAGE_BYTES,
        "log.message.timestamp.type" => TIMESTAMP_TYPE,
        "log.message.timestamp.before.max.ms" => TIMESTAMP_BEFORE_MAX_MS,
        "log.message.timestamp.after.max.ms" => TIMESTAMP_AFTER_MAX_MS,
        "log.cleanup.policy" => CLEANUP_POLICY,
        "log.cleaner.min.cleanable.ratio" => DIRTY_RATIO,
        "log.cleaner.delete.retention.ms" => DELETE_RETENTION_MS,
        "log.cleaner.min.compaction.lag.ms" => MIN_LAG_MS,
        "log.cleaner.max.compaction.lag.ms" => MAX_LAG_MS,
        "log.roll.ms" => SEGMENT_MS,
        "log.segment.bytes" => SEGMENT_BYTES,
        TRASH_MS => TRASH_MS,
        DELETE_ENABLE => DELETE_ENABLE,
        _ => {
            TIERING_SETTINGS[TIERING_DEFAULTS.iter().position(|setting| setting.name == name)?].name
        }
    })
}

/// The broker setting that sets the default of this topic setting.
pub fn default_of_all(topic_setting: &str) -> Option<&'static str> {
    let defaults = FOR_ALL_TOPICS.iter().chain(TIERING_DEFAULTS).chain(TRASH_SETTINGS);
    let mut names = defaults.map(|setting| setting.name);
    names.find(|name| stands_for(name) == Some(topic_setting))
}

/// The topic settings that every release knows, in the order in which DescribeConfigs lists them.
pub(crate) const TOPIC_SETTINGS: &[Setting] = &[
    RETENTION_MS_SETTING,
    RETENTION_BYTES_SETTING,
    MAX_MESSAGE_BYTES_SETTING,
    TIMESTAMP_TYPE_SETTING,
    TIMESTAMP_BEFORE_SETTING,
    TIMESTAMP_AFTER_SETTING,
    text(ACKS_ONE, "durable", Rule::OneOf(LEVELS)).about(
        "What acks=1 means: received (in the leader's memory), flushed (on the leader's disk), \
         replicated (in the memory of a majority) or durable (on the disks of a majority).",
    ),
    text(ACKS_ALL, "durable", Rule::OneOf(LEVELS)).about(
        "What acks=-1 (all) means: received, flushed, replicated or durable, as for \
         hutong.acks.one.",
    ),
    boolean(CHECK_COMPRESSED, true).about(
        "Whether compressed batches are decompressed on their way in, to see that their records \
         are as many as they say, as Kafka does. false saves that CPU time and believes the \
         producers; one that lies can move the offsets of its partition. Batches for a compacted \
         topic are always decompressed.",
    ),
    Setting {
        rule: ONLY_DELETE,
        documentation: "What happens to old records. Only delete: compact needs level 2 of the \
                        cluster.",
        ..CLEANUP_POLICY_SETTING
    },
    text(
        "compression.type",
        "producer",
        Rule::Only {
            value: "producer",
            why: "Hutong keeps batches exactly as their producer compressed them",
        },
    )
    .about(
        "How records are compressed. Only producer: batches are kept as their producer sent them.",
    ),
    int("min.insync.replicas", 1, 1).about(
        "Accepted for compatibility, without effect: a majority of the replicas always holds \
         what was acknowledged as durable.",
    ),
    boolean("unclean.leader.election.enable", false).about(
        "Accepted for compatibility, without effect: only a replica that holds all committed \
         records can become leader.",
    ),
    SEGMENT_BYTES_SETTING.about(SEGMENTS_ARE_SHARED),
    SEGMENT_MS_SETTING.about(SEGMENTS_ARE_SHARED),
    long("segment.jitter.ms", 0, 0).about(SEGMENTS_ARE_SHARED),
    int("segment.index.bytes", 10 << 20, 4).about(INDEX_IN_MEMORY),
    int("index.interval.bytes", 4096, 0).about(INDEX_IN_MEMORY),
    boolean("preallocate", false).about(SEGMENTS_ARE_SHARED),
    long("file.delete.delay.ms", 60_000, 0).about(SEGMENTS_ARE_SHARED),
    long("flush.messages", i64::MAX, 1).about(ALWAYS_FLUSHED),
    long("flush.ms", i64::MAX, 0).about(ALWAYS_FLUSHED),
    long("message.timestamp.difference.max.ms", i64::MAX, 0).about(DIFFERENCE_UNCHECKED),
    DELETE_RETENTION_SETTING.about(NOT_COMPACTED),
    MIN_LAG_SETTING.about(NOT_COMPACTED),
    MAX_LAG_SETTING.about(NOT_COMPACTED),
    DIRTY_RATIO_SETTING.about(NOT_COMPACTED),
    text("message.format.version", "3.0-IV1", Rule::KafkaVersion).about(
        "Accepted for compatibility, without effect, as in Kafka since 3.0: records have format 2.",
    ),
];

const SEGMENTS_ARE_SHARED: &str = "Accepted for compatibility, without effect: the partitions of a \
     Raft group share one journal, whose segments are set for the whole broker.";
const INDEX_IN_MEMORY: &str =
    "Accepted for compatibility, without effect: partitions have no index files.";
const ALWAYS_FLUSHED: &str = "Accepted for compatibility, without effect: everything is flushed at \
     once, and acks says who waits for it.";
const DIFFERENCE_UNCHECKED: &str = "Accepted for compatibility, without effect, as in Kafka since \
     4.0: set message.timestamp.before.max.ms and message.timestamp.after.max.ms.";
const NOT_COMPACTED: &str =
    "Accepted for compatibility, without effect: compaction needs level 2 of the cluster.";
