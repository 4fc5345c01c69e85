//! Tests of partitions that move to another Raft group, through the inputs and outputs of shards.
//!
//! - `contents`: what a partition keeps when it moves
//! - `deletions`: what is deleted while a partition moves
//! - `by_load`: when the balancer moves partitions
//! - `transactions`: transactions that are open while their partition moves
//! - `pipelines`: batches that are under way when a partition opens
//! - `faults`: what happens at each step of a move
//! - `requests`: how moves are asked for, refused and listed

mod by_load;
mod contents;
mod deletions;
mod faults;
mod pipelines;
mod requests;
mod transactions;

use kafka_protocol::messages::AlterPartitionReassignmentsRequest;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::move_fields::{ListedMove, Listing, MoveGoal};
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::moves::{Cancellation, Obstacle};
use hutong_testkit::Cluster;
use hutong_testkit::requests::{produce_batch, text};
use hutong_testkit::transactions::{FAR, Layout, Partition, produced};

/// The partition that most tests move. It begins in group 2.
const MOVED: Partition = FAR;
const SOURCE: RaftGroupId = RaftGroupId(2);
const TARGET: RaftGroupId = RaftGroupId(1);
/// Each distance between a source and a target.
const LAYOUTS: [Layout; 3] = [Layout::OneShard, Layout::Shards, Layout::Nodes];
const PATIENCE_MS: u64 = 60_000;

fn in_each_layout(test: impl Fn(&mut Cluster)) {
    for layout in LAYOUTS {
        eprintln!("{layout:?}");
        test(&mut layout.start());
    }
}

fn request(topic: &str, asked: ReassignablePartition) -> AlterPartitionReassignmentsRequest {
    let topic = ReassignableTopic::default().with_name(text(topic)).with_partitions(vec![asked]);
    AlterPartitionReassignmentsRequest::default().with_timeout_ms(5000).with_topics(vec![topic])
}

/// Asks the controller for a change of one partition. Returns the error and its message.
fn reassign(
    cluster: &mut Cluster,
    topic: &str,
    asked: ReassignablePartition,
) -> (ErrorCode, String) {
    let node = cluster.leader_of_group(RaftGroupId(0));
    let answer =
        cluster.call(node, 1, &request(topic, asked)).responses.remove(0).partitions.remove(0);
    (ErrorCode(answer.error_code), answer.error_message.unwrap_or_default().to_string())
}

#[track_caller]
pub(crate) fn begin(cluster: &mut Cluster, (topic, number): Partition, to: RaftGroupId) {
    let (code, why) = reassign(cluster, topic, MoveGoal::Planned(to).for_partition(number));
    assert_eq!(code, ErrorCode::NONE, "{why}");
}

pub(crate) fn cancel(cluster: &mut Cluster, (topic, number): Partition) -> ErrorCode {
    let asked = ReassignablePartition::default().with_partition_index(number);
    reassign(cluster, topic, asked.with_replicas(None)).0
}

/// Waits until no running node has a move, a fence, or a partition that was deleted.
#[track_caller]
pub(crate) fn wait_for_end(cluster: &mut Cluster) {
    cluster.until(PATIENCE_MS, |cluster| {
        let catalog = cluster.catalog();
        let mut groups = cluster.shards().flat_map(|(_, shard)| shard.groups().iter());
        catalog.moves().len() == 0
            && cluster.shards().all(|(_, shard)| shard.catalog().version == catalog.version)
            && groups.all(|group| {
                let moves = &group.log.stores.moves;
                let partitions = group.log.partitions.iter();
                let mut keys =
                    partitions.map(|partition| &partition.key).chain(moves.arrivals().keys());
                moves.fences().is_empty() && !keys.any(|key| catalog.was_deleted(*key))
            })
    });
    cluster.run_ms(50);
}

#[track_caller]
pub(crate) fn relocate(cluster: &mut Cluster, partition: Partition, to: RaftGroupId) {
    begin(cluster, partition, to);
    wait_for_end(cluster);
    assert_eq!(cluster.group_of(partition), to);
}

/// The state that a partition's leader lists for the only move.
pub(crate) fn listed(cluster: &mut Cluster, partition: Partition) -> Option<ListedMove> {
    let node = cluster.leader_of(partition);
    let topics = cluster.call(node, 0, &Listing::WithCancelled.request()).topics;
    ListedMove::of(topics.first()?.partitions.first()?)
}

/// The obstacle that keeps the only move waiting.
#[track_caller]
fn obstacle(cluster: &mut Cluster) -> Option<Obstacle> {
    match listed(cluster, MOVED) {
        Some(ListedMove::Moving { progress: Some(progress), .. }) => progress.obstacle,
        other => panic!("the move is listed as {other:?}"),
    }
}

fn is_fenced(cluster: &Cluster) -> bool {
    let mut sources = cluster.shards().filter_map(|(_, shard)| shard.groups().get(SOURCE));
    sources.any(|source| !source.log.stores.moves.fences().is_empty())
}

/// Runs `fault` on a new cluster for each turn of a move, up to the first turn after its end.
/// `prepare` fills the cluster first.
fn at_each_step_after<T>(
    layout: Layout,
    prepare: impl Fn(&mut Cluster) -> T,
    fault: impl Fn(&mut Cluster, T),
) {
    let mut was_fenced = false;
    for turns in 0.. {
        let cluster = &mut layout.start();
        let prepared = prepare(cluster);
        let node = cluster.leader_of_group(RaftGroupId(0));
        cluster.send(node, 1, &request("t", MoveGoal::Group(TARGET).for_partition(MOVED.1)));
        cluster.run_ms(turns);
        let is_fenced = is_fenced(cluster);
        was_fenced |= is_fenced;
        let is_over = cluster.group_of(MOVED) == TARGET && !is_fenced;
        eprintln!("{layout:?} after {turns} turns");
        fault(cluster, prepared);
        if is_over {
            return assert!(was_fenced, "no fault has met a sealed partition");
        }
        assert!(turns < 200, "the move doesn't end");
    }
}

/// Sends one record to a node.
fn send(
    cluster: &mut Cluster,
    node: usize,
    (topic, number): Partition,
    producer: BatchProducer,
    value: &str,
) -> Result<i64, ErrorCode> {
    let batch = build_batch(&[(None, value.as_bytes())], cluster.clocks().wallclock.0, producer);
    produced(&cluster.call(node, 11, &produce_batch(topic, number, batch)))
}

/// Appends a record for each value at the partition's leader. Returns the last offset.
#[track_caller]
fn append(cluster: &mut Cluster, to: Partition, values: &[&str]) -> i64 {
    let node = cluster.leader_of(to);
    let offsets =
        values.iter().map(|value| send(cluster, node, to, BatchProducer::NONE, value).unwrap());
    offsets.fold(-1, i64::max)
}
