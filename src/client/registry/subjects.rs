//! The subjects of a topic's keys and values.

use anyhow::Result;

use crate::cluster::Cluster;
use crate::settings::value_of;
use crate::topic::settings::{SettingsByTopic, settings_without_defaults};
use hutong_protocol::model::schemas::{KEY_SUBJECT, VALUE_SUBJECT};
use hutong_schema::registry::subject;
use hutong_schema::wire::Part;

/// The subjects that a topic's settings name, or else `TOPIC-key` and `TOPIC-value`.
pub struct Subjects {
    key: String,
    value: String,
}

impl Subjects {
    /// Those of a topic without such settings.
    pub fn usual(topic: &str) -> Subjects {
        Subjects { key: format!("{topic}-key"), value: format!("{topic}-value") }
    }

    /// A topic that is missing, or whose settings the login may not see, has the usual ones.
    pub fn of(cluster: &mut Cluster, topic: &str) -> Result<Subjects> {
        Ok(Subjects::in_settings(topic, &settings_without_defaults(cluster, &[topic.to_owned()])?))
    }

    /// Like [`Subjects::of`], with settings that were read before.
    pub fn in_settings(topic: &str, settings: &SettingsByTopic) -> Subjects {
        let Subjects { key, value } = Subjects::usual(topic);
        let Some(Some(all)) = settings.get(topic) else { return Subjects { key, value } };
        let set = |name| value_of(all, name).filter(|set| !set.is_empty()).map(str::to_owned);
        let key = set(KEY_SUBJECT).unwrap_or(key);
        let value = set(VALUE_SUBJECT).unwrap_or(value);
        Subjects { key, value }
    }

    /// The subject of keys, or that of values.
    pub fn name(&self, part: Part) -> &str {
        match part {
            Part::Key => &self.key,
            Part::Value => &self.value,
        }
    }

    /// The context whose ids this part of the records names.
    pub fn context(&self, part: Part) -> &str {
        subject::split(self.name(part)).0
    }
}
