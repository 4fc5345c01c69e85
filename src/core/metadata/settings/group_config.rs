//! The settings of single consumer groups and share groups. They may be set before their group
//! exists, and stay after it is deleted.
//!
//! If a consumer group has no value for a setting, the broker setting with the same name after
//! `group.` applies.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::broker_config::{BROKER_SETTINGS, BrokerConfig, ConsumerGroupConfig};
use super::setting::{
    ConfigChange, ConfigError, ConfigSource, DescribedConfig, Setting, Tables, boolean,
    change_settings, find, int,
};
use super::share_config::{SHARE_SETTINGS, ShareConfig};
use crate::metadata::codec::{put_settings, read_settings};
use hutong_protocol::limits::{CONFIGURED_GROUPS_MAX, CONSUMER_GROUP_NAME_BYTES_MAX};
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, put_text};

const SESSION: &str = "consumer.session.timeout.ms";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";

const ASSIGNED_BY_SHARD: &str = "Accepted for compatibility, without effect: a shard computes \
     assignments as often as its time allows.";

/// The settings of a group, in the order in which DescribeConfigs lists them.
pub(crate) const GROUP_SETTINGS: Tables<'static> = &[CONSUMER_SETTINGS, SHARE_SETTINGS];

const CONSUMER_SETTINGS: &[Setting] = &[
    int(SESSION, 45_000, 1).about("How long a member of the consumer protocol may be silent."),
    int(HEARTBEAT, 5_000, 1)
        .about("How often members of the consumer protocol are to be heard of."),
    int("consumer.assignment.interval.ms", 1_000, 0).about(ASSIGNED_BY_SHARD),
    boolean("consumer.assignor.offload.enable", true).about(ASSIGNED_BY_SHARD),
];

/// The settings of one group, with their values as they were written.
type Own = BTreeMap<String, String>;

/// The groups that have settings of their own, by their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupConfigs {
    groups: BTreeMap<String, Own>,
    /// The parsed share group settings of these groups. `default_share` applies to all other
    /// groups.
    shares: BTreeMap<String, Rc<ShareConfig>>,
    default_share: Rc<ShareConfig>,
}

impl GroupConfigs {
    /// The ids of the groups, in order.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(String::as_str)
    }

    /// The settings that a group has of its own.
    pub(crate) fn own(&self, id: &str) -> Option<&Own> {
        self.groups.get(id)
    }

    /// The settings that hold for a group, where `all` are those of the brokers.
    ///
    /// The brokers' settings may have changed since the group's were checked. Then the brokers'
    /// bounds win, and the heartbeat interval is shortened if it isn't below the session timeout.
    pub(crate) fn of(&self, id: &str, all: ConsumerGroupConfig) -> ConsumerGroupConfig {
        let Some(own) = self.groups.get(id) else { return all };
        let bounded = |ms: i64| ms.min(all.session_timeout_ms_max).max(all.session_timeout_ms_min);
        let session = number(own, SESSION).map_or(all.consumer_session_timeout_ms, bounded);
        let heartbeat = number(own, HEARTBEAT).unwrap_or(all.consumer_heartbeat_interval_ms);
        let heartbeat = if heartbeat < session { heartbeat } else { (session / 3).max(1) };
        ConsumerGroupConfig {
            consumer_session_timeout_ms: session,
            consumer_heartbeat_interval_ms: heartbeat,
            ..all
        }
    }

    /// The settings that hold for a share group.
    pub(crate) fn of_share(&self, id: &str) -> &Rc<ShareConfig> {
        self.shares.get(id).unwrap_or(&self.default_share)
    }

    /// The settings of a group with their values. Settings without effect are only listed if they
    /// are set.
    pub fn describe(&self, id: &str, brokers: &BrokerConfig) -> Vec<DescribedConfig> {
        let described = GROUP_SETTINGS.iter().copied().flatten().filter_map(|setting| {
            let own = self.groups.get(id).and_then(|own| own.get(setting.name));
            let of_brokers = format!("group.{}", setting.name);
            let mut described = match find(&[BROKER_SETTINGS], &of_brokers) {
                Ok(all) => all.describe(brokers.raw.get(&of_brokers)),
                Err(_) if setting.has_effect() => setting.describe(None),
                Err(_) => own.map(|_| setting.describe(None))?,
            };
            if let Some(value) = own {
                let below = std::mem::replace(&mut described.value, value.clone());
                described.below.insert(0, (described.source, below));
                described.source = ConfigSource::OfGroup;
                described.default = false;
            }
            Some(DescribedConfig { name: setting.name, read_only: false, ..described })
        });
        described.collect()
    }

    /// The settings that a group has after these changes, for [`GroupConfigs::put`].
    pub(crate) fn changed(
        &self,
        id: &str,
        changes: &[(String, ConfigChange)],
        replace_all: bool,
        all: &ConsumerGroupConfig,
    ) -> Result<Own, ConfigError> {
        let current = self.groups.get(id);
        let own =
            change_settings(GROUP_SETTINGS, current.unwrap_or(&Own::new()), changes, replace_all)?;
        let own = checked(id, own)?;
        check_timing(&own, all)?;
        if current.is_none() && !own.is_empty() && self.groups.len() >= CONFIGURED_GROUPS_MAX {
            return Err(ConfigError(format!(
                "{CONFIGURED_GROUPS_MAX} groups have settings of their own, and no more may: \
                 delete the settings of groups that aren't used"
            )));
        }
        Ok(own)
    }

    /// Replaces the settings of a group. A group without any takes no room.
    pub(crate) fn put(&mut self, id: &str, own: Own) {
        if own.is_empty() {
            self.shares.remove(id);
            self.groups.remove(id);
        } else {
            let share = ShareConfig::from_map(&own).expect("they were checked");
            self.shares.insert(id.to_owned(), Rc::new(share));
            self.groups.insert(id.to_owned(), own);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// How many groups have settings of their own.
    pub(crate) fn len(&self) -> usize {
        self.groups.len()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_list(out, &self.groups, |out, (id, own)| {
            put_text(out, id);
            put_settings(out, own);
        });
    }

    /// Reads what `encode` wrote. It doesn't call `check_timing`, since the brokers' bounds may
    /// have changed after the settings were accepted.
    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<GroupConfigs, DecodeError> {
        let mut all = GroupConfigs::default();
        for _ in 0..reader.count("groups with settings", CONFIGURED_GROUPS_MAX)? {
            let id = reader.text(CONSUMER_GROUP_NAME_BYTES_MAX)?;
            let own = checked(id, read_settings(reader)?)
                .map_err(|error| DecodeError::Inconsistent(error.0))?;
            if own.is_empty() || all.groups.last_key_value().is_some_and(|(last, _)| **last >= *id)
            {
                let why = format!("group {id:?} has no settings, or is out of order");
                return Err(DecodeError::Inconsistent(why));
            }
            all.put(id, own);
        }
        Ok(all)
    }
}

fn number(own: &Own, name: &str) -> Option<i64> {
    own.get(name)?.parse().ok()
}

/// Checks a group's id and each value by itself, and returns the values as they are stored.
fn checked(id: &str, mut own: Own) -> Result<Own, ConfigError> {
    if !(1..=CONSUMER_GROUP_NAME_BYTES_MAX).contains(&id.len()) {
        return Err(ConfigError(format!(
            "The id of a group has 1 to {CONSUMER_GROUP_NAME_BYTES_MAX} bytes, not {}",
            id.len()
        )));
    }
    for (name, value) in &mut own {
        let setting = find(GROUP_SETTINGS, name)?;
        setting.parse(value)?;
        *value = setting.stored(value);
    }
    ShareConfig::from_map(&own)?;
    Ok(own)
}

/// Refuses a session timeout outside the bounds that also hold for classic members, and a heartbeat
/// interval that isn't shorter than the session timeout.
fn check_timing(own: &Own, all: &ConsumerGroupConfig) -> Result<(), ConfigError> {
    let min = all.session_timeout_ms_min;
    let max = all.session_timeout_ms_max;
    let session = number(own, SESSION);
    if let Some(session) = session.filter(|ms| !(min..=max).contains(ms)) {
        return Err(ConfigError(format!(
            "{SESSION} ({session}) must be from {min} to {max}, as the brokers' \
             group.min.session.timeout.ms and group.max.session.timeout.ms say"
        )));
    }
    let session = session.unwrap_or(all.consumer_session_timeout_ms);
    let heartbeat = number(own, HEARTBEAT).unwrap_or(all.consumer_heartbeat_interval_ms);
    if heartbeat >= session {
        return Err(ConfigError(format!(
            "{HEARTBEAT} ({heartbeat}) must be less than {SESSION} ({session})"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
