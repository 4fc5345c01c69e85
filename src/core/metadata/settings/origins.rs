//! Where the values of the broker settings come from, and which options each node has reported.
//! `node_options` has the rules for which value wins.

use std::collections::BTreeMap;

use super::keeping::Keeping;
use super::setting::{ConfigChange, Setting};
use crate::metadata::codec::put_settings;
use hutong_protocol::model::codec::put_list;
use hutong_protocol::model::ids::NodeId;

/// The cluster settings that a node was started with: values by the names of their settings.
pub type FirstSettings = BTreeMap<String, String>;

/// The origin of a broker setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SettingOrigin {
    Command,
    Options,
    /// The value was set below feature level 6, or by the options of a cluster that was backed up.
    Unknown,
}

/// The names of the known origins in an encoded catalog.
pub(crate) const COMMAND: &str = "command";
pub(crate) const OPTIONS: &str = "options";

/// The origins of the values in `BrokerConfig::raw`, and the options of the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origins {
    /// The origin of each setting that has a value. It never contains [`SettingOrigin::Unknown`].
    pub(crate) known: BTreeMap<String, SettingOrigin>,
    /// The options of each node. A node without options has no entry.
    pub(crate) options: BTreeMap<NodeId, FirstSettings>,
}

impl Origins {
    /// The origin of a setting's value. It is unknown if the setting has none.
    pub(crate) fn of(&self, name: &str) -> SettingOrigin {
        self.known.get(name).copied().unwrap_or(SettingOrigin::Unknown)
    }

    /// Notes who has made these changes.
    pub(crate) fn note(&mut self, changes: &[(String, ConfigChange)], origin: SettingOrigin) {
        for (name, change) in changes {
            match change {
                ConfigChange::Delete => self.known.remove(name),
                _ => self.known.insert(name.clone(), origin),
            };
        }
    }

    /// Forgets the origins of the settings that have no value any more.
    pub(crate) fn limit_to(&mut self, values: &BTreeMap<String, String>) {
        self.known.retain(|name, _| values.contains_key(name));
    }

    /// Whether these are the options that a node has last reported.
    pub(crate) fn has_options(&self, node: NodeId, options: &FirstSettings) -> bool {
        self.options.get(&node).map_or(options.is_empty(), |told| told == options)
    }

    /// The nodes that have an option for a setting, each with its value.
    pub(crate) fn given(&self, setting: &Setting) -> BTreeMap<NodeId, String> {
        let given = self.options.iter().filter_map(|(node, options)| {
            Some((*node, setting.stored(options.get(setting.name)?)))
        });
        given.collect()
    }

    /// The value that the nodes with an option for a setting ask for. `None` if no node has one.
    pub(crate) fn asked(&self, setting: &Setting, present: Option<&String>) -> Option<String> {
        let given = Vec::from_iter(self.given(setting).into_values());
        match Keeping::of(setting.name) {
            Some(keeping) => given.into_iter().reduce(|one, other| keeping.more(&one, &other)),
            None => present.filter(|present| given.contains(present)).or(given.first()).cloned(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty() && self.options.is_empty()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let known = self.known.iter().map(|(name, origin)| {
            (
                name.clone(),
                if *origin == SettingOrigin::Command { COMMAND } else { OPTIONS }.to_owned(),
            )
        });
        put_settings(out, &known.collect());
        put_list(out, &self.options, |out, (node, options)| {
            out.extend_from_slice(&node.0.to_le_bytes());
            put_settings(out, options);
        });
    }
}
