//! What the old request AlterConfigs puts at risk, since it resets the settings that it doesn't
//! name.
//!
//! A change is compared with the same change without its resets. So a setting that the request
//! names is always obeyed. Only the shards that hold a topic's partitions know whether a risk
//! comes true (`clients/admin/resets`).

use super::catalog::{Catalog, Topic};
use super::command::Command;
use super::setting::ConfigChange;
use super::topic_config::{Compaction, ForAllTopics, TopicConfig};
use hutong_protocol::model::codec::{DecodeError, Reader};

/// The harm that resets may do to a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Risk {
    EndsCompaction,
    /// Any record may be deleted, as when compaction begins.
    AnyRecord,
    /// The records are deleted that are within the limits `before`, and beyond those `after`.
    Retention {
        before: Limits,
        after: Limits,
    },
}

/// The limits of a topic's retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Limits {
    pub ms: Option<i64>,
    pub bytes: Option<u64>,
    /// Whether records stay until all queues have finished them.
    pub waits_for_queues: bool,
}

/// The settings that decide what a topic deletes.
struct Rules {
    config: TopicConfig,
    is_held: bool,
}

/// The rules that each topic has after a command. `None` if the catalog refuses the command.
type Outcome<'a> = Option<Box<dyn Fn(&Topic) -> Option<Rules> + 'a>>;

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
        // If the named settings contradict the others, the present rules are all that is known.
        let before = self.outcome(command, &resets).unwrap_or_else(|| {
            let is_held = self.broker_config.holds_retention;
            Box::new(move |topic| Some(Rules { config: topic.config.clone(), is_held }))
        });
        let risk_of = |topic| Some((topic, risk(&before(topic)?, &after(topic)?)?));
        topics.into_iter().filter_map(risk_of).collect()
    }

    /// The settings, each as `name=value`, whose reset by a command puts this topic at risk.
    pub(crate) fn risky_resets(&self, command: &Command, topic: &Topic) -> Vec<String> {
        let rules = |kept: &[(String, String)]| self.outcome(command, kept)?(topic);
        let (resets, after) = (self.resets(command), rules(&[]));
        let protects = |reset: &&(String, String)| {
            let before = rules(std::slice::from_ref(*reset));
            before.zip(after.as_ref()).is_some_and(|(before, after)| risk(&before, after).is_some())
        };
        let risky = Vec::from_iter(resets.iter().filter(protects));
        // Some settings only protect records together.
        let risky = if risky.is_empty() { resets.iter().collect() } else { risky };
        risky.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// The settings that a command resets without naming them, with their present values.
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

    /// The outcome of a command that also names the settings in `kept`.
    fn outcome(&self, command: &Command, kept: &[(String, String)]) -> Outcome<'_> {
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
}

/// The risk for a topic whose rules change. `None` if the new rules keep all that the old ones do.
fn risk(before: &Rules, after: &Rules) -> Option<Risk> {
    let compacts_sooner = |old: Compaction, new: Compaction| {
        new.min_lag_ms < old.min_lag_ms || new.delete_retention_ms < old.delete_retention_ms
    };
    match (before.config.compaction, after.config.compaction) {
        (Some(_), None) => return Some(Risk::EndsCompaction),
        (None, Some(_)) => return Some(Risk::AnyRecord),
        (Some(old), Some(new)) if compacts_sooner(old, new) => return Some(Risk::AnyRecord),
        _ => {}
    }
    if after.drops_finished() && !before.drops_finished() {
        return Some(Risk::AnyRecord);
    }
    let (before, after) = (before.limits(), after.limits());
    let has_limit = after.ms.is_some() || after.bytes.is_some();
    let keeps_less = lower(before.ms, after.ms) != before.ms
        || lower(before.bytes, after.bytes) != before.bytes
        || has_limit && before.waits_for_queues && !after.waits_for_queues;
    keeps_less.then_some(Risk::Retention { before, after })
}

/// The lower of two limits. `None` is no limit.
fn lower<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}

impl Rules {
    fn drops_finished(&self) -> bool {
        self.config.drops_finished && !self.is_held
    }

    fn limits(&self) -> Limits {
        if self.is_held {
            return Limits::default();
        }
        let TopicConfig { retention_ms, retention_bytes, tiering, .. } = self.config;
        // After tiering was turned off, the local retention deletes the records in the bucket.
        let local = Some(tiering).filter(|tiering| tiering.deletes_on_disable && !tiering.is_on);
        Limits {
            ms: lower(retention_ms, local.and_then(|local| local.local_ms)),
            bytes: lower(retention_bytes, local.and_then(|local| local.local_bytes)),
            waits_for_queues: self.config.keeps_unfinished,
        }
    }
}

impl Risk {
    /// Appends the bytes with which one node tells another of the risk.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let Risk::Retention { before, after } = self else {
            return out.push(u8::from(*self == Risk::AnyRecord));
        };
        out.push(2);
        for limits in [before, after] {
            out.extend(limits.ms.unwrap_or(-1).to_le_bytes());
            out.extend(limits.bytes.unwrap_or(u64::MAX).to_le_bytes());
            out.push(limits.waits_for_queues.into());
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Risk, DecodeError> {
        let limits = |reader: &mut Reader<'_>| -> Result<Limits, DecodeError> {
            Ok(Limits {
                ms: Some(reader.i64()?).filter(|ms| *ms >= 0),
                bytes: Some(reader.u64()?).filter(|bytes| *bytes < u64::MAX),
                waits_for_queues: reader.boolean()?,
            })
        };
        match reader.u8()? {
            0 => Ok(Risk::EndsCompaction),
            1 => Ok(Risk::AnyRecord),
            2 => Ok(Risk::Retention { before: limits(reader)?, after: limits(reader)? }),
            tag => Err(DecodeError::UnknownTag { what: "risk", tag }),
        }
    }
}
