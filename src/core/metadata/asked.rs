//! Translates clients' changes of settings into commands that the catalog of every node accepts.
//!
//! What the catalog accepts at a level of the cluster never changes. Otherwise, nodes of different
//! releases would end up with different catalogs. Kafka accepts more, so such changes are
//! translated here before they become a command.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use super::balance_config::BALANCE_SETTINGS;
use super::broker_config::{self, EXACT_FACTOR, FETCH_SESSION_SLOTS, RETENTION_HOLD};
use super::broker_facts::is_fact;
use super::group_config::GROUP_SETTINGS;
use super::other_names;
use super::placement::{ADDS_GROUPS, JOURNALS_PER_NODE};
use super::setting::{
    ConfigChange, ConfigError, Rule, SETTING_NAME_BYTES_MAX, Setting, Tables, change_one,
    change_settings, find,
};
use super::share_config::ORDER;
use super::topic_config::{ForAllTopics, TopicConfig};
use super::topic_settings::{
    self, CLEANUP_POLICY, MAX_LAG_MS, MIN_LAG_MS, RETENTION_BYTES, RETENTION_MS, stands_for,
};
use super::transaction_config::{NO_TRANSACTIONS, TRANSACTION_SETTINGS};
use super::without_effect::{self, COMPRESSION_TYPE};
use crate::metadata::bucket_config::{BUCKET_SETTINGS, TIERING_DEFAULTS};
use hutong_protocol::model::release::FeatureLevel;

/// The changes that a client has asked for, after the translation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Asked {
    /// The changes for the command.
    pub changes: Vec<(String, ConfigChange)>,
    /// Settings that are accepted but have no effect. They may be stored or not.
    pub without_effect: Vec<&'static str>,
}

impl Asked {
    /// Translates changes for a topic with these settings.
    ///
    /// Refuses a setting that Kafka doesn't know either, one that is named twice, an invalid
    /// value, and lags of compaction that contradict each other.
    pub fn of_topic(
        config: &TopicConfig,
        changes: Vec<(String, ConfigChange)>,
        all: ForAllTopics<'_>,
    ) -> Result<Asked, ConfigError> {
        let kept = topic_settings::at(all.level);
        let changes = for_level(changes, topic_settings::RETENTION_QUEUES, all.level)?;
        let mut asked = Asked::sort(kept, without_effect::of_topics, changes)?;
        asked.fit_sizes(all.level);
        if all.level == FeatureLevel::FIRST {
            asked.leave_compression_to_producers();
            asked.keep_for_ever_without_a_policy(config)?;
        } else if asked.changes.iter().any(|(name, _)| name == MIN_LAG_MS || name == MAX_LAG_MS) {
            // `min.compaction.lag.ms` and `max.compaction.lag.ms` are checked before the command is
            // made. The catalog can't refuse them: it accepted any values while they had no effect,
            // and must accept those for ever.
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
        let asked = Asked::of_topic(&TopicConfig::default(), changes.collect(), all)?;
        let set = asked.changes.into_iter().filter_map(|(name, change)| match change {
            ConfigChange::Set(value) => Some((name, value)),
            _ => None,
        });
        Ok((set.collect(), asked.without_effect))
    }

    /// Translates changes of the broker settings, at a level of the cluster. Refuses the same
    /// mistakes as [`Asked::of_topic`].
    pub(crate) fn of_brokers(
        changes: Vec<(String, ConfigChange)>,
        level: FeatureLevel,
    ) -> Result<Asked, ConfigError> {
        for (name, change) in &changes {
            let is_set = *change != ConfigChange::Delete;
            // Nothing is compacted at the first level, so it can ignore the defaults for that.
            let counts = stands_for(name).is_some() && without_effect::of_brokers(name).is_none();
            if level == FeatureLevel::FIRST && is_set && counts {
                return Err(ConfigError(format!(
                    "Configuration {name} can't be set for all topics at once at level 1 of the \
                     cluster: set it for each topic, or let 'hutong cluster upgrade' raise the \
                     cluster to level 2"
                )));
            }
            if level == FeatureLevel::FIRST && is_set && find(&[TRANSACTION_SETTINGS], name).is_ok()
            {
                return Err(ConfigError(format!(
                    "Configuration {name} can't be set. {NO_TRANSACTIONS}"
                )));
            }
            if is_set && is_fact(name) && without_effect::of_brokers(name).is_none() {
                let cure = other_names::instead(name).map(|cure| format!("; {cure}"));
                let cure = cure.unwrap_or_default();
                return Err(ConfigError(format!("Configuration {name} is read-only{cure}")));
            }
            let needed = match name.as_str() {
                FETCH_SESSION_SLOTS => FeatureLevel::SETTINGS_WITHOUT_EFFECT,
                JOURNALS_PER_NODE => FeatureLevel::SHARED_DISKS,
                ADDS_GROUPS => FeatureLevel::GROWTH_SETTING,
                EXACT_FACTOR => FeatureLevel::THIRD_REPLICA,
                RETENTION_HOLD => FeatureLevel::SAFE_RESTORES,
                _ if without_effect::of_brokers(name).is_some() => FeatureLevel::FIRST,
                _ if find(&[BALANCE_SETTINGS], name).is_ok() => FeatureLevel::BALANCE_BY_LOAD,
                _ if find(&[BUCKET_SETTINGS, TIERING_DEFAULTS], name).is_ok() => {
                    FeatureLevel::BUCKETS
                }
                _ => FeatureLevel::FIRST,
            };
            if level < needed && is_set {
                return Err(too_early(name, needed));
            }
            // As with Kafka: a topic may do without old records, but not all topics by one change.
            if name == "log.retention.ms"
                && matches!(change, ConfigChange::Set(value) if value.trim().parse() == Ok(0))
            {
                return Err(ConfigError(format!(
                    "Configuration {name} can't be 0: -1 keeps records for good, and a number \
                     from 1 up is their age in milliseconds"
                )));
            }
        }
        let mut asked = Asked::sort(broker_config::at(level), without_effect::of_brokers, changes)?;
        asked.fit_sizes(level);
        Ok(asked)
    }

    /// Translates changes of a consumer group's settings.
    pub(crate) fn of_group(
        changes: Vec<(String, ConfigChange)>,
        level: FeatureLevel,
    ) -> Result<Asked, ConfigError> {
        Asked::sort(GROUP_SETTINGS, |_| None, for_level(changes, ORDER, level)?)
    }

    fn sort(
        kept: Tables<'_>,
        without_effect: impl Fn(&str) -> Option<Setting>,
        changes: Vec<(String, ConfigChange)>,
    ) -> Result<Asked, ConfigError> {
        let mut names = BTreeSet::new();
        let mut asked = Asked::default();
        for (name, change) in changes {
            if !names.insert(name.clone()) {
                let name: String = name.chars().take(SETTING_NAME_BYTES_MAX).collect();
                return Err(ConfigError(format!("Configuration {name} is given more than once")));
            }
            let setting = match (find(kept, &name), without_effect(&name)) {
                (Ok(setting), _) => {
                    let is_deleted = change == ConfigChange::Delete;
                    if !is_deleted && !setting.has_effect() {
                        asked.without_effect.push(setting.name);
                    }
                    // Nobody can set a read-only setting, so there is nothing to delete.
                    if !is_deleted || !matches!(setting.rule, Rule::ReadOnly { .. }) {
                        asked.changes.push((name, change));
                    }
                    continue;
                }
                (Err(_), _) if change == ConfigChange::Delete => continue,
                (Err(_), Some(setting)) => setting,
                (Err(unknown), None) => {
                    let cure = other_names::cure(kept, &name).map(|cure| format!("; {cure}"));
                    return Err(ConfigError(unknown.0 + &cure.unwrap_or_default()));
                }
            };
            let changes = [(name, change)];
            let changed =
                change_settings(&[slice::from_ref(&setting)], &BTreeMap::new(), &changes, false)?;
            changed.values().try_for_each(|value| setting.parse(value).map(drop))?;
            asked.without_effect.push(setting.name);
        }
        Ok(asked)
    }

    /// Replaces values of size settings, such as `retention.bytes`, that the cluster's feature
    /// level can't store by values with the same effect.
    fn fit_sizes(&mut self, level: FeatureLevel) {
        if level >= FeatureLevel::ALL_SIZES {
            return;
        }
        for (name, change) in &mut self.changes {
            if let ConfigChange::Set(value) = change
                && let Some(size) = topic_settings::storable_size(name, value)
            {
                *value = size.to_string();
            }
        }
    }

    /// Kafka would compress the records again. Here, they are stored as they come. Consumers read
    /// the same records either way, so the setting is accepted, but has no effect.
    fn leave_compression_to_producers(&mut self) {
        for (name, change) in &mut self.changes {
            let ConfigChange::Set(value) = change else { continue };
            let value = value.trim();
            if name == COMPRESSION_TYPE
                && value != "producer"
                && without_effect::COMPRESSION_TYPES.contains(&value)
            {
                *change = ConfigChange::Delete;
                self.without_effect.push(COMPRESSION_TYPE);
            }
        }
    }

    /// Without a cleanup policy, Kafka keeps all records, whatever the retention settings are. The
    /// first level can't store an empty policy, so the retention settings have to say that.
    fn keep_for_ever_without_a_policy(&mut self, config: &TopicConfig) -> Result<(), ConfigError> {
        let Some(at) = self.changes.iter().position(|(name, _)| name == CLEANUP_POLICY) else {
            return Ok(());
        };
        let policy = find(topic_settings::at(FeatureLevel::FIRST), CLEANUP_POLICY)?;
        let current = config.raw.get(CLEANUP_POLICY);
        let changed = change_one(policy, current, &self.changes[at].1)?;
        if changed.is_none_or(|policy| !policy.trim().is_empty()) {
            return Ok(());
        }
        self.changes[at].1 = ConfigChange::Delete;
        self.changes.retain(|(name, _)| name != RETENTION_MS && name != RETENTION_BYTES);
        for name in [RETENTION_MS, RETENTION_BYTES] {
            self.changes.push((name.to_owned(), ConfigChange::Set("-1".to_owned())));
        }
        Ok(())
    }
}

/// Keeps the setting `name` out of `changes` below `FeatureLevel::JOBS`, where some nodes may not
/// know it. Setting it is an error there, and deleting it is ignored.
fn for_level(
    mut changes: Vec<(String, ConfigChange)>,
    name: &str,
    level: FeatureLevel,
) -> Result<Vec<(String, ConfigChange)>, ConfigError> {
    let is_early = |(changed, _): &mut (String, _)| changed == name && level < FeatureLevel::JOBS;
    let is_set = changes.extract_if(.., is_early).any(|(_, change)| change != ConfigChange::Delete);
    if is_set { Err(too_early(name, FeatureLevel::JOBS)) } else { Ok(changes) }
}

fn too_early(name: &str, needed: FeatureLevel) -> ConfigError {
    ConfigError(format!(
        "Configuration {name} can't be set below level {needed} of the cluster: let 'hutong \
         cluster upgrade' raise the level"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(value: &str) -> ConfigChange {
        ConfigChange::Set(value.to_owned())
    }

    fn asked(changes: &[(&str, ConfigChange)]) -> Result<Asked, ConfigError> {
        Asked::of_topic(&TopicConfig::default(), owned(changes), ForAllTopics::NOTHING)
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
        let kept = [("compression.type", ConfigChange::Delete), ("retention.ms", set("5"))];
        assert_eq!(asked.changes, owned(&kept));
        assert_eq!(
            asked.without_effect,
            [
                "compression.lz4.level",
                "remote.storage.enable",
                "leader.replication.throttled.replicas",
                "compression.type",
            ]
        );
        let config =
            TopicConfig::default().changed(&asked.changes, false, ForAllTopics::NOTHING).unwrap();
        assert_eq!(config.retention_ms, Some(5));
    }

    #[test]
    fn mistakes_are_refused() {
        let refused = |name, value| asked(&[(name, set(value))]).unwrap_err().0;
        assert!(refused("retention.msec", "1").contains("retention.msec"));
        assert!(refused("compression.lz4.level", "18").contains("from 1 to 17"));
        assert!(refused("remote.storage.enable", "yes").contains("true or false"));
        let twice =
            [("local.retention.ms", ConfigChange::Delete), ("local.retention.ms", set("1"))];
        assert!(asked(&twice).unwrap_err().0.contains("more than once"));
        let append = ConfigChange::Append("1".to_owned());
        assert!(asked(&[("local.retention.ms", append)]).unwrap_err().0.contains("not a list"));
        // The catalog itself refuses these values of topic settings, so they pass unchanged from a
        // client's request into the command.
        for (name, value) in [("compression.type", "lzma"), ("cleanup.policy", "compact")] {
            let changes = asked(&[(name, set(value))]).unwrap().changes;
            assert!(
                TopicConfig::default().changed(&changes, false, ForAllTopics::NOTHING).is_err()
            );
        }
    }

    #[test]
    fn a_topic_without_a_cleanup_policy_keeps_all() {
        let taken_away = ConfigChange::Subtract("delete".to_owned());
        for policy in [set(""), taken_away] {
            let asked = asked(&[("retention.ms", set("5")), ("cleanup.policy", policy)]).unwrap();
            let config = TopicConfig::default()
                .changed(&asked.changes, false, ForAllTopics::NOTHING)
                .unwrap();
            assert_eq!((config.retention_ms, config.retention_bytes), (None, None));
            assert_eq!(config.raw.len(), 2);
        }
        let asked = asked(&[("retention.ms", set("5")), ("cleanup.policy", set("delete"))]);
        assert_eq!(asked.unwrap().changes.len(), 2);
    }

    #[test]
    fn a_later_retention_deletes_nothing_without_a_cleanup_policy() {
        let all = ForAllTopics { level: FeatureLevel(2), ..ForAllTopics::NOTHING };
        let change = |config: &TopicConfig, name, change| {
            let asked = Asked::of_topic(config, owned(&[(name, change)]), all).unwrap();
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
    fn a_new_topic_gets_what_the_catalog_keeps() {
        let settings = [("compression.type", "zstd"), ("segment.ms", "7"), ("cleanup.policy", "")];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let (kept, without_effect) =
            Asked::of_new_topic(settings.to_vec(), ForAllTopics::NOTHING).unwrap();
        assert_eq!(without_effect, ["segment.ms", "compression.type"]);
        assert_eq!(
            kept.keys().collect::<Vec<_>>(),
            ["retention.bytes", "retention.ms", "segment.ms"]
        );
        assert!(TopicConfig::from_map(&kept, ForAllTopics::NOTHING).is_ok());
    }

    #[test]
    fn brokers_take_what_kafka_lets_change_while_they_run() {
        let brokers =
            |name, change| Asked::of_brokers(owned(&[(name, change)]), FeatureLevel::FIRST);
        assert_eq!(brokers("num.partitions", set("3")).unwrap().changes.len(), 1);
        for (name, value) in [
            ("num.io.threads", "16"),
            ("log.preallocate", "true"),
            ("compression.type", "zstd"),
            ("metric.reporters", ""),
        ] {
            let asked = brokers(name, set(value)).unwrap();
            assert_eq!((asked.changes.len(), asked.without_effect), (0, vec![name]));
        }
        for name in ["broker.id", "log.retention.bytes", "nothing"] {
            assert_eq!(brokers(name, ConfigChange::Delete), Ok(Asked::default()));
        }
        assert!(brokers("num.io.threads", set("many")).is_err());
        assert!(brokers("ssl.client.auth", set("required")).is_err(), "there is no TLS");
        let refused = brokers("log.retention.bytes", set("1")).unwrap_err();
        assert!(refused.0.contains("for each topic") && refused.0.contains("cluster upgrade"));
    }

    #[test]
    fn a_later_level_keeps_what_is_asked_for() {
        let settings = [("compression.type", "zstd"), ("local.retention.ms", "7")];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let all = ForAllTopics { level: FeatureLevel(2), ..ForAllTopics::NOTHING };
        let (kept, without_effect) = Asked::of_new_topic(settings.to_vec(), all).unwrap();
        assert_eq!((kept.len(), without_effect.len()), (2, 2));
        let changes = owned(&[("log.retention.ms", set("5")), ("message.max.bytes", set("100"))]);
        let asked = Asked::of_brokers(changes.clone(), FeatureLevel(2)).unwrap();
        assert_eq!((asked.changes, asked.without_effect), (changes, vec![]));
        // A retention of 0 is allowed for one topic, but as a default it would empty all topics at
        // once.
        assert!(
            Asked::of_brokers(owned(&[("log.retention.ms", set(" 0"))]), FeatureLevel(2)).is_err()
        );
    }
}
