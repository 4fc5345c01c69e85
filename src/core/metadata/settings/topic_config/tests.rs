//! Tests that the table and the typed fields agree, and that values of Kafka's tools are accepted.

use super::*;
use crate::metadata::settings::setting::{ConfigSource, SETTING_NAME_BYTES_MAX, SETTINGS_MAX};

fn config(pairs: &[(&str, &str)]) -> Result<TopicConfig, ConfigError> {
    let pairs = pairs.iter().map(|&(k, v)| (k.into(), v.into()));
    TopicConfig::from_map(&pairs.collect(), ForAllTopics::NOTHING)
}

fn refusal(name: &str, value: &str) -> String {
    config(&[(name, value)]).unwrap_err().0
}

#[test]
fn table_defaults_are_valid_and_equal_the_typed_ones() {
    let all: BTreeMap<_, _> = TOPIC_SETTINGS
        .iter()
        .map(|setting| (setting.name.to_owned(), setting.default_text().into_owned()))
        .collect();
    assert_eq!(all.len(), TOPIC_SETTINGS.len(), "no name twice");
    assert!(all.len() <= SETTINGS_MAX);
    assert!(all.keys().all(|name| name.len() <= SETTING_NAME_BYTES_MAX));
    let from_table = TopicConfig::from_map(&all, ForAllTopics::NOTHING).unwrap();
    assert_eq!(TopicConfig { raw: BTreeMap::new(), ..from_table }, TopicConfig::default());
}

#[test]
fn typed_fields_follow_the_settings() {
    let config = config(&[
        ("retention.ms", "-1"),
        ("retention.bytes", " 4096 "),
        ("max.message.bytes", "100"),
        ("message.timestamp.type", "LogAppendTime"),
        ("hutong.acks.one", "received"),
        ("hutong.acks.all", "replicated"),
    ])
    .unwrap();
    assert_eq!((config.retention_ms, config.retention_bytes), (None, Some(4096)));
    assert_eq!((config.max_message_bytes, config.append_time), (100, true));
    assert_eq!((config.acks_one, config.acks_all), (AckLevel::Received, AckLevel::Replicated));
    assert_eq!(config.raw["retention.bytes"], "4096");
}

#[test]
fn acks_settings_take_every_level_with_a_response() {
    for ack_level in AckLevel::WITH_RESPONSE {
        assert_eq!(config(&[(ACKS_ONE, ack_level.name())]).unwrap().acks_one, ack_level);
    }
    assert!(refusal(ACKS_ONE, "one-way").contains("received, flushed, replicated, durable"));
}

#[test]
fn refusals_say_why() {
    assert!(refusal("cleanup.policy", "shred").contains("compact"));
    assert!(refusal("compression.type", "lzma").contains("zstd"));
    assert!(refusal("retention.ms", "-2").contains("at least -1"));
    assert!(refusal("retention.msec", "1").contains("retention.msec"));
    assert!(refusal("max.message.bytes", "-1").contains("max.message.bytes"));
    assert!(refusal("segment.bytes", "9999999999").contains("32 bits"));
}

#[test]
fn changes_build_on_what_is_set() {
    let set = |value: &str| ConfigChange::Set(value.to_owned());
    let before = config(&[("retention.ms", "5"), ("preallocate", "true")]).unwrap();
    let changes = [("retention.ms".to_owned(), set("6"))];
    assert_eq!(before.changed(&changes, false, ForAllTopics::NOTHING).unwrap().raw.len(), 2);
    let replaced = before.changed(&changes, true, ForAllTopics::NOTHING).unwrap();
    assert_eq!((replaced.raw.len(), replaced.retention_ms), (1, Some(6)));
    let deleted = [("retention.ms".to_owned(), ConfigChange::Delete)];
    let reset = before.changed(&deleted, false, ForAllTopics::NOTHING);
    assert_eq!(reset.unwrap().retention_ms, Some(RETENTION_MS_DEFAULT));
    let append = |item: &str| ("cleanup.policy".to_owned(), ConfigChange::Append(item.to_owned()));
    assert!(before.changed(&[append("delete")], false, ForAllTopics::NOTHING).is_ok());
    assert!(before.changed(&[append("shred")], false, ForAllTopics::NOTHING).is_err());
}

#[test]
fn description_tells_values_and_where_they_come_from() {
    let described = config(&[("retention.ms", "5")]).unwrap().describe(ForAllTopics::NOTHING);
    assert!(described.len() > TOPIC_SETTINGS.len());
    let of = |name: &str| described.iter().find(|config| config.name == name).unwrap();
    assert_eq!((of("retention.ms").value.as_str(), of("retention.ms").default), ("5", false));
    assert_eq!(of("retention.ms").source, ConfigSource::Dynamic);
    assert_eq!((of("segment.ms").value.as_str(), of("segment.ms").default), ("604800000", true));
    assert!(described.iter().all(|config| !config.read_only && config.documentation.len() > 20));
}

#[test]
fn what_is_set_for_all_topics_counts_where_a_topic_sets_nothing() {
    let defaults = [(RETENTION_MS, "5".to_owned()), (MAX_MESSAGE_BYTES, "100".to_owned())];
    let all = ForAllTopics { level: FeatureLevel::NEWEST, defaults: &defaults.into() };
    let raw = [(RETENTION_MS.to_owned(), "7".to_owned())].into();
    let config = TopicConfig::from_map(&raw, all).unwrap();
    assert_eq!((config.retention_ms, config.max_message_bytes), (Some(7), 100));
    assert_eq!(config.raw, raw);
    let described = config.describe(all);
    let of = |name: &str| {
        let config = described.iter().find(|config| config.name == name).unwrap();
        (config.value.as_str(), config.source, config.below.clone())
    };
    let week = (ConfigSource::Default, RETENTION_MS_DEFAULT.to_string());
    let below = vec![(ConfigSource::ForAllTopics, "5".to_owned()), week];
    assert_eq!(of(RETENTION_MS), ("7", ConfigSource::Dynamic, below));
    assert_eq!(of(MAX_MESSAGE_BYTES).1, ConfigSource::ForAllTopics);
}

#[test]
fn only_the_first_level_refuses_what_does_nothing() {
    let raw = [("compression.type".to_owned(), "zstd".to_owned())].into();
    let first = ForAllTopics { level: FeatureLevel::FIRST, ..ForAllTopics::NOTHING };
    assert!(TopicConfig::from_map(&raw, first).is_err());
    assert_eq!(TopicConfig::from_map(&raw, ForAllTopics::NOTHING).unwrap().raw, raw);
}

fn valid(pairs: &[(&str, &str)]) -> TopicConfig {
    config(pairs).unwrap()
}

#[test]
fn retention_acts_only_with_delete_in_the_policy() {
    let compacted = Some(Compaction::DEFAULT);
    let limited = (Some(5), Some(6));
    for (policy, compaction, retention) in [
        ("delete", None, limited),
        ("compact", compacted, (None, None)),
        ("delete, compact", compacted, limited),
        ("", None, (None, None)),
    ] {
        let config =
            valid(&[(CLEANUP_POLICY, policy), (RETENTION_MS, "5"), (RETENTION_BYTES, "6")]);
        assert_eq!(config.compaction, compaction, "{policy}");
        assert_eq!((config.retention_ms, config.retention_bytes), retention, "{policy}");
    }
}

#[test]
fn compaction_follows_its_settings() {
    let config = valid(&[
        (CLEANUP_POLICY, "compact"),
        (DIRTY_RATIO, "1e-2"),
        (DELETE_RETENTION_MS, " 1"),
        (MIN_LAG_MS, "2"),
        (MAX_LAG_MS, "3"),
        (SEGMENT_MS, "4"),
        (SEGMENT_BYTES, "+50"),
    ]);
    let expected = Compaction {
        dirty_ratio_ppm: 10_000,
        delete_retention_ms: 1,
        min_lag_ms: 2,
        max_lag_ms: 3,
        segment_ms: 4,
        segment_bytes: 50,
    };
    assert_eq!(config.compaction, Some(expected));
}

/// The first feature level accepts a minimum lag above the maximum, and its catalogs must stay
/// readable.
#[test]
fn lags_that_contradict_each_other_keep_records_for_the_longer_time() {
    let config = valid(&[(CLEANUP_POLICY, "compact"), (MIN_LAG_MS, "9"), (MAX_LAG_MS, "3")]);
    assert_eq!(config.compaction.map(|rules| (rules.min_lag_ms, rules.max_lag_ms)), Some((9, 9)));
}
