//! The cluster settings that a node is started with, which are also called its *options*. This file
//! makes the command that passes them to the cluster, and the warnings about options that don't
//! take effect. `node_options` has the rules for which value wins.

use super::asked::Requested;
use super::broker_config::{BrokerConfig, TABLES};
use super::keeping::Keeping;
use super::origins::SettingOrigin;
use super::other_names;
use super::setting::{ConfigChange, ConfigError, Setting, find};
use crate::metadata::catalog::Catalog;
use crate::metadata::command::Command;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::FeatureLevel;

pub use super::origins::FirstSettings;
pub use super::other_names::instead;

/// The command by which a node gives its options to the cluster.
pub(crate) struct Offer {
    pub command: Command,
    /// Whether the command makes the cluster keep any data that its present settings would delete.
    pub keeps_more: bool,
}

/// Whether a cluster has a setting of this name.
pub fn exists(name: &str) -> bool {
    find(TABLES, name).is_ok()
}

/// Whether a setting of the cluster decides what is deleted.
pub fn decides_deletions(name: &str) -> bool {
    Keeping::of(name).is_some()
}

/// A hint for a user who has given the name of a setting that doesn't exist.
pub fn cure(name: &str) -> Option<String> {
    other_names::cure(TABLES, name)
}

/// Refuses the settings that a new cluster would refuse.
pub fn check(settings: &FirstSettings) -> Result<(), ConfigError> {
    let set = |(name, value): (&String, &String)| (name.clone(), ConfigChange::Set(value.clone()));
    let asked = Requested::of_brokers(settings.iter().map(set).collect())?;
    BrokerConfig::default().changed(&asked.changes, false, FeatureLevel::NEWEST).map(drop)
}

/// Each known option's definition, with its value in the form in which it is stored.
fn each(options: &FirstSettings) -> impl Iterator<Item = (&'static Setting, String)> {
    options.iter().filter_map(|(name, value)| {
        find(TABLES, name).ok().map(|setting| (setting, setting.stored(value)))
    })
}

impl Catalog {
    /// The command that a node must propose so that the catalog has its options. `None` if no
    /// command is needed, or the catalog would refuse it.
    pub(crate) fn offer(&self, node: NodeId, options: &FirstSettings) -> Option<Offer> {
        let config = &self.broker_config;
        if config.origins.has_options(node, options) {
            return None;
        }
        self.check_options(node, options).ok()?;
        let command = Command::NoteOptions { node, options: options.clone() };
        let next = self.with_options(node, options);
        let keeps_more = TABLES.iter().copied().flatten().any(|setting| {
            let keeping = Keeping::of(setting.name).filter(|way| *way != Keeping::Deadline);
            keeping.is_some_and(|way| !way.covers(&config.value(setting), &next.value(setting)))
        });
        Some(Offer { command, keeps_more })
    }

    /// The warnings for a node once the catalog has its options. There is one for each option that
    /// doesn't take effect, and one for each value that stays although its option was removed.
    pub(crate) fn warnings_of_options(&self, options: &FirstSettings) -> Vec<String> {
        let config = &self.broker_config;
        let unheeded = each(options).filter_map(|(setting, value)| {
            let name = setting.name;
            let own = config.value(setting);
            if !setting.has_effect() {
                return Some(format!("{name} has no effect here"));
            }
            (own != value).then(|| {
                let why = self.why_unheeded(setting, &value);
                format!(
                    "the cluster keeps {name}={own}, though this node was started with {value}{why}"
                )
            })
        });
        let outlasting = each(&config.raw).filter(|(setting, _)| {
            config.origins.of(setting.name) == SettingOrigin::Options
                && Keeping::of(setting.name).is_some()
                && config.origins.given(setting).is_empty()
        });
        let outlasting = outlasting.map(|(Setting { name, .. }, own)| {
            format!(
                "the cluster keeps {name}={own}, though no node is started with it any more: \
                 'hutong cluster config unset {name}' puts it back to its default"
            )
        });
        unheeded.chain(outlasting).collect()
    }

    /// The end of the warning about an option that doesn't take effect: the cause, and what to do.
    fn why_unheeded(&self, setting: &Setting, value: &str) -> String {
        const SET: &str = "'hutong cluster config set' changes it";
        const UNSET: &str = "'hutong cluster config unset' lets the option count";
        let config = &self.broker_config;
        let given = config.origins.given(setting);
        let differs = |node: &NodeId| given.get(node).is_none_or(|other| other != value);
        let others = Vec::from_iter(self.layout.staying().filter(differs).map(|id| id.to_string()));
        match config.origins.of(setting.name) {
            SettingOrigin::Command => format!(", since a command has set it: {SET}, and {UNSET}"),
            SettingOrigin::Unknown if config.raw.contains_key(setting.name) => {
                format!(", since a command may have set it: {SET}, and {UNSET}")
            }
            _ if others.is_empty() => {
                ", since that contradicts another setting: 'hutong cluster config list' shows all"
                    .to_owned()
            }
            _ => format!(
                ", since the nodes disagree: start node {} with that value, too",
                others.join(" and node ")
            ),
        }
    }
}
