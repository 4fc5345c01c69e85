//! Gives the cluster the node's *options*: the settings of the cluster that it was started with.
//!
//! Shard 0 proposes them at the start, and again when the cluster reaches level 6. Until the
//! catalog of a shard has options that keep more, that shard deletes nothing.

use std::time::Duration;

use crate::metadata::first_settings::FirstSettings;
use crate::metadata::{Applied, CatalogError};
use crate::shard::Shard;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::cluster::catalog_control::CommandWaiter;
use hutong_protocol::model::ids::CATALOG_SHARD;
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::{Now, Time};

/// How long to wait before the options are proposed again.
const PAUSE: Duration = Duration::from_millis(200);

/// How far the node's options are on their way into this shard's catalog.
#[derive(Debug, Default)]
pub(crate) struct OptionsOffer {
    /// The version of the catalog that was last compared with the options.
    compared: Option<u64>,
    /// Whether that catalog lacks the options.
    pub(super) is_pending: bool,
    /// The options aren't proposed before this time.
    propose_from: Time,
    /// The cluster's values when the options were proposed, for the log.
    replaced: FirstSettings,
    /// The level of the catalog when it last had the options.
    taken_at: Option<FeatureLevel>,
}

impl Shard {
    /// Proposes the node's options if the catalog lacks them. The shard must have the catalog.
    #[inline]
    pub(super) fn offer_options(&mut self, now: Now) {
        if self.options.compared != Some(self.control.catalog.version)
            || self.options.is_pending && self.options.propose_from <= now.time
        {
            self.compare_options(now);
        }
    }

    #[cold]
    fn compare_options(&mut self, now: Now) {
        let (catalog, state) = (&self.control.catalog, &mut self.options);
        let level = catalog.level();
        state.compared = Some(catalog.version);
        // Without origins in the catalog, a second offer would undo an operator's command.
        if state.taken_at.is_some() && level < FeatureLevel::SAFE_DEFAULTS {
            return;
        }
        let offer = catalog.offer(self.config.node, &self.config.first_settings);
        state.is_pending = offer.is_some();
        self.gate.lacks_options = offer.as_ref().is_some_and(|offer| offer.keeps_more);
        let proposes = self.config.shard == CATALOG_SHARD;
        let Some(offer) = offer else {
            if state.taken_at.replace(level) != Some(level) && proposes {
                self.log_options();
            }
            return;
        };
        let is_due = state.propose_from <= now.time;
        if is_due {
            state.propose_from = Time::NEVER;
        }
        if is_due && proposes {
            state.replaced = catalog.broker_config().raw.clone();
            let waiter = CommandWaiter::FirstSettings { at: now.time };
            self.propose_for_option("--set", offer.command, waiter, now);
        }
    }

    /// The options that were proposed at this time were taken or refused. A refusal comes from a
    /// lost leader or from a change of the catalog meanwhile, so they are proposed again.
    pub(super) fn on_first_settings(&mut self, at: Time, result: &Result<Applied, CatalogError>) {
        self.options.propose_from = if result.is_ok() { at } else { at + PAUSE };
        self.again = true;
    }

    /// Logs the values that have changed, and the options that don't count.
    fn log_options(&mut self) {
        let catalog = &self.control.catalog;
        for (name, old) in std::mem::take(&mut self.options.replaced) {
            let new = catalog.broker_config().raw.get(&name).map_or("its default", String::as_str);
            if new != old {
                let line = format!("the nodes' options change {name} from {old} to {new}");
                self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
            }
        }
        for line in catalog.warnings_of_options(&self.config.first_settings) {
            self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
        }
    }
}
