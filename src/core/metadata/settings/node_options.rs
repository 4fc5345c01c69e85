//! Decides which value of a broker setting the nodes' options lead to.
//!
//! A node's *options* are the cluster settings that it was started with. The catalog stores those
//! of each node, until the node reports others or is removed. So a node that is down still counts.
//! The first of these rules that applies decides:
//!
//! 1. A value that a command has set stays.
//! 2. A value of unknown origin is only replaced by an option that keeps at least as much data, or
//!    that is equal.
//! 3. If the setting decides about deletions, the option that keeps the most data wins (`keeping`).
//!    A node without the option votes for the present value, unless the cluster has no topic yet.
//! 4. Any other setting keeps its value as long as any node has that value as its option.
//! 5. After an option was removed, the default applies, unless it keeps less data.

use std::collections::BTreeSet;

use super::broker_config::{BrokerConfig, TABLES};
use super::keeping::Keeping;
use super::origins::{COMMAND, FirstSettings, OPTIONS, Origins, SettingOrigin};
use super::setting::{ConfigChange, Setting, find};
use crate::metadata::catalog::Catalog;
use crate::metadata::codec::read_settings;
use crate::metadata::error::CatalogError;
use crate::metadata::placement::JOURNALS_PER_NODE;
use hutong_protocol::limits::NODES_MAX;
use hutong_protocol::model::codec::{DecodeError, Reader, read_list};
use hutong_protocol::model::ids::NodeId;

impl Catalog {
    /// Reads the origins of the broker settings. `rest` reads the catalog from the bytes that
    /// follow.
    pub(crate) fn decode_origins(
        bytes: &[u8],
        rest: fn(&[u8]) -> Result<Catalog, DecodeError>,
    ) -> Result<Catalog, DecodeError> {
        let mut reader = Reader::new(bytes);
        let named = read_settings(&mut reader)?;
        let options: Vec<_> = read_list(&mut reader, NODES_MAX, |reader| {
            Ok((NodeId(reader.u32()?), read_settings(reader)?))
        })?;
        let mut catalog = rest(reader.rest)?;
        let known = named.into_iter().map(|(name, origin)| match origin.as_str() {
            _ if !catalog.broker_config.raw.contains_key(&name) => None,
            COMMAND => Some((name, SettingOrigin::Command)),
            OPTIONS => Some((name, SettingOrigin::Options)),
            _ => None,
        });
        let are_valid = options.is_sorted_by(|(one, _), (next, _)| one < next)
            && options.iter().all(|(node, options)| {
                !options.is_empty() && catalog.check_options(*node, options).is_ok()
            });
        let known: Option<_> = known.collect();
        let origins = known.map(|known| Origins { known, options: options.into_iter().collect() });
        let is_allowed = are_valid && crate::metadata::legacy::has_origins(catalog.level);
        let Some(origins) = origins.filter(|origins| is_allowed && !origins.is_empty()) else {
            return Err(DecodeError::Inconsistent("its settings can't have these origins".into()));
        };
        catalog.broker_config.origins = origins;
        Ok(catalog)
    }

    /// Whether the catalog accepts these options of a node.
    pub(crate) fn check_options(
        &self,
        node: NodeId,
        options: &FirstSettings,
    ) -> Result<(), CatalogError> {
        if !self.layout.staying().any(|staying| staying == node) {
            return Err(CatalogError::LayoutChanged);
        }
        Ok(BrokerConfig::from_map(options, self.level).map(drop)?)
    }

    /// The broker settings after a node has reported its options, which must have been checked.
    pub(crate) fn with_options(&self, node: NodeId, options: &FirstSettings) -> BrokerConfig {
        let mut config = self.broker_config.clone();
        let before = match options.is_empty() {
            true => config.origins.options.remove(&node),
            false => config.origins.options.insert(node, options.clone()),
        };
        // A node sets `hutong.journals.per.node` automatically, and only at its first start. So its
        // absence at a later start isn't a removal.
        let is_removed = |name: &String| !options.contains_key(name) && name != JOURNALS_PER_NODE;
        let removed = before.unwrap_or_default().into_keys().filter(is_removed);
        self.following_options(config, &removed.collect())
    }

    /// Applies the options of the remaining nodes after the layout has changed. A value that only a
    /// removed node has asked for stays.
    pub(crate) fn follow_nodes(&mut self) {
        if self.broker_config.origins.options.is_empty() {
            return;
        }
        let mut config = self.broker_config.clone();
        config.origins.options.retain(|node, _| self.layout.staying().any(|other| other == *node));
        self.set_broker_config(self.following_options(config, &BTreeSet::new()));
    }

    /// Forgets the options of the cluster that was backed up. The nodes that restore it may have
    /// been set up for other data, so no option of theirs may delete what the backup keeps.
    pub fn forget_options(&mut self) {
        let origins = &mut self.broker_config.origins;
        origins.options.clear();
        origins
            .known
            .retain(|name, by| *by == SettingOrigin::Command || Keeping::of(name).is_none());
    }

    /// Returns `config` with the values that the nodes' options lead to. `removed` names the
    /// options that a node has just lost.
    pub(crate) fn following_options(
        &self,
        config: BrokerConfig,
        removed: &BTreeSet<String>,
    ) -> BrokerConfig {
        let given = config.origins.options.values().flat_map(|options| options.keys());
        let changes = BTreeSet::from_iter(given.chain(removed)).into_iter().filter_map(|name| {
            let setting = find(TABLES, name).ok()?;
            Some((name.clone(), self.change_by_options(&config, setting, removed.contains(name))?))
        });
        let changes = changes.collect();
        let (mut config, made) = config.with_fitting(changes, self.level);
        config.origins.note(&made, SettingOrigin::Options);
        config
    }

    /// The change that the nodes' options make to a setting, by the rules at the top of this file.
    fn change_by_options(
        &self,
        config: &BrokerConfig,
        setting: &Setting,
        is_removed: bool,
    ) -> Option<ConfigChange> {
        let present = config.raw.get(setting.name);
        let origins = &config.origins;
        let asked = origins.asked(setting, present);
        let keeping = Keeping::of(setting.name);
        match (origins.of(setting.name), present) {
            (SettingOrigin::Command, _) => return None,
            (SettingOrigin::Unknown, Some(present)) => {
                let replaces = |asked: &String| match keeping {
                    Some(keeping) => keeping.may_replace(asked, present),
                    None => asked == present,
                };
                return asked.filter(replaces).map(ConfigChange::Set);
            }
            _ => {}
        }
        let default = setting.default_text();
        let stays = |present: &&String| {
            !is_removed || keeping.is_some_and(|keeping| !keeping.may_replace(&default, present))
        };
        let staying = present.filter(stays);
        let Some(asked) = asked else { return staying.is_none().then_some(ConfigChange::Delete) };
        let is_given_by_all = origins.given(setting).len() == self.layout.staying().count();
        let has_topics = self.stored_topics().next().is_some();
        let Some(keeping) = keeping.filter(|_| !is_given_by_all && has_topics) else {
            return Some(ConfigChange::Set(asked));
        };
        let value = keeping.more(&asked, staying.map_or(&*default, String::as_str));
        // The default isn't stored, since other rules ask whether a user has set a value.
        let is_default = staying.is_none() && value != asked && value == default;
        Some(if is_default { ConfigChange::Delete } else { ConfigChange::Set(value) })
    }
}
