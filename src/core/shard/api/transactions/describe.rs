//! The requests ListTransactions, DescribeTransactions and DescribeProducers.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::list_transactions_response::TransactionState as Listed;
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest,
    DescribeTransactionsResponse, ListTransactionsRequest, ListTransactionsResponse, ProducerId,
};

use super::waiting::{Reply, WaitingCall};
use super::{Transacting, text};
use crate::coordinator::modern::pattern::{Pattern, WORK_MAX};
use crate::metadata::{Catalog, PartitionPlacement};
use crate::partition::producers::NO_MARKER;
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::clients::access::rights::Rights;
use crate::transactions::{Part, Phase, StoredId};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::PartitionKey;

/// How long a DescribeTransactions request waits for other Raft groups to list their partitions.
/// Then it leaves those out.
const DESCRIBE_WAIT_MS: u32 = 2000;

/// Kafka's names for the values of `Phase`, in their order, followed by Kafka's states that never
/// occur here.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
    "Dead",
];

/// A DescribeTransactions response that waits for the partitions of its transactions.
#[derive(Debug, Default)]
pub(crate) struct Describing {
    states: Vec<TransactionState>,
    /// The partitions of each transaction that are known so far, by producer id.
    partitions: BTreeMap<i64, Vec<PartitionKey>>,
}

impl Describing {
    pub(super) fn add(&mut self, producer_id: i64, keys: impl IntoIterator<Item = PartitionKey>) {
        self.partitions.entry(producer_id).or_default().extend(keys);
    }

    fn describe(
        &mut self,
        StoredId { state, parts }: &StoredId,
        catalog: &Catalog,
    ) -> TransactionState {
        let keys = parts.iter().filter_map(|part| match part {
            Part::Partition(key) => Some(catalog.present_key(*key)),
            Part::Offsets(_) => None,
        });
        self.add(state.producer.id, keys);
        let is_open = state.phase == Phase::Ongoing;
        TransactionState::default()
            .with_transaction_state(text(STATES[state.phase as usize]))
            .with_transaction_timeout_ms(state.timeout_ms as i32)
            .with_transaction_start_time_ms(if is_open { state.since.0 } else { -1 })
            .with_producer_id(ProducerId(state.producer.id))
            .with_producer_epoch(state.producer.epoch)
    }

    pub(super) fn response(
        mut self,
        catalog: &Catalog,
        rights: Rights<'_>,
        request_context: RequestContext,
    ) -> DescribeTransactionsResponse {
        let rights = rights.of(request_context.into());
        for state in self.states.iter_mut().filter(|state| state.error_code == 0) {
            let keys = self.partitions.remove(&state.producer_id.0).unwrap_or_default();
            let mut topics: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
            for (topic, number) in keys.into_iter().filter_map(|key| catalog.live_partition(key)) {
                topics.entry(&topic.name).or_default().insert(number);
            }
            topics.retain(|name, _| rights.sees_topic(name));
            state.topics.extend(topics.into_iter().map(|(name, numbers)| {
                let topic = TopicData::default().with_topic(text(name).into());
                topic.with_partitions(numbers.into_iter().collect())
            }));
        }
        DescribeTransactionsResponse::default().with_transaction_states(self.states)
    }
}

impl Transacting<'_> {
    /// Answers a ListTransactions request, for the coordinators that this shard leads.
    pub fn list(&mut self, request_context: RequestContext, request: &ListTransactionsRequest) {
        let mut response = ListTransactionsResponse::default();
        let unknown = request.state_filters.iter().filter(|name| !STATES.contains(&name.as_str()));
        response.unknown_state_filters = unknown.cloned().collect();
        match self.listed(request) {
            Ok(listed) => response.transaction_states = listed,
            Err(code) => response.error_code = code.code(),
        }
        self.connections.respond(request_context, &response);
    }

    fn listed(&self, request: &ListTransactionsRequest) -> Result<Vec<Listed>, ErrorCode> {
        let pattern =
            request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
        let pattern = pattern.map(Pattern::compile).transpose();
        let mut pattern = pattern.map_err(|_| ErrorCode::INVALID_REGULAR_EXPRESSION)?;
        if self.groups.iter().any(|group| group.log.replica.is_leader() && !group.log.is_serving())
        {
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        let states: BTreeSet<&str> =
            request.state_filters.iter().map(|state| state.as_str()).collect();
        let producers: BTreeSet<i64> = request.producer_id_filters.iter().map(|id| id.0).collect();
        let led = self.groups.iter().filter(|group| group.log.is_serving());
        let ids = led.flat_map(|group| group.log.stores.transactions.ids());
        let is_too_costly = |pattern: &Pattern| pattern.work() >= WORK_MAX;
        let wanted = ids.filter(|(id, StoredId { state, .. })| {
            let is_old = self.now.wallclock.0 - state.since.0 > request.duration_filter;
            (states.is_empty() || states.contains(STATES[state.phase as usize]))
                && (producers.is_empty() || producers.contains(&state.producer.id))
                && (request.duration_filter < 0 || (state.phase == Phase::Ongoing && is_old))
                && self.rights.may_describe_transaction(id)
                && pattern
                    .as_mut()
                    .is_none_or(|pattern| !is_too_costly(pattern) && pattern.matches(id))
        });
        let listed = wanted.map(|(id, StoredId { state, .. })| {
            Listed::default()
                .with_transactional_id(text(id).into())
                .with_producer_id(ProducerId(state.producer.id))
                .with_transaction_state(text(STATES[state.phase as usize]))
        });
        let listed = listed.collect();
        match pattern.as_ref().is_some_and(is_too_costly) {
            true => Err(ErrorCode::INVALID_REGULAR_EXPRESSION),
            false => Ok(listed),
        }
    }

    /// Handles a DescribeTransactions request. An id that is named twice is described once.
    pub fn describe(
        &mut self,
        request_context: RequestContext,
        request: &DescribeTransactionsRequest,
    ) {
        let mut describing = Describing::default();
        let mut missing = Vec::new();
        let caller = self.state.waitlist.next_caller();
        let mut seen = BTreeSet::new();
        for id in request.transactional_ids.iter().filter(|id| seen.insert(id.as_str())) {
            let described = self.route(id).and_then(|coordinator| {
                let group = self.groups.get_mut(coordinator).expect("it has a leader here");
                let stored = group.log.stores.transactions.id(id);
                let stored = stored.ok_or(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)?;
                let is_open = stored.state.phase == Phase::Ongoing;
                if let Some(leader) =
                    group.log.leaders.transactions.leader.as_mut().filter(|_| is_open)
                {
                    missing.extend(std::iter::repeat_n(coordinator, leader.describe(caller, id)));
                }
                Ok(describing.describe(stored, self.catalog))
            });
            let refused =
                |code: ErrorCode| TransactionState::default().with_error_code(code.code());
            let state = described.unwrap_or_else(refused);
            describing.states.push(state.with_transactional_id(id.clone()));
        }
        let reply = Reply::Describe(describing);
        let until = self.now.time.after_ms(DESCRIBE_WAIT_MS);
        self.wait_or_respond(WaitingCall { request_context, reply, missing, until });
    }

    /// Answers a DescribeProducers request. A partition that is named twice is described once.
    pub fn describe_producers(
        &mut self,
        request_context: RequestContext,
        request: &DescribeProducersRequest,
    ) {
        let mut seen: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
        let topics = request.topics.iter().map(|topic| {
            let allowed = self.rights.topic(&topic.name);
            let seen = seen.entry(topic.name.as_str()).or_default();
            let numbers = topic.partition_indexes.iter().filter(|number| seen.insert(**number));
            let partitions = numbers.map(|number| {
                let partition = PartitionResponse::default().with_partition_index(*number);
                match allowed.and_then(|()| self.producers_of(&topic.name, *number)) {
                    Ok(producers) => partition.with_active_producers(producers),
                    Err(code) => partition.with_error_code(code.code()),
                }
            });
            let response = TopicResponse::default().with_name(topic.name.clone());
            response.with_partitions(partitions.collect())
        });
        let response = DescribeProducersResponse::default().with_topics(topics.collect());
        self.connections.respond(request_context, &response);
    }

    fn producers_of(&self, topic: &str, number: i32) -> Result<Vec<ProducerState>, ErrorCode> {
        let PartitionPlacement { group, key, .. } = self.placement(topic, number)?;
        let elsewhere = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        // Followers answer as well, because `kafka-transactions.sh` asks a broker about all its
        // replicas.
        let group = self.groups.get(group).ok_or(elsewhere)?;
        let partition = group.log.partitions.by_key(key).ok_or(elsewhere)?;
        let unknown = |id| {
            ProducerState::default()
                .with_producer_id(ProducerId(id))
                .with_coordinator_epoch(NO_MARKER)
        };
        let known = partition.producers.sorted().into_iter().map(|(id, producer)| {
            let last = producer.batches.back().map_or(-1, |batch| batch.last);
            let state = unknown(id).with_coordinator_epoch(producer.coordinator_epoch);
            (id, state.with_producer_epoch(producer.epoch.into()).with_last_sequence(last))
        });
        let mut states: BTreeMap<i64, ProducerState> = known.collect();
        for (id, first) in partition.open_transactions() {
            let state = states.entry(id).or_insert_with(|| unknown(id));
            state.current_txn_start_offset = first.0;
            if let Some(opened) = group.log.stores.transactions.opened(id) {
                // `kafka-transactions.sh` finds hanging transactions by this timestamp.
                state.last_timestamp = opened.since.0;
                state.producer_epoch = opened.producer.epoch.into();
                // Checkpoints don't store the coordinator epochs of earlier markers. Tools need an
                // epoch to abort the transaction, and any value will do.
                if opened.number > 1 && state.coordinator_epoch == NO_MARKER {
                    state.coordinator_epoch = 0;
                }
            }
        }
        Ok(states.into_values().collect())
    }
}
