//! Finds the topics that the old request AlterConfigs puts at risk. That request resets all
//! settings that it doesn't name, which may delete records.
//!
//! A change is compared with the same change without its resets. So a setting that the request
//! names is always obeyed. Only the shards that hold a topic's partitions know whether records
//! would really be lost (`api/admin/resets`).

use super::retention_rules::RetentionRules;
use super::setting::ConfigChange;
use super::topic_config::{Compaction, ForAllTopics, TopicConfig};
use crate::metadata::catalog::{Catalog, Topic};
use crate::metadata::command::Command;

/// The harm that resets may do to a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Risk {
    EndsCompaction,
    /// `delete.topic.enable=false` no longer holds.
    AllowsDeletion,
    /// Any record may be deleted, as when compaction begins.
    AnyRecord,
    /// Retention deletes the records that the first rules keep and the second rules don't.
    Retention([RetentionRules; 2]),
}

/// The settings that decide what a topic deletes.
struct Rules {
    config: TopicConfig,
    is_held: bool,
}

/// The rules that each topic has after a command. `None` if the catalog refuses the command.
type RulesAfter<'a> = Option<Box<dyn Fn(&Topic) -> Option<Rules> + 'a>>;

impl Catalog {
    /// The topics that the resets of a command put at risk.
    pub(crate) fn risks(&self, command: &Command) -> Vec<(&Topic, Risk)> {
        let topics = match command {
            Command::AlterTopicConfig { id, replace_all: true, .. } => {
                Vec::from_iter(self.topic_by_id(id))
            }
            Command::AlterBrokerConfig { replace_all: true, .. } => self.stored_topics().collect(),
            _ => return Vec::new(),
        };
        let resets = self.resets(command);
        if resets.is_empty() {
            return Vec::new();
        }
        let Some(after) = self.outcome(command, &[]) else { return Vec::new() };
        // The baseline is the same command without its resets. If the catalog would refuse that,
        // because the named settings contradict the others, use the present rules.
        let before = self.outcome(command, &resets).unwrap_or_else(|| {
            let is_held = self.broker_config.holds_retention;
            Box::new(move |topic| Some(Rules { config: topic.config.clone(), is_held }))
        });
        let risk_of = |topic| Some((topic, self.risk(topic, &before(topic)?, &after(topic)?)?));
        topics.into_iter().filter_map(risk_of).collect()
    }

    /// The settings, each as `name=value`, whose reset by a command puts this topic at risk.
    pub(crate) fn risky_resets(&self, command: &Command, topic: &Topic) -> Vec<String> {
        let rules = |kept: &[(String, String)]| self.outcome(command, kept)?(topic);
        let resets = self.resets(command);
        let after = rules(&[]);
        let protects = |reset: &&(String, String)| {
            let before = rules(std::slice::from_ref(*reset));
            before
                .zip(after.as_ref())
                .is_some_and(|(before, after)| self.risk(topic, &before, after).is_some())
        };
        let risky = Vec::from_iter(resets.iter().filter(protects));
        // If no single reset causes the risk, several do together. Then name them all.
        let risky = if risky.is_empty() { resets.iter().collect() } else { risky };
        risky.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// The settings that a command resets because it doesn't name them, with their present values.
    fn resets(&self, command: &Command) -> Vec<(String, String)> {
        let (present, changes) = match command {
            Command::AlterTopicConfig { id, changes, .. } => {
                (self.topic_by_id(id).map(|topic| topic.config.raw.clone()), changes)
            }
            Command::AlterBrokerConfig { changes, .. } => {
                let mut present = self.broker_config.raw.clone();
                present.retain(|name, _| !self.broker_config.is_from_options(name));
                (Some(present), changes)
            }
            _ => return Vec::new(),
        };
        let is_unnamed = |name: &String| changes.iter().all(|(named, _)| named != name);
        present.into_iter().flatten().filter(|(name, _)| is_unnamed(name)).collect()
    }

    /// The topics' rules after a command, if the command also set the settings in `kept`.
    fn outcome(&self, command: &Command, kept: &[(String, String)]) -> RulesAfter<'_> {
        let kept = kept.iter().cloned().map(|(name, value)| (name, ConfigChange::Set(value)));
        match command {
            Command::AlterTopicConfig { id, changes, .. } => {
                let changes = Vec::from_iter(changes.iter().cloned().chain(kept));
                let config = self.checked_config(id, &changes, true).ok()?;
                let is_held = self.broker_config.holds_retention;
                Some(Box::new(move |_| Some(Rules { config: config.clone(), is_held })))
            }
            Command::AlterBrokerConfig { changes, .. } => {
                let changes = Vec::from_iter(changes.iter().cloned().chain(kept));
                let brokers = self.checked_broker_config(&changes, true).ok()?;
                Some(Box::new(move |topic| {
                    let all = ForAllTopics { level: self.level, defaults: &brokers.topic_defaults };
                    let config = TopicConfig::from_map(&topic.config.raw, all).ok()?;
                    Some(Rules { config, is_held: brokers.holds_retention })
                }))
            }
            _ => None,
        }
    }

    /// The risk for a topic whose rules change. `None` if the new rules keep all that the old ones
    /// do.
    fn risk(&self, topic: &Topic, before: &Rules, after: &Rules) -> Option<Risk> {
        if before.config.is_locked && !after.config.is_locked {
            return Some(Risk::AllowsDeletion);
        }
        match (before.config.compaction, after.config.compaction) {
            (Some(_), None) => return Some(Risk::EndsCompaction),
            (old, Some(new)) if new.may_keep_less_than(old) => return Some(Risk::AnyRecord),
            _ => {}
        }
        // The client didn't ask for the resets. So a record counts as lost even if a restore or a
        // clock jump delays its deletion for a while.
        let rules @ [before, after] = [before, after].map(|Rules { config, is_held }| {
            let rules = RetentionRules::new(topic, config, *is_held);
            RetentionRules { has_deadline: true, ..rules }
        });
        if after.drops_finished && !before.drops_finished {
            return Some(Risk::AnyRecord);
        }
        self.may_keep_less(topic, before, after).then_some(Risk::Retention(rules))
    }
}

impl Compaction {
    /// Whether these rules may delete a record that the `old` ones keep. `None` is no compaction.
    pub(crate) fn may_keep_less_than(&self, old: Option<Compaction>) -> bool {
        old.is_none_or(|old| {
            self.min_lag_ms < old.min_lag_ms || self.delete_retention_ms < old.delete_retention_ms
        })
    }
}
