//! Checks clients' changes of settings, and turns them into the changes of a command.
//!
//! The set of commands that the catalog accepts at a feature level never changes. Otherwise, nodes
//! of different releases would end up with different catalogs. So stricter checks are made here,
//! before a change becomes a command.

use std::collections::{BTreeMap, BTreeSet};

use super::broker_facts::is_fact;
use super::group_config::GROUP_SETTINGS;
use super::setting::{ConfigChange, ConfigError, Rule, SETTING_NAME_BYTES_MAX, Tables, find};
use super::topic_config::{ForAllTopics, TopicConfig};
use super::topic_settings::{self, MAX_LAG_MS, MIN_LAG_MS};
use super::{broker_config, other_names, without_effect};

/// The changes that a client has asked for, after the translation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requested {
    /// The changes for the command.
    pub changes: Vec<(String, ConfigChange)>,
    /// Settings that are accepted but have no effect.
    pub without_effect: Vec<&'static str>,
}

impl Requested {
    /// Translates changes for a topic with these settings.
    ///
    /// Refuses a setting that Kafka doesn't know either, one that is named twice, an invalid
    /// value, and lags of compaction that contradict each other.
    pub fn of_topic(
        config: &TopicConfig,
        changes: Vec<(String, ConfigChange)>,
        all: ForAllTopics<'_>,
    ) -> Result<Requested, ConfigError> {
        let asked = Requested::sort(topic_settings::TABLES, changes)?;
        if asked.changes.iter().any(|(name, _)| name == MIN_LAG_MS || name == MAX_LAG_MS) {
            // `min.compaction.lag.ms` and `max.compaction.lag.ms` are checked before the command is
            // made. The catalog itself can't refuse lags that contradict each other: it accepted
            // any values while they had no effect, and must accept those for ever.
            all.check_lags(&config.changed(&asked.changes, false, all)?.raw)?;
        }
        Ok(asked)
    }

    /// Translates the settings of a new topic.
    pub(crate) fn of_new_topic(
        settings: Vec<(String, String)>,
        all: ForAllTopics<'_>,
    ) -> Result<(BTreeMap<String, String>, Vec<&'static str>), ConfigError> {
        let changes = settings.into_iter().map(|(name, value)| (name, ConfigChange::Set(value)));
        let asked = Requested::of_topic(&TopicConfig::default(), changes.collect(), all)?;
        let set = asked.changes.into_iter().filter_map(|(name, change)| match change {
            ConfigChange::Set(value) => Some((name, value)),
            _ => None,
        });
        Ok((set.collect(), asked.without_effect))
    }

    /// Translates changes of the broker settings. Refuses the same mistakes as
    /// [`Requested::of_topic`].
    pub(crate) fn of_brokers(
        changes: Vec<(String, ConfigChange)>,
    ) -> Result<Requested, ConfigError> {
        for (name, change) in &changes {
            let is_set = *change != ConfigChange::Delete;
            if is_set && is_fact(name) && without_effect::of_brokers(name).is_none() {
                let cure = other_names::instead(name).map(|cure| format!("; {cure}"));
                let cure = cure.unwrap_or_default();
                return Err(ConfigError(format!("Configuration {name} is read-only{cure}")));
            }
            // As in Kafka, a retention of 0 is only allowed for a single topic. As the default, it
            // would empty all topics at once.
            if name == "log.retention.ms"
                && matches!(change, ConfigChange::Set(value) if value.trim().parse() == Ok(0))
            {
                return Err(ConfigError(format!(
                    "Configuration {name} can't be 0: -1 keeps records for good, and a number \
                     from 1 up is their age in milliseconds"
                )));
            }
        }
        Requested::sort(broker_config::TABLES, changes)
    }

    /// Translates changes of a consumer group's settings.
    pub(crate) fn of_group(changes: Vec<(String, ConfigChange)>) -> Result<Requested, ConfigError> {
        Requested::sort(GROUP_SETTINGS, changes)
    }

    fn sort(
        kept: Tables<'_>,
        changes: Vec<(String, ConfigChange)>,
    ) -> Result<Requested, ConfigError> {
        let mut names = BTreeSet::new();
        let mut asked = Requested::default();
        for (name, change) in changes {
            if !names.insert(name.clone()) {
                let name: String = name.chars().take(SETTING_NAME_BYTES_MAX).collect();
                return Err(ConfigError(format!("Configuration {name} is given more than once")));
            }
            let is_deleted = change == ConfigChange::Delete;
            match find(kept, &name) {
                Ok(setting) => {
                    if !is_deleted && !setting.has_effect() {
                        asked.without_effect.push(setting.name);
                    }
                    // Nobody can set a read-only setting, so there is nothing to delete.
                    if !is_deleted || !matches!(setting.rule, Rule::ReadOnly { .. }) {
                        asked.changes.push((name, change));
                    }
                }
                Err(_) if is_deleted => {}
                Err(unknown) => {
                    let cure = other_names::cure(kept, &name).map(|cure| format!("; {cure}"));
                    return Err(ConfigError(unknown.0 + &cure.unwrap_or_default()));
                }
            }
        }
        Ok(asked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(value: &str) -> ConfigChange {
        ConfigChange::Set(value.to_owned())
    }

    fn asked(changes: &[(&str, ConfigChange)]) -> Result<Requested, ConfigError> {
        Requested::of_topic(&TopicConfig::default(), owned(changes), ForAllTopics::NOTHING)
    }

    fn owned(changes: &[(&str, ConfigChange)]) -> Vec<(String, ConfigChange)> {
        changes.iter().map(|(name, change)| ((*name).to_owned(), change.clone())).collect()
    }

    /// A mirror of a Kafka 4.3 topic sets the topic's own settings, and deletes all others.
    #[test]
    fn all_settings_of_a_kafka_topic_are_taken() {
        let mirrored = [
            ("compression.gzip.level", ConfigChange::Delete),
            ("compression.type", set("lz4")),
            ("compression.lz4.level", set("12")),
            ("remote.storage.enable", set("false")),
            ("leader.replication.throttled.replicas", set("0:1,1:2")),
            ("a.setting.of.tomorrow", ConfigChange::Delete),
            ("retention.ms", set("5")),
        ];
        let asked = asked(&mirrored).unwrap();
        let known = mirrored.iter().filter(|(name, _)| *name != "a.setting.of.tomorrow");
        assert_eq!(asked.changes, owned(&Vec::from_iter(known.cloned())));
        assert_eq!(
            asked.without_effect,
            ["compression.type", "compression.lz4.level", "leader.replication.throttled.replicas"]
        );
        let config =
            TopicConfig::default().changed(&asked.changes, false, ForAllTopics::NOTHING).unwrap();
        assert_eq!(config.retention_ms, Some(5));
    }

    #[test]
    fn mistakes_are_refused() {
        let why = |name, change| {
            let apply = |asked: Requested| {
                TopicConfig::default().changed(&asked.changes, false, ForAllTopics::NOTHING)
            };
            asked(&[(name, change)]).and_then(apply).unwrap_err().0
        };
        let refused = |name, value| why(name, set(value));
        assert!(refused("retention.msec", "1").contains("retention.msec"));
        assert!(refused("compression.lz4.level", "18").contains("from 1 to 17"));
        assert!(refused("remote.storage.enable", "yes").contains("true or false"));
        let twice =
            [("local.retention.ms", ConfigChange::Delete), ("local.retention.ms", set("1"))];
        assert!(asked(&twice).unwrap_err().0.contains("more than once"));
        let append = ConfigChange::Append("1".to_owned());
        assert!(why("local.retention.ms", append).contains("not a list"));
        assert!(refused("compression.type", "lzma").contains("zstd"));
    }

    #[test]
    fn a_later_retention_deletes_nothing_without_a_cleanup_policy() {
        let all = ForAllTopics::NOTHING;
        let change = |config: &TopicConfig, name, change| {
            let asked = Requested::of_topic(config, owned(&[(name, change)]), all).unwrap();
            config.changed(&asked.changes, false, all).unwrap()
        };
        let kept = |config: &TopicConfig| (config.retention_ms, config.retention_bytes);
        let taken_away = ConfigChange::Subtract("delete".to_owned());
        for policy in [set(""), set(" "), taken_away] {
            let config = change(&TopicConfig::default(), "cleanup.policy", policy);
            let config = change(&config, "retention.ms", set("5"));
            let config = change(&config, "retention.bytes", set("6"));
            assert_eq!(kept(&config), (None, None));
            let described = config.describe(all);
            let told = |name| &described.iter().find(|config| config.name == name).unwrap().value;
            assert_eq!((told("cleanup.policy").as_str(), told("retention.ms").as_str()), ("", "5"));
            let appended = ConfigChange::Append("delete".to_owned());
            for policy in [ConfigChange::Delete, set("delete"), appended] {
                assert_eq!(kept(&change(&config, "cleanup.policy", policy)), (Some(5), Some(6)));
            }
        }
    }

    #[test]
    fn brokers_take_what_kafka_lets_change_while_they_run() {
        let brokers = |name, change| Requested::of_brokers(owned(&[(name, change)]));
        assert_eq!(brokers("num.partitions", set("3")).unwrap().changes.len(), 1);
        for (name, value) in [
            ("num.io.threads", "16"),
            ("log.preallocate", "true"),
            ("compression.type", "zstd"),
            ("metric.reporters", ""),
        ] {
            let asked = brokers(name, set(value)).unwrap();
            assert_eq!((asked.changes.len(), asked.without_effect), (1, vec![name]));
        }
        for name in ["broker.id", "nothing"] {
            assert_eq!(brokers(name, ConfigChange::Delete), Ok(Requested::default()));
        }
        assert!(brokers("ssl.client.auth", set("required")).is_err(), "there is no TLS");
    }

    #[test]
    fn what_is_asked_for_is_kept() {
        let settings = [("compression.type", "zstd"), ("local.retention.ms", "7")];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let all = ForAllTopics::NOTHING;
        let (kept, without_effect) = Requested::of_new_topic(settings.to_vec(), all).unwrap();
        assert_eq!((kept.len(), without_effect.len()), (2, 1));
        let changes = owned(&[("log.retention.ms", set("5")), ("message.max.bytes", set("100"))]);
        let asked = Requested::of_brokers(changes.clone()).unwrap();
        assert_eq!((asked.changes, asked.without_effect), (changes, vec![]));
        // A retention of 0 is allowed for one topic, but as a default it would empty all topics at
        // once.
        assert!(Requested::of_brokers(owned(&[("log.retention.ms", set(" 0"))])).is_err());
    }
}
