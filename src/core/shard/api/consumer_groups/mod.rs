//! Consumer groups. This module translates between Kafka's protocol and the coordinator.
//!
//! The id of a consumer group decides which Raft group stores it. The shard that leads that Raft
//! group coordinates the consumer group. `find` tells clients which shard that is, and all other
//! shards refuse their requests. Each Raft group's coordinator is a field of its `Log`.
//!
//! If a response depends on a record in the journal, it waits until that record is applied. By then
//! the record is durable.
//!
//! - `classic`, `consumer`: the requests of members, in the two protocols
//! - `describe`: the requests that describe, list and delete groups
//! - `offsets`, `staging`, `fetch`: commit offsets, with or without a transaction, and return them
//! - `new_partitions`, `log_starts`: a group begins an added partition at its first record
//! - `restored`: what groups do when a topic comes back from the trash
//! - `retention`, `eviction`: delete offsets that have expired, and idle groups when room runs out
//! - `audit`: the lines of the audit log for deleted groups, and for reset or deleted offsets
//! - `topics`: the part of the catalog that the coordinator sees

use std::collections::{BTreeMap, VecDeque};

use kafka_protocol::messages::{
    DeleteGroupsResponse, GroupId, LeaveGroupResponse, OffsetCommitResponse, OffsetDeleteResponse,
    OffsetFetchRequest, TxnOffsetCommitResponse,
};
use kafka_protocol::protocol::StrBytes;

use crate::coordinator::Coordinator;
use crate::coordinator::classic::{Answer, Caller, Context, Fault, GroupSettings};
use crate::coordinator::modern::{Assignor, Env, ModernSettings};
use crate::coordinator::record::millis;
use crate::metadata::{Catalog, ConsumerGroupConfig};
use crate::shard::api::random::Random;
use crate::shard::api::shares::is_share_group;
use crate::shard::api::waitlist::{WaitingRequest, Waitlist};
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::clients::access::rights::Rights;
use crate::shard::clients::connections::Connections;
use crate::shard::cluster::view::ClusterView;
use crate::shard::log::Log;
use crate::shard::log::read_barrier::ReadBarrier;
use crate::shard::log::state_budget::BudgetUser;
use crate::shard::peers::Peers;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::authorized_operations::{GROUP_OPERATIONS, told_if};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::text;
use hutong_protocol::limits::{
    CONSUMER_GROUP_MEMBERS_MAX, CONSUMER_GROUP_NAME_BYTES_MAX, RETENTION_INTERVAL,
};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::{Now, Time};
use hutong_protocol::security::acl::ResourceKind;
use hutong_protocol::security::audit::AuditEvent;
use topics::KnownTopics;

mod audit;
mod classic;
mod consumer;
mod describe;
mod eviction;
mod fetch;
mod find;
mod log_starts;
mod new_partitions;
mod offsets;
mod restored;
mod retention;
mod staging;
mod topics;

pub(crate) use new_partitions::{assigned_partitions, new_partitions};

/// The requests that wait for a shard's coordinators.
#[derive(Debug, Default)]
pub struct ConsumerGroups {
    pub(crate) waitlist: Waitlist<Reply>,
    /// When committed offsets are next checked for expiry.
    next_retention: Time,
    /// The consumer group with which the running check for expired offsets goes on.
    retention: Option<retention::ExpiryCursor>,
    /// The OffsetFetch requests that wait for the leaders of new partitions.
    questions: BTreeMap<u64, log_starts::WaitingOffsetFetch>,
    guesses: log_starts::Guesses,
    audited: audit::Audited,
}

/// The kind of response that a waiting request gets once all its coordinators have answered.
#[derive(Debug)]
pub(crate) enum Reply {
    Join,
    Sync(GroupId),
    Heartbeat(GroupId),
    /// A LeaveGroup response whose error codes are filled in later: one for the whole request in
    /// old versions, and one for each member in newer ones.
    Leave(LeaveGroupResponse),
    Commit(OffsetCommitResponse),
    Stage(TxnOffsetCommitResponse),
    DeleteGroups(DeleteGroupsResponse),
    DeleteOffsets(OffsetDeleteResponse),
    /// An OffsetFetch request. Its offsets are only read when the response is sent.
    Fetch(OffsetFetchRequest),
}

/// The parts of the shard that the handlers need.
pub(crate) struct Coordination<'a> {
    pub now: Now,
    pub config: &'a ShardConfig,
    pub catalog: &'a Catalog,
    pub cluster: &'a ClusterView,
    pub(crate) read_barrier: &'a ReadBarrier,
    pub groups: &'a mut RaftGroups,
    pub connections: &'a mut Connections,
    pub random: &'a mut Random,
    pub rights: Rights<'a>,
    pub peers: &'a mut Peers,
    pub outputs: &'a mut VecDeque<Output>,
    /// A template for audit events that names the client of the present request. `None` if changes
    /// aren't audited.
    pub author: Option<&'a AuditEvent>,
    pub state: &'a mut ConsumerGroups,
}

impl ConsumerGroups {
    /// The earliest time at which a timer of the coordinators is due.
    pub(crate) fn next_deadline(&self, groups: &RaftGroups) -> Option<Time> {
        let own = groups.coordinators().filter_map(|(_, coordinator)| coordinator.next_deadline());
        let questions = self.questions.values().map(|question| question.ask_at);
        own.chain(questions).chain(self.guesses.next_deadline()).min()
    }
}

/// Passes the coordinators' decisions to the journals. Returns whether there were any.
pub(crate) fn append(groups: &mut RaftGroups) -> bool {
    let mut any = false;
    for log in groups.active().map(|group| &mut group.log) {
        // In most turns a coordinator has nothing to append, so that is checked first.
        let is_drained =
            log.leaders.consumer_groups.leader.as_ref().is_none_or(|leader| leader.is_drained());
        any |= !is_drained && !log.refuses_decisions() && log.take_decisions::<Coordinator>();
    }
    any
}

impl Coordination<'_> {
    /// Creates a coordinator for each Raft group that this shard leads now, and drops those of the
    /// Raft groups that it no longer leads.
    pub(crate) fn follow_leadership(&mut self) {
        for log in self.groups.active().map(|group| &mut group.log) {
            let has_gone = log.lead(|log, _| {
                // A new coordinator checks its offsets soon. Otherwise they would never expire if
                // leaders kept changing between the checks.
                let soon = self.now.time + RETENTION_INTERVAL;
                self.state.next_retention = self.state.next_retention.min(soon);
                let settings = modern_settings(&self.catalog.broker_config().consumer_groups);
                let topics = &KnownTopics { catalog: self.catalog, rights: self.rights };
                let env = Env { now: self.now.time, topics, settings: &settings };
                let of = |id: &str| modern_settings(&self.catalog.consumer_group_config(id));
                Coordinator::recover(&log.stores.consumer_groups, &env, of)
            });
            if has_gone {
                self.state.waitlist.on_leader_gone(log.id);
            }
        }
        for waiting in self.state.waitlist.take_orphans() {
            self.refuse(waiting, ErrorCode::NOT_COORDINATOR);
        }
    }

    fn coordinator(&self, raft_group: RaftGroupId) -> Option<&Coordinator> {
        self.groups.get(raft_group)?.log.leaders.consumer_groups.leader.as_deref()
    }

    /// The Raft group that stores a consumer group, if this shard coordinates it. Every request
    /// finds its group this way, so its right on the group is checked here.
    fn route(&self, id: &str) -> Result<RaftGroupId, ErrorCode> {
        self.rights.group(id)?;
        if id.len() > CONSUMER_GROUP_NAME_BYTES_MAX {
            return Err(ErrorCode::INVALID_GROUP_ID);
        }
        let raft_group = self.catalog.coordinator_of(id);
        match self.coordinator(raft_group) {
            Some(_) => Ok(raft_group),
            None if self.groups.get(raft_group).is_some_and(|group| self.is_loading(group)) => {
                Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
            }
            None => Err(ErrorCode::NOT_COORDINATOR),
        }
    }

    /// Like `route`, for requests that must write to the journal. They are refused on a full disk,
    /// because the remaining space is kept for entries that free space. Kafka does the same if it
    /// can't write: the error makes clients look for the coordinator again, and another node may
    /// soon have taken over. The id of a share group is refused, too.
    fn route_recorded(&self, id: &str) -> Result<RaftGroupId, ErrorCode> {
        let raft_group = self.route(id)?;
        let log = &group_of(self.groups, raft_group).log;
        match log.refuses_records(0) {
            _ if is_share_group(self.catalog, log, id) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            true => Err(ErrorCode::NOT_COORDINATOR),
            false => Ok(raft_group),
        }
    }

    /// Whether this shard leads the Raft group but hasn't created its coordinator yet.
    fn is_loading(&self, group: &RaftGroup) -> bool {
        self.coordinator(group.log.id).is_none() && group.log.replica.is_leader()
    }

    /// Like `route`, but also refuses an empty group id. All requests of members need an id.
    fn route_named(&self, id: &str) -> Result<RaftGroupId, ErrorCode> {
        if id.is_empty() { Err(ErrorCode::INVALID_GROUP_ID) } else { self.route(id) }
    }

    /// The operations that the client may do on a consumer group, if it has `asked` for them.
    fn operations_on(&self, id: &str, asked: bool) -> i32 {
        told_if(asked, self.rights.authorized(GROUP_OPERATIONS, ResourceKind::Group, id))
    }

    /// Lets a coordinator decide something, and sends the responses that result from it.
    fn with<T>(
        &mut self,
        raft_group: RaftGroupId,
        decide: impl FnOnce(&mut Coordinator, Context<'_>) -> T,
    ) -> T {
        self.with_env(raft_group, |coordinator, context, _| decide(coordinator, context))
    }

    /// Like `with`, for decisions that depend on topics.
    fn with_env<T>(
        &mut self,
        raft_group: RaftGroupId,
        decide: impl FnOnce(&mut Coordinator, Context<'_>, &Env<'_>) -> T,
    ) -> T {
        let config = &self.catalog.broker_config().consumer_groups;
        let modern = modern_settings(config);
        let topics = &KnownTopics { catalog: self.catalog, rights: self.rights };
        let env = Env { now: self.now.time, topics, settings: &modern };
        let log = &mut self.groups.get_mut(raft_group).expect("route has found it").log;
        let settings = group_settings(config, self.config.initial_rebalance_delay_ms, log);
        let coordinator = log.leaders.consumer_groups.leader.as_mut().expect("route has found it");
        let store = &log.stores.consumer_groups;
        coordinator.is_too_large =
            store.bytes() > eviction::bytes_crowded(&log.memory, settings.stored_bytes_max);
        let held_bytes = coordinator.held_bytes();
        let context = Context { now: self.now, settings: &settings, store, held_bytes };
        let decided = decide(coordinator, context, &env);
        for (caller, answer) in coordinator.take_answers() {
            self.answered(raft_group, caller, answer);
        }
        decided
    }

    /// Lets a request wait for the answers of the coordinators of the `missing` Raft groups.
    fn wait(
        &mut self,
        request_context: RequestContext,
        reply: Reply,
        missing: Vec<RaftGroupId>,
    ) -> Caller {
        self.state.waitlist.add(WaitingRequest {
            request_context,
            reply,
            missing,
            until: Time::NEVER,
        })
    }

    /// Notes that a batch of a coordinator's records has been applied.
    pub fn applied(&mut self, raft_group: RaftGroupId, batch: u64) {
        if self.coordinator(raft_group).is_some() {
            self.with(raft_group, |coordinator, context| coordinator.applied(context, batch));
        }
    }

    /// Handles the coordinators' timers that are due, and does their periodic maintenance.
    pub fn expire(&mut self) {
        let is_due = |at: Option<Time>| at.is_some_and(|at| at <= self.now.time);
        let due = self.groups.coordinators().filter(|(_, coordinator)| {
            is_due(coordinator.next_deadline()) || coordinator.has_emptied_groups()
        });
        for raft_group in due.map(|(group, _)| group.log.id).collect::<Vec<RaftGroupId>>() {
            self.with_env(raft_group, Coordinator::expire);
            self.renew_emptied(raft_group);
        }
        if !self.state.questions.is_empty() {
            self.repeat_questions();
        }
        if self.state.guesses.next_deadline().is_some_and(|at| at <= self.now.time) {
            self.announce_guesses();
        }
        self.poll_stores();
    }

    /// Does the maintenance of stored consumer groups that can't wait for the next check for
    /// expired offsets. A new coordinator records which topics they read, and one that lacks room
    /// evicts idle groups.
    fn poll_stores(&mut self) {
        let work = self.groups.coordinators().filter_map(|(group, coordinator)| {
            let is_new = !coordinator.has_found_topics;
            let is_crowded = group.log.stores.consumer_groups.len() >= eviction::GROUPS_CROWDED;
            let may_evict = (is_crowded || coordinator.is_too_large)
                && coordinator.evicts_from <= self.now.time;
            let has_work = (is_new || may_evict) && !group.log.refuses_records(0);
            has_work.then_some((group.log.id, is_new))
        });
        for (raft_group, is_new) in Vec::from_iter(work) {
            if is_new {
                self.find_topics(raft_group);
                self.inherit_guesses(raft_group);
            } else {
                self.evict(raft_group);
            }
        }
    }

    fn answered(&mut self, raft_group: RaftGroupId, caller: Caller, answer: Answer) {
        let waiting = self.state.waitlist.answered(raft_group, caller);
        if waiting.is_none_or(|waiting| !waiting.missing.is_empty()) {
            return;
        }
        let Some(waiting) = self.state.waitlist.requests.remove(&caller) else { return };
        let WaitingRequest { request_context, reply, .. } = waiting;
        self.outputs.extend(self.state.audited.take(request_context, None));
        self.note_assignment(raft_group, &reply, &answer);
        let version = request_context.version();
        let clients = &mut *self.connections;
        match (reply, answer) {
            (Reply::Join, Answer::Join(joined)) => {
                clients.respond(request_context, &classic::join_response(version, joined))
            }
            (Reply::Sync(_), Answer::Sync(synced)) => {
                clients.respond(request_context, &classic::sync_response(synced))
            }
            (Reply::Heartbeat(_), Answer::Heartbeat(beaten)) => {
                clients.respond(request_context, &consumer::response(beaten))
            }
            (Reply::Leave(response), Answer::Left(left)) => {
                clients.respond(request_context, &classic::left_response(version, response, &left))
            }
            (Reply::Commit(response), Answer::Done) => clients.respond(request_context, &response),
            (Reply::Stage(response), Answer::Done) => clients.respond(request_context, &response),
            (Reply::DeleteGroups(response), Answer::Done) => {
                clients.respond(request_context, &response)
            }
            (Reply::DeleteOffsets(response), Answer::Done) => {
                clients.respond(request_context, &response)
            }
            (Reply::Fetch(request), Answer::Done) => self.answer_fetch(request_context, request),
            (reply, answer) => panic!("{answer:?} is no answer for {reply:?}"),
        }
    }

    /// Answers a request whose coordinator no longer exists.
    fn refuse(&mut self, waiting: WaitingRequest<Reply>, code: ErrorCode) {
        let WaitingRequest { request_context, reply, .. } = waiting;
        self.outputs.extend(self.state.audited.take(request_context, Some(code)));
        match reply {
            Reply::Join => {
                let response =
                    classic::join_refused(request_context.version(), code, StrBytes::default());
                self.connections.respond(request_context, &response);
            }
            Reply::Sync(_) => {
                self.connections.respond(request_context, &classic::sync_refused(code))
            }
            Reply::Heartbeat(_) => {
                self.connections.respond(request_context, &consumer::refused(code, None))
            }
            Reply::Leave(_) => {
                let response = LeaveGroupResponse::default().with_error_code(code.code());
                self.connections.respond(request_context, &response);
            }
            Reply::Commit(mut response) => {
                for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions)
                {
                    partition.error_code = code.code();
                }
                self.connections.respond(request_context, &response);
            }
            Reply::Stage(response) => {
                let response = staging::refused(request_context.version(), response, code);
                self.connections.respond(request_context, &response);
            }
            Reply::DeleteGroups(mut response) => {
                for result in response.results.iter_mut().filter(|result| result.error_code == 0) {
                    result.error_code = code.code();
                }
                self.connections.respond(request_context, &response);
            }
            Reply::DeleteOffsets(_) => {
                let response = OffsetDeleteResponse::default().with_error_code(code.code());
                self.connections.respond(request_context, &response);
            }
            // The response has the groups that this shard still coordinates, and an error for the
            // others.
            Reply::Fetch(request) => self.answer_fetch(request_context, request),
        }
    }
}

fn group_of(groups: &RaftGroups, raft_group: RaftGroupId) -> &RaftGroup {
    groups.get(raft_group).expect("coordinators go with their groups")
}

fn group_settings(config: &ConsumerGroupConfig, delay_ms: u32, log: &Log) -> GroupSettings {
    let room = log.state_room();
    GroupSettings {
        initial_rebalance_delay: millis(
            config.initial_rebalance_delay_ms.unwrap_or(delay_ms.into()),
        ),
        session_timeout_min: millis(config.session_timeout_ms_min),
        session_timeout_max: millis(config.session_timeout_ms_max),
        members_max: usize::try_from(config.members_max)
            .unwrap_or(0)
            .min(CONSUMER_GROUP_MEMBERS_MAX),
        held_bytes_max: room.max(BudgetUser::Members).min(log.memory.consumer_groups),
        staged_bytes_max: room.max(BudgetUser::StagedOffsets).min(log.memory.staged_offsets),
        stored_bytes_max: room.max(BudgetUser::Offsets),
    }
}

fn modern_settings(config: &ConsumerGroupConfig) -> ModernSettings {
    let allows = |way: &str| [way, "bidirectional"].contains(&config.consumer_migration);
    ModernSettings {
        session_timeout: millis(config.consumer_session_timeout_ms),
        heartbeat_interval: millis(config.consumer_heartbeat_interval_ms),
        max_size: usize::try_from(config.consumer_members_max).unwrap_or(0),
        assignors: match config.consumer_assignors {
            "range" => &[Assignor::Range],
            "uniform" => &[Assignor::Uniform],
            "range,uniform" => &[Assignor::Range, Assignor::Uniform],
            _ => &Assignor::ALL,
        },
        upgrades: allows("upgrade"),
        downgrades: allows("downgrade"),
    }
}

/// Kafka's error code for an error of the coordinator.
fn code_of(fault: Fault) -> ErrorCode {
    match fault {
        Fault::UnknownMember => ErrorCode::UNKNOWN_MEMBER_ID,
        Fault::IllegalGeneration => ErrorCode::ILLEGAL_GENERATION,
        Fault::RebalanceInProgress => ErrorCode::REBALANCE_IN_PROGRESS,
        Fault::InconsistentProtocol => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        Fault::FencedInstance => ErrorCode::FENCED_INSTANCE_ID,
        Fault::MemberIdRequired => ErrorCode::MEMBER_ID_REQUIRED,
        Fault::InvalidSessionTimeout => ErrorCode::INVALID_SESSION_TIMEOUT,
        Fault::GroupFull => ErrorCode::GROUP_MAX_SIZE_REACHED,
        Fault::TooManyGroups => ErrorCode::POLICY_VIOLATION,
        Fault::NoSuchGroup => ErrorCode::GROUP_ID_NOT_FOUND,
        Fault::NotEmpty => ErrorCode::NON_EMPTY_GROUP,
        Fault::AssignmentTooLarge => ErrorCode::UNKNOWN_SERVER_ERROR,
        Fault::StaleEpoch => ErrorCode::STALE_MEMBER_EPOCH,
        Fault::Loading => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        Fault::UnsupportedVersion => ErrorCode::UNSUPPORTED_VERSION,
        Fault::Invalid => ErrorCode::INVALID_REQUEST,
    }
}

fn code_of_result(result: Result<(), Fault>) -> ErrorCode {
    result.err().map_or(ErrorCode::NONE, code_of)
}
