//! Keeps a deletion from being reported as done while a node may still take the topic's records.
//!
//! A node that is cut off doesn't hear of a deletion. If it has a partition's only replica, it goes
//! on acknowledging records, and these are lost. So can two nodes with its only two replicas, or,
//! in a cluster of five nodes or more, with two of its three. The deletion of such a topic has two
//! waits, which both end at the request's deadline:
//!
//! 1. The command is held back while those nodes are silent. The topic then stays, so no new one
//!    can take its name, and the request can be repeated.
//! 2. The answer is held back until those nodes have applied the command. A node may have gone
//!    silent just before. A repeated request then finds the topic in the trash, and waits in the
//!    same way.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::messages::DeleteTopicsResponse;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;

use crate::metadata::{Applied, CatalogError, Command, Topic, TrashChange, Trashed};
use crate::shard::api::admin::{Admin, AdminRequests, Response, text, topics};
use crate::shard::boundary::gossip::NodeCatalog;
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::cluster::view::ClusterView;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId, TopicId};
use hutong_protocol::model::time::Time;
use hutong_protocol::security::audit::AuditEvent;

/// In a Raft group with this many voters or more, no node that is cut off alone can commit. The
/// deletion must work while one of them is down.
const SAFE_VOTERS: usize = 3;

/// A node that is out of date serves no client until it has each change of which it has heard. It
/// has heard of a deletion if it still gossips this long after it. Older gossip has expired by
/// then.
const HEARD_AFTER: Duration = Duration::from_secs(5);

/// The waiting topics of one DeleteTopics request, by their indexes in the response.
pub(super) type Deletions = BTreeMap<usize, Deletion>;

/// The deletion of a topic that has partitions which nodes could serve without knowing of it.
#[derive(Debug)]
pub(super) struct Deletion {
    /// The Raft groups of those partitions.
    groups: Vec<RaftGroupId>,
    step: DeletionStage,
}

#[derive(Debug)]
enum DeletionStage {
    /// The command isn't proposed yet. `author` is the client, for the audit log.
    Held {
        command: Command,
        author: Option<AuditEvent>,
    },
    Proposed,
    /// The topic is deleted, and `answer` waits until the nodes know that.
    Applied {
        answer: DeletableTopicResult,
        goal: Option<CatalogGoal>,
    },
}

/// The version of the catalog that the nodes must reach, and since when the answer waits for that.
#[derive(Clone, Copy, Debug)]
struct CatalogGoal {
    version: u64,
    since: Time,
}

/// A topic in the trash, which a request names as if it still existed.
struct Repeated {
    /// The topic's index in the response.
    part: usize,
    groups: Vec<RaftGroupId>,
    /// The version of the catalog after the deletion.
    version: u64,
}

impl AdminRequests {
    /// Whether a deletion waits for other nodes.
    pub(crate) fn has_deletions(&self) -> bool {
        !self.deletions.is_empty()
    }

    /// Takes the result of a command, if it is a deletion whose answer must wait. Returns whether
    /// it is.
    pub(super) fn holds_answer(
        &mut self,
        id: usize,
        part: usize,
        result: &Result<Applied, CatalogError>,
    ) -> bool {
        let Some(deletions) = self.deletions.get_mut(&id) else { return false };
        let Some(deletion) = deletions.remove(&part).filter(|_| result.is_ok()) else {
            return false;
        };
        let Some(Response::DeleteTopics(response)) = self.response_mut(id) else { return false };
        topics::fill_deleted(response, part, result);
        self.hold_answer(id, part, deletion.groups, None);
        true
    }

    /// Takes a topic's answer out of the response, which then says REQUEST_TIMED_OUT for it.
    fn hold_answer(
        &mut self,
        id: usize,
        part: usize,
        groups: Vec<RaftGroupId>,
        goal: Option<CatalogGoal>,
    ) {
        let Some(entry) = self.entry_mut(id, part) else { return };
        let answer = entry.clone();
        entry.error_code = ErrorCode::REQUEST_TIMED_OUT.code();
        let step = DeletionStage::Applied { answer, goal };
        self.deletions.entry(id).or_default().insert(part, Deletion { groups, step });
    }

    /// Changes the error for the topics that stay, in a request without a timeout. To such a
    /// client, REQUEST_TIMED_OUT means that the deletion has begun. librdkafka reports a success.
    fn refuse_held(&mut self, id: usize) {
        let deletions = self.deletions.get(&id).into_iter().flatten();
        let held =
            deletions.filter(|(_, deletion)| matches!(deletion.step, DeletionStage::Held { .. }));
        for part in Vec::from_iter(held.map(|(part, _)| *part)) {
            if let Some(entry) = self.entry_mut(id, part) {
                entry.error_code = ErrorCode::BROKER_NOT_AVAILABLE.code();
            }
        }
    }

    fn response_mut(&mut self, id: usize) -> Option<&mut Response> {
        self.requests.get_mut(&id).map(|request| &mut request.response)
    }

    fn entry_mut(&mut self, id: usize, part: usize) -> Option<&mut DeletableTopicResult> {
        match self.response_mut(id)? {
            Response::DeleteTopics(response) => response.responses.get_mut(part),
            _ => None,
        }
    }
}

impl Admin<'_> {
    /// Like `run`, for deletions that wait for the nodes of their partitions.
    pub(super) fn run_deletions(
        &mut self,
        request_context: RequestContext,
        deadline: Time,
        response: DeleteTopicsResponse,
        commands: Vec<Option<Command>>,
    ) {
        let repeated = self.repeated_deletions(&response);
        let parts = commands.into_iter().enumerate();
        let parts = parts.filter_map(|(part, command)| Some((part, command?)));
        let response = Response::DeleteTopics(response);
        let (id, valid) = self.begin_parts(request_context, deadline, response, parts, false);
        for (part, command) in valid {
            self.begin_deletion(id, part, command);
        }
        for Repeated { part, groups, version } in repeated {
            self.requests.requests.entry(id).and_modify(|request| request.missing += 1);
            let goal = CatalogGoal { version, since: self.now.time };
            self.requests.hold_answer(id, part, groups, Some(goal));
        }
        self.poll_deletions_of(id);
        if deadline <= self.now.time {
            self.requests.refuse_held(id);
        }
        self.requests.answer_if_complete(id, self.connections);
    }

    /// Proposes the deletion of a topic, or holds it back if the topic has groups at risk.
    fn begin_deletion(&mut self, id: usize, part: usize, command: Command) {
        let groups = self.groups_at_risk_by(&command);
        if groups.is_empty() {
            return self.propose_part(id, part, command);
        }
        let step = DeletionStage::Held { command, author: self.control.changes.author.clone() };
        self.requests.deletions.entry(id).or_default().insert(part, Deletion { groups, step });
    }

    /// The topics that a response would call unknown, although their deletion may still wait.
    fn repeated_deletions(&self, response: &DeleteTopicsResponse) -> Vec<Repeated> {
        let trash = self.control.catalog.trash();
        let mut by_name: Option<BTreeMap<&str, &Trashed>> = None;
        let index = || trash.iter().map(|trashed| (&*trashed.topic.name, trashed)).collect();
        let repeated = response.responses.iter().enumerate().filter_map(|(part, entry)| {
            let trashed = match ErrorCode(entry.error_code) {
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                    *by_name.get_or_insert_with(index).get(entry.name.as_ref()?.as_str())?
                }
                ErrorCode::UNKNOWN_TOPIC_ID => trash.get(&TopicId(*entry.topic_id.as_bytes()))?,
                _ => return None,
            };
            let groups = groups_at_risk(self.cluster, &trashed.topic);
            let waits = !groups.is_empty() && self.rights().topic(&trashed.topic.name).is_ok();
            waits.then_some(Repeated { part, groups, version: trashed.since })
        });
        repeated.collect()
    }

    /// Takes each waiting deletion as far as it can go. Called with every tick of Raft's clock.
    pub(crate) fn poll_deletions(&mut self) {
        for id in Vec::from_iter(self.requests.deletions.keys().copied()) {
            self.poll_deletions_of(id);
        }
    }

    /// Takes the waiting deletions of one request as far as they can go.
    fn poll_deletions_of(&mut self, id: usize) {
        let Some(deletions) = self.requests.deletions.remove(&id) else { return };
        let left = deletions.into_iter().filter_map(|(part, deletion)| {
            Some((part, self.advance_deletion(id, part, deletion)?))
        });
        let left = Deletions::from_iter(left);
        if !left.is_empty() {
            self.requests.deletions.insert(id, left);
        }
    }

    /// Returns the deletion unless it is over.
    fn advance_deletion(&mut self, id: usize, part: usize, deletion: Deletion) -> Option<Deletion> {
        let Deletion { mut groups, step } = deletion;
        let step = match step {
            DeletionStage::Held { mut command, author } => {
                match silent_holder(self.cluster, &groups) {
                    Some(node) => {
                        self.explain_wait(id, part, not_deleted(node));
                        DeletionStage::Held { command, author }
                    }
                    None => {
                        // Partitions and leaders may have changed during the wait.
                        groups = self.groups_at_risk_by(&command);
                        if let Command::DeleteTopic { terms, .. }
                        | Command::Trash(TrashChange::Put { terms, .. }) = &mut command
                        {
                            *terms = self.cluster.terms();
                        }
                        self.requests.entry_mut(id, part)?.error_message = None;
                        let before = std::mem::replace(&mut self.control.changes.author, author);
                        self.propose_part(id, part, command);
                        self.control.changes.author = before;
                        DeletionStage::Proposed
                    }
                }
            }
            DeletionStage::Proposed => DeletionStage::Proposed,
            DeletionStage::Applied { answer, goal } => {
                let version = self.control.catalog.version;
                let goal = goal.unwrap_or(CatalogGoal { version, since: self.now.time });
                let Some(node) = uninformed_holder(self.cluster, &groups, goal, self.now.time)
                else {
                    *self.requests.entry_mut(id, part)? = answer;
                    self.requests.done(id, self.connections, |_| {});
                    return None;
                };
                self.explain_wait(id, part, not_confirmed(node));
                DeletionStage::Applied { answer, goal: Some(goal) }
            }
        };
        Some(Deletion { groups, step })
    }

    /// Sets the message that the client gets if the request's deadline passes now.
    fn explain_wait(&mut self, id: usize, part: usize, why: String) {
        if let Some(entry) = self.requests.entry_mut(id, part) {
            entry.error_message = Some(text(&why));
        }
    }

    fn groups_at_risk_by(&self, command: &Command) -> Vec<RaftGroupId> {
        let (Command::DeleteTopic { id, .. } | Command::Trash(TrashChange::Put { id, .. })) =
            command
        else {
            return Vec::new();
        };
        let topic = self.control.catalog.topic_by_id(id);
        topic.map_or_else(Vec::new, |topic| groups_at_risk(self.cluster, topic))
    }
}

/// The Raft groups of a topic that have few voters, not all of which are this node. Also those
/// whose majority could be cut off from the nodes that commit a deletion.
fn groups_at_risk(cluster: &ClusterView, topic: &Topic) -> Vec<RaftGroupId> {
    let groups = BTreeSet::from_iter(topic.partitions.iter().map(|placement| placement.group));
    let nodes = cluster.voters(CATALOG_GROUP).len();
    let is_at_risk = |group: &RaftGroupId| {
        let voters = cluster.voters(*group);
        let has_few = voters.len() < SAFE_VOTERS;
        let may_be_apart = majority_of(voters.len()) + majority_of(nodes) <= nodes;
        (has_few || may_be_apart) && voters.iter().any(|node| *node != cluster.node())
    };
    groups.into_iter().filter(is_at_risk).collect()
}

fn majority_of(voters: usize) -> usize {
    voters / 2 + 1
}

/// The first of a group's voters that `is_chosen`, if those are enough to commit by themselves.
fn first_of_majority(voters: &[NodeId], is_chosen: impl Fn(&NodeId) -> bool) -> Option<NodeId> {
    let chosen = Vec::from_iter(voters.iter().copied().filter(is_chosen));
    chosen.first().copied().filter(|_| chosen.len() >= majority_of(voters.len()))
}

/// A node of a group whose silent voters are a majority. Those that have stopped in order don't
/// count.
fn silent_holder(cluster: &ClusterView, groups: &[RaftGroupId]) -> Option<NodeId> {
    let may_be_cut_off = |node: &NodeId| {
        cluster.is_silent(*node) && cluster.catalog_of(*node) != NodeCatalog::Stopped
    };
    groups.iter().find_map(|group| first_of_majority(&cluster.voters(*group), may_be_cut_off))
}

/// A node that may still take records for one of the groups. A silent node can't, if the group's
/// other voter knows of the deletion: it needs that voter, and would hear of the deletion from it.
fn uninformed_holder(
    cluster: &ClusterView,
    groups: &[RaftGroupId],
    goal: CatalogGoal,
    now: Time,
) -> Option<NodeId> {
    let has_heard = now.since(goal.since) >= HEARD_AFTER;
    let is_informed = |node: &NodeId| {
        cluster.is_informed(*node, goal.version)
            || (has_heard && cluster.overview.out_of_date.contains(node))
    };
    groups.iter().find_map(|group| {
        let voters = cluster.voters(*group);
        if voters.len() >= SAFE_VOTERS {
            return first_of_majority(&voters, |node| !is_informed(node));
        }
        let is_any_informed = voters.iter().any(is_informed);
        let mut uninformed = voters.into_iter().filter(|node| !is_informed(node));
        uninformed.find(|node| !is_any_informed || !cluster.is_silent(*node))
    })
}

fn not_deleted(node: NodeId) -> String {
    format!(
        "The topic isn't deleted, since node {node} is silent and may still take its records: \
         bring that node back, or stop it for good and give the topic's name to \
         'hutong cluster remove {node} --delete-topics'."
    )
}

fn not_confirmed(node: NodeId) -> String {
    format!(
        "The topic is deleted, but node {node} hasn't confirmed that and may still take its \
         records: bring that node back or stop it, before a new topic gets the name."
    )
}
