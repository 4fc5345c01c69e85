//! Requests about topics, settings and the cluster. This module translates between Kafka's protocol
//! and the catalog.
//!
//! Requests that only read are answered at once (`describe`). Requests that change the catalog, or
//! the start of a partition's log, are *admin requests*. They have a *part* for each topic, setting
//! or partition that they name. The response is sent when every part is done, or at the request's
//! deadline. Until then, a part's command is proposed again if the catalog's leader changes
//! (`cluster/repeats`).
//!
//! If a request names a thing twice, the response has a single error for it. Clients discard a
//! response that has two entries for one name.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kafka_protocol::messages::{
    AlterClientQuotasResponse, AlterConfigsResponse, AlterPartitionReassignmentsResponse,
    AlterShareGroupOffsetsResponse, AlterUserScramCredentialsResponse, CreateAclsResponse,
    CreatePartitionsResponse, CreateTopicsResponse, DeleteAclsResponse, DeleteRecordsResponse,
    DeleteShareGroupOffsetsResponse, DeleteTopicsResponse, DescribeLogDirsRequest,
    ElectLeadersResponse, IncrementalAlterConfigsResponse, UpdateFeaturesResponse,
};
use kafka_protocol::protocol::StrBytes;

use crate::metadata::access::AccessFault;
use crate::metadata::{Applied, CatalogError, Command};
use crate::shard::api::admin::quorum::QuorumRequests;
use crate::shard::api::random::Random;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::clients::access::Sessions;
use crate::shard::clients::access::quotas::Quotas;
use crate::shard::clients::access::rights::{Allowed, Rights};
use crate::shard::clients::connections::Connections;
use crate::shard::cluster::catalog_control::{CatalogControl, CommandWaiter};
use crate::shard::cluster::view::ClusterView;
use crate::shard::log::read_barrier::ReadBarrier;
use crate::shard::peers::Peers;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::bucket_fields::BucketHealth;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::text;
use hutong_protocol::limits::ACCESS_CHANGES_PER_REQUEST_MAX;
use hutong_protocol::model::time::{Now, Time};

pub mod acls;
pub mod bucket_health;
mod clients;
mod configs;
mod deletions;
pub mod describe;
mod elections;
pub mod features;
pub mod log_dirs;
mod losses;
pub mod quorum;
pub mod quotas;
pub mod reassignments;
pub mod records;
mod resets;
mod share_offsets;
mod silent_nodes;
pub mod topics;
mod trash;
pub mod users;

/// The parts of the shard that admin handlers need.
pub struct Admin<'a> {
    pub now: Now,
    pub config: &'a ShardConfig,
    pub control: &'a mut CatalogControl,
    pub cluster: &'a ClusterView,
    pub(crate) read_barrier: &'a ReadBarrier,
    pub peers: &'a mut Peers,
    pub groups: &'a mut RaftGroups,
    pub connections: &'a mut Connections,
    pub sessions: &'a mut Sessions,
    pub quotas: &'a mut Quotas,
    pub requests: &'a mut AdminRequests,
    pub random: &'a mut Random,
    pub outputs: &'a mut VecDeque<Output>,
}

/// The admin requests in progress.
#[derive(Debug, Default)]
pub struct AdminRequests {
    /// The requests, each under a number that is never used again. A request's command may finish
    /// long after its deadline, and must not be counted for another request.
    requests: BTreeMap<usize, AdminRequest>,
    next: usize,
    deadlines: BTreeSet<(Time, usize)>,
    /// The settings without effect that have already been logged. The names come from a fixed
    /// table, so the set stays small.
    logged: BTreeSet<&'static str>,
    /// DescribeLogDirs requests that wait for the size of the disk. Each connection has one at
    /// most.
    log_dirs: Vec<(RequestContext, DescribeLogDirsRequest)>,
    /// The problems that the node's threads for the bucket have found. Only shard 0 gets them.
    pub(crate) bucket: BucketHealth,
    quorum: QuorumRequests,
    losses: losses::Inquiries,
    /// The elections for which the ElectLeaders requests among `requests` wait.
    elections: BTreeMap<usize, elections::Election>,
    /// The topics for whose nodes the DeleteTopics requests among `requests` wait.
    deletions: BTreeMap<usize, deletions::Deletions>,
}

#[derive(Debug)]
struct AdminRequest {
    request_context: RequestContext,
    deadline: Time,
    /// The response, which is filled in as the request's commands finish. Entries that aren't done
    /// yet have the error REQUEST_TIMED_OUT.
    response: Response,
    missing: usize,
}

/// The response to an admin request.
#[derive(Debug)]
pub enum Response {
    CreateTopics(CreateTopicsResponse),
    DeleteTopics(DeleteTopicsResponse),
    CreatePartitions(CreatePartitionsResponse),
    AlterConfigs(AlterConfigsResponse),
    IncrementalAlterConfigs(IncrementalAlterConfigsResponse),
    DeleteRecords(DeleteRecordsResponse),
    UpdateFeatures(UpdateFeaturesResponse),
    CreateAcls(CreateAclsResponse),
    DeleteAcls(DeleteAclsResponse),
    AlterUsers(AlterUserScramCredentialsResponse),
    AlterQuotas(AlterClientQuotasResponse),
    AlterShareOffsets(AlterShareGroupOffsetsResponse),
    DeleteShareOffsets(DeleteShareGroupOffsetsResponse),
    ElectLeaders(ElectLeadersResponse),
    Reassign(AlterPartitionReassignmentsResponse),
}

/// The timeout for changes of settings, because these requests have no field for it.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(30);

impl AdminRequests {
    /// Begins a request that waits for `missing` parts (one for each topic, setting or partition).
    /// If there are none, the caller must call `answer_if_complete` to send the response.
    fn begin(
        &mut self,
        request_context: RequestContext,
        deadline: Time,
        response: Response,
        missing: usize,
        connections: &mut Connections,
    ) -> usize {
        connections.hold(request_context.id);
        let request = AdminRequest { request_context, deadline, response, missing };
        let id = self.next;
        self.next += 1;
        self.requests.insert(id, request);
        self.deadlines.insert((deadline, id));
        id
    }

    /// Answers a request if none of its parts is in progress any more.
    fn answer_if_complete(&mut self, id: usize, connections: &mut Connections) {
        if self.requests.get(&id).is_some_and(|request| request.missing == 0) {
            self.finish(id, connections);
        }
    }

    /// Notes that one part of a request is done, and lets `fill` put its result into the response.
    /// The response is sent after the last part.
    fn done(&mut self, id: usize, connections: &mut Connections, fill: impl FnOnce(&mut Response)) {
        // If the request is gone, it was answered at its deadline. Its command was carried out
        // anyway.
        let Some(request) = self.requests.get_mut(&id) else { return };
        fill(&mut request.response);
        request.missing -= 1;
        self.answer_if_complete(id, connections);
    }

    /// Fills in the result of the catalog command for the entry `part` of the request `id`.
    pub(crate) fn command_done(
        &mut self,
        id: usize,
        part: usize,
        result: &Result<Applied, CatalogError>,
        connections: &mut Connections,
    ) {
        if self.holds_answer(id, part, result) {
            return;
        }
        self.done(id, connections, |response| match response {
            Response::CreateTopics(response) => topics::fill_created(response, part, result),
            Response::DeleteTopics(response) => topics::fill_deleted(response, part, result),
            response => response.fill(part, result),
        });
    }

    /// Notes that the log start of the partition with the index `part` in a DeleteRecords request
    /// has moved.
    pub(crate) fn log_start_done(
        &mut self,
        id: usize,
        part: usize,
        log_start: Option<i64>,
        connections: &mut Connections,
    ) {
        self.done(id, connections, |response| {
            if let Response::DeleteRecords(response) = response {
                records::fill(response, part, log_start);
            }
        });
    }

    /// Fails one partition of a DeleteRecords request, because this node no longer leads it.
    pub(crate) fn log_start_lost(&mut self, id: usize, part: usize, connections: &mut Connections) {
        self.done(id, connections, |response| {
            if let Response::DeleteRecords(response) = response {
                records::fail(response, part, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
        });
    }

    fn finish(&mut self, id: usize, connections: &mut Connections) {
        let Some(request) = self.requests.remove(&id) else { return };
        let AdminRequest { request_context, deadline, response, .. } = request;
        self.deadlines.remove(&(deadline, id));
        self.elections.remove(&id);
        self.deletions.remove(&id);
        match &response {
            Response::CreateTopics(response) => connections.respond(request_context, response),
            Response::DeleteTopics(response) => connections.respond(request_context, response),
            Response::CreatePartitions(response) => connections.respond(request_context, response),
            Response::AlterConfigs(response) => connections.respond(request_context, response),
            Response::IncrementalAlterConfigs(response) => {
                connections.respond(request_context, response)
            }
            Response::DeleteRecords(response) => connections.respond(request_context, response),
            Response::CreateAcls(response) => connections.respond(request_context, response),
            Response::DeleteAcls(response) => connections.respond(request_context, response),
            Response::AlterUsers(response) => connections.respond(request_context, response),
            Response::AlterQuotas(response) => connections.respond(request_context, response),
            Response::AlterShareOffsets(response) => connections.respond(request_context, response),
            Response::DeleteShareOffsets(response) => {
                connections.respond(request_context, response)
            }
            Response::ElectLeaders(response) => connections.respond(request_context, response),
            Response::Reassign(response) => connections.respond(request_context, response),
            Response::UpdateFeatures(response) => {
                let response = features::in_version(response, request_context.version());
                connections.respond(request_context, &response);
            }
        }
    }

    /// Answers the requests whose deadlines have passed.
    pub fn expire(&mut self, now: Time, connections: &mut Connections) {
        while let Some((deadline, id)) = self.deadlines.first().copied()
            && deadline <= now
        {
            self.finish(id, connections);
        }
    }

    /// Whether a request is still to be answered, and its client hasn't hung up.
    pub(crate) fn is_open(&self, id: usize, connections: &Connections) -> bool {
        let request = self.requests.get(&id);
        request.is_some_and(|it| connections.is_open(it.request_context.connection()))
    }

    /// Whether a request waits for preferred leaders.
    pub(crate) fn has_elections(&self) -> bool {
        !self.elections.is_empty()
    }

    /// Whether this shard waits for another shard or node to say which records a change would
    /// delete.
    #[inline]
    pub(crate) fn has_questions(&self) -> bool {
        self.losses.next_deadline().is_some()
    }

    /// The next deadline of a request, or of a question to another shard or node from `losses`.
    pub fn next_deadline(&self) -> Option<Time> {
        let of_request = self.deadlines.first().map(|(deadline, _)| *deadline);
        match self.losses.next_deadline() {
            None => of_request,
            Some(of_question) => {
                Some(of_request.map_or(of_question, |deadline| deadline.min(of_question)))
            }
        }
    }
}

impl Admin<'_> {
    /// Checks the catalog commands of a request, one for each entry of its response, and proposes
    /// the valid ones. `None` stands for an entry that has already been refused.
    fn run(
        &mut self,
        request_context: RequestContext,
        deadline: Time,
        response: Response,
        commands: Vec<Option<Command>>,
        validate_only: bool,
    ) {
        let parts = commands.into_iter().enumerate();
        let parts = parts.filter_map(|(part, command)| Some((part, command?)));
        self.run_parts(request_context, deadline, response, parts, validate_only);
    }

    /// Like `run`, for commands that come with the indexes of their entries in the response. They
    /// are proposed in the given order.
    fn run_parts(
        &mut self,
        request_context: RequestContext,
        deadline: Time,
        response: Response,
        commands: impl IntoIterator<Item = (usize, Command)>,
        validate_only: bool,
    ) {
        let (id, valid) =
            self.begin_parts(request_context, deadline, response, commands, validate_only);
        for (part, command) in valid {
            self.propose_part(id, part, command);
        }
        self.requests.answer_if_complete(id, self.connections);
    }

    /// Checks the commands of a request, and begins the request. Returns its number, and the
    /// commands for which it waits.
    fn begin_parts(
        &mut self,
        request_context: RequestContext,
        deadline: Time,
        mut response: Response,
        commands: impl IntoIterator<Item = (usize, Command)>,
        validate_only: bool,
    ) -> (usize, Vec<(usize, Command)>) {
        let may_refuse = quotas::knows_quota_error(&response, request_context.version());
        let mut proposed = Vec::new();
        let mut admitted = 0;
        for (part, command) in commands {
            let mut checked = self.cluster.admit(&self.control.catalog, &command, &mut admitted);
            if checked.is_ok() && !validate_only {
                checked = self.spend_partitions(request_context.connection(), &command, may_refuse);
            }
            if checked.is_ok() && !validate_only {
                proposed.push((part, command));
            } else {
                response.fill(part, &checked);
            }
        }
        self.tell_throttle(request_context.connection(), &mut response);
        let missing = proposed.len();
        let requests = &mut *self.requests;
        let id = requests.begin(request_context, deadline, response, missing, self.connections);
        (id, proposed)
    }

    /// Proposes the command for the entry `part` of the request `id`.
    fn propose_part(&mut self, id: usize, part: usize, command: Command) {
        let waiter = CommandWaiter::Admin { request: id, part };
        self.control.propose(command, waiter, self.cluster, self.groups, self.outputs);
    }

    /// The rights of the request that is being handled.
    fn rights(&self) -> Rights<'_> {
        self.sessions.rights(&self.control.catalog)
    }

    /// The deadline of a request that names its timeout.
    fn deadline_after(&self, timeout_ms: i32) -> Time {
        self.now.time + Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))
    }

    /// The deadline of an admin request that has no field for a timeout.
    fn config_deadline(&self) -> Time {
        self.now.time + CONFIG_TIMEOUT
    }

    /// Turns a denial by the ACLs into an error code with a message that names the missing right.
    fn allowed(&self, allowed: Allowed) -> Result<(), EntryRefusal> {
        allowed.map_err(|code| (code, self.rights().message(code)))
    }

    /// Logs that a client has set settings which have no effect. Each is logged only once.
    fn log_without_effect(&mut self, names: &[&'static str]) {
        for name in names {
            if self.requests.logged.insert(name) {
                let line = format!(
                    "a client sets {name}, which is taken for compatibility and has no effect"
                );
                self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
            }
        }
    }
}

/// Borrows the error code and message of an entry in a response. It is a macro because many
/// response types have these same fields.
macro_rules! error_of {
    ($part:expr) => {{
        let part = &mut $part;
        (&mut part.error_code, &mut part.error_message)
    }};
}

impl Response {
    /// Fills the result of a command, or of its check, into the response's entry with the index
    /// `part`.
    fn fill<T>(&mut self, part: usize, result: &Result<T, CatalogError>) {
        let (code, message) = match self {
            Response::CreateTopics(response) => error_of!(response.topics[part]),
            Response::DeleteTopics(response) => error_of!(response.responses[part]),
            Response::CreatePartitions(response) => error_of!(response.results[part]),
            Response::AlterConfigs(response) => error_of!(response.responses[part]),
            Response::IncrementalAlterConfigs(response) => error_of!(response.responses[part]),
            Response::UpdateFeatures(response) => error_of!(response.results[part]),
            Response::AlterUsers(response) => error_of!(response.results[part]),
            Response::AlterQuotas(response) => error_of!(response.entries[part]),
            Response::AlterShareOffsets(response) => error_of!(*response),
            Response::DeleteShareOffsets(response) => error_of!(*response),
            Response::Reassign(response) => error_of!(*reassignments::partition_at(response, part)),
            Response::CreateAcls(response) => {
                return acls::fill_created(response, &outcome(result));
            }
            Response::DeleteAcls(response) => {
                return acls::fill_deleted(response, &outcome(result));
            }
            // These requests wait for log starts and for elections, and have no catalog commands.
            Response::DeleteRecords(_) | Response::ElectLeaders(_) => return,
        };
        (*code, *message) = outcome(result);
    }
}

/// The distinct items of a request in their order, each with whether it occurs more than once.
/// Items with the same `key` are the same.
fn each_once<T, K: Ord>(
    asked: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
) -> Vec<(T, bool)> {
    let mut places = BTreeMap::new();
    let mut once: Vec<(T, bool)> = Vec::new();
    for item in asked {
        match places.entry(key(&item)) {
            Entry::Vacant(place) => {
                place.insert(once.len());
                once.push((item, false));
            }
            Entry::Occupied(place) => {
                let (_, is_repeated) = &mut once[*place.get()];
                *is_repeated = true;
            }
        }
    }
    once
}

/// Why one entry of a request, such as a topic, was refused.
type EntryRefusal = (ErrorCode, String);

const NAMED_TWICE: &str = "the request names this more than once: name it once";

fn named_twice() -> EntryRefusal {
    (ErrorCode::INVALID_REQUEST, NAMED_TWICE.to_owned())
}

/// Whether a request may change this many credentials or quotas.
fn within_limit(changes: usize) -> Result<(), EntryRefusal> {
    let why = || format!("at most {ACCESS_CHANGES_PER_REQUEST_MAX} changes in a request");
    match changes <= ACCESS_CHANGES_PER_REQUEST_MAX {
        true => Ok(()),
        false => Err((ErrorCode::INVALID_REQUEST, why())),
    }
}

/// Splits the result of checking one entry of a request into its command, and the error code and
/// message for the response. An entry with a command has REQUEST_TIMED_OUT until that is done.
fn split(
    command: Result<Option<Command>, EntryRefusal>,
) -> (Option<Command>, ErrorCode, Option<StrBytes>) {
    match command {
        Ok(Some(command)) => (Some(command), ErrorCode::REQUEST_TIMED_OUT, None),
        Ok(None) => (None, ErrorCode::NONE, None),
        Err((code, message)) => (None, code, Some(text(&message))),
    }
}

/// The error code and message for a command's result, in the form that most responses have.
fn outcome<T>(result: &Result<T, CatalogError>) -> (i16, Option<StrBytes>) {
    match result {
        Ok(_) => (ErrorCode::NONE.code(), None),
        Err(error) => (error_code(error).code(), Some(text(&error.to_string()))),
    }
}

/// Kafka's error code for an error of the catalog.
pub fn error_code(error: &CatalogError) -> ErrorCode {
    match error {
        CatalogError::TopicExists(_) => ErrorCode::TOPIC_ALREADY_EXISTS,
        CatalogError::UnknownTopic(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        CatalogError::NotInTrash => ErrorCode::UNKNOWN_TOPIC_ID,
        CatalogError::DeletionDisabled(_) => ErrorCode::TOPIC_DELETION_DISABLED,
        CatalogError::InvalidName(_) | CatalogError::CollidingName(_) => {
            ErrorCode::INVALID_TOPIC_EXCEPTION
        }
        CatalogError::InvalidTopicId(_) | CatalogError::InvalidProducerIds(_) => {
            ErrorCode::UNKNOWN_SERVER_ERROR
        }
        CatalogError::InvalidPartitions(_) => ErrorCode::INVALID_PARTITIONS,
        CatalogError::LayoutChanged | CatalogError::InvalidLayout(_) => {
            ErrorCode::UNKNOWN_SERVER_ERROR
        }
        CatalogError::HeldUp(_) | CatalogError::NodeUnreachable(_) => {
            ErrorCode::INVALID_UPDATE_VERSION
        }
        CatalogError::InvalidReplicationFactor(_) => ErrorCode::INVALID_REPLICATION_FACTOR,
        CatalogError::InvalidConfig(_) => ErrorCode::INVALID_CONFIG,
        CatalogError::NoLeader => ErrorCode::NOT_CONTROLLER,
        CatalogError::TooManyPartitions(_)
        | CatalogError::TooManyQueues(_)
        | CatalogError::NoMemory(_) => ErrorCode::POLICY_VIOLATION,
        CatalogError::InvalidMove(_) => ErrorCode::INVALID_REPLICA_ASSIGNMENT,
        CatalogError::NoSuchMove => ErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
        CatalogError::Throttled => ErrorCode::THROTTLING_QUOTA_EXCEEDED,
        CatalogError::Access(fault, _) => match fault {
            AccessFault::Invalid => ErrorCode::INVALID_REQUEST,
            AccessFault::Credential => ErrorCode::UNACCEPTABLE_CREDENTIAL,
            AccessFault::Duplicate => ErrorCode::DUPLICATE_RESOURCE,
            AccessFault::NotFound => ErrorCode::RESOURCE_NOT_FOUND,
            AccessFault::Full => ErrorCode::POLICY_VIOLATION,
        },
    }
}
