//! The requests that move partitions, and list their moves.
//!
//! Kafka names the brokers that are to hold a partition. Here a partition moves to a Raft group, so
//! the catalog finds or creates one on those brokers' nodes (`metadata/move_target`).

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

use crate::metadata::{Command, Move, MoveChange, Proposed, Target, Topic};
use crate::shard::boundary::request_ids::Ticket;
use crate::shard::clients::admin::{Admin, Refusal, Response, split, text};
use crate::shard::clients::fetch::place;
use crate::shard::log::Log;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::move_fields::{Goal, Listed, Listing, Progress};
use hutong_protocol::limits::MOVES_MAX;
use hutong_protocol::model::ids::{RaftGroupId, node_and_shard_of};
use hutong_protocol::model::moves::Cancellation;
use hutong_protocol::model::release::FeatureLevel;

/// A partition in a list: its topic, its number and its state.
type Row<'a> = (&'a Topic, i32, Listed);

impl Admin<'_> {
    /// Answers a ListPartitionReassignments request. `progress` tells how far a move is, given the
    /// log of its source.
    pub(crate) fn list_reassignments(
        &mut self,
        ticket: Ticket,
        request: &ListPartitionReassignmentsRequest,
        progress: impl Fn(&Move, &Log) -> Option<Progress>,
    ) {
        let mut response = ListPartitionReassignmentsResponse::default();
        let mut rows = match (self.rights().cluster(), Listing::of(request)) {
            (Err(code), _) => {
                response.error_code = code.code();
                Vec::new()
            }
            (Ok(()), None) => self.moving(progress),
            (Ok(()), Some(Listing::WithCancelled)) => {
                [self.moving(progress), self.cancelled()].concat()
            }
            (Ok(()), Some(Listing::Proposed)) => self.proposed(),
        };
        if let Some(topics) = &request.topics {
            let named = BTreeSet::from_iter(topics.iter().flat_map(|topic| {
                topic.partition_indexes.iter().map(|number| (topic.name.as_str(), *number))
            }));
            rows.retain(|(topic, number, _)| named.contains(&(&*topic.name, *number)));
        }
        rows.sort_by_key(|(_, number, _)| *number);
        let mut topics = BTreeMap::<&str, Vec<_>>::new();
        for (topic, number, listed) in rows {
            topics.entry(&topic.name).or_default().push(self.describe_move(number, listed));
        }
        response.topics.extend(topics.into_iter().map(|(name, partitions)| {
            let topic = OngoingTopicReassignment::default().with_name(TopicName(text(name)));
            topic.with_partitions(partitions)
        }));
        self.connections.respond(ticket, &response);
    }

    fn moving(&self, progress: impl Fn(&Move, &Log) -> Option<Progress>) -> Vec<Row<'_>> {
        let catalog = &self.control.catalog;
        let rows = catalog.moves().filter_map(|moving| {
            let (topic, number) = catalog.partition(moving.from)?;
            let from = place(topic, number)?.group;
            let led = self.groups.get(from).filter(|group| group.log.is_serving());
            let progress = led.and_then(|group| progress(moving, &group.log));
            Some((topic, number, Listed::Moving { from, to: moving.target, progress }))
        });
        rows.collect()
    }

    fn cancelled(&self) -> Vec<Row<'_>> {
        let catalog = &self.control.catalog;
        let rows = catalog.cancellations().filter_map(|(key, why)| {
            let (topic, number) = catalog.partition(catalog.present_key(key))?;
            Some((topic, number, Listed::Cancelled(why)))
        });
        rows.collect()
    }

    fn proposed(&self) -> Vec<Row<'_>> {
        let catalog = &self.control.catalog;
        let may_move = catalog.level() >= FeatureLevel::PARTITION_MOVES;
        let room = if may_move { MOVES_MAX - catalog.moves().len() } else { 0 };
        let row = |Proposed { topic, partition, target, motive }| {
            let from = place(topic, partition)?.group;
            Some((topic, partition, Listed::Proposed { from, to: target, motive }))
        };
        let staying = catalog.topics().filter(|_| may_move).flat_map(|topic| {
            (0..).zip(&topic.partitions).filter_map(move |(number, placement)| {
                Some((topic, number, Listed::Stays(catalog.stay_of(topic, placement)?)))
            })
        });
        let planned = catalog.spreading(room, self.config.shards).into_iter().filter_map(row);
        planned.chain(staying.take(MOVES_MAX)).collect()
    }

    /// A listed partition as Kafka describes it: the brokers of both groups, the target's first.
    fn describe_move(&self, number: i32, listed: Listed) -> OngoingPartitionReassignment {
        let mut described = OngoingPartitionReassignment::default().with_partition_index(number);
        if let Listed::Moving { from, to, .. } | Listed::Proposed { from, to, .. } = listed {
            let brokers = |group: RaftGroupId| {
                Vec::from_iter(self.cluster.replicas(group).into_iter().map(BrokerId))
            };
            let without = |all: &[BrokerId], others: &[BrokerId]| {
                Vec::from_iter(all.iter().copied().filter(|broker| !others.contains(broker)))
            };
            let (old, new) = (brokers(from), brokers(to));
            described.adding_replicas = without(&new, &old);
            described.removing_replicas = without(&old, &new);
            described.replicas = [new, described.removing_replicas.clone()].concat();
        }
        listed.tag(described)
    }

    /// Handles an AlterPartitionReassignments request. It is answered once the moves have begun.
    pub(crate) fn reassign(
        &mut self,
        ticket: Ticket,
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
        self.run(ticket, deadline, Response::Reassign(response), commands, false);
    }

    /// The change that one partition of a request asks for. `None` if it has those replicas.
    fn change_for(
        &self,
        topic: &str,
        asked: &ReassignablePartition,
        request: &AlterPartitionReassignmentsRequest,
    ) -> Result<Option<MoveChange>, Refusal> {
        let (catalog, partition) = (&self.control.catalog, asked.partition_index);
        let found = catalog
            .topic(topic.as_bytes())
            .and_then(|topic| Some((topic.id, place(topic, partition)?)));
        let (id, placement) = found.ok_or_else(|| {
            let why = format!("There is no partition {partition} of topic {topic}.");
            (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why)
        })?;
        let moving = catalog.move_from(placement.key);
        let Some(replicas) = &asked.replicas else {
            let none = (ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, "It isn't moving.".to_owned());
            let copy = moving.ok_or(none)?.copy;
            return Ok(Some(MoveChange::Cancel { copy, why: Cancellation::Asked }));
        };
        let present = self.cluster.replicas(placement.group);
        let goal = Goal::of(asked);
        let target = match goal {
            Some(Goal::Group(group) | Goal::Planned(group)) => Target::Group(group),
            Some(Goal::Unpinned) => Target::Group(catalog.destination(&placement)),
            Some(Goal::Replicas(copies)) => Target::Copies { copies, down: self.cluster.down() },
            None if replicas.iter().map(|broker| broker.0).eq(present.iter().copied()) => {
                match (moving, catalog.cancellation(placement.first_key)) {
                    (None, None) => return Ok(None),
                    _ => Target::Group(placement.group),
                }
            }
            None if replicas.len() != present.len() && !request.allow_replication_factor_change => {
                let (now, then) = (present.len(), replicas.len());
                let why = format!("The replication factor would change from {now} to {then}.");
                return Err((ErrorCode::INVALID_REPLICATION_FACTOR, why));
            }
            None => self.target_of(replicas)?,
        };
        let pins = matches!(goal, None | Some(Goal::Group(_)));
        Ok(Some(MoveChange::Begin { id, partition, target, pins }))
    }

    /// The nodes of these brokers, with the shard of the first. The catalog checks them.
    pub(super) fn target_of(&self, brokers: &[BrokerId]) -> Result<Target, Refusal> {
        if let Some(group) = self.group_of_single_node(brokers) {
            return Ok(Target::Group(group));
        }
        let places: Option<Vec<_>> = brokers.iter().map(|id| node_and_shard_of(id.0)).collect();
        match places.as_deref() {
            Some(all @ &[(_, shard), ..]) => {
                Ok(Target::Nodes { nodes: all.iter().map(|(node, _)| *node).collect(), shard })
            }
            _ => {
                let why = "Name at least one broker, and no negative id.".to_owned();
                Err((ErrorCode::INVALID_REPLICA_ASSIGNMENT, why))
            }
        }
    }

    /// The emptiest group on the one named broker of a single node. The catalog can't choose it,
    /// since such a node doesn't keep its shards in the layout.
    fn group_of_single_node(&self, brokers: &[BrokerId]) -> Option<RaftGroupId> {
        let catalog = &self.control.catalog;
        let ([broker], 1) = (brokers, catalog.layout().count_members()) else { return None };
        let groups = catalog.layout().group_ids();
        let on_it = groups.filter(|group| self.cluster.replicas(*group) == [broker.0]);
        on_it.min_by_key(|group| catalog.partitions_in(*group))
    }
}

fn too_many() -> Refusal {
    let why = format!("A request may name {MOVES_MAX} partitions: send the others later.");
    (ErrorCode::INVALID_REQUEST, why)
}

/// A partition of the response, counted through all its topics.
pub(super) fn partition_at(
    response: &mut AlterPartitionReassignmentsResponse,
    part: usize,
) -> &mut ReassignablePartitionResponse {
    let mut all = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
    all.nth(part).expect("each part is a partition")
}
