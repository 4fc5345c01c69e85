//! The settings of one topic. They are parsed only once, because every request reads them.
//!
//! The typed fields always match `raw` and the defaults for all topics. `TopicConfig::from_map`
//! sets all of them together, and nothing changes one of them alone.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::schema_settings::{SCHEMA_SETTINGS, SchemaSettings, is_of_schemas};
use super::setting::{
    ConfigChange, ConfigError, ConfigSource, DescribedConfig, Setting, Value, change_settings,
    find, list_items,
};
use super::topic_settings::{
    self, ACKS_ALL, ACKS_ONE, AUTO, CHECK_COMPRESSED, CLEANUP_POLICY, COMPACT, DELAY_MAX_MS,
    DELAY_MS, DELETE, DELETE_RETENTION_MS, DIRTY_RATIO, LOG_APPEND_TIME, MAX_LAG_MS,
    MAX_MESSAGE_BYTES, MIN_LAG_MS, OF_LETTER_TOPICS, OF_MIRRORED_DEFAULTS, OF_QUEUE_RETENTION,
    OF_QUEUES_AND_MIRRORS, PRIORITIES, RETENTION_BYTES, RETENTION_MS, RETENTION_MS_DEFAULT,
    RETENTION_QUEUES, SEGMENT_BYTES, SEGMENT_MS, TAKES_LETTERS, TIMESTAMP_AFTER_MAX_MS,
    TIMESTAMP_AFTER_MAX_MS_DEFAULT, TIMESTAMP_BEFORE_MAX_MS, TIMESTAMP_TYPE, TOPIC_SETTINGS,
};
use super::without_effect::{HIDDEN, KEPT_LATER, KEPT_WITHOUT_EFFECT};
use crate::metadata::settings::bucket_config::Tiering;
use crate::metadata::trash::settings::{DELETE_ENABLE, TRASH_MS, TRASH_MS_DEFAULT, TRASH_SETTINGS};
use hutong_protocol::limits::{RECORD_BATCH_BYTES_DEFAULT, RECORD_BATCH_BYTES_MAX};
use hutong_protocol::model::ack_level::AckLevel;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::{MIRROR_EPOCH, MIRROR_SOURCE, MIRRORED_DEFAULTS};

/// The cluster's settings that apply to all topics.
#[derive(Clone, Copy, Debug)]
pub struct ForAllTopics<'a> {
    /// The cluster's feature level, which decides which settings a topic can have.
    pub level: FeatureLevel,
    /// Values for topics that don't have a setting themselves, by the names of the topic settings.
    pub defaults: &'a BTreeMap<&'static str, String>,
}

impl ForAllTopics<'_> {
    /// A new cluster without defaults for topics.
    pub const NOTHING: ForAllTopics<'static> =
        ForAllTopics { level: FeatureLevel::NEWEST, defaults: &BTreeMap::new() };

    /// Refuses a topic's own settings if `min.compaction.lag.ms` is above `max.compaction.lag.ms`.
    pub(crate) fn check_lags(&self, own: &BTreeMap<String, String>) -> Result<(), ConfigError> {
        match (self.parsed::<i64>(own, MIN_LAG_MS), self.parsed::<i64>(own, MAX_LAG_MS)) {
            (Some(min), Some(max)) if min > max => Err(ConfigError(format!(
                "{MIN_LAG_MS} ({min}) must not be more than {MAX_LAG_MS} ({max})"
            ))),
            _ => Ok(()),
        }
    }

    /// A topic's own value of a setting, or else the one for all topics.
    fn value<'a>(&'a self, own: &'a BTreeMap<String, String>, name: &str) -> Option<&'a str> {
        own.get(name).or(self.defaults.get(name)).map(String::as_str)
    }

    fn parsed<T: FromStr>(&self, own: &BTreeMap<String, String>, name: &str) -> Option<T> {
        self.value(own, name)?.parse().ok()
    }
}

/// How a topic is compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    /// `min.cleanable.dirty.ratio`, in millionths.
    pub dirty_ratio_ppm: u32,
    /// `delete.retention.ms`
    pub delete_retention_ms: i64,
    /// `min.compaction.lag.ms`
    pub min_lag_ms: i64,
    /// `max.compaction.lag.ms`. It is never below `min_lag_ms`.
    pub max_lag_ms: i64,
    /// `segment.ms`
    pub segment_ms: i64,
    /// `segment.bytes`
    pub segment_bytes: u64,
}

impl Compaction {
    /// Whether these rules have a *deadline*, which is `max.compaction.lag.ms`.
    pub fn has_deadline(&self) -> bool {
        self.max_lag_ms < i64::MAX
    }

    /// Kafka's defaults.
    pub const DEFAULT: Compaction = Compaction {
        dirty_ratio_ppm: 500_000,
        delete_retention_ms: 86_400_000,
        min_lag_ms: 0,
        max_lag_ms: i64::MAX,
        segment_ms: 604_800_000,
        segment_bytes: 1 << 30,
    };

    /// Reads settings whose values were checked.
    fn read(raw: &BTreeMap<String, String>, all: ForAllTopics<'_>) -> Compaction {
        let number = |name, default| all.parsed(raw, name).unwrap_or(default);
        let default = Compaction::DEFAULT;
        let ratio = all.parsed(raw, DIRTY_RATIO).map(|ratio: f64| (ratio * 1e6).round() as u32);
        let min_lag_ms = number(MIN_LAG_MS, default.min_lag_ms);
        Compaction {
            dirty_ratio_ppm: ratio.unwrap_or(default.dirty_ratio_ppm),
            delete_retention_ms: number(DELETE_RETENTION_MS, default.delete_retention_ms),
            min_lag_ms,
            // A new cluster default can contradict a topic's own lag. Then the longer lag wins,
            // since it keeps more.
            max_lag_ms: number(MAX_LAG_MS, default.max_lag_ms).max(min_lag_ms),
            segment_ms: number(SEGMENT_MS, default.segment_ms),
            segment_bytes: all.parsed(raw, SEGMENT_BYTES).unwrap_or(default.segment_bytes),
        }
    }
}

/// The settings of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicConfig {
    /// How long records are kept, in milliseconds, including their delays. `None` means forever.
    pub retention_ms: Option<i64>,
    /// How many bytes each partition keeps before old records may be deleted. `None` means no
    /// limit.
    pub retention_bytes: Option<u64>,
    /// Whether retention spares records until all share groups have finished them. `drops_finished`
    /// says whether records are deleted once they are finished.
    pub keeps_unfinished: bool,
    pub drops_finished: bool,
    /// Whether `hutong.retention.queues` is `auto`. See [`TopicConfig::age_waits_for_queues`].
    has_auto_queues: bool,
    /// How the topic is compacted, if its cleanup policy has `compact`.
    pub compaction: Option<Compaction>,
    /// Whether the topic's policy is `compact` without `delete`. Then not even DeleteRecords may
    /// remove the last value of a key.
    pub is_only_compacted: bool,
    /// The maximum size of a record batch, in bytes. It is at most
    /// [`RECORD_BATCH_BYTES_MAX`], whatever the setting says.
    pub max_message_bytes: usize,
    /// Whether records get their timestamps from the broker's clock (`LogAppendTime`).
    pub append_time: bool,
    /// How far a record's timestamp may be behind the broker's clock, in milliseconds.
    pub timestamp_before_max_ms: i64,
    /// How far a record's timestamp may be ahead of the broker's clock, in milliseconds.
    pub timestamp_after_max_ms: i64,
    /// The acknowledgement level that `acks=1` stands for. It is never [`AckLevel::OneWay`].
    pub acks_one: AckLevel,
    /// The acknowledgement level that `acks=-1` stands for. It is never [`AckLevel::OneWay`].
    pub acks_all: AckLevel,
    /// Whether the records of compressed batches are counted before the batches are accepted.
    pub check_compressed: bool,
    /// How old a record must be before a consumer gets it, in milliseconds.
    pub delay_ms: i64,
    /// How far in the future a record's delivery time may be. With 0, such times aren't checked.
    pub delay_max_ms: i64,
    /// Whether queues honour the times of delivery in the headers of records.
    pub has_due_times: bool,
    /// How many priorities the topic's records can have.
    pub priorities: u8,
    /// Whether the topic has delivery times or priorities in the headers of records, which must
    /// then be checked.
    pub has_queue_headers: bool,
    /// Whether share groups may put dead letters into the topic.
    pub takes_letters: bool,
    /// Whether the topic is a copy of a topic elsewhere, to which only a mirror may write.
    pub is_mirror: bool,
    /// A leader epoch that a copy or its source has reached, or 0.
    pub source_epoch: u32,
    pub schemas: SchemaSettings,
    /// Whether a producer's batch may be refused because of `is_mirror` or `schemas`. With this
    /// flag, a produce request to any other topic needs only one test for both.
    pub is_guarded: bool,
    /// How long the topic stays in the trash after its deletion, in milliseconds.
    pub trash_ms: i64,
    /// Whether `delete.topic.enable` is off.
    pub is_locked: bool,
    pub tiering: Tiering,
    /// The topic's own settings, with their values as they were written.
    pub raw: BTreeMap<String, String>,
}

impl Default for TopicConfig {
    fn default() -> Self {
        TopicConfig {
            retention_ms: Some(RETENTION_MS_DEFAULT),
            retention_bytes: None,
            keeps_unfinished: false,
            drops_finished: false,
            has_auto_queues: true,
            compaction: None,
            is_only_compacted: false,
            max_message_bytes: RECORD_BATCH_BYTES_DEFAULT,
            append_time: false,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: TIMESTAMP_AFTER_MAX_MS_DEFAULT,
            acks_one: AckLevel::Durable,
            acks_all: AckLevel::Durable,
            check_compressed: true,
            delay_ms: 0,
            delay_max_ms: 0,
            has_due_times: true,
            priorities: 1,
            has_queue_headers: false,
            takes_letters: false,
            is_mirror: false,
            source_epoch: 0,
            schemas: SchemaSettings::default(),
            is_guarded: false,
            trash_ms: TRASH_MS_DEFAULT,
            is_locked: false,
            tiering: Tiering::default(),
            raw: BTreeMap::new(),
        }
    }
}

/// The source cluster's default for the setting `name`, if a mirror has stored it among the topic's
/// settings. The value -2 means that there is none.
fn mirrored_default<'a>(raw: &'a BTreeMap<String, String>, name: &str) -> Option<&'a String> {
    let (_, default) = MIRRORED_DEFAULTS.iter().find(|(own, _)| *own == name)?;
    raw.get(*default).filter(|text| text.trim().parse() != Ok(-2_i64))
}

impl TopicConfig {
    /// Reads the settings in `raw`. The others get the values that apply to all topics, or their
    /// defaults.
    ///
    /// It refuses unknown settings and invalid values.
    pub(crate) fn from_map(
        raw: &BTreeMap<String, String>,
        all: ForAllTopics<'_>,
    ) -> Result<TopicConfig, ConfigError> {
        let settings = topic_settings::at(all.level);
        let mut config = TopicConfig::default();
        for (name, text) in all.defaults {
            config.set(find(settings, name)?, text)?;
        }
        for (name, text) in raw {
            let setting = find(settings, name)?;
            config.set(setting, text)?;
            config.raw.insert(name.clone(), setting.stored(text));
        }
        for (name, _) in MIRRORED_DEFAULTS {
            if let Some(text) = mirrored_default(raw, name).filter(|_| !raw.contains_key(name)) {
                config.set(find(settings, name)?, text)?;
            }
        }
        config.has_queue_headers = config.delay_max_ms > 0 || config.priorities > 1;
        config.is_guarded = config.is_mirror || config.schemas.may_refuse();
        // A record must not expire before it is due.
        let delays = config.delay_ms.saturating_add(config.delay_max_ms);
        config.retention_ms = config.retention_ms.map(|ms| ms.saturating_add(delays));
        let policy = all.value(&config.raw, CLEANUP_POLICY).unwrap_or(DELETE);
        let has = |wanted| list_items(policy).any(|item| item == wanted);
        config.compaction = has(COMPACT).then(|| Compaction::read(&config.raw, all));
        config.tiering.is_on &= !has(COMPACT);
        config.tiering.deletes_on_disable &= !has(COMPACT);
        config.is_only_compacted = has(COMPACT) && !has(DELETE);
        // Retention deletes nothing in a mirrored copy, since its source may serve records long
        // after their retention. The mirror moves the log start instead.
        if !has(DELETE) || config.is_mirror {
            config.retention_ms = None;
            config.retention_bytes = None;
            config.drops_finished = false;
        }
        Ok(config)
    }

    /// Returns these settings with changes. With `replace_all`, settings that aren't named return
    /// to their defaults.
    ///
    /// It refuses what `TopicConfig::from_map` refuses, settings that are named twice, and
    /// `Append` or `Subtract` for a setting that isn't a list.
    pub fn changed(
        &self,
        changes: &[(String, ConfigChange)],
        replace_all: bool,
        all: ForAllTopics<'_>,
    ) -> Result<TopicConfig, ConfigError> {
        let settings = topic_settings::at(all.level);
        let mut current = self.raw.clone();
        // `Append` and `Subtract` start from the policy in force, which may be the cluster's
        // default.
        if let Some(policy) = all.defaults.get(CLEANUP_POLICY)
            && changes.iter().any(|(name, _)| name == CLEANUP_POLICY)
        {
            current.entry(CLEANUP_POLICY.to_owned()).or_insert_with(|| policy.clone());
        }
        let mut raw = change_settings(settings, &current, changes, replace_all)?;
        // Removing `hutong.mirror.source` promotes a mirror's copy, which can't be undone. So keep
        // the setting if a request merely leaves it out.
        if let Some(source) = self.mirror_source()
            && crate::metadata::legacy::keeps_mirror_source(all.level)
            && changes.iter().all(|(name, _)| name != MIRROR_SOURCE)
        {
            raw.insert(MIRROR_SOURCE.to_owned(), source.clone());
        }
        if self.is_mirror && !raw.contains_key(MIRROR_SOURCE) {
            raw.remove(MIRROR_EPOCH);
        }
        TopicConfig::from_map(&raw, all)
    }

    /// Whether the topic's retention by age spares the records that its share groups haven't
    /// finished, although no setting asks for that. This only holds for an inherited
    /// `retention.ms`. One that is set on the topic is a user's decision about these very records.
    pub fn age_waits_for_queues(&self) -> bool {
        self.has_auto_queues && !self.raw.contains_key(RETENTION_MS)
    }

    /// The offset before which a partition's records belong in the bucket. While uploads are off,
    /// that is `packed_at_source`: the end of the records that were in the bucket before the
    /// partition moved.
    pub(crate) fn upload_end(&self, packed_at_source: Offset) -> Offset {
        match self.compaction {
            Some(_) => Offset(0),
            None if self.tiering.packs() => Offset(i64::MAX),
            None => packed_at_source,
        }
    }

    /// Refuses to change a tiered topic's settings to `next` if its records would be stranded in
    /// the bucket, as when tiered storage is turned off without deleting them.
    pub(crate) fn check_tiering(&self, next: &TopicConfig) -> Result<(), ConfigError> {
        let why = match next.tiering {
            _ if !self.tiering.is_on => return Ok(()),
            _ if next.compaction.is_some() => {
                "A topic with remote.storage.enable can't be compacted: copy its records to a new \
                 topic"
            }
            Tiering { is_on: false, deletes_on_disable: false, .. } => {
                "Turning remote.storage.enable off deletes records in the bucket: allow that with \
                 remote.log.delete.on.disable=true, or keep them with remote.log.copy.disable=true"
            }
            _ => return Ok(()),
        };
        Err(ConfigError(why.into()))
    }

    /// The topic that this one is a copy of.
    pub fn mirror_source(&self) -> Option<&String> {
        if self.is_mirror { self.raw.get(MIRROR_SOURCE) } else { None }
    }

    /// All settings of a topic, with their values.
    pub fn describe(&self, all: ForAllTopics<'_>) -> Vec<DescribedConfig> {
        let known =
            |setting: &&Setting| TOPIC_SETTINGS.iter().any(|listed| listed.name == setting.name);
        let more = KEPT_WITHOUT_EFFECT.iter().chain(KEPT_LATER).filter(|setting| !known(setting));
        let of_queues = OF_QUEUES_AND_MIRRORS.iter().filter(|it| it.name != TAKES_LETTERS);
        let more = more.chain(of_queues).chain(OF_QUEUE_RETENTION).chain(OF_LETTER_TOPICS);
        let more = more.chain(OF_MIRRORED_DEFAULTS).chain(TRASH_SETTINGS).chain(SCHEMA_SETTINGS);
        let of_level_7 = topic_settings::OF_MIRRORED_EPOCHS.iter();
        let more = more.chain(of_level_7.filter(|_| all.level >= FeatureLevel::PROMOTED_EPOCHS));
        let settings = TOPIC_SETTINGS.iter().chain(more).filter(|setting| setting.name != HIDDEN);
        let tables = topic_settings::described(all.level);
        let settings = settings.map(|setting| find(tables, setting.name).unwrap_or(setting));
        let describe = |setting: &Setting| {
            let mut described = setting.describe(self.raw.get(setting.name));
            let mirrored = mirrored_default(&self.raw, setting.name);
            if let Some(value) = mirrored.or(all.defaults.get(setting.name)) {
                described.put_above_default(ConfigSource::ForAllTopics, value.clone());
            }
            described
        };
        settings.map(describe).collect()
    }

    fn set(&mut self, setting: &Setting, text: &str) -> Result<(), ConfigError> {
        match (setting.name, setting.parse(text)?) {
            (RETENTION_MS, Value::Number(ms)) => self.retention_ms = (ms >= 0).then_some(ms),
            (RETENTION_BYTES, Value::Number(bytes)) => {
                self.retention_bytes = u64::try_from(bytes).ok();
            }
            // The rule allows no negative values, so the default is never used.
            (MAX_MESSAGE_BYTES, Value::Number(bytes)) => {
                self.max_message_bytes =
                    usize::try_from(bytes).unwrap_or_default().min(RECORD_BATCH_BYTES_MAX);
            }
            (TIMESTAMP_TYPE, Value::Text(kind)) => self.append_time = kind == LOG_APPEND_TIME,
            (TIMESTAMP_BEFORE_MAX_MS, Value::Number(ms)) => self.timestamp_before_max_ms = ms,
            (TIMESTAMP_AFTER_MAX_MS, Value::Number(ms)) => self.timestamp_after_max_ms = ms,
            (ACKS_ONE, Value::Text(level)) => {
                self.acks_one = level.parse().unwrap_or(self.acks_one);
            }
            (ACKS_ALL, Value::Text(level)) => {
                self.acks_all = level.parse().unwrap_or(self.acks_all);
            }
            (CHECK_COMPRESSED, Value::Boolean(check)) => self.check_compressed = check,
            (RETENTION_QUEUES, Value::Text(way)) => {
                self.has_auto_queues = way == AUTO;
                self.keeps_unfinished = way == "wait" || way == "follow";
                self.drops_finished = way == "follow";
            }
            (DELAY_MS, Value::Number(ms)) => self.delay_ms = ms,
            (DELAY_MAX_MS, Value::Number(ms)) => {
                self.delay_max_ms = ms.max(0);
                self.has_due_times = ms != 0;
            }
            (PRIORITIES, Value::Number(count)) => self.priorities = count as u8,
            (TAKES_LETTERS, Value::Boolean(takes)) => self.takes_letters = takes,
            (MIRROR_SOURCE, Value::Text(source)) => self.is_mirror = !source.is_empty(),
            (MIRROR_EPOCH, Value::Number(epoch)) => self.source_epoch = epoch as u32,
            (TRASH_MS, Value::Number(ms)) => self.trash_ms = ms,
            (DELETE_ENABLE, Value::Boolean(allows)) => self.is_locked = !allows,
            (name, value) if is_of_schemas(name) => self.schemas.set(name, value),
            // Any other topic setting is for tiered storage, or needs no field here: it belongs to
            // the cleanup policy, or has no effect.
            (name, value) => self.tiering.set(name, value),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
