//! The catalog on this shard, and how it changes.
//!
//! Shard 0 runs group 0, whose journal contains the catalog's commands. A command takes this way:
//!
//! 1. Any shard sends it to shard 0, which appends it to group 0's journal.
//! 2. When it is committed, shard 0 applies it, and then every other shard does.
//! 3. When all shards have acknowledged it, the requester gets the result.
//!
//! So a client that was told that its topic exists finds it on every shard.

use std::collections::VecDeque;

use rustc_hash::FxHashMap;

use crate::metadata::{Applied, Catalog, CatalogError, Command, Layout, Purged};
use crate::replicated::Caller;
use crate::shard::boundary::gossip::CatalogMark;
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::{CommandId, ReplyTo};
use crate::shard::cluster::catalog_partitions::{add_partition, adopt, follow};
use crate::shard::cluster::changes::Changes;
use crate::shard::cluster::proposal_queue::{Proposal, ProposalQueue};
use crate::shard::cluster::repeats::{PROBE, Repeats, Resolution};
use crate::shard::cluster::view::ClusterView;
use crate::shard::cluster::view::members::keep_members;
use crate::shard::log::entry::ControlItem;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::model::ids::{
    CATALOG_GROUP, CATALOG_SHARD, PartitionKey, RaftGroupId, ShardId,
};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Time;

/// How many results of recent commands shard 0 remembers. If another node is the leader, its answer
/// to a proposal only names the resulting catalog version. The command may already be applied here
/// when that answer comes, so its result is looked up by that version.
const RESULTS_KEPT: usize = 4096;
/// The error on a node that was removed and has dropped group 0. The client must ask another node.
const NO_CATALOG: CatalogError = CatalogError::NoLeader;

/// The waiter on this shard that gets the result of a catalog command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandWaiter {
    /// One part of an admin request.
    Admin { request: usize, part: usize },
    /// One share group of a DeleteGroups request, with the Raft group that coordinates it.
    ShareGroup { caller: Caller, part: usize, raft_group: RaftGroupId },
    /// The shard's next block of producer ids.
    ProducerIds,
    /// An admin client that asked for a change of the layout or of the feature level.
    AdminClient(ReplyTo),
    /// The user of `--bootstrap-user`, which was proposed at this time.
    FirstUser { at: Time },
    /// The settings that the node was started with, which were proposed at this time.
    FirstSettings { at: Time },
    /// The automatic upgrade to the lowest supported feature level, which began at this time.
    Floor { at: Time },
    /// The automatic addition of `added` Raft groups, for a cluster with `shards` shards.
    Growth { added: u32, shards: u32 },
    /// The command with this number in the balancer's plan.
    Balancer { command: usize },
    /// Nobody waits, as for a topic that is created automatically.
    Nobody,
}

/// The result of a command that this shard asked for.
#[derive(Clone, Debug)]
pub(crate) struct CommandDone {
    pub waiter: CommandWaiter,
    pub result: Result<Applied, CatalogError>,
}

/// The answer to a command that another node has proposed.
#[derive(Debug)]
pub(crate) struct ProposalAnswer {
    pub to: ReplyTo,
    /// The catalog version that the command has led to. `None` if it wasn't accepted.
    pub version: Option<u64>,
}

/// The catalog and the commands in progress.
#[derive(Debug)]
pub struct CatalogControl {
    pub catalog: Catalog,
    pub changes: Changes,
    /// Whether `catalog` is complete. Until then, it is the state with which the shard has started.
    has_catalog: bool,
    /// The newest layout that another node has sent.
    heard: Option<Layout>,
    next_request: u64,
    waiting: FxHashMap<u64, CommandWaiter>,
    repeats: Repeats,
    /// On shard 0: commands that are applied here, but not yet acknowledged by all shards.
    spreading: VecDeque<Spreading>,
    done: VecDeque<CommandDone>,
    /// On shard 0, while another node leads group 0: commands that must be sent to that node.
    pub(super) proposals: ProposalQueue,
    /// Commands that were sent, by their proposal numbers.
    proposed: FxHashMap<u64, CommandId>,
    /// Accepted commands that weren't applied here yet, by the catalog version that they lead to.
    accepted: FxHashMap<u64, CommandId>,
    /// The results of the last commands, in the order of their catalog versions.
    results: VecDeque<RecentResult>,
    /// Answers to proposals of other nodes.
    answers: Vec<ProposalAnswer>,
    /// Partitions that were deleted or restored since the last `take_deleted`. Requests may wait
    /// for their records.
    deleted: Vec<PartitionKey>,
    /// The topics that were purged since the shard last took them. Their partitions are in
    /// `deleted`.
    pub(crate) purged: Vec<Purged>,
}

#[derive(Debug)]
struct RecentResult {
    /// The catalog version that the command has led to.
    version: u64,
    result: Result<Applied, CatalogError>,
}

/// A command that shard 0 has applied, and that `missing` other shards haven't acknowledged yet.
#[derive(Debug)]
struct Spreading {
    version: u64,
    missing: u16,
    request_id: Option<CommandId>,
    result: Result<Applied, CatalogError>,
}

impl CatalogControl {
    /// The catalog of a shard that has just started. Shard 0 gets it from its checkpoint.
    pub fn new(catalog: Catalog) -> CatalogControl {
        CatalogControl {
            catalog,
            changes: Changes::default(),
            has_catalog: false,
            heard: None,
            next_request: 0,
            waiting: FxHashMap::default(),
            repeats: Repeats::default(),
            spreading: VecDeque::new(),
            done: VecDeque::new(),
            proposals: ProposalQueue::default(),
            proposed: FxHashMap::default(),
            accepted: FxHashMap::default(),
            results: VecDeque::new(),
            answers: Vec::new(),
            deleted: Vec::new(),
            purged: Vec::new(),
        }
    }

    /// Whether the catalog is complete, so that requests can be answered from it.
    pub(crate) fn has_catalog(&self) -> bool {
        self.has_catalog
    }

    /// The versions of the catalog and of its users and ACLs, if the catalog is complete.
    pub(crate) fn mark(&self) -> Option<CatalogMark> {
        let version = self.catalog.version;
        let access_version = self.catalog.access().version;
        self.has_catalog.then_some(CatalogMark { version, access_version })
    }

    /// The layout to follow: the catalog's, or another node's if that is newer. `None` if there is
    /// neither.
    pub fn layout(&self) -> Option<&Layout> {
        let own = self.has_catalog.then(|| self.catalog.layout());
        own.into_iter().chain(&self.heard).max_by_key(|layout| layout.epoch)
    }

    /// Notes the layout that another node follows, if it is new. It can be trusted, since nodes
    /// only follow committed layouts.
    pub(crate) fn hear_of_layout(&mut self, layout: Layout) {
        // The catalog of a checkpoint may be old, so `layout` doesn't use it until it is complete.
        // A layout of the same epoch from another node is still useful then.
        let known = self.heard.as_ref().map(|heard| heard.epoch);
        if layout.epoch >= self.catalog.layout().epoch && known < Some(layout.epoch) {
            self.heard = Some(layout);
        }
    }

    /// Proposes a command, wherever the leader of group 0 is.
    pub fn propose(
        &mut self,
        command: Command,
        waiter: CommandWaiter,
        cluster: &ClusterView,
        groups: &mut RaftGroups,
        outputs: &mut VecDeque<Output>,
    ) {
        let request = self.next_request;
        self.next_request += 1;
        self.waiting.insert(request, waiter);
        self.changes.proposed(request, || self.catalog.in_words(&command));
        // A command that can't be decoded again is refused here, since in the journal it would stop
        // group 0.
        let mut bytes = Vec::new();
        command.encode(&mut bytes);
        if let Err(why) = Command::decode(&bytes) {
            let too_large = CatalogError::InvalidConfig(format!("It can't be stored: {why}."));
            return self.finish(request, self.catalog.check(&command).and(Err(too_large)));
        }
        if matches!(waiter, CommandWaiter::Admin { .. }) && may_find_leader(cluster) {
            self.repeats.watch(request, bytes);
        }
        self.submit(request, command, cluster, groups, outputs);
    }

    /// Gives up the proposals that have waited too long for a leader. Called with every tick of
    /// Raft's clock. The command of an admin request that still waits is then proposed again.
    pub(crate) fn expire_proposals(
        &mut self,
        now: Time,
        cluster: &ClusterView,
        outputs: &mut VecDeque<Output>,
    ) {
        while let Some(proposal) = self.proposals.pop_expired(now) {
            self.lost(Some(proposal.request_id), cluster, outputs);
        }
    }

    /// Handles the catalog commands whose results were lost when group 0 changed its leader: finds
    /// out whether each was committed, and proposes it again if need be. Called with every tick of
    /// Raft's clock. `is_open` says whether an admin request still waits.
    pub(crate) fn repeat_lost(
        &mut self,
        is_open: impl Fn(usize) -> bool,
        cluster: &ClusterView,
        groups: &mut RaftGroups,
        outputs: &mut VecDeque<Output>,
    ) {
        for request in self.repeats.in_doubt() {
            let verdict = match self.waiting.get(&request) {
                Some(CommandWaiter::Admin { request: admin, .. })
                    if is_open(*admin) && may_find_leader(cluster) =>
                {
                    self.repeats.judge(request, &self.catalog)
                }
                _ => Some(Resolution::Done(Err(CatalogError::NoLeader))),
            };
            match verdict {
                Some(Resolution::Done(result)) => self.conclude(request, result),
                Some(Resolution::Repeat(command)) => {
                    self.submit(request, command, cluster, groups, outputs);
                }
                None => {}
            }
        }
        let request = self.next_request;
        if self.repeats.begins_probe(request) {
            self.next_request += 1;
            self.submit(request, PROBE, cluster, groups, outputs);
        }
    }

    fn submit(
        &mut self,
        request: u64,
        command: Command,
        cluster: &ClusterView,
        groups: &mut RaftGroups,
        outputs: &mut VecDeque<Output>,
    ) {
        match groups.get_mut(CATALOG_GROUP) {
            Some(group) => {
                let request_id = CommandId::Shard { from: cluster.shard(), request };
                self.queue(command, request_id, group, outputs);
            }
            None if cluster.shard() == CATALOG_SHARD => self.finish(request, Err(NO_CATALOG)),
            None => outputs.push_back(Output::SendShard {
                to: CATALOG_SHARD,
                message: ShardMessage::Propose { request, command },
            }),
        }
    }

    /// On shard 0: appends a command if this node leads group 0. Otherwise, queues it for the
    /// leader.
    fn queue(
        &mut self,
        command: Command,
        request_id: CommandId,
        group: &mut RaftGroup,
        outputs: &mut VecDeque<Output>,
    ) {
        if group.log.replica.is_leader() {
            self.append(command, request_id, group);
        } else if !self.proposals.push(command, request_id) {
            self.tell(request_id, Err(CatalogError::NoLeader), ShardId(0), outputs);
        }
    }

    /// On the leader of group 0: puts a command into the next entry.
    fn append(&self, mut command: Command, request_id: CommandId, group: &mut RaftGroup) {
        if let Command::SetLayout { layout } = &mut command {
            keep_members(layout, self.catalog.layout(), &group.log);
        }
        group.log.control.push(ControlItem::Command { command, request_id: Some(request_id) });
    }

    /// On shard 0: another node has sent a command. It is appended if this node leads group 0.
    pub(crate) fn on_proposal(&mut self, command: &[u8], reply: ReplyTo, groups: &mut RaftGroups) {
        let group = groups.get_mut(CATALOG_GROUP).filter(|group| group.log.is_serving());
        match (group, Command::decode(command)) {
            // Refuse a feature level that this release doesn't know: once committed, it would stop
            // the nodes at every start.
            (_, Ok(Command::RaiseLevel { to, .. })) if to > FeatureLevel::NEWEST => {
                self.answers.push(ProposalAnswer { to: reply, version: None });
            }
            (Some(group), Ok(command)) => self.append(command, CommandId::Peer(reply), group),
            _ => self.answers.push(ProposalAnswer { to: reply, version: None }),
        }
    }

    /// A command was sent to the leader of group 0.
    pub(super) fn sent(&mut self, proposal: &Proposal) {
        self.proposed.insert(proposal.number, proposal.request_id);
    }

    /// This node now leads group 0, so it appends the commands that wait to be sent.
    pub(crate) fn append_proposals(&mut self, group: &mut RaftGroup) {
        while let Some(Proposal { command, request_id, .. }) = self.proposals.pop() {
            self.append(command, request_id, group);
        }
    }

    /// Another node has answered a proposal: with the catalog version that it led to, or `None` if
    /// it wasn't accepted.
    pub(crate) fn on_proposed(
        &mut self,
        proposal: u64,
        version: Option<u64>,
        cluster: &ClusterView,
        outputs: &mut VecDeque<Output>,
    ) {
        let Some(request_id) = self.proposed.remove(&proposal) else { return };
        let Some(version) = version else {
            return self.tell(request_id, Err(CatalogError::NoLeader), cluster.shard(), outputs);
        };
        if version > self.catalog.version {
            self.accepted.insert(version, request_id);
            return;
        }
        if let Some(spreading) = self.spreading_of(version) {
            spreading.request_id = Some(request_id);
            return;
        }
        let known = self.results.iter().find(|recent| recent.version == version);
        let result = known.map_or(Err(CatalogError::NoLeader), |recent| recent.result.clone());
        self.tell(request_id, result, cluster.shard(), outputs);
    }

    /// A command was never appended, or was removed from the log before it was committed.
    pub fn lost(
        &mut self,
        request_id: Option<CommandId>,
        cluster: &ClusterView,
        outputs: &mut VecDeque<Output>,
    ) {
        if let Some(request_id) = request_id {
            self.tell(request_id, Err(CatalogError::NoLeader), cluster.shard(), outputs);
        }
    }

    /// Takes the answers for other nodes. Each has the catalog version that the proposal led to, if
    /// it was accepted.
    pub(crate) fn take_answers(&mut self) -> Vec<ProposalAnswer> {
        std::mem::take(&mut self.answers)
    }

    /// On shard 0: a command in group 0's journal is committed.
    pub fn committed(
        &mut self,
        command: Command,
        request_id: Option<CommandId>,
        cluster: &ClusterView,
        groups: &mut RaftGroups,
        outputs: &mut VecDeque<Output>,
    ) {
        let result = self.apply(&command, groups);
        let version = self.catalog.version;
        let request_id = request_id.or_else(|| self.accepted.remove(&version));
        if cluster.has_others() {
            if self.results.len() == RESULTS_KEPT {
                self.results.pop_front();
            }
            self.results.push_back(RecentResult { version, result: result.clone() });
        }
        let mut missing = 0;
        if self.has_catalog {
            missing = cluster.other_shards().count() as u16;
            cluster.tell_shards(&ShardMessage::Applied { version, command }, outputs);
        }
        self.spreading.push_back(Spreading { version, missing, request_id, result });
        self.report_applied(cluster, outputs);
    }

    /// On shard 0, once its groups serve clients: sends the catalog to the other shards.
    pub fn publish(
        &mut self,
        cluster: &ClusterView,
        groups: &mut RaftGroups,
        outputs: &mut VecDeque<Output>,
    ) {
        self.has_catalog = true;
        self.deleted.extend(adopt(&self.catalog, groups));
        let mut snapshot = Vec::new();
        self.catalog.encode(&mut snapshot);
        cluster.tell_shards(&ShardMessage::Catalog { snapshot }, outputs);
    }

    /// On shard 0: replaces the catalog by the one from a snapshot of group 0. The results of the
    /// commands that the snapshot skips are unknown, so their requests fail.
    pub fn replace(
        &mut self,
        catalog: Catalog,
        cluster: &ClusterView,
        groups: &mut RaftGroups,
        outputs: &mut VecDeque<Output>,
    ) {
        self.catalog = catalog;
        self.repeats.on_skipped();
        let version = self.catalog.version;
        let mut passed: Vec<u64> =
            self.accepted.keys().copied().filter(|accepted| *accepted <= version).collect();
        passed.sort_unstable();
        for version in passed {
            if let Some(request_id) = self.accepted.remove(&version) {
                self.tell(request_id, Err(CatalogError::NoLeader), cluster.shard(), outputs);
            }
        }
        if self.has_catalog {
            self.publish(cluster, groups, outputs);
        }
    }

    /// Adapts the groups' partitions to the catalog, after a group has installed a snapshot.
    pub(crate) fn adopt_partitions(&self, groups: &mut RaftGroups) {
        if self.has_catalog {
            adopt(&self.catalog, groups);
        }
    }

    /// A group was created here. Adds its partitions according to the catalog.
    pub(crate) fn fill_group(&self, group: RaftGroupId, groups: &mut RaftGroups) {
        let placed = self.catalog.stored_topics().flat_map(|topic| &topic.partitions);
        for placement in placed.filter(|placement| placement.group == group) {
            add_partition(&self.catalog, placement.key, groups);
        }
        for moving in self.catalog.moves().filter(|moving| moving.target == group) {
            add_partition(&self.catalog, moving.copy, groups);
        }
    }

    /// Handles a message from another shard if it is about the catalog.
    pub(crate) fn on_message(
        &mut self,
        from: ShardId,
        message: ShardMessage,
        cluster: &ClusterView,
        groups: &mut RaftGroups,
        outputs: &mut VecDeque<Output>,
    ) {
        match message {
            ShardMessage::Catalog { snapshot } => {
                self.catalog = Catalog::decode(&snapshot).expect("shard 0 has just encoded it");
                self.repeats.on_skipped();
                self.has_catalog = true;
                self.deleted.extend(adopt(&self.catalog, groups));
            }
            ShardMessage::Applied { version, command } => {
                _ = self.apply(&command, groups);
                assert_eq!(self.catalog.version, version, "commands come in order");
                let message = ShardMessage::Acknowledged { version };
                outputs.push_back(Output::SendShard { to: from, message });
            }
            ShardMessage::Acknowledged { version } => {
                if let Some(spreading) = self.spreading_of(version) {
                    spreading.missing -= 1;
                }
                self.report_applied(cluster, outputs);
            }
            ShardMessage::Propose { request, command } => {
                let request_id = CommandId::Shard { from, request };
                match groups.get_mut(CATALOG_GROUP) {
                    Some(group) => self.queue(command, request_id, group, outputs),
                    None => self.tell(request_id, Err(NO_CATALOG), cluster.shard(), outputs),
                }
            }
            ShardMessage::Done { request, result } => self.finish(request, result),
            // The message isn't about the catalog.
            _ => {}
        }
    }

    /// The command that has led to `version`, if other shards have yet to acknowledge it. The
    /// search is binary, because one request can bring thousands of commands.
    fn spreading_of(&mut self, version: u64) -> Option<&mut Spreading> {
        let at = self.spreading.binary_search_by_key(&version, |spreading| spreading.version);
        // Fall back to a linear search: after a snapshot, the versions may not be in order.
        let at = at.ok().or_else(|| self.spreading.iter().position(|it| it.version == version))?;
        self.spreading.get_mut(at)
    }

    /// Reports the results of commands that all shards have applied, in order.
    fn report_applied(&mut self, cluster: &ClusterView, outputs: &mut VecDeque<Output>) {
        while self.spreading.front().is_some_and(|spreading| spreading.missing == 0) {
            let Some(spreading) = self.spreading.pop_front() else { return };
            match spreading.request_id {
                Some(CommandId::Peer(reply)) => {
                    self.answers
                        .push(ProposalAnswer { to: reply, version: Some(spreading.version) });
                }
                Some(request_id) => {
                    self.tell(request_id, spreading.result, cluster.shard(), outputs)
                }
                None => {}
            }
        }
    }

    /// Sends the result of a command to the shard or node that has asked for it.
    fn tell(
        &mut self,
        request_id: CommandId,
        result: Result<Applied, CatalogError>,
        own: ShardId,
        outputs: &mut VecDeque<Output>,
    ) {
        match request_id {
            CommandId::Shard { from, request } if from == own => self.finish(request, result),
            CommandId::Shard { from, request } => {
                let message = ShardMessage::Done { request, result };
                outputs.push_back(Output::SendShard { to: from, message });
            }
            CommandId::Peer(reply) => {
                self.answers.push(ProposalAnswer { to: reply, version: None })
            }
        }
    }

    fn finish(&mut self, request: u64, result: Result<Applied, CatalogError>) {
        if !self.repeats.holds_back(request, &result) {
            self.conclude(request, result);
        }
    }

    fn conclude(&mut self, request: u64, result: Result<Applied, CatalogError>) {
        self.repeats.forget(request);
        self.changes.finished(request, result.as_ref().err());
        if let Some(waiter) = self.waiting.remove(&request) {
            self.done.push_back(CommandDone { waiter, result });
        }
    }

    /// Reports a result without a command, because none was needed or possible.
    pub(crate) fn tell_done(&mut self, done: CommandDone) {
        self.done.push_back(done);
    }

    /// The next result of a command that this shard asked for.
    pub(crate) fn poll_done(&mut self) -> Option<CommandDone> {
        self.done.pop_front()
    }

    /// Takes the partitions that were deleted or restored since the last call.
    pub(crate) fn take_deleted(&mut self) -> Vec<PartitionKey> {
        std::mem::take(&mut self.deleted)
    }

    fn apply(
        &mut self,
        command: &Command,
        groups: &mut RaftGroups,
    ) -> Result<Applied, CatalogError> {
        let result = self.catalog.apply(command);
        if let Ok(applied) = &result {
            follow(&self.catalog, applied, groups, &mut self.deleted);
            self.purged.extend_from_slice(self.catalog.trash().purged());
        }
        self.repeats.on_applied(command, &result);
        result
    }
}

/// Whether it makes sense to wait for a leader of group 0. It doesn't on a node that was removed.
fn may_find_leader(cluster: &ClusterView) -> bool {
    cluster.has_others() && cluster.holders(CATALOG_GROUP).contains(&cluster.node())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::ConfigChange;
    use crate::shard::boundary::config::tests::config;

    #[test]
    fn a_command_that_no_node_could_decode_is_not_proposed() {
        let config = config();
        let mut control =
            CatalogControl::new(Catalog::new(1, &config.formed, FeatureLevel::NEWEST));
        let mut groups = RaftGroups::new(config.shard, config.shards, Vec::new(), Time(0));
        let changes = vec![("n".repeat(10_000), ConfigChange::Delete)];
        let command = Command::AlterBrokerConfig { changes, replace_all: false };
        let cluster = ClusterView::new(&config);
        let outputs = &mut VecDeque::new();
        control.propose(command, CommandWaiter::ProducerIds, &cluster, &mut groups, outputs);
        let done = control.poll_done().expect("it is refused at once");
        assert!(matches!(done.result, Err(CatalogError::InvalidConfig(_))), "{:?}", done.result);
    }
}
