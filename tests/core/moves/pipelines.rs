//! Tests of producers that have several batches under way when a partition opens. The first batch
//! comes too early and is refused, and the others find the partition open.

use super::*;
use hutong_core::metadata::{Command, MoveChange};
use hutong_core::shard::message::ShardMessage;
use hutong_core::shard::output::Output;
use hutong_protocol::model::ids::ShardId;

const ELSEWHERE: Result<i64, ErrorCode> = Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);

fn send_numbered(cluster: &mut Cluster, node: usize, sequence: i32) -> Result<i64, ErrorCode> {
    let producer = Producer { id: 7, epoch: 0, base_sequence: sequence };
    send(cluster, node, MOVED, producer, &sequence.to_string())
}

/// `before` returns the node that is about to open the partition, and `open` lets it do that. It is
/// tried with a producer that the partition knows, and with a new one.
fn assert_order_is_kept(
    layout: Layout,
    before: impl Fn(&mut Cluster) -> usize,
    open: impl Fn(&mut Cluster),
) {
    for first in [0, 1] {
        let cluster = &mut layout.start();
        append(cluster, MOVED, &["earlier"]);
        let source = cluster.leader_of(MOVED);
        (0..first).for_each(|sequence| _ = send_numbered(cluster, source, sequence).unwrap());
        let node = before(cluster);
        assert_eq!(send_numbered(cluster, node, first), ELSEWHERE);
        open(cluster);
        for sequence in first + 1..first + 5 {
            assert_eq!(send_numbered(cluster, node, sequence), ELSEWHERE, "batch {sequence}");
        }
        for sequence in first..first + 5 {
            assert_eq!(send_numbered(cluster, node, sequence), Ok(1 + i64::from(sequence)));
        }
        let skips = send_numbered(cluster, node, first + 6);
        assert_eq!(skips, Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
    }
}

#[test]
fn no_batch_overtakes_one_that_has_reached_the_target_before_the_catalog() {
    let before = |cluster: &mut Cluster| {
        cluster.hang(0, |output| match output {
            Output::SendShard {
                to: ShardId(1),
                message: ShardMessage::Applied { command, .. },
            } => {
                matches!(command, Command::Move(MoveChange::Finish { .. }))
            }
            _ => false,
        });
        begin(cluster, MOVED, TARGET);
        cluster.until(1000, |cluster| cluster.group_of(MOVED) == TARGET);
        1
    };
    assert_order_is_kept(Layout::Shards, before, |cluster| {
        cluster.hang(0, |_| false);
        wait_for_end(cluster);
    });
}

#[test]
fn no_batch_overtakes_one_that_has_met_the_seal_of_a_cancelled_move() {
    let before = |cluster: &mut Cluster| {
        cluster.stall_group(0, Some(TARGET));
        begin(cluster, MOVED, TARGET);
        cluster.until(1000, |cluster| is_sealed(cluster));
        cluster.leader_of(MOVED)
    };
    assert_order_is_kept(Layout::Nodes, before, |cluster| {
        assert_eq!(cancel(cluster, MOVED), ErrorCode::NONE);
        cluster.stall_group(0, None);
        wait_for_end(cluster);
    });
}

#[test]
fn no_batch_overtakes_one_that_a_source_on_the_shard_of_the_target_has_refused() {
    let before = |cluster: &mut Cluster| {
        cluster.stall_group(0, Some(TARGET));
        begin(cluster, MOVED, TARGET);
        cluster.stall_group(0, Some(RaftGroupId(0)));
        cluster.until(1000, |cluster| is_sealed(cluster));
        0
    };
    assert_order_is_kept(Layout::OneShard, before, |cluster| {
        cluster.stall_group(0, None);
        wait_for_end(cluster);
    });
}

#[test]
fn no_batch_overtakes_one_that_has_reached_a_leader_before_its_election() {
    assert_order_is_kept(Layout::Nodes, |_| 0, |cluster| cluster.hand_over(MOVED, 0));
}
