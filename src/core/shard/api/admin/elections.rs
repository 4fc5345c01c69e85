//! The request ElectLeaders. The leaders of Raft groups hand over to the preferred nodes by
//! themselves, so the request only waits until they have.

use std::collections::BTreeSet;

use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use crate::shard::api::admin::{Admin, Response, text};
use crate::shard::api::fetch::place;
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::RaftGroupId;

/// Kafka's number for an election that may lose records.
const UNCLEAN: i8 = 1;
/// The longest time that an ElectLeaders request waits. A preferred node that has just returned
/// leads again well within this time.
const WAIT_MS_MAX: i32 = 15_000;

const NOT_ABLE: &str = "The preferred node is down, lacks records, or has a full or slow disk. It \
    takes over by itself when it can: 'hutong cluster status' shows how it is.";
const NEVER_UNCLEAN: &str = "No election may lose records here: start a majority of the replicas, \
    or go on with one node by 'hutong cluster recover'.";

/// The Raft groups for whose preferred leaders a request waits. `partitions` has the waiting
/// entries of its response: the topic's index, the partition's index, and the Raft group.
#[derive(Debug, Default)]
pub(super) struct Election {
    groups: BTreeSet<RaftGroupId>,
    partitions: Vec<(usize, usize, RaftGroupId)>,
}

impl Admin<'_> {
    /// Handles an ElectLeaders request.
    pub(crate) fn elect_leaders(
        &mut self,
        request_context: RequestContext,
        request: &ElectLeadersRequest,
    ) {
        let catalog = &self.control.catalog;
        let denied = self.rights().cluster().err();
        let asked: Vec<(TopicName, Vec<i32>)> = match &request.topic_partitions {
            Some(named) => {
                named.iter().map(|topic| (topic.topic.clone(), topic.partitions.clone())).collect()
            }
            None if denied.is_some() => Vec::new(),
            // As in Kafka, a request for all partitions leaves out those that need no election.
            None => Vec::from_iter(catalog.live_topics().map(|topic| {
                let all = (0..).zip(&topic.partitions);
                let needed =
                    all.filter(|(_, placement)| self.needs_election(placement.group, request));
                (TopicName(text(&topic.name)), needed.map(|(number, _)| number).collect())
            })),
        };
        let mut election = Election::default();
        let mut topics = Vec::new();
        for (name, numbers) in asked.into_iter().filter(|(_, numbers)| !numbers.is_empty()) {
            let topic = catalog.topic(name.as_bytes());
            let mut results = Vec::new();
            for number in numbers {
                let group =
                    topic.and_then(|topic| place(topic, number)).map(|placement| placement.group);
                let (code, why) = match (denied, group) {
                    (Some(code), _) => (code, None),
                    (_, None) => (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None),
                    (_, Some(group)) if !self.needs_election(group, request) => {
                        (ErrorCode::ELECTION_NOT_NEEDED, None)
                    }
                    _ if request.election_type == UNCLEAN => {
                        (ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, Some(NEVER_UNCLEAN))
                    }
                    (_, Some(group)) => {
                        let preferred = self.cluster.holders(group).first();
                        if preferred.is_some_and(|node| self.cluster.is_up(*node)) {
                            election.groups.insert(group);
                            election.partitions.push((topics.len(), results.len(), group));
                        }
                        (ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE, Some(NOT_ABLE))
                    }
                };
                let result = PartitionResult::default().with_partition_id(number);
                let why = why.map(StrBytes::from_static_str);
                results.push(result.with_error_code(code.code()).with_error_message(why));
            }
            topics.push(
                ReplicaElectionResult::default().with_topic(name).with_partition_result(results),
            );
        }
        let code = denied.filter(|_| request_context.version() > 0).unwrap_or_default();
        let response = ElectLeadersResponse::default().with_error_code(code.code());
        let response = Response::ElectLeaders(response.with_replica_election_results(topics));
        let deadline = self.deadline_after(request.timeout_ms.min(WAIT_MS_MAX));
        let missing = election.groups.len();
        let id =
            self.requests.begin(request_context, deadline, response, missing, self.connections);
        self.requests.elections.insert(id, election);
        self.requests.answer_if_complete(id, self.connections);
    }

    fn needs_election(&self, group: RaftGroupId, request: &ElectLeadersRequest) -> bool {
        match request.election_type {
            UNCLEAN => self.cluster.leader(group).is_none(),
            _ => !self.cluster.is_led_as_preferred(group),
        }
    }

    /// Notes the Raft groups that have got their preferred leaders since the last check.
    pub(crate) fn check_elections(&mut self) {
        for (id, mut election) in std::mem::take(&mut self.requests.elections) {
            for group in
                election.groups.extract_if(.., |group| self.cluster.is_led_as_preferred(*group))
            {
                self.requests.done(id, self.connections, |response| {
                    let Response::ElectLeaders(response) = response else { return };
                    for (topic, at, _) in election.partitions.iter().filter(|(.., of)| *of == group)
                    {
                        let result =
                            &mut response.replica_election_results[*topic].partition_result[*at];
                        result.error_code = 0;
                        result.error_message = None;
                    }
                });
            }
            if self.requests.requests.contains_key(&id) {
                self.requests.elections.insert(id, election);
            }
        }
    }
}
