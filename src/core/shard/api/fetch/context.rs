//! The state of the shard that jobs borrow, and the checks of a partition against it.

use std::collections::VecDeque;

use crate::metadata::{Catalog, PartitionPlacement, Topic};
use crate::shard::boundary::output::Output;
use crate::shard::clients::access::Sessions;
use crate::shard::clients::access::quotas::Quotas;
use crate::shard::clients::connections::Connections;
use crate::shard::cluster::view::ClusterView;
use crate::shard::read::source::ReadContext;
use crate::shard::repair::Repairs;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::{FETCH_RESPONSE_BYTES_SHORT, MemorySizes};
use hutong_protocol::model::ids::{ConnectionId, PartitionKey};

/// The parts of the shard that fetches need.
pub(crate) struct FetchContext<'a> {
    pub memory: &'a MemorySizes,
    pub catalog: &'a Catalog,
    pub cluster: &'a ClusterView,
    pub groups: &'a RaftGroups,
    pub connections: &'a mut Connections,
    pub sessions: &'a Sessions,
    pub quotas: &'a mut Quotas,
    pub repairs: &'a mut Repairs,
    pub outputs: &'a mut VecDeque<Output>,
}

impl FetchContext<'_> {
    /// How many bytes of records a response may have, for a client that has `asked` for this many.
    pub(crate) fn response_bytes(&self, connection: ConnectionId, asked: i32) -> usize {
        // Responses that clients haven't read yet still take up memory. So when the unsent
        // responses of all clients are large, new responses become smaller. That limits the memory,
        // however many clients there are.
        let crowded = self.connections.unsent_bytes() > self.memory.unsent;
        let allowed = if crowded { FETCH_RESPONSE_BYTES_SHORT } else { self.memory.fetch_response };
        let allowed = allowed.min(self.quotas.fetch_bytes_max(connection));
        usize::try_from(asked).unwrap_or(0).min(allowed)
    }

    pub(super) fn for_reading(&mut self) -> ReadContext<'_> {
        ReadContext {
            memory: self.memory,
            catalog: self.catalog,
            groups: self.groups,
            repairs: self.repairs,
            outputs: self.outputs,
        }
    }
}

/// The Raft group and the partition key of a topic's partition, if it exists.
pub fn place(topic: &Topic, partition: i32) -> Option<PartitionPlacement> {
    topic.partitions.get(usize::try_from(partition).ok()?).copied()
}

/// The new Raft group and key of a partition, if it has moved since a request found it under the
/// key `asked`.
pub(super) fn moved_place(
    topic: &Topic,
    partition: i32,
    asked: PartitionKey,
) -> Option<PartitionPlacement> {
    place(topic, partition).filter(|place| place.has_moved() && place.key != asked)
}

/// Checks that this shard leads a partition, and in the epoch that the client expects. -1 means
/// that the client doesn't know the epoch.
pub(crate) fn check_leader(
    placement: PartitionPlacement,
    epoch: i32,
    context: &FetchContext<'_>,
) -> ErrorCode {
    let Some(group) = context.groups.get(placement.group) else {
        return ErrorCode::NOT_LEADER_OR_FOLLOWER;
    };
    if !group.log.is_serving() {
        return ErrorCode::NOT_LEADER_OR_FOLLOWER;
    }
    check_epoch(group, placement, epoch, context.catalog)
}

/// Checks that a replica has a partition, and is in the epoch that the client expects.
#[inline]
pub(super) fn check_epoch(
    group: &RaftGroup,
    placement: PartitionPlacement,
    epoch: i32,
    catalog: &Catalog,
) -> ErrorCode {
    let own = placement.epoch(group.log.replica.term());
    match epoch {
        _ if !group.log.is_open(&placement, catalog.version) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        _ if group.log.partitions.slot(placement.key).is_none() => {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        }
        epoch if epoch >= 0 && epoch < own => ErrorCode::FENCED_LEADER_EPOCH,
        epoch if epoch > own => ErrorCode::UNKNOWN_LEADER_EPOCH,
        _ => ErrorCode::NONE,
    }
}
