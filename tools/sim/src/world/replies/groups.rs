//! Decodes the node's responses to members of consumer groups, and checks them.

use bytes::Bytes;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatResponse, FindCoordinatorResponse, HeartbeatResponse, JoinGroupResponse,
    LeaveGroupResponse, OffsetCommitResponse, OffsetFetchResponse, SyncGroupResponse,
};

use crate::base::{PartitionId, ShardAddress, lie};
use crate::checkers::groups::{Given, members};
use crate::kafka::{Asked, BOTH, OwnedPartitions, Reply, Speaker, What, assigned, claim, response};
use crate::world::World;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::RaftGroupId;

/// Errors that any coordinator may return.
const ELSEWHERE: &[ErrorCode] =
    &[ErrorCode::NOT_COORDINATOR, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS];
/// Errors about a member.
const OUT_OF_STEP: &[ErrorCode] = &[
    ErrorCode::UNKNOWN_MEMBER_ID,
    ErrorCode::ILLEGAL_GENERATION,
    ErrorCode::REBALANCE_IN_PROGRESS,
    ErrorCode::FENCED_INSTANCE_ID,
];
/// Additional errors of a coordinator that assigns.
const OUT_OF_EPOCH: &[ErrorCode] = &[
    ErrorCode::UNKNOWN_MEMBER_ID,
    ErrorCode::FENCED_MEMBER_EPOCH,
    ErrorCode::STALE_MEMBER_EPOCH,
    ErrorCode::FENCED_INSTANCE_ID,
    ErrorCode::UNRELEASED_INSTANCE_ID,
    ErrorCode::GROUP_ID_NOT_FOUND,
];
/// Errors that only joining members get.
const TO_NEW_MEMBERS: &[ErrorCode] = &[ErrorCode::MEMBER_ID_REQUIRED];

impl World {
    /// Reads the response to a request about a consumer group.
    pub fn read_group_reply(&mut self, asked: &Asked, frame: &Bytes) -> Result<Reply, String> {
        let version = asked.version;
        match &asked.what {
            What::FindCoordinator => coordinator(asked, &response(version, frame)?),
            What::Join { .. } => self.joined(asked, &response(version, frame)?),
            What::Sync { by, generation, is_led } => {
                self.synced(asked, by, *generation, *is_led, &response(version, frame)?)
            }
            What::Heartbeat { by } => {
                let mut code = ErrorCode(response::<HeartbeatResponse>(version, frame)?.error_code);
                if self.is_loaded() {
                    code = lie::heard(self.lie, code);
                }
                // A member that must join again keeps its partitions until it does.
                let is_member = code.is_none() || code == ErrorCode::REBALANCE_IN_PROGRESS;
                if is_member && by.group.starts_with(BOTH) {
                    self.is_well(asked, by, None)?;
                }
                told(asked, code)
            }
            What::Beat { by } => self.beaten(asked, by, &response(version, frame)?),
            What::Leave => {
                let left: LeaveGroupResponse = response(version, frame)?;
                let member = left.members.first().map(|member| member.error_code);
                told(asked, last_error(member.into_iter().chain([left.error_code])))
            }
            What::Commit { group, offsets } => {
                self.committed(asked, group, offsets, &response(version, frame)?)
            }
            What::FetchOffsets { group, wanted } => {
                self.told_offsets(asked, group, wanted, &response(version, frame)?)
            }
            other => Err(format!("{other:?} is not about a consumer group")),
        }
    }

    fn joined(&mut self, asked: &Asked, joined: &JoinGroupResponse) -> Result<Reply, String> {
        let code = ErrorCode(joined.error_code);
        asked.allow(code, &[ELSEWHERE, OUT_OF_STEP, TO_NEW_MEMBERS])?;
        let member = joined.member_id.to_string();
        let leads = code.is_none() && *joined.leader == *member;
        let is_led = !joined.leader.is_empty();
        let members =
            joined.members.iter().map(|one| claim(&self.topics, &one.member_id, &one.metadata));
        let members = members.collect::<Result<Vec<OwnedPartitions>, String>>()?;
        let members = leads.then_some(members);
        let generation = joined.generation_id;
        let skips = joined.skip_assignment;
        Ok(Reply::Joined { code, member, generation, is_led, members, skips })
    }

    fn synced(
        &mut self,
        asked: &Asked,
        by: &Speaker,
        generation: i32,
        by_leader: bool,
        synced: &SyncGroupResponse,
    ) -> Result<Reply, String> {
        let code = ErrorCode(synced.error_code);
        asked.allow(code, &[ELSEWHERE, OUT_OF_STEP])?;
        let mut owns: Vec<PartitionId> = Vec::new();
        if code.is_none() {
            let bytes = lie::assignment(self.lie, &mut self.last_assignment, &synced.assignment);
            owns = assigned(&self.topics, &bytes)?;
            if by.group.starts_with(BOTH) {
                self.checks.groups.in_epoch(by, generation, &owns, asked.sent_at)?;
                let given = Given { partitions: &owns, by_leader };
                self.is_well(asked, by, Some(given))?;
            } else {
                self.checks.groups.synced(&by.group, generation, &by.owner, &owns)?;
            }
        }
        Ok(Reply::Synced { code, owns })
    }

    fn beaten(
        &mut self,
        asked: &Asked,
        by: &Speaker,
        beaten: &ConsumerGroupHeartbeatResponse,
    ) -> Result<Reply, String> {
        let code = ErrorCode(beaten.error_code);
        asked.allow(code, &[ELSEWHERE, OUT_OF_EPOCH])?;
        let owns = beaten.assignment.as_ref().map(|assignment| {
            let topics = assignment.topic_partitions.iter().flat_map(|topic| {
                topic.partitions.iter().map(|number| (*topic.topic_id.as_bytes(), *number))
            });
            lie::owned(self.lie, &mut self.last_owned, topics.collect())
        });
        let member = beaten.member_id.as_deref().unwrap_or_default().to_string();
        let epoch = beaten.member_epoch;
        if code.is_none() && epoch >= 0 {
            let mut by = by.clone();
            if by.owner.is_empty() {
                by.owner.clone_from(&member);
            }
            if let Some(owns) = owns.as_ref().filter(|_| !self.has_left(asked.place, &by)) {
                self.checks.groups.in_epoch(&by, epoch, owns, asked.sent_at)?;
            }
            let given = owns.as_deref().map(|partitions| Given { partitions, by_leader: false });
            self.is_well(asked, &by, given)?;
        }
        Ok(Reply::Beaten { code, member, epoch, owns })
    }

    /// Whether a member of a group that switches was removed while its answer waited for the disk.
    /// Its epoch may have been used again by then.
    fn has_left(&self, place: ShardAddress, by: &Speaker) -> bool {
        let coordinator = self.checks.consensus.coordinator_for(&by.group);
        let replica = coordinator.and_then(|group| self.hosts[place.node].held(RaftGroupId(group)));
        let stored =
            replica.and_then(|replica| replica.log.stores.consumer_groups.group(&by.group));
        by.group.starts_with(BOTH)
            && stored.is_some_and(|stored| members(stored).all(|(_, owner)| owner != by.owner))
    }

    /// A member hears that it is still in the group, and perhaps which partitions it should own.
    fn is_well(
        &mut self,
        asked: &Asked,
        by: &Speaker,
        owns: Option<Given<'_>>,
    ) -> Result<(), String> {
        let leads = self.still_leads(asked, &by.group);
        self.checks.groups.beaten(&by.group, &by.life, owns, asked.sent_at, self.now, leads)
    }

    /// Whether the asked node has been the only leader for a consumer group since the request.
    pub(super) fn still_leads(&self, asked: &Asked, group: &str) -> bool {
        let consensus = &self.checks.consensus;
        let node = asked.place.node;
        consensus
            .coordinator_for(group)
            .is_some_and(|group| consensus.led_since(node, group, asked.sent_at))
    }

    fn committed(
        &mut self,
        asked: &Asked,
        group: &str,
        offsets: &[(PartitionId, i64)],
        response: &OffsetCommitResponse,
    ) -> Result<Reply, String> {
        let parts: Vec<_> = response.topics.iter().flat_map(|topic| &topic.partitions).collect();
        if parts.len() != offsets.len() {
            return Err(format!("responses: {} parts for {asked:?}", parts.len()));
        }
        let mut code = ErrorCode::NONE;
        for ((partition, offset), part) in offsets.iter().zip(parts) {
            match ErrorCode(part.error_code) {
                ErrorCode::NONE if self.topics.is_live(&partition.0) => {
                    self.checks.groups.committed(asked.place.node, group, *partition, *offset);
                }
                ErrorCode::NONE => {}
                error @ ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                    self.allowed(asked, &partition.0, error)?
                }
                error => code = error,
            }
        }
        told(asked, code)
    }

    fn told_offsets(
        &mut self,
        asked: &Asked,
        group: &str,
        wanted: &[(PartitionId, i64)],
        response: &OffsetFetchResponse,
    ) -> Result<Reply, String> {
        let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        let codes = [response.error_code]
            .into_iter()
            .chain(parts.clone().map(|partition| partition.error_code));
        let code = last_error(codes.chain(response.groups.iter().map(|group| group.error_code)));
        let mut found: Vec<i64> = parts.map(|part| part.committed_offset).collect();
        for topic in response.groups.iter().flat_map(|group| &group.topics) {
            found.extend(topic.partitions.iter().map(|part| part.committed_offset));
        }
        if code.is_none() && found.len() != wanted.len() {
            return Err(format!("responses: {} parts for {asked:?}", found.len()));
        }
        // A topic in the trash has no offsets, as if it didn't exist. The client asks again.
        if wanted.iter().any(|((id, _), _)| self.may_return(id, asked.sent_at)) {
            return told(asked, code).map(|_| Reply::Told { code: ErrorCode::NOT_COORDINATOR });
        }
        let leads = self.still_leads(asked, group);
        for (&(partition, at_least), offset) in wanted.iter().zip(found) {
            if code.is_none() && self.topics.is_live(&partition.0) {
                let node = asked.place.node;
                self.checks.groups.fetched(node, group, partition, at_least, offset, leads)?;
            }
        }
        told(asked, code)
    }
}

fn coordinator(asked: &Asked, found: &FindCoordinatorResponse) -> Result<Reply, String> {
    let first = found.coordinators.first();
    let code = ErrorCode(first.map_or(found.error_code, |first| first.error_code));
    asked.allow(code, &[&[ErrorCode::COORDINATOR_NOT_AVAILABLE]])?;
    let broker = first.map_or(found.node_id, |first| first.node_id).0;
    let place = ShardAddress::of_broker(broker);
    Ok(Reply::Coordinator(code.is_none().then_some(place)))
}

fn told(asked: &Asked, code: ErrorCode) -> Result<Reply, String> {
    let is_modern = matches!(asked.what, What::Commit { .. }) && asked.version > 8;
    let of_epochs = if is_modern { OUT_OF_EPOCH } else { &[] };
    asked.allow(code, &[ELSEWHERE, OUT_OF_STEP, of_epochs])?;
    Ok(Reply::Told { code })
}

/// The last of these codes that is an error, if any is.
fn last_error(codes: impl DoubleEndedIterator<Item = i16>) -> ErrorCode {
    codes.map(ErrorCode).rfind(|code| !code.is_none()).unwrap_or(ErrorCode::NONE)
}
