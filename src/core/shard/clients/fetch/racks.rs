//! Consumers that name their rack (KIP-392). The leader sends them to a follower there, and that
//! serves them as long as it keeps up.

use crate::metadata::PartitionPlacement;
use crate::shard::clients::fetch::context::{FetchContext, check_epoch};
use crate::shard::clients::fetch::progress::FetchPartition;
use crate::shard::cluster::Cluster;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::fetch::FetchPartitionHeader;
use hutong_protocol::model::ids::{ConnectionId, ListenerId};

/// Clients with this version of Fetch leave a follower at any error. Older ones, such as Java 3.2
/// and librdkafka 2.0, keep asking it for minutes.
pub(super) const LEAVES_FOLLOWER_FROM: i16 = 14;

/// Sends an older consumer back by naming the leader as its preferred replica.
#[cold]
pub(super) fn send_to_leader(
    header: &mut FetchPartitionHeader,
    cluster: &Cluster,
    listener: ListenerId,
) {
    if header.error == ErrorCode::NOT_LEADER_OR_FOLLOWER
        && !cluster.rack_of(cluster.node()).is_empty()
        && let Some((leader, _)) = header.current_leader
        && cluster.has_listener(leader, listener)
    {
        (header.error, header.preferred_replica) = (ErrorCode::NONE, leader);
        header.current_leader = None;
    }
}

/// Checks a partition of a consumer in `rack` again, after the checks of a leader.
#[cold]
pub(super) fn check_rack(
    part: &mut FetchPartition,
    (placement, epoch): (PartitionPlacement, i32),
    (rack, connection): (&str, ConnectionId),
    context: &FetchContext<'_>,
) {
    let Some(group) = context.groups.get(placement.group) else { return };
    let cluster = context.cluster;
    if cluster.rack_of(cluster.node()) == rack {
        if part.error == ErrorCode::NOT_LEADER_OR_FOLLOWER && group.serves_own_rack() {
            part.error = check_epoch(group, placement, epoch);
        }
        return;
    }
    // Only the leader can say that an offset is out of range.
    let partition = part.partition_in(context.groups).filter(|_| part.error.is_none());
    if !partition.is_some_and(|it| (it.log_start()..=it.high_watermark()).contains(&part.from())) {
        return;
    }
    let listener = context.connections.listener(connection);
    let followers = group.readable_followers(context.connections.now());
    let near = followers.filter(|node| cluster.rack_of(*node) == rack && cluster.is_up(*node));
    let mut brokers = near.map(|node| cluster.replica_of(placement.group, node));
    if let Some(broker) = brokers.find(|broker| cluster.has_listener(*broker, listener)) {
        (part.error, part.preferred_replica) = (ErrorCode::NOT_LEADER_OR_FOLLOWER, broker);
    }
}
