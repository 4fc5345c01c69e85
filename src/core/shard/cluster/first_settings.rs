//! Puts the node's *options* into the catalog. These are the cluster-wide settings that the node
//! was started with.
//!
//! Shard 0 proposes them at the start. If the options retain more data than the catalog's settings
//! do, a shard deletes nothing until its catalog has the options.

use std::time::Duration;

use crate::metadata::settings::first_settings::FirstSettings;
use crate::metadata::{Applied, CatalogError, Command};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::cluster::Cluster;
use crate::shard::cluster::work::ClusterWork;
use hutong_protocol::model::ids::CATALOG_SHARD;
use hutong_protocol::model::time::{Now, Time};

/// How long to wait before the options are proposed again.
const PAUSE: Duration = Duration::from_millis(200);

/// The progress of putting the node's options into this shard's catalog.
#[derive(Debug, Default)]
pub(crate) struct OptionsOffer {
    /// The version of the catalog that was last compared with the options.
    compared: Option<u64>,
    /// Whether the compared version of the catalog lacks the options.
    pub(crate) is_pending: bool,
    /// The options aren't proposed before this time.
    propose_from: Time,
    /// The cluster's values when the options were proposed, for the log.
    replaced: FirstSettings,
    /// Whether the catalog was found to have the options since the start.
    were_taken: bool,
}

/// The result of comparing the node's options with the catalog.
pub(crate) struct OptionsComparison {
    /// Whether the catalog lacks options that retain more data than its settings do.
    pub keeps_more: bool,
    /// The command that this shard must propose now.
    pub command: Option<Command>,
}

impl Cluster {
    /// Whether the node's options must be compared with the catalog. The shard must have the
    /// catalog.
    #[inline]
    pub(crate) fn must_compare_options(&self, now: Time) -> bool {
        self.options.compared != Some(self.control.catalog.version)
            || self.options.is_pending && self.options.propose_from <= now
    }
}

impl ClusterWork<'_> {
    /// Compares the node's options with the catalog.
    #[cold]
    pub(crate) fn compare_options(&mut self, now: Now) -> OptionsComparison {
        let catalog = &self.cluster.control.catalog;
        let state = &mut self.cluster.options;
        state.compared = Some(catalog.version);
        let offer = catalog.offer(self.config.node, &self.config.first_settings);
        state.is_pending = offer.is_some();
        let keeps_more = offer.as_ref().is_some_and(|offer| offer.keeps_more);
        let proposes = self.config.shard == CATALOG_SHARD;
        let Some(offer) = offer else {
            if !std::mem::replace(&mut state.were_taken, true) && proposes {
                self.log_options();
            }
            return OptionsComparison { keeps_more, command: None };
        };
        let is_due = state.propose_from <= now.time;
        if is_due {
            state.propose_from = Time::NEVER;
        }
        let command = (is_due && proposes).then_some(offer.command);
        if command.is_some() {
            state.replaced = catalog.broker_config().raw.clone();
        }
        OptionsComparison { keeps_more, command }
    }

    /// Handles the result of the options that were proposed at the time `at`. They are only refused
    /// if the leader was lost or the catalog changed meanwhile, so they are proposed again.
    pub(crate) fn on_first_settings(&mut self, at: Time, result: &Result<Applied, CatalogError>) {
        self.cluster.options.propose_from = if result.is_ok() { at } else { at + PAUSE };
        *self.again = true;
    }

    /// Logs the settings that the options have changed, and warns of options that have no effect.
    fn log_options(&mut self) {
        let catalog = &self.cluster.control.catalog;
        for (name, old) in std::mem::take(&mut self.cluster.options.replaced) {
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
