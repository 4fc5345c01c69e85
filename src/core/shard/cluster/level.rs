//! Raises the cluster's feature level, which decides what nodes may write and send
//! (`model/release`). This takes two phases, so that no release ever finds data that it can't read
//! in a data directory:
//!
//! 1. The leader of group 0 checks that every node runs and supports the level. Then it asks each
//!    of them to mark its data directory. Releases that don't support the level refuse to open a
//!    marked directory.
//! 2. When all directories are marked, the leader raises the level in the catalog, with one entry
//!    in group 0's journal.
//!
//! A node may come back with an unmarked directory later, for example with an older copy. It marks
//! the directory before it talks to the others (`peers/handshake`).
//!
//! If a node can't mark its directory, the level doesn't rise. The others stay marked, and that
//! node goes on working with them.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::metadata::{Applied, Catalog, CatalogError, Command};
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::input::IoFailure;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::cluster::catalog_control::{CatalogControl, CommandDone, CommandWaiter};
use crate::shard::cluster::floor::FloorRise;
use crate::shard::cluster::view::ClusterView;
use crate::shard::peers::{Peers, wire};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::model::ids::{CATALOG_SHARD, NodeId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Time;

/// How long nodes have to mark their data directories.
const MARK_TIMEOUT: Duration = Duration::from_secs(4);

/// This shard's state of raising the cluster's feature level.
#[derive(Debug, Default)]
pub(crate) struct LevelChanges {
    rise: Option<Rise>,
    /// The requests of other nodes that are answered once this node's data directory is marked.
    asked: Vec<ReplyTo>,
    /// Whether the reminder that the cluster's level can be raised was already logged.
    has_reminded: bool,
    /// The level of the catalog, once it is known.
    current: Option<FeatureLevel>,
}

/// A change of the level that is in progress.
#[derive(Debug)]
struct Rise {
    to: FeatureLevel,
    /// The layout whose nodes were checked. If it changes meanwhile, the catalog refuses the level.
    epoch: u64,
    /// Nodes whose data directories aren't marked yet.
    unmarked: BTreeSet<NodeId>,
    until: Time,
    waiters: Vec<CommandWaiter>,
}

impl LevelChanges {
    /// When the change in progress times out.
    pub fn next_deadline(&self) -> Option<Time> {
        self.rise.as_ref().map(|rise| rise.until)
    }
}

/// The parts of the shard that a change of the level needs.
pub(crate) struct Upgrade<'a> {
    pub config: &'a mut ShardConfig,
    pub control: &'a mut CatalogControl,
    pub cluster: &'a ClusterView,
    pub groups: &'a mut RaftGroups,
    pub peers: &'a mut Peers,
    pub outputs: &'a mut VecDeque<Output>,
    pub again: &'a mut bool,
    pub level: &'a mut LevelChanges,
    pub floor: &'a mut FloorRise,
}

impl Upgrade<'_> {
    /// Handles the request of a Kafka client or an admin client to raise the level to `to`.
    pub(crate) fn raise_level(&mut self, to: FeatureLevel, waiter: CommandWaiter, now: Time) {
        self.control.changes.note(|| format!("ask for cluster level {to}"));
        if to <= self.control.catalog.level() {
            return self.tell_risen(waiter, Ok(Applied::LevelRaised));
        }
        if !self.groups.leads_catalog() {
            return self.tell_risen(waiter, Err(CatalogError::NoLeader));
        }
        if let Some(why) = self.held_up(to) {
            let nodes = self.control.catalog.layout().nodes.keys();
            let mut others = nodes.filter(|node| **node != self.config.node);
            let error = match others.all(|node| self.peers.program_of(*node).is_some()) {
                true => CatalogError::HeldUp(why),
                false => CatalogError::NodeUnreachable(why),
            };
            return self.tell_risen(waiter, Err(error));
        }
        self.mark_all(to, waiter, now);
    }

    /// Asks all nodes to mark their data directories, and proposes the level once they have.
    pub(crate) fn mark_all(&mut self, to: FeatureLevel, waiter: CommandWaiter, now: Time) {
        let layout = self.control.catalog.layout();
        let epoch = layout.epoch;
        let is_same = |rise: &&mut Rise| rise.to == to && rise.epoch == epoch;
        if let Some(rise) = self.level.rise.as_mut().filter(is_same) {
            return rise.waiters.push(waiter);
        }
        let unmarked: BTreeSet<NodeId> = layout.nodes.keys().copied().collect();
        for node in unmarked.iter().filter(|node| **node != self.config.node) {
            self.peers.ask_mark(*node, to);
        }
        self.outputs.push_back(Output::MarkDirectory { level: to });
        let until = now + MARK_TIMEOUT;
        let waiters = vec![waiter];
        let other = self.level.rise.replace(Rise { to, epoch, unmarked, until, waiters });
        for waiter in other.into_iter().flat_map(|rise| rise.waiters) {
            self.tell_risen(waiter, Err(CatalogError::LayoutChanged));
        }
    }

    /// Which nodes prevent a level, as a text for users. `None` if all nodes support it.
    fn held_up(&self, to: FeatureLevel) -> Option<String> {
        held_up(self.config, &self.control.catalog, self.peers, to)
    }

    /// The leader of group 0 asks this node to mark its data directory.
    pub(crate) fn on_mark(&mut self, level: FeatureLevel, reply: ReplyTo) {
        if level > self.config.release.level {
            let marked = Err(format!("it runs {}", self.config.release));
            return self.peers.answer(reply, |out| wire::put_marked(&marked, out));
        }
        self.level.asked.push(reply);
        self.outputs.push_back(Output::MarkDirectory { level });
    }

    /// This node's data directory was marked, or that failed.
    pub(crate) fn on_directory_marked(
        &mut self,
        level: FeatureLevel,
        result: Result<(), IoFailure>,
    ) {
        let marked = match result {
            Ok(()) => {
                self.tell_of_mark(level);
                self.peers.marked(level);
                Ok(level)
            }
            Err(failure) => {
                // The failure is logged only once, since each new connection may ask for the data
                // directory to be marked again.
                if self.peers.mark_failed() {
                    let line =
                        format!("can't mark the data directory for level {level}: {failure}");
                    self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
                }
                Err(failure.to_string())
            }
        };
        for reply in std::mem::take(&mut self.level.asked) {
            self.peers.answer(reply, |out| wire::put_marked(&marked, out));
        }
        self.on_marked(self.config.node, marked);
    }

    /// Logs that the data directory is marked for a higher level. This node can't go back to an
    /// earlier release any more, even if the cluster's level doesn't rise after all.
    fn tell_of_mark(&mut self, level: FeatureLevel) {
        if level > self.config.marked_level {
            self.config.marked_level = level;
            let line = format!(
                "the data directory is marked for level {level}: releases before {} can't open it",
                level.release()
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
        }
    }

    /// A node has marked its data directory, or can't do that. Once all nodes have, the level
    /// rises.
    pub(crate) fn on_marked(&mut self, node: NodeId, marked: Result<FeatureLevel, String>) {
        let Some(rise) = &mut self.level.rise else { return };
        match marked {
            Ok(level) if level >= rise.to => _ = rise.unmarked.remove(&node),
            Ok(_) => {}
            Err(why) => {
                let why = format!("node {node} can't mark its data directory ({why})");
                return self.give_up_rise(&why);
            }
        }
        if !rise.unmarked.is_empty() {
            return;
        }
        let Some(Rise { to, epoch, waiters, .. }) = self.level.rise.take() else { return };
        for waiter in waiters {
            let command = Command::RaiseLevel { to, epoch };
            self.control.propose(command, waiter, self.cluster, self.groups, self.outputs);
        }
    }

    /// Aborts the change of the level if the nodes haven't all marked their directories in time.
    pub(crate) fn expire_rise(&mut self, now: Time) {
        if let Some(rise) = self.level.rise.as_ref().filter(|rise| rise.until <= now) {
            let late: Vec<String> = rise.unmarked.iter().map(NodeId::to_string).collect();
            let why = format!(
                "these nodes haven't marked their data directories in time: {}",
                late.join(", ")
            );
            self.give_up_rise(&why);
        }
    }

    fn give_up_rise(&mut self, why: &str) {
        for waiter in self.level.rise.take().into_iter().flat_map(|rise| rise.waiters) {
            let level = self.control.catalog.level();
            let why = format!(
                "The cluster stays at level {level}: {why}. Try again when the cause is gone. \
                 Nodes that are marked already can't go back to an earlier release."
            );
            self.tell_risen(waiter, Err(CatalogError::HeldUp(why)));
        }
    }

    fn tell_risen(&mut self, waiter: CommandWaiter, result: Result<Applied, CatalogError>) {
        self.control.tell_done(CommandDone { waiter, result });
        *self.again = true;
    }

    /// Reacts to the catalog's feature level: stops the node if this release doesn't support it,
    /// and otherwise passes it on to the peer connections.
    pub(crate) fn follow_level(&mut self, level: FeatureLevel) {
        let known = self.config.release.level;
        if level > known {
            let reason = format!(
                "the cluster is at level {level}, and this program can follow level {known} at \
                 most: start release {} or a later one",
                level.release()
            );
            return self.outputs.push_back(Output::Fatal { reason });
        }
        // The level is only followed once the catalog is complete, since the catalog of a
        // checkpoint may be old.
        if !self.control.has_catalog() {
            return;
        }
        self.peers.at_level(level);
        let before = self.level.current.replace(level).unwrap_or(self.config.formed_level);
        if level != before && self.cluster.shard() == CATALOG_SHARD {
            let line = format!("the cluster is at level {level}");
            self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
            // The file that stores the directory's level may have been restored from an older copy.
            // A handshake would notice that, but a node without peers makes none.
            if level > self.config.marked_level {
                self.outputs.push_back(Output::MarkDirectory { level });
            }
        }
    }

    /// Logs once that the level can be raised. Only the leader of group 0 does that.
    pub(crate) fn remind_of_level(&mut self) {
        let level = self.control.catalog.level();
        let newest = self.config.release.level;
        let is_due = !self.level.has_reminded && level < newest && self.groups.leads_catalog();
        if is_due && self.held_up(newest).is_none() {
            self.level.has_reminded = true;
            let line = format!(
                "the cluster is at level {level}, and every node can follow level {newest}: when \
                 none is to go back to an earlier release, raise it with 'hutong cluster upgrade'"
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
        }
    }
}

/// The latest level of the data in the journal of group 0: that of the checkpoint's catalog, or one
/// that a later entry raises it to. It isn't known yet whether that entry is committed.
pub(crate) fn level_on_disk(catalog: &Catalog, groups: &[RaftGroup]) -> FeatureLevel {
    let raised = groups.iter().filter_map(|group| group.log.level_appended());
    raised.fold(catalog.level(), FeatureLevel::max)
}

/// The nodes that keep the cluster from rising to the feature level `to`, each with the reason.
/// `None` if all nodes support it.
pub(crate) fn obstacles(
    config: &ShardConfig,
    catalog: &Catalog,
    peers: &Peers,
    to: FeatureLevel,
) -> Option<String> {
    let mut reasons = Vec::new();
    for node in catalog.layout().nodes.keys() {
        let program = match *node == config.node {
            true => Some(&config.release),
            false => peers.program_of(*node),
        };
        match program {
            None => reasons.push(format!("node {node} can't be reached")),
            Some(program) if program.level < to => {
                reasons.push(format!("node {node} runs {program}"));
            }
            Some(_) => {}
        }
    }
    (!reasons.is_empty()).then(|| reasons.join(", "))
}

/// The message that says why the feature level `to` is refused, and what to do. `None` if all nodes
/// support it.
pub(crate) fn held_up(
    config: &ShardConfig,
    catalog: &Catalog,
    peers: &Peers,
    to: FeatureLevel,
) -> Option<String> {
    let obstacles = obstacles(config, catalog, peers, to)?;
    Some(format!(
        "The cluster stays at level {}: {obstacles}. Level {to} needs release {} or a later one on \
         every node. Start the nodes that are missing, or remove those that are gone for good \
         with 'hutong cluster remove', and try again.",
        catalog.level(),
        to.release()
    ))
}
