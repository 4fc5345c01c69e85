//! Consumer groups. This module translates between Kafka's protocol and the coordinator.
//!
//! The id of a consumer group decides which Raft group stores it. The shard that leads that Raft
//! group coordinates the consumer group. `find` tells clients which shard that is, and all other
//! shards refuse their requests. This module holds a coordinator for each Raft group that this
//! shard leads. The coordinator is created when the shard becomes the leader, and dropped when it
//! no longer is. The module also knows which requests wait for which coordinator.
//!
//! If a response depends on a record, it waits until that record is applied. The record is Durable
//! then.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::{
    DeleteGroupsResponse, LeaveGroupResponse, OffsetCommitResponse, OffsetDeleteResponse,
    OffsetFetchRequest, TxnOffsetCommitResponse,
};
use kafka_protocol::protocol::StrBytes;

use crate::coordinator::Coordinator;
use crate::coordinator::classic::{Answer, Caller, Context, Fault, GroupSettings};
use crate::coordinator::modern::{Assignor, Env, Settings};
use crate::journal::page::Page;
use crate::metadata::{Catalog, ConsumerGroupConfig};
use crate::shard::boundary::request_ids::RequestId;
use crate::shard::clients::access::rights::Rights;
use crate::shard::clients::connections::Connections;
use crate::shard::clients::random::Random;
use crate::shard::cluster::Cluster;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::retention::RETENTION_INTERVAL;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::authorized_operations::{GROUP_OPERATIONS, told_if};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::limits::{
    CONSUMER_GROUP_MEMBERS_MAX, CONSUMER_GROUP_NAME_BYTES_MAX, MemorySizes,
};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::{Now, Time};
use hutong_protocol::security::acl::ResourceKind;
use topics::Known;

mod classic;
mod consumer;
mod describe;
mod fetch;
mod find;
mod offsets;
mod retention;
mod staging;
mod topics;

/// The coordinators of a shard, and the requests that wait for them.
#[derive(Debug, Default)]
pub struct ConsumerGroups {
    /// The coordinator of each Raft group. The key is the group's id and not its index in the
    /// shard, because that changes when groups come or go.
    leading: BTreeMap<RaftGroupId, Leading>,
    waiting: BTreeMap<Caller, Waiting>,
    next_caller: u64,
    /// When committed offsets are next checked for whether they are too old.
    next_retention: Time,
}

#[derive(Debug)]
struct Leading {
    term: Term,
    coordinator: Coordinator,
}

/// A request that waits for one or more coordinators.
#[derive(Debug)]
struct Waiting {
    request_id: RequestId,
    header: RequestHeader,
    reply: Reply,
    /// The Raft groups that it waits for. A group is listed once for each missing answer.
    missing: Vec<RaftGroupId>,
}

/// The response that is sent once nothing is missing.
#[derive(Debug)]
enum Reply {
    Join,
    Sync,
    Heartbeat,
    /// The errors are filled in, either for the one member that leaves or for each of them.
    Leave(LeaveGroupResponse),
    Commit(OffsetCommitResponse),
    Stage(TxnOffsetCommitResponse),
    DeleteGroups(DeleteGroupsResponse),
    DeleteOffsets(OffsetDeleteResponse),
    /// The offsets are only read when the response is sent.
    Fetch(OffsetFetchRequest),
}

/// The parts of the shard that the handlers need.
pub(crate) struct Coordination<'a, P> {
    pub now: Now,
    /// What the node was started with. A setting of the cluster overrides it.
    pub initial_rebalance_delay_ms: u32,
    pub memory: &'a MemorySizes,
    pub catalog: &'a Catalog,
    pub cluster: &'a Cluster,
    pub groups: &'a mut RaftGroups<P>,
    pub connections: &'a mut Connections<P>,
    pub random: &'a mut Random,
    pub rights: Rights<'a>,
    pub state: &'a mut ConsumerGroups,
}

impl ConsumerGroups {
    /// When a coordinator next has something to do without a request.
    pub fn next_deadline(&self) -> Option<Time> {
        let leading = self.leading.values();
        leading.filter_map(|leading| leading.coordinator.next_deadline()).min()
    }

    /// Passes the coordinators' decisions to the journals. Returns whether there were any.
    pub fn append<P: Page>(&mut self, groups: &mut RaftGroups<P>) -> bool {
        let mut any = false;
        // Most turns have no decisions, so that is asked first.
        let decided = self.leading.iter_mut().filter(|(_, it)| it.coordinator.has_decided());
        for (raft_group, leading) in decided {
            let Some(group) = groups.get_mut(*raft_group) else { continue };
            if group.log.refuses_decisions() {
                continue;
            }
            while let Some((batch, data)) = leading.coordinator.take_batch() {
                let item = ControlItem::Coordinator { data, batch: Some(batch) };
                group.log.control.push(item);
                any = true;
            }
        }
        any
    }

    /// The coordinators of this shard, each with the id of its Raft group.
    pub fn coordinators(&self) -> impl Iterator<Item = (RaftGroupId, &Coordinator)> {
        self.leading.iter().map(|(raft_group, leading)| (*raft_group, &leading.coordinator))
    }

    fn coordinator(&self, raft_group: RaftGroupId) -> Option<&Coordinator> {
        self.leading.get(&raft_group).map(|leading| &leading.coordinator)
    }
}

impl<P: Page> Coordination<'_, P> {
    /// Creates coordinators for groups that this shard leads now, and drops those of groups that it
    /// no longer leads.
    pub(crate) fn follow_leadership(&mut self) {
        let groups = &*self.groups;
        let led = |group: &RaftGroup<P>| group.log.is_serving().then(|| group.log.replica.term());
        let known = self.state.leading.iter();
        let over = known.filter(|(raft_group, known)| {
            groups.get(**raft_group).and_then(led) != Some(known.term)
        });
        for raft_group in over.map(|(raft_group, _)| *raft_group).collect::<Vec<RaftGroupId>>() {
            self.state.leading.remove(&raft_group);
            self.resign(raft_group);
        }
        for group in self.groups.iter() {
            let Some(term) = led(group).filter(|_| !self.state.leading.contains_key(&group.log.id))
            else {
                continue;
            };
            let settings = modern_settings(&self.catalog.broker_config().consumer_groups);
            let topics = &Known(self.catalog, self.rights);
            let env = Env { now: self.now.time, topics, settings: &settings };
            let coordinator = Coordinator::recover(&group.log.consumer_groups, &env);
            self.state.leading.insert(group.log.id, Leading { term, coordinator });
            // Otherwise offsets would never expire while leaders change between the checks.
            let soon = self.now.time + RETENTION_INTERVAL;
            self.state.next_retention = self.state.next_retention.min(soon);
        }
    }

    /// Cleans up after this shard has stopped leading a group. Nobody here knows what will become
    /// of the pending requests, so their clients must ask the new leader. Decisions that aren't in
    /// the journal yet are dropped, because only the new leader decides now.
    fn resign(&mut self, raft_group: RaftGroupId) {
        if let Some(group) = self.groups.get_mut(raft_group) {
            group.log.control.retain(|item| !matches!(item, ControlItem::Coordinator { .. }));
        }
        let waits = |waiting: &Waiting| waiting.missing.contains(&raft_group);
        let callers: Vec<Caller> = self
            .state
            .waiting
            .iter()
            .filter(|(_, w)| waits(w))
            .map(|(caller, _)| *caller)
            .collect();
        for caller in callers {
            let Some(waiting) = self.state.waiting.remove(&caller) else { continue };
            self.refuse(waiting, ErrorCode::NOT_COORDINATOR);
        }
    }

    /// The Raft group that stores a consumer group, if this shard coordinates it. Every request
    /// finds its group this way, so its right on the group is checked here.
    fn route(&self, id: &str) -> Result<RaftGroupId, ErrorCode> {
        self.rights.group(id)?;
        if id.len() > CONSUMER_GROUP_NAME_BYTES_MAX {
            return Err(ErrorCode::INVALID_GROUP_ID);
        }
        let raft_group = self.catalog.coordinator_of(id);
        match self.state.coordinator(raft_group) {
            Some(_) => Ok(raft_group),
            None if self.groups.get(raft_group).is_some_and(|group| self.is_loading(group)) => {
                Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
            }
            None => Err(ErrorCode::NOT_COORDINATOR),
        }
    }

    /// Like `route`, for requests that must be recorded. They are refused on a full disk, because
    /// the remaining space is kept for entries that free space. Kafka does the same if it can't
    /// write: the error makes clients look for another coordinator, and another node may soon be
    /// one.
    fn route_recorded(&self, id: &str) -> Result<RaftGroupId, ErrorCode> {
        let raft_group = self.route(id)?;
        match group_of(self.groups, raft_group).log.refuses_records(0) {
            true => Err(ErrorCode::NOT_COORDINATOR),
            false => Ok(raft_group),
        }
    }

    /// Whether this shard leads the group but hasn't created its coordinator yet.
    fn is_loading(&self, group: &RaftGroup<P>) -> bool {
        self.state.coordinator(group.log.id).is_none() && group.log.replica.is_leader()
    }

    /// Like `route`, for requests that need a group id. All requests of members do.
    fn route_named(&self, id: &str) -> Result<RaftGroupId, ErrorCode> {
        if id.is_empty() { Err(ErrorCode::INVALID_GROUP_ID) } else { self.route(id) }
    }

    /// What the client may do with a consumer group, if it has asked for that.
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
        let settings = group_settings(config, self.initial_rebalance_delay_ms, self.memory);
        let modern = modern_settings(config);
        let topics = &Known(self.catalog, self.rights);
        let env = Env { now: self.now.time, topics, settings: &modern };
        let store = &group_of(self.groups, raft_group).log.consumer_groups;
        let leading = self.state.leading.get_mut(&raft_group).expect("route has found it");
        let held_bytes = leading.coordinator.held_bytes();
        let context = Context { now: self.now, settings: &settings, store, held_bytes };
        let decided = decide(&mut leading.coordinator, context, &env);
        let answers = leading.coordinator.take_answers();
        for (caller, answer) in answers {
            self.answered(raft_group, caller, answer);
        }
        decided
    }

    /// Lets a request wait for the coordinators of these groups.
    fn wait(
        &mut self,
        request_id: RequestId,
        header: RequestHeader,
        reply: Reply,
        missing: Vec<RaftGroupId>,
    ) -> Caller {
        let caller = Caller(self.state.next_caller);
        self.state.next_caller += 1;
        self.state.waiting.insert(caller, Waiting { request_id, header, reply, missing });
        caller
    }

    /// Notes that a batch of a coordinator's records has been applied.
    pub fn applied(&mut self, raft_group: RaftGroupId, batch: u64) {
        if self.state.coordinator(raft_group).is_some() {
            self.with(raft_group, |coordinator, context| coordinator.applied(context, batch));
        }
    }

    /// Lets the coordinators do what is due.
    pub fn expire(&mut self) {
        let is_due = |at: Option<Time>| at.is_some_and(|at| at <= self.now.time);
        let due = self.state.coordinators().filter(|(_, known)| is_due(known.next_deadline()));
        for raft_group in due.map(|(raft_group, _)| raft_group).collect::<Vec<RaftGroupId>>() {
            self.with_env(raft_group, Coordinator::expire);
        }
    }

    fn answered(&mut self, raft_group: RaftGroupId, caller: Caller, answer: Answer) {
        let Some(waiting) = self.state.waiting.get_mut(&caller) else { return };
        if let Some(at) = waiting.missing.iter().position(|missing| *missing == raft_group) {
            waiting.missing.swap_remove(at);
        }
        if !waiting.missing.is_empty() {
            return;
        }
        let Some(waiting) = self.state.waiting.remove(&caller) else { return };
        let Waiting { request_id, header, reply, .. } = waiting;
        match (reply, answer) {
            (Reply::Join, Answer::Join(joined)) => {
                let response = classic::join_response(header.api_version, joined);
                self.connections.respond(request_id, &header, &response);
            }
            (Reply::Sync, Answer::Sync(synced)) => {
                self.connections.respond(request_id, &header, &classic::sync_response(synced));
            }
            (Reply::Heartbeat, Answer::Heartbeat(beaten)) => {
                self.connections.respond(request_id, &header, &consumer::response(beaten));
            }
            (Reply::Leave(response), Answer::Left(left)) => {
                let response = classic::left_response(header.api_version, response, &left);
                self.connections.respond(request_id, &header, &response);
            }
            (Reply::Commit(response), Answer::Done) => {
                self.connections.respond(request_id, &header, &response);
            }
            (Reply::Stage(response), Answer::Done) => {
                self.connections.respond(request_id, &header, &response);
            }
            (Reply::DeleteGroups(response), Answer::Done) => {
                self.connections.respond(request_id, &header, &response);
            }
            (Reply::DeleteOffsets(response), Answer::Done) => {
                self.connections.respond(request_id, &header, &response);
            }
            (Reply::Fetch(request), Answer::Done) => {
                self.answer_fetch(request_id, header, &request)
            }
            (reply, answer) => panic!("{answer:?} is no answer for {reply:?}"),
        }
    }

    /// Answers a request whose coordinator no longer exists.
    fn refuse(&mut self, waiting: Waiting, code: ErrorCode) {
        let Waiting { request_id, header, reply, .. } = waiting;
        match reply {
            Reply::Join => {
                let response = classic::join_refused(header.api_version, code, StrBytes::default());
                self.connections.respond(request_id, &header, &response);
            }
            Reply::Sync => {
                self.connections.respond(request_id, &header, &classic::sync_refused(code));
            }
            Reply::Heartbeat => {
                self.connections.respond(request_id, &header, &consumer::refused(code, None));
            }
            Reply::Leave(_) => {
                let response = LeaveGroupResponse::default().with_error_code(code.code());
                self.connections.respond(request_id, &header, &response);
            }
            Reply::Commit(mut response) => {
                for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions)
                {
                    partition.error_code = code.code();
                }
                self.connections.respond(request_id, &header, &response);
            }
            Reply::Stage(response) => {
                let response = staging::refused(header.api_version, response, code);
                self.connections.respond(request_id, &header, &response);
            }
            Reply::DeleteGroups(mut response) => {
                for result in response.results.iter_mut().filter(|result| result.error_code == 0) {
                    result.error_code = code.code();
                }
                self.connections.respond(request_id, &header, &response);
            }
            Reply::DeleteOffsets(_) => {
                let response = OffsetDeleteResponse::default().with_error_code(code.code());
                self.connections.respond(request_id, &header, &response);
            }
            // The response has the groups that this shard still coordinates, and an error for the
            // others.
            Reply::Fetch(request) => self.answer_fetch(request_id, header, &request),
        }
    }
}

fn group_of<P: Page>(groups: &RaftGroups<P>, raft_group: RaftGroupId) -> &RaftGroup<P> {
    groups.get(raft_group).expect("coordinators go with their groups")
}

fn group_settings(
    config: &ConsumerGroupConfig,
    delay_ms: u32,
    memory: &MemorySizes,
) -> GroupSettings {
    let millis = |ms: i64| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
    GroupSettings {
        initial_rebalance_delay: millis(
            config.initial_rebalance_delay_ms.unwrap_or(delay_ms.into()),
        ),
        session_timeout_min: millis(config.session_timeout_ms_min),
        session_timeout_max: millis(config.session_timeout_ms_max),
        members_max: usize::try_from(config.members_max)
            .unwrap_or(0)
            .min(CONSUMER_GROUP_MEMBERS_MAX),
        held_bytes_max: memory.consumer_groups,
        staged_bytes_max: memory.staged_offsets,
    }
}

fn modern_settings(config: &ConsumerGroupConfig) -> Settings {
    let millis = |ms: i64| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
    let allows = |way: &str| [way, "bidirectional"].contains(&config.consumer_migration);
    Settings {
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

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
