//! The requests that move partitions, and list their moves.
//!
//! Kafka names the brokers that are to hold a partition. Here a partition moves to a Raft group, so
//! the catalog finds or creates one on those brokers' nodes (`metadata/move_target`). Kafka's
//! clients are also told of the partitions whose Raft group is changing its nodes.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};

use crate::metadata::{
    Assignment, Command, Move, MoveChange, MoveTarget, PartitionPlacement, Proposed, Topic,
};
use crate::shard::api::admin::describe::broker_ids;
use crate::shard::api::admin::{Admin, EntryRefusal, Response, split, text};
use crate::shard::api::fetch::place;
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::cluster::view::replicas::Naming;
use crate::shard::log::Log;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::move_fields::{ListedMove, Listing, MoveGoal, MoveProgress};
use hutong_protocol::limits::MOVES_MAX;
use hutong_protocol::model::ids::{RaftGroupId, ShardId};
use hutong_protocol::model::moves::Cancellation;
use hutong_protocol::security::acl::ResourceKind;

/// A partition in the response to ListPartitionReassignments.
struct Row<'a> {
    topic: &'a Topic,
    number: i32,
    /// `None` if the partition stays in its Raft group, and that group is changing its nodes.
    listed: Option<ListedMove>,
}

impl Row<'_> {
    fn new(topic: &Topic, number: i32, listed: ListedMove) -> Row<'_> {
        Row { topic, number, listed: Some(listed) }
    }
}

impl Admin<'_> {
    /// Answers a ListPartitionReassignments request. `progress` tells how far a move is, given the
    /// log of its source.
    pub(crate) fn list_reassignments(
        &mut self,
        request_context: RequestContext,
        request: &ListPartitionReassignmentsRequest,
        progress: impl Fn(&Move, &Log) -> Option<MoveProgress>,
    ) {
        let mut response = ListPartitionReassignmentsResponse::default();
        let mut rows = match (self.rights().cluster(), Listing::of(request)) {
            (Err(code), _) => {
                response.error_code = code.code();
                Vec::new()
            }
            (Ok(()), None) => self.moving(progress).chain(self.in_changing_groups()).collect(),
            (Ok(()), Some(Listing::WithCancelled)) => {
                self.moving(progress).chain(self.cancelled()).collect()
            }
            (Ok(()), Some(Listing::Proposed)) => self.proposed(),
        };
        if let Some(topics) = &request.topics {
            let named = BTreeSet::from_iter(topics.iter().flat_map(|topic| {
                topic.partition_indexes.iter().map(|number| (topic.name.as_str(), *number))
            }));
            rows.retain(|row| named.contains(&(&*row.topic.name, row.number)));
        }
        rows.retain(|row| self.rights().may_list(ResourceKind::Topic, &row.topic.name));
        rows.sort_by_key(|row| row.number);
        let mut topics = BTreeMap::<&str, Vec<_>>::new();
        for row in rows {
            topics.entry(&row.topic.name).or_default().push(self.describe_row(&row));
        }
        response.topics.extend(topics.into_iter().map(|(name, partitions)| {
            let topic = OngoingTopicReassignment::default().with_name(TopicName(text(name)));
            topic.with_partitions(partitions)
        }));
        self.connections.respond(request_context, &response);
    }

    fn moving(
        &self,
        progress: impl Fn(&Move, &Log) -> Option<MoveProgress>,
    ) -> impl Iterator<Item = Row<'_>> {
        let catalog = &self.control.catalog;
        catalog.moves().filter_map(move |moving| {
            let (topic, number) = catalog.live_partition(moving.from)?;
            let from = place(topic, number)?.group;
            let led = self.groups.get(from).filter(|group| group.log.is_serving());
            let progress = led.and_then(|group| progress(moving, &group.log));
            Some(Row::new(topic, number, ListedMove::Moving { from, to: moving.target, progress }))
        })
    }

    /// The partitions that aren't moving, and whose groups don't have their planned voters yet.
    fn in_changing_groups(&self) -> Vec<Row<'_>> {
        let catalog = &self.control.catalog;
        let groups = catalog.layout().group_ids();
        let changing = BTreeSet::from_iter(groups.filter(|group| self.cluster.is_changing(*group)));
        let mut rows = Vec::new();
        for topic in catalog.live_topics().take_while(|_| !changing.is_empty()) {
            for (number, placement) in (0..).zip(&topic.partitions) {
                if changing.contains(&placement.group) && catalog.move_from(placement.key).is_none()
                {
                    rows.push(Row { topic, number, listed: None });
                }
            }
        }
        rows
    }

    fn cancelled(&self) -> impl Iterator<Item = Row<'_>> {
        let catalog = &self.control.catalog;
        catalog.cancellations().filter_map(|(key, why)| {
            let (topic, number) = catalog.live_partition(catalog.present_key(key))?;
            Some(Row::new(topic, number, ListedMove::Cancelled(why)))
        })
    }

    fn proposed(&self) -> Vec<Row<'_>> {
        let catalog = &self.control.catalog;
        let room = MOVES_MAX - catalog.moves().len();
        let row = |Proposed { topic, partition, target, motive }| {
            let from = place(topic, partition)?.group;
            Some(Row::new(topic, partition, ListedMove::Proposed { from, to: target, motive }))
        };
        let staying = catalog.live_topics().flat_map(|topic| {
            (0..).zip(&topic.partitions).filter_map(move |(number, placement)| {
                Some(Row::new(topic, number, ListedMove::Stays(catalog.stay_of(topic, placement)?)))
            })
        });
        let planned = catalog.spreading(room, self.config.shards).into_iter().filter_map(row);
        planned.chain(staying.take(MOVES_MAX)).collect()
    }

    /// A listed partition as Kafka describes it.
    fn describe_row(&self, row: &Row<'_>) -> OngoingPartitionReassignment {
        let catalog = &self.control.catalog;
        let placement = &row.topic.partitions[row.number as usize];
        let mut described =
            OngoingPartitionReassignment::default().with_partition_index(row.number);
        let replicas = match row.listed {
            None | Some(ListedMove::Moving { .. }) => {
                Some(self.cluster.replicas(catalog, placement, Naming::AsAssigned))
            }
            Some(ListedMove::Proposed { to, .. }) => {
                Some(self.cluster.replicas_if_moved(catalog, placement, to))
            }
            Some(ListedMove::Cancelled(_) | ListedMove::Stays(_)) => None,
        };
        if let Some(replicas) = replicas {
            described.replicas = broker_ids(&replicas.all);
            described.adding_replicas = broker_ids(replicas.adding());
            described.removing_replicas = broker_ids(replicas.removing());
        }
        match row.listed {
            Some(listed) => listed.tag(described),
            None => described,
        }
    }

    /// Handles an AlterPartitionReassignments request. It is answered once the moves have begun.
    pub(crate) fn reassign(
        &mut self,
        request_context: RequestContext,
        request: &AlterPartitionReassignmentsRequest,
    ) {
        let denied = self.rights().cluster().err();
        let mut commands = Vec::new();
        let topics = request.topics.iter().filter(|_| denied.is_none()).map(|topic| {
            let partitions = topic.partitions.iter().map(|asked| {
                let change = match commands.len() < MOVES_MAX {
                    true => self.change_for(&topic.name, asked, request),
                    false => Err(too_many()),
                };
                let (command, code, why) = split(change.map(|change| change.map(Command::Move)));
                commands.push(command);
                ReassignablePartitionResponse::default()
                    .with_partition_index(asked.partition_index)
                    .with_error_code(code.code())
                    .with_error_message(why)
            });
            ReassignableTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        let response = AlterPartitionReassignmentsResponse::default()
            .with_responses(topics.collect())
            .with_allow_replication_factor_change(request.allow_replication_factor_change)
            .with_error_code(denied.unwrap_or_default().code())
            .with_error_message(denied.map(|code| text(&self.rights().message(code))));
        let deadline = self.deadline_after(request.timeout_ms);
        let commands = in_order_of_shards(commands);
        self.run_parts(request_context, deadline, Response::Reassign(response), commands, false);
    }

    /// The change that one partition of a request asks for. `None` if the partition already has the
    /// requested replicas.
    fn change_for(
        &self,
        topic: &str,
        asked: &ReassignablePartition,
        request: &AlterPartitionReassignmentsRequest,
    ) -> Result<Option<MoveChange>, EntryRefusal> {
        let catalog = &self.control.catalog;
        let partition = asked.partition_index;
        let found = catalog
            .topic(topic.as_bytes())
            .and_then(|topic| Some((topic.id, place(topic, partition)?)));
        let (id, placement) = found.ok_or_else(|| {
            let why = format!("There is no partition {partition} of topic {topic}.");
            (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why)
        })?;
        let moving = catalog.move_from(placement.key);
        let Some(replicas) = &asked.replicas else {
            let copy = moving.ok_or_else(|| self.nothing_to_cancel(&placement))?.copy;
            return Ok(Some(MoveChange::Cancel { copy, why: Cancellation::Asked }));
        };
        let assignment = catalog.assignment(placement.key);
        let present =
            self.cluster.planned_replicas(placement.group, assignment, Naming::AsAssigned);
        let goal = MoveGoal::of(asked);
        let target = match goal {
            Some(MoveGoal::Group(group) | MoveGoal::Planned(group)) => MoveTarget::Group(group),
            Some(MoveGoal::Unpinned) => MoveTarget::Group(catalog.destination(&placement)),
            Some(MoveGoal::Replicas(copies)) => {
                MoveTarget::Copies { copies, down: self.cluster.down() }
            }
            None if *replicas == broker_ids(&present) => {
                match (moving, catalog.cancellation(placement.first_key)) {
                    (None, None) => return Ok(None),
                    _ => MoveTarget::Group(placement.group),
                }
            }
            None if replicas.len() != present.len() && !request.allow_replication_factor_change => {
                let now = present.len();
                let then = replicas.len();
                let why = format!("The replication factor would change from {now} to {then}.");
                return Err((ErrorCode::INVALID_REPLICATION_FACTOR, why));
            }
            None => self.target_of(replicas)?,
        };
        let pins = matches!(goal, None | Some(MoveGoal::Group(_)));
        Ok(Some(MoveChange::Begin { id, partition, target, pins }))
    }

    /// The refusal to cancel the move of a partition that has none.
    fn nothing_to_cancel(
        &self,
        PartitionPlacement { group, .. }: &PartitionPlacement,
    ) -> EntryRefusal {
        if !self.cluster.is_changing(*group) {
            return (ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, "It isn't moving.".to_owned());
        }
        let why = format!(
            "Its whole Raft group {group} is changing nodes, which can't be cancelled for one \
             partition: see 'hutong cluster status'."
        );
        (ErrorCode::INVALID_REPLICA_ASSIGNMENT, why)
    }

    /// The target of a move to this list of brokers. The catalog later checks their nodes.
    pub(super) fn target_of(&self, brokers: &[BrokerId]) -> Result<MoveTarget, EntryRefusal> {
        if let Some(group) = self.group_of_single_node(brokers) {
            return Ok(MoveTarget::Group(group));
        }
        let Some(assignment) = Assignment::new(brokers.iter().map(|id| id.0).collect()) else {
            let why = "Name at least one broker, and no negative id.".to_owned();
            return Err((ErrorCode::INVALID_REPLICA_ASSIGNMENT, why));
        };
        Ok(MoveTarget::Brokers(assignment))
    }

    /// If the cluster has one node and the request names one broker: the Raft group on that broker
    /// with the fewest partitions. The catalog can't choose it, since the layout doesn't record the
    /// shards of a single node.
    fn group_of_single_node(&self, brokers: &[BrokerId]) -> Option<RaftGroupId> {
        let catalog = &self.control.catalog;
        let ([broker], 1) = (brokers, catalog.layout().count_members()) else { return None };
        let groups = catalog.layout().group_ids();
        let planned = |group| self.cluster.planned_replicas(group, None, Naming::AsRun);
        let on_it = groups.filter(|group| broker_ids(&planned(*group)) == [*broker]);
        on_it.min_by_key(|group| catalog.partitions_in(*group))
    }
}

/// Orders the commands of a request so that their requested leaders go round-robin through the
/// shards.
///
/// A new Raft group's number decides its shard, and the catalog adds groups until one is on the
/// requested shard. In this order, few groups are added that no command needs.
fn in_order_of_shards(commands: Vec<Option<Command>>) -> Vec<(usize, Command)> {
    let parts = commands.into_iter().enumerate();
    let mut parts = Vec::from_iter(parts.filter_map(|(part, command)| Some((part, command?))));
    // For each shard, the round in which each distinct list of nodes (the leader first) is placed.
    let mut rounds = BTreeMap::<ShardId, BTreeMap<_, usize>>::new();
    parts.sort_by_cached_key(|(_, command)| {
        let Command::Move(MoveChange::Begin { target, .. }) = command else { return None };
        let assignment = target.assignment()?;
        let mut nodes = assignment.nodes();
        let shard = assignment.leading_shard();
        nodes[1..].sort_unstable();
        let of_shard = rounds.entry(shard).or_default();
        let next = of_shard.len();
        Some((*of_shard.entry(nodes).or_insert(next), shard))
    });
    parts
}

fn too_many() -> EntryRefusal {
    let why = format!("A request may name {MOVES_MAX} partitions: send the others later.");
    (ErrorCode::INVALID_REQUEST, why)
}

/// The partition with the index `part` in the response, counting through all its topics.
pub(super) fn partition_at(
    response: &mut AlterPartitionReassignmentsResponse,
    part: usize,
) -> &mut ReassignablePartitionResponse {
    let mut all = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
    all.nth(part).expect("each part is a partition")
}
