//! Tests of producers that have several batches under way when a partition opens. The first batch
//! comes too early and is refused, and the others find the partition open.

use super::*;
use crate::producers::{Client, SEND_AGAIN};
use hutong_core::metadata::{Command, MoveChange};
use hutong_core::shard::message::ShardMessage;
use hutong_core::shard::output::Output;
use hutong_protocol::model::ids::ShardId;
use hutong_testkit::Call;
use hutong_testkit::transactions::{Producer as Transactional, Protocol, record};
use kafka_protocol::messages::ProduceRequest;

const ELSEWHERE: Result<i64, ErrorCode> = Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);

fn send_numbered(cluster: &mut Cluster, node: usize, sequence: i32) -> Result<i64, ErrorCode> {
    let producer = BatchProducer { id: 7, epoch: 0, base_sequence: sequence };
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
        let client = Client::connect(cluster, node).writing_to(MOVED);
        assert_eq!(client.send(cluster, first), ELSEWHERE);
        open(cluster);
        for sequence in first + 1..first + 5 {
            assert_eq!(client.send(cluster, sequence), SEND_AGAIN, "batch {sequence}");
        }
        for sequence in first..first + 5 {
            assert_eq!(client.send(cluster, sequence), Ok(1 + i64::from(sequence)));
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
fn no_batch_overtakes_one_that_has_met_the_fence_of_a_cancelled_move() {
    let before = |cluster: &mut Cluster| {
        cluster.stall_group(0, Some(TARGET));
        begin(cluster, MOVED, TARGET);
        cluster.until(1000, |cluster| is_fenced(cluster));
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
        cluster.until(1000, |cluster| is_fenced(cluster));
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

/// Starts one shard on which the moved partition has a record. Returns another partition of its
/// group.
fn start_with_neighbour() -> (Cluster, Partition) {
    let mut cluster = Layout::OneShard.start_with(|config| config.segment_bytes = 1 << 20);
    append(&mut cluster, MOVED, &["earlier"]);
    cluster.create_topic_at(0, "u", 3);
    let neighbour =
        (0..3).map(|number| ("u", number)).find(|other| cluster.group_of(*other) == SOURCE);
    (cluster, neighbour.unwrap())
}

/// Sends a new producer's first batch while the write of a neighbour's batch hangs.
fn queue_first(
    cluster: &mut Cluster,
    neighbour: Partition,
    timeout_ms: i32,
) -> Call<ProduceRequest> {
    let request = |(topic, number): Partition, producer| {
        produce_batch(topic, number, build_batch(&[(None, b"0")], 0, producer))
    };
    cluster.stall_disk(0, true);
    cluster.send(0, 11, &request(neighbour, BatchProducer::NONE));
    cluster.run_ms(1);
    let first = request(MOVED, BatchProducer { id: 7, epoch: 0, base_sequence: 0 });
    let call = cluster.send(0, 11, &first.with_timeout_ms(timeout_ms));
    cluster.run_ms(1);
    cluster.stall_group(0, Some(SOURCE));
    cluster.stall_disk(0, false);
    call
}

/// The second batch is refused, too. When they come again, both are appended.
#[track_caller]
fn assert_second_waits(cluster: &mut Cluster) {
    assert_eq!(send_numbered(cluster, 0, 1), SEND_AGAIN);
    assert_eq!([0, 1].map(|sequence| send_numbered(cluster, 0, sequence)), [Ok(1), Ok(2)]);
}

#[test]
fn no_batch_overtakes_one_that_waits_for_the_disk_of_a_source() {
    let (mut cluster, neighbour) = start_with_neighbour();
    begin(&mut cluster, MOVED, TARGET);
    cluster.stall_group(0, Some(RaftGroupId(0)));
    cluster.until(1000, |cluster| is_fenced(cluster));
    let first = queue_first(&mut cluster, neighbour, 60_000);
    cluster.until(1000, |cluster| cluster.group_of(MOVED) == TARGET);
    assert_second_waits(&mut cluster);
    assert_eq!(produced(&first.answer(&mut cluster)), ELSEWHERE);
}

#[test]
fn no_batch_overtakes_one_that_has_timed_out_in_the_queue() {
    let (mut cluster, neighbour) = start_with_neighbour();
    let first = queue_first(&mut cluster, neighbour, 100);
    assert_eq!(produced(&first.answer(&mut cluster)), Err(ErrorCode::REQUEST_TIMED_OUT));
    cluster.stall_group(0, None);
    assert_second_waits(&mut cluster);
}

/// Fills the disk, and then the room that the journal has left.
fn fill_up(cluster: &mut Cluster, neighbour: Partition) {
    cluster.fill_disk(0, true);
    for value in ["x".repeat(50_000), "x".into()] {
        while send(cluster, 0, neighbour, BatchProducer::NONE, &value).is_ok() {}
    }
}

#[test]
fn no_batch_overtakes_one_that_has_met_a_full_disk() {
    let (mut cluster, neighbour) = start_with_neighbour();
    fill_up(&mut cluster, neighbour);
    assert_eq!(send_numbered(&mut cluster, 0, 0), Err(ErrorCode::KAFKA_STORAGE_ERROR));
    cluster.fill_disk(0, false);
    cluster.run_ms(6000);
    assert_second_waits(&mut cluster);
}

#[test]
fn no_batch_overtakes_one_that_has_met_a_full_disk_before_its_transaction_began() {
    for protocol in Protocol::BOTH {
        let (mut cluster, neighbour) = start_with_neighbour();
        let cluster = &mut cluster;
        let mut producer = Transactional::start(cluster, protocol);
        fill_up(cluster, neighbour);
        let first = producer.begin_send(cluster, MOVED, &[record("0")]).answer(cluster);
        let full = Err(ErrorCode::KAFKA_STORAGE_ERROR);
        assert_eq!(produced(&first), full, "{protocol:?}");
        cluster.fill_disk(0, false);
        cluster.run_ms(6000);
        producer.sequences.insert(MOVED, 1);
        assert_eq!(producer.try_send(cluster, MOVED, "1"), SEND_AGAIN, "{protocol:?}");
        producer.sequences.clear();
        assert_eq!(["0", "1"].map(|value| producer.send(cluster, MOVED, value)), [1, 2]);
    }
}

#[test]
fn no_batch_overtakes_one_that_was_in_the_queue_of_a_deposed_leader() {
    let cluster = &mut Layout::Nodes.start();
    append(cluster, MOVED, &["earlier"]);
    cluster.hand_over(MOVED, 0);
    cluster.cut_off(0, true);
    let first = queue_first(cluster, MOVED, 60_000);
    assert_eq!(produced(&first.answer(cluster)), ELSEWHERE);
    cluster.run_ms(5000);
    cluster.stall_group(0, None);
    cluster.cut_off(0, false);
    cluster.run_ms(5000);
    cluster.hand_over(MOVED, 0);
    assert_second_waits(cluster);
}
