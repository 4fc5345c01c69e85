//! The settings of the cluster that a node is started with. It gives them to a cluster that has no
//! values of its own for them.

use std::collections::BTreeMap;

use super::asked::Asked;
use super::broker_config::{self, BrokerConfig};
use super::other_names;
use super::setting::{ConfigChange, ConfigError, find};
use hutong_protocol::model::release::FeatureLevel;

pub use super::other_names::instead;

/// Values by the names of their settings.
pub type FirstSettings = BTreeMap<String, String>;

/// Whether a cluster has a setting of this name.
pub fn exists(name: &str) -> bool {
    find(broker_config::TABLES, name).is_ok()
}

/// The advice for a user who has written a name of a setting that doesn't exist.
pub fn cure(name: &str) -> Option<String> {
    other_names::cure(broker_config::TABLES, name)
}

/// Refuses the settings that a new cluster would refuse.
pub fn check(settings: &FirstSettings) -> Result<(), ConfigError> {
    let config = BrokerConfig::default();
    config.changed(&missing(settings, &config)?.changes, false, FeatureLevel::NEWEST).map(drop)
}

/// The changes that set those settings which a cluster has no value for.
pub(crate) fn missing(
    settings: &FirstSettings,
    config: &BrokerConfig,
) -> Result<Asked, ConfigError> {
    let missing = settings.iter().filter(|(name, _)| !config.raw.contains_key(*name));
    let changes = missing.map(|(name, value)| (name.clone(), ConfigChange::Set(value.clone())));
    Asked::of_brokers(changes.collect())
}
