//! The requests to a group and its answers, as plain values.

use std::rc::Rc;
use std::time::Duration;

use super::assignor::Assignor;
use super::member::Subscription;
use super::partitions::PartitionSet;
use super::record::ModernRecord;
use super::topics::Topics;
use hutong_protocol::model::time::Time;

/// The inputs of a call besides its request: the time, the topics and the settings.
#[derive(Clone, Copy)]
pub struct Env<'a> {
    /// The current time.
    pub now: Time,
    /// The existing topics.
    pub topics: &'a dyn Topics,
    /// The settings of this group.
    pub settings: &'a ModernSettings,
}

/// Settings of a group, Kafka's `group.consumer.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModernSettings {
    /// `group.consumer.session.timeout.ms`: a member that is silent for longer is removed.
    pub session_timeout: Duration,
    /// `group.consumer.heartbeat.interval.ms`: how often members should send heartbeats.
    pub heartbeat_interval: Duration,
    /// `group.consumer.max.size`. It can't exceed
    /// [`CONSUMER_GROUP_MEMBERS_MAX`](hutong_protocol::limits::CONSUMER_GROUP_MEMBERS_MAX).
    pub max_size: usize,
    /// `group.consumer.assignors`. The first one is used if no member asks for one.
    pub assignors: &'static [Assignor],
    /// `group.consumer.migration.policy`: whether a classic group with members may switch to the
    /// new protocol.
    pub upgrades: bool,
    /// Whether a group may switch back when its last member of the new protocol is gone.
    pub downgrades: bool,
}

impl ModernSettings {
    /// The assignor for groups whose members don't ask for one.
    pub(crate) fn default_assignor(&self) -> Assignor {
        self.assignors.first().copied().unwrap_or(Assignor::Uniform)
    }
}

impl Default for ModernSettings {
    fn default() -> Self {
        ModernSettings {
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(5),
            max_size: hutong_protocol::limits::CONSUMER_GROUP_MEMBERS_MAX,
            assignors: &Assignor::ALL,
            upgrades: true,
            downgrades: true,
        }
    }
}

/// A ConsumerGroupHeartbeat. A field that is `None` hasn't changed.
#[derive(Clone, Debug, Default)]
pub struct Heartbeat<'a> {
    /// The id that the client has made. In version 0 it may be empty when joining, and then the
    /// caller generates one.
    pub member_id: &'a str,
    /// The member's epoch, or 0 to join, -1 to leave, and -2 for a static member that leaves for a
    /// while.
    pub member_epoch: i32,
    /// `group.instance.id` of a static member, in each of its requests.
    pub instance_id: Option<&'a str>,
    /// `client.rack`.
    pub rack_id: Option<&'a str>,
    /// How long the consumer may take to release partitions. `None` if the request has -1.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topics that it subscribes to by name.
    pub subscribed_topic_names: Option<Vec<&'a str>>,
    /// The expression that it subscribes with. Empty to remove the expression.
    pub subscribed_topic_regex: Option<&'a str>,
    /// The assignor that it asks for.
    pub server_assignor: Option<&'a str>,
    /// All partitions that it owns, if it states them.
    pub owned: Option<PartitionSet>,
    /// The client's name for itself.
    pub client_id: &'a str,
    /// The address it connects from.
    pub client_host: &'a str,
}

impl Heartbeat<'_> {
    /// The member's subscription, if the request states one.
    pub fn subscription(&self) -> Option<Subscription> {
        let names = &self.subscribed_topic_names;
        let regex = self.subscribed_topic_regex;
        let says_so = names.is_some() || regex.is_some();
        says_so.then(|| Subscription::new(names.iter().flatten().copied(), regex))
    }
}

/// The answer to a [`Heartbeat`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatAnswer {
    /// The member's id.
    pub member_id: Rc<str>,
    /// The member's epoch from now on.
    pub member_epoch: i32,
    /// When to send the next heartbeat.
    pub heartbeat_interval: Duration,
    /// All partitions that the member may use from now on, if they have changed or it asked for
    /// them. It must release all others.
    pub assignment: Option<PartitionSet>,
}

/// The result of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the records must be appended, and the answer held until they are committed"]
pub struct CallOutcome<T> {
    /// The records to append as one batch, unless empty. They are already applied to the group.
    pub records: Vec<ModernRecord>,
    /// The answer, to be held until these records and all earlier ones of the group are committed.
    pub answer: T,
}

/// The Kafka error for a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// INVALID_REQUEST
    InvalidRequest,
    /// UNSUPPORTED_ASSIGNOR
    UnsupportedAssignor,
    /// INVALID_REGULAR_EXPRESSION
    InvalidRegularExpression,
    /// UNKNOWN_MEMBER_ID
    UnknownMemberId,
    /// FENCED_MEMBER_EPOCH
    FencedMemberEpoch,
    /// STALE_MEMBER_EPOCH
    StaleMemberEpoch,
    /// FENCED_INSTANCE_ID
    FencedInstanceId,
    /// UNRELEASED_INSTANCE_ID
    UnreleasedInstanceId,
    /// GROUP_MAX_SIZE_REACHED
    GroupMaxSizeReached,
    /// UNSUPPORTED_VERSION
    UnsupportedVersion,
    /// INCONSISTENT_GROUP_PROTOCOL
    InconsistentGroupProtocol,
    /// ILLEGAL_GENERATION
    IllegalGeneration,
    /// REBALANCE_IN_PROGRESS
    RebalanceInProgress,
    /// GROUP_ID_NOT_FOUND
    GroupIdNotFound,
    /// POLICY_VIOLATION
    PolicyViolation,
    /// COORDINATOR_LOAD_IN_PROGRESS
    LoadInProgress,
}

/// Why a group has refused a request. The group hasn't changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct GroupError {
    /// The kind of error.
    pub kind: ErrorKind,
    /// A message for the user.
    pub message: String,
}

impl GroupError {
    /// An error with this message.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        GroupError { kind, message: message.into() }
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        GroupError::new(ErrorKind::InvalidRequest, message)
    }

    pub(super) fn unknown(member: &str) -> Self {
        let message = format!("Member {member} is not a member of this group.");
        GroupError::new(ErrorKind::UnknownMemberId, message)
    }
}
