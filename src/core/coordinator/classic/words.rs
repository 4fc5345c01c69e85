//! The requests to a classic group, and its answers.

use std::time::Duration;

use bytes::Bytes;

use crate::coordinator::modern::{ErrorKind, GroupError, HeartbeatAnswer};

pub use crate::replicated::Caller;

/// The settings that limit what groups may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members.
    pub initial_rebalance_delay: Duration,
    /// `group.min.session.timeout.ms`.
    pub session_timeout_min: Duration,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_max: Duration,
    /// `group.max.size`: the most members of a group.
    pub members_max: usize,
    /// The limit on the memory for the members of all groups of this coordinator.
    /// `staged_bytes_max` is the limit for staged offsets.
    pub held_bytes_max: usize,
    pub staged_bytes_max: usize,
    /// New groups are refused while the stored ones take this much memory.
    pub stored_bytes_max: usize,
}

/// Why a request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The group has no member with this id.
    UnknownMember,
    /// The request isn't of the group's current generation.
    IllegalGeneration,
    /// A rebalance is under way, and the member must join again.
    RebalanceInProgress,
    /// The protocol isn't the one that the group has chosen, or isn't known to all members.
    InconsistentProtocol,
    /// Another member now has this instance id.
    FencedInstance,
    /// The client must join again with the id in the answer.
    MemberIdRequired,
    /// The session timeout is out of bounds.
    InvalidSessionTimeout,
    /// The group has as many members, or as much metadata, as it may.
    GroupFull,
    /// There are as many groups as allowed.
    TooManyGroups,
    /// The group doesn't exist.
    NoSuchGroup,
    /// The group has members.
    NotEmpty,
    /// The assignment is too large to be stored.
    AssignmentTooLarge,
    /// The member's epoch is outdated.
    StaleEpoch,
    /// The coordinator can't handle the request yet, and the client should retry.
    Loading,
    /// The member must use another version of the request.
    UnsupportedVersion,
    /// The request is invalid.
    Invalid,
}

/// Translates errors of a group of the new protocol for classic members.
impl From<GroupError> for Fault {
    fn from(error: GroupError) -> Fault {
        match error.kind {
            ErrorKind::UnknownMemberId => Fault::UnknownMember,
            ErrorKind::FencedInstanceId | ErrorKind::UnreleasedInstanceId => Fault::FencedInstance,
            ErrorKind::GroupMaxSizeReached => Fault::GroupFull,
            ErrorKind::UnsupportedVersion => Fault::UnsupportedVersion,
            ErrorKind::InconsistentGroupProtocol => Fault::InconsistentProtocol,
            ErrorKind::IllegalGeneration => Fault::IllegalGeneration,
            ErrorKind::RebalanceInProgress => Fault::RebalanceInProgress,
            ErrorKind::GroupIdNotFound => Fault::NoSuchGroup,
            ErrorKind::PolicyViolation => Fault::TooManyGroups,
            ErrorKind::LoadInProgress => Fault::Loading,
            ErrorKind::StaleMemberEpoch | ErrorKind::FencedMemberEpoch => Fault::StaleEpoch,
            ErrorKind::InvalidRequest
            | ErrorKind::UnsupportedAssignor
            | ErrorKind::InvalidRegularExpression => Fault::Invalid,
        }
    }
}

/// The request of a member to join, for the first time or again.
#[derive(Clone, Debug)]
pub struct Join {
    pub caller: Caller,
    pub group: String,
    /// Empty if the member has none yet.
    pub member_id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub session_timeout: Duration,
    pub rebalance_timeout: Duration,
    pub protocol_type: String,
    /// The protocols with the member's metadata. The first one is the preferred one.
    pub protocols: Vec<(String, Bytes)>,
    /// Whether the client supports `MemberIdRequired`: it first gets an id, and joins again with
    /// it.
    pub takes_id_first: bool,
    /// Whether the client can be told that it is the leader, but should skip the assignment.
    pub skips_assignment: bool,
    /// The id that the member gets if it has none.
    pub new_member_id: String,
}

/// The request of a member for its assignment. The leader's request has the assignments of all
/// members.
#[derive(Clone, Debug)]
pub struct Sync {
    pub caller: Caller,
    pub member: MemberRef,
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    /// The assignments by member id. They only count if the leader sends them.
    pub assignments: Vec<(String, Bytes)>,
}

/// How a member identifies itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRef {
    pub group: String,
    pub generation: i32,
    pub member_id: String,
    pub instance_id: Option<String>,
}

/// The answer to a member that joins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Joined {
    /// Why the member was refused. If this is set, `member_id` is the only other valid field.
    pub fault: Option<Fault>,
    pub member_id: String,
    pub generation: i32,
    pub protocol_type: String,
    pub protocol: Option<String>,
    pub leader: String,
    /// The member leads, but the assignment is still valid.
    pub skip_assignment: bool,
    /// All members with their metadata, if the member leads.
    pub members: Vec<JoinedMember>,
}

/// A member as the group's leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    pub id: String,
    pub instance_id: Option<String>,
    pub metadata: Bytes,
}

impl Joined {
    /// The answer to a member that was refused.
    pub fn refused(fault: Fault, member_id: String) -> Joined {
        Joined { fault: Some(fault), member_id, generation: -1, ..Joined::default() }
    }
}

/// The answer to a member that asked for its assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    pub protocol_type: String,
    pub protocol: String,
    pub assignment: Bytes,
}

/// The answer to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Join(Joined),
    Sync(Result<Synced, Fault>),
    /// For a member of the new protocol.
    Heartbeat(Result<HeartbeatAnswer, GroupError>),
    /// For classic members that leave a group of the new protocol, in the order of the request.
    Left(Vec<Result<(), Fault>>),
    /// The requested change is recorded.
    Done,
}
