//! Consumers that name their rack (KIP-392). The leader sends them to a follower in that rack,
//! which serves them as long as it keeps up.

use crate::metadata::PartitionPlacement;
use crate::shard::api::fetch::context::{FetchContext, check_epoch};
use crate::shard::cluster::view::ClusterView;
use crate::shard::read::progress::FetchPartition;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::fetch::FetchPartitionHeader;
use hutong_protocol::model::ids::{ConnectionId, ListenerId};

/// From this version of Fetch on, clients go back from a follower to the leader at any error. Older
/// ones, such as Java 3.2 and librdkafka 2.0, keep asking the follower for minutes.
pub(super) const LEAVES_FOLLOWER_FROM: i16 = 14;

/// Sends an older consumer from a follower back to the leader, by naming the leader as its
/// preferred replica. After a move, this shard may be that leader, and the consumer stays.
#[cold]
pub(super) fn send_to_leader(
    header: &mut FetchPartitionHeader,
    cluster: &ClusterView,
    listener: ListenerId,
) {
    if header.error == ErrorCode::NOT_LEADER_OR_FOLLOWER
        && !cluster.rack_of(cluster.node()).is_empty()
        && let Some((leader, _)) = header.current_leader
        && leader != cluster.own_id()
        && cluster.has_listener(leader, listener)
    {
        header.error = ErrorCode::NONE;
        header.preferred_replica = leader;
        header.current_leader = None;
    }
}

/// Decides which replica serves a consumer in `rack`, after the usual checks of the partition. A
/// follower in that rack takes the fetch, and a leader elsewhere sends the consumer to such a
/// follower.
#[cold]
pub(super) fn check_rack(
    part: &mut FetchPartition,
    placement: PartitionPlacement,
    epoch: i32,
    rack: &str,
    connection: ConnectionId,
    context: &FetchContext<'_>,
) {
    let Some(group) = context.groups.get(placement.group) else { return };
    let cluster = context.cluster;
    if cluster.rack_of(cluster.node()) == rack {
        if part.error == ErrorCode::NOT_LEADER_OR_FOLLOWER && group.serves_own_rack() {
            part.error = check_epoch(group, placement, epoch, context.catalog);
        }
        return;
    }
    if !part.error.is_none() {
        return;
    }
    // A consumer whose offset is out of range isn't sent to a follower, because only the leader can
    // tell it so.
    let Some(partition) = part.partition_in(context.groups) else { return };
    if !(partition.log_start()..=partition.high_watermark()).contains(&part.from()) {
        return;
    }
    let listener = context.connections.listener(connection);
    let followers = group.readable_followers(context.connections.now());
    let near = followers.filter(|node| cluster.rack_of(*node) == rack && cluster.is_up(*node));
    let mut brokers = near.map(|node| cluster.replica_of(placement.group, node));
    if let Some(broker) = brokers.find(|broker| cluster.has_listener(*broker, listener)) {
        part.error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        part.preferred_replica = broker;
    }
}
