//! Proposes the node's *first settings*: the cluster settings that it was started with (`--set`).
//! Only those are proposed that the cluster has no value for.

use std::time::Duration;

use crate::metadata::{Applied, CatalogError, Command, first_settings};
use crate::shard::Shard;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::cluster::catalog_control::CommandWaiter;
use hutong_protocol::model::time::{Now, Time};

/// How long to wait before the settings of `--set` are proposed again.
const PAUSE: Duration = Duration::from_millis(200);

impl Shard {
    /// Proposes the settings of `--set` that the cluster has no value for, unless that is under
    /// way. The shard must have the catalog.
    pub(super) fn propose_first_settings(&mut self, now: Now) {
        let wanted = &self.config.first_settings;
        let catalog = &self.control.catalog;
        if wanted.is_empty() || now.time < self.serving.first_settings_from {
            return;
        }
        let config = catalog.broker_config();
        let asked = match first_settings::missing(wanted, config) {
            Ok(asked) => asked,
            Err(why) => return self.give_up_first_settings(&why.0),
        };
        let others = wanted.iter().filter_map(|(name, value)| {
            let own = config.raw.get(name).filter(|own| *own != value)?;
            Some(format!(
                "the cluster keeps {name}={own}, though this node was started with {value}: \
                 'hutong cluster config set' changes it"
            ))
        });
        let idle = asked.without_effect.iter().map(|name| format!("{name} has no effect here"));
        let lines = others.chain(idle).map(|line| Output::Log { level: LogLevel::Warn, line });
        self.outputs.extend(lines);
        if asked.changes.is_empty() {
            return self.config.first_settings.clear();
        }
        self.serving.first_settings_from = Time::NEVER;
        let command = Command::AlterBrokerConfig { changes: asked.changes, replace_all: false };
        self.propose_for_option(
            "--set",
            command,
            CommandWaiter::FirstSettings { at: now.time },
            now,
        );
    }

    /// The settings that were proposed at this time were set or refused.
    pub(super) fn on_first_settings(&mut self, at: Time, result: &Result<Applied, CatalogError>) {
        match result {
            Ok(_) => self.config.first_settings.clear(),
            Err(CatalogError::NoLeader) => self.serving.first_settings_from = at + PAUSE,
            Err(why) => self.give_up_first_settings(&why.to_string()),
        }
        self.again = true;
    }

    /// Drops the settings of `--set` that aren't confirmed yet, with a warning. The node serves
    /// without them.
    pub(super) fn give_up_first_settings(&mut self, why: &str) {
        if !std::mem::take(&mut self.config.first_settings).is_empty() {
            let line = format!(
                "the first settings of the cluster may be missing: {why}. 'hutong cluster config \
                 list' shows those that count"
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
        }
    }
}
