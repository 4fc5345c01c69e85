//! The request TxnOffsetCommit. Its offsets are *staged*: they only take effect once their
//! transaction commits.
//!
//! Committing offsets in a transaction takes three steps. `may_stage` checks the consumer group.
//! Then the shard makes the Raft group a participant of the transaction, which can take a while.
//! `stage_offsets` records the offsets.

use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use super::offsets::checked_metadata;
use super::{Coordination, Reply, code_of, group_of};
use crate::coordinator::classic::MemberRef;
use crate::coordinator::modern::TopicPartition;
use crate::coordinator::{CommittedOffset, Record};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::COMMIT_METADATA_BYTES_MAX;
use hutong_protocol::model::ids::{FirstKey, RaftGroupId};

/// The first version of TxnOffsetCommit whose clients all retry after COORDINATOR_LOAD_IN_PROGRESS.
const LOADING_FROM: i16 = 2;
/// The first version that knows TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 4;

impl Coordination<'_> {
    /// The Raft group in which a request may stage its offsets.
    ///
    /// # Errors
    /// If the client lacks a right, has asked the wrong shard, or names an outdated member.
    pub(crate) fn may_stage(
        &mut self,
        version: i16,
        request: &TxnOffsetCommitRequest,
    ) -> Result<RaftGroupId, ErrorCode> {
        self.rights.transactional_id(&request.transactional_id)?;
        let raft_group =
            self.route_recorded(&request.group_id).map_err(|code| in_version(code, version))?;
        let catalog = self.catalog;
        let member = MemberRef {
            group: request.group_id.to_string(),
            generation: request.generation_id,
            member_id: request.member_id.to_string(),
            instance_id: request.group_instance_id.as_deref().map(str::to_owned),
        };
        let topics = request.topics.iter().filter_map(|asked| {
            let topic = catalog.topic(asked.name.as_bytes())?.id;
            let numbers = asked.partitions.iter().map(|partition| partition.partition_index);
            Some(numbers.map(move |partition| TopicPartition { topic, partition }))
        });
        let may = self.with(raft_group, |coordinator, context| {
            coordinator.may_stage(context, &member, topics.flatten())
        });
        may.map(|()| raft_group).map_err(code_of)
    }

    /// Answers a TxnOffsetCommit request, at once or when its offsets are recorded. `admitted` has
    /// the Raft group and the number of the producer's open transaction, or the request's error.
    pub(crate) fn stage_offsets(
        &mut self,
        request_context: RequestContext,
        request: &TxnOffsetCommitRequest,
        admitted: Result<(RaftGroupId, u64), ErrorCode>,
    ) {
        // The request may have waited. By now the shard may be working for another client, and the
        // member's partitions may have a new owner that has already fetched their offsets.
        let own = self.rights.of(request_context.into());
        let other = std::mem::replace(&mut self.rights, own);
        let admitted = admitted
            .and_then(|number| self.may_stage(request_context.version(), request).and(Ok(number)));
        let allowed = admitted
            .map(|(raft_group, _)| raft_group)
            .map_err(|code| in_version(code, request_context.version()));
        let (response, offsets) = self.offsets_to_stage(request, allowed);
        self.rights = other;
        let Some((raft_group, number)) = admitted.ok().filter(|_| !offsets.is_empty()) else {
            return self.connections.respond(request_context, &response);
        };
        let metadata_bytes: usize = offsets.iter().map(|(_, offset)| offset.metadata.len()).sum();
        if metadata_bytes > COMMIT_METADATA_BYTES_MAX {
            let code = ErrorCode::INVALID_COMMIT_OFFSET_SIZE;
            let response = refused(request_context.version(), response, code);
            return self.connections.respond(request_context, &response);
        }
        let group = request.group_id.to_string();
        let producer_id = request.producer_id.0;
        let begun = self.begun_by(raft_group, &group, offsets.iter().map(|(key, _)| *key));
        let record = Record::OffsetsStaged { group, producer_id, number, offsets };
        let caller = self.wait(request_context, Reply::Stage(response), vec![raft_group]);
        self.record_offsets(request_context, raft_group, caller, |coordinator, context| {
            coordinator.stage(context, caller, record)?;
            coordinator.begin_topics(&request.group_id, begun);
            Ok(())
        });
    }

    /// The response with each partition's error, and the offsets of the partitions without one.
    fn offsets_to_stage(
        &self,
        request: &TxnOffsetCommitRequest,
        allowed: Result<RaftGroupId, ErrorCode>,
    ) -> (TxnOffsetCommitResponse, Vec<(FirstKey, CommittedOffset)>) {
        let mut offsets = Vec::new();
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let taken = allowed.and_then(|raft_group| {
                    let key = self.key_of(&topic.name, partition.partition_index)?;
                    let offset = CommittedOffset {
                        offset: partition.committed_offset,
                        leader_epoch: partition.committed_leader_epoch,
                        metadata: checked_metadata(partition.committed_metadata.as_deref())?,
                        committed_at: self.now.wallclock.0,
                        expires_at: None,
                        copied: None,
                    };
                    if self.is_for_other_topic(raft_group, &request.group_id, key, &offset) {
                        // With this code, clients abort the transaction. They would repeat the
                        // request for ever if its topic were called unknown.
                        return Err(ErrorCode::ILLEGAL_GENERATION);
                    }
                    let log = &group_of(self.groups, raft_group).log;
                    if !log.has_room_for(&request.group_id, key, &offset) {
                        return Err(ErrorCode::POLICY_VIOLATION);
                    }
                    offsets.push((key, offset));
                    Ok(())
                });
                TxnOffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(taken.err().unwrap_or(ErrorCode::NONE).code())
            });
            TxnOffsetCommitResponseTopic::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        let response = TxnOffsetCommitResponse::default().with_topics(topics.collect());
        (response, offsets)
    }
}

/// The response with this error for each partition that has none of its own.
pub(super) fn refused(
    version: i16,
    mut response: TxnOffsetCommitResponse,
    code: ErrorCode,
) -> TxnOffsetCommitResponse {
    let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|partition| partition.error_code == 0) {
        partition.error_code = in_version(code, version).code();
    }
    response
}

/// The code that clients of this version understand.
fn in_version(code: ErrorCode, version: i16) -> ErrorCode {
    match code {
        ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::TRANSACTION_ABORTABLE if version < ABORTABLE_FROM => {
            ErrorCode::INVALID_TXN_STATE
        }
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS if version < LOADING_FROM => {
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        }
        code => code,
    }
}
