//! Gives a copy the retention that its source inherits, as an inherited one.
//!
//! A retention of a topic's own deletes unfinished jobs, and bounds the topic's dead letters. An
//! inherited one does neither. So the value alone isn't enough for a copy.

use anyhow::Result;

use crate::cluster::{Cluster, text};
use crate::settings::{Described, Of, SOURCE_TOPIC, value_of, values};
use hutong_protocol::model::MIRRORED_DEFAULTS;

/// What the target gives to topics without a retention of their own.
pub(super) struct Defaults {
    /// The settings of the target's brokers. It is empty if the user may not read them.
    of_brokers: Vec<Described>,
}

/// Whether a topic inherits the setting with this name unless it has its own value.
pub(super) fn is_retention(name: &str) -> bool {
    MIRRORED_DEFAULTS.iter().any(|(own, _)| *own == name)
}

/// Whether the setting with this name holds the default of another one.
pub(super) fn is_default(name: &str) -> bool {
    MIRRORED_DEFAULTS.iter().any(|(_, default)| *default == name)
}

impl Defaults {
    pub(super) fn read(target: &mut Cluster) -> Result<Defaults> {
        let id = target.controller_id()?.to_string();
        let names = ["log.retention.ms", "log.retention.bytes"];
        let told = values(target, &[Of::Broker(&id)], Some(&names))?.remove(&id);
        Ok(Defaults { of_brokers: told.and_then(Result::ok).unwrap_or_default() })
    }

    /// Rewrites the settings of a source's topic, so that its copy gets the same retention from
    /// those that count as the topic's own. If the target's default is the same, it needs none.
    pub(super) fn translate(&self, mut source: Vec<Described>) -> Vec<Described> {
        source.retain(|setting| !is_default(&setting.name));
        for (name, default_name) in MIRRORED_DEFAULTS {
            let mut default = Described::default().with_name(text(default_name));
            let found = source.iter_mut().find(|setting| setting.name.as_str() == name);
            if let Some(setting) = found.filter(|setting| setting.config_source != SOURCE_TOPIC) {
                // Each negative number means that there is no limit.
                if setting.value.as_ref().is_some_and(|value| value.starts_with('-')) {
                    setting.value = Some(text("-1"));
                }
                let differs =
                    setting.value.as_deref() != value_of(&self.of_brokers, &format!("log.{name}"));
                if differs {
                    default.value = setting.value.clone();
                    default.config_source = SOURCE_TOPIC;
                }
            }
            // A copy gets its default before it loses a value of its own.
            source.insert(0, default);
        }
        source
    }
}
