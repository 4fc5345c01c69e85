//! Tests that a partition keeps its records and its state when it moves.

use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{BrokerId, OffsetForLeaderEpochRequest};

use super::*;
use hutong_core::metadata::Catalog;
use hutong_core::replicated::Store;
use hutong_protocol::kafka::share::Verdict;
use hutong_testkit::admin::{On, set};
use hutong_testkit::requests::{delete_before, metadata};
use hutong_testkit::shares::Worker;
use hutong_testkit::transactions::{Isolation, THIRD};

pub(super) fn leader_epoch(cluster: &mut Cluster) -> i32 {
    let node = cluster.leader_of(MOVED);
    cluster.call(node, 9, &metadata(&["t"])).topics[0].partitions[MOVED.1 as usize].leader_epoch
}

/// The answer of OffsetForLeaderEpoch: an epoch, and the offset at which it ends.
pub(super) fn end_of(cluster: &mut Cluster, epoch: i32) -> (i32, i64) {
    let partition = OffsetForLeaderPartition::default()
        .with_partition(MOVED.1)
        .with_current_leader_epoch(-1)
        .with_leader_epoch(epoch);
    let topic = OffsetForLeaderTopic::default().with_topic(text("t"));
    let request = OffsetForLeaderEpochRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(vec![topic.with_partitions(vec![partition])]);
    let node = cluster.leader_of(MOVED);
    let answer = cluster.call(node, 4, &request).topics.remove(0).partitions.remove(0);
    (answer.leader_epoch, answer.end_offset)
}

#[test]
fn a_partition_moves_away_and_back_and_no_old_record_returns_after_a_restart() {
    in_each_layout(|cluster| {
        append(cluster, MOVED, &["a", "b"]);
        relocate(cluster, MOVED, TARGET);
        assert_eq!(append(cluster, MOVED, &["c"]), 2);
        relocate(cluster, MOVED, SOURCE);
        assert_eq!(append(cluster, MOVED, &["d"]), 3);
        cluster.restart_all();
        assert_eq!(cluster.written(MOVED), ["a", "b", "c", "d"]);
        assert_eq!(cluster.written(("t", 1)), [""; 0], "its neighbour has got nothing");
    });
}

#[test]
fn the_batches_keep_every_byte() {
    in_each_layout(|cluster| {
        append(cluster, MOVED, &["a", "b", "c"]);
        let before = cluster.fetch_once(MOVED, 0, Isolation::Uncommitted).records;
        assert!(before.as_ref().is_some_and(|bytes| !bytes.is_empty()));
        relocate(cluster, MOVED, TARGET);
        assert_eq!(cluster.fetch_once(MOVED, 0, Isolation::Uncommitted).records, before);
    });
}

#[test]
fn a_batch_that_the_source_has_acknowledged_is_stored_once_if_the_target_gets_it_again() {
    in_each_layout(|cluster| {
        let nth = |base_sequence| BatchProducer { id: 7, epoch: 0, base_sequence };
        let source = cluster.leader_of(MOVED);
        assert_eq!(send(cluster, source, MOVED, nth(0), "a"), Ok(0));
        assert_eq!(send(cluster, source, MOVED, nth(1), "b"), Ok(1));
        relocate(cluster, MOVED, TARGET);
        for _restarts in 0..2 {
            let target = cluster.leader_of(MOVED);
            assert_eq!(send(cluster, target, MOVED, nth(1), "b"), Ok(1));
            let skips = send(cluster, target, MOVED, nth(9), "x");
            assert_eq!(skips, Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
            assert_eq!(send(cluster, target, MOVED, nth(2), "c"), Ok(2));
            cluster.restart_all();
        }
        assert_eq!(cluster.written(MOVED), ["a", "b", "c"]);
    });
}

#[test]
fn the_leader_epoch_rises_in_a_group_with_a_lower_term_and_old_epochs_end_where_they_did() {
    let cluster = &mut Layout::Nodes.start();
    let mut epochs = Vec::new();
    for node in [0, 1, 0, 1, 2] {
        cluster.hand_over(MOVED, node);
        append(cluster, MOVED, &["a", "b"]);
        epochs.push(leader_epoch(cluster));
    }
    let ends =
        |cluster: &mut Cluster| Vec::from_iter(epochs.iter().map(|epoch| end_of(cluster, *epoch)));
    let before = ends(cluster);
    assert_eq!(before[0], (epochs[0], 2));
    relocate(cluster, MOVED, TARGET);
    append(cluster, MOVED, &["c"]);
    assert!(leader_epoch(cluster) > epochs[4]);
    assert_eq!(ends(cluster), before);
    relocate(cluster, MOVED, SOURCE);
    cluster.restart_all();
    assert_eq!(ends(cluster), before);
}

#[test]
fn a_committed_offset_outlives_the_old_key() {
    in_each_layout(|cluster| {
        append(cluster, THIRD, &["a", "b"]);
        let node = cluster.coordinator_of("readers");
        cluster.commit_offset(node, "t", 1);
        relocate(cluster, THIRD, TARGET);
        cluster.restart_all();
        cluster.run_ms(2000);
        let node = cluster.coordinator_of("readers");
        assert_eq!(cluster.committed_offset(node, "t"), 1);
    });
}

#[test]
fn a_partition_whose_records_were_deleted_keeps_its_offsets() {
    for before in [1, 3] {
        in_each_layout(|cluster| {
            append(cluster, MOVED, &["a", "b", "c"]);
            let node = cluster.leader_of(MOVED);
            cluster.call(node, 2, &delete_before("t", MOVED.1, before));
            relocate(cluster, MOVED, TARGET);
            cluster.restart_all();
            let answer = cluster.fetch_once(MOVED, before, Isolation::Committed);
            assert_eq!((answer.log_start_offset, answer.high_watermark), (before, 3));
            assert_eq!(append(cluster, MOVED, &["d"]), 3);
            let kept = cluster.read(MOVED, before, Isolation::Committed);
            assert_eq!(kept, ["a", "b", "c", "d"][before as usize..]);
        });
    }
}

#[test]
fn a_queue_keeps_its_acknowledgements_and_its_delivery_counts() {
    in_each_layout(|cluster| {
        let node = cluster.leader_of(THIRD);
        cluster.call(node, 1, &set(On::Group("workers"), "hutong.backoff.ms", "0"));
        append(cluster, MOVED, &["accepted", "released", "accepted"]);
        let mut worker = Worker::join(cluster, "workers", MOVED);
        assert_eq!(worker.fetch(cluster, 3, 1000, &[]).offsets(), [0, 1, 2]);
        let acks = [(0, 0, Verdict::Accept), (1, 1, Verdict::Release), (2, 2, Verdict::Accept)];
        assert_eq!(worker.ack(cluster, &acks), ErrorCode::NONE);
        worker.leave(cluster);
        relocate(cluster, MOVED, TARGET);
        append(cluster, MOVED, &["new"]);
        assert_eq!(Worker::join(cluster, "workers", MOVED).drain(cluster), [(1, 2), (3, 1)]);
    });
}

#[test]
fn queues_with_more_state_than_one_entry_holds_move_whole() {
    const RECORDS: i64 = 20_000;
    let cluster = &mut Layout::Shards.start_with(|config| config.segment_bytes = 32 << 20);
    let node = cluster.leader_of(MOVED);
    let records = vec![(None, &b"job"[..]); RECORDS as usize];
    cluster.call(
        node,
        11,
        &produce_batch(MOVED.0, MOVED.1, build_batch(&records, 0, BatchProducer::NONE)),
    );
    let state_bytes = |cluster: &Cluster, group: RaftGroupId| {
        let mut bytes = Vec::new();
        let shard = cluster.shard(group.0 as usize).unwrap();
        shard.groups().get(group).unwrap().log.stores.queues.encode(&mut bytes);
        bytes.len()
    };
    // Each group accepts every second record, which leaves a span for each of the others.
    let mut groups = Vec::new();
    while state_bytes(cluster, SOURCE) <= 3 << 20 {
        let name = format!("workers-{}", groups.len());
        for (setting, value) in
            [("share.auto.offset.reset", "earliest"), ("share.partition.max.record.locks", "20000")]
        {
            cluster.call(0, 1, &set(On::Group(&name), setting, value));
        }
        let mut worker = Worker::join(cluster, &name, MOVED);
        let even = Vec::from_iter(
            worker.fetch(cluster, RECORDS as i32, 1000, &[]).offsets().into_iter().step_by(2),
        );
        let acks = Vec::from_iter(even.iter().map(|offset| (*offset, *offset, Verdict::Accept)));
        assert_eq!(worker.ack(cluster, &acks), ErrorCode::NONE);
        worker.leave(cluster);
        groups.push((name, even));
        assert!(groups.len() < 1000, "the state has only {} bytes", state_bytes(cluster, SOURCE));
    }
    relocate(cluster, MOVED, TARGET);
    for (name, accepted) in [&groups[0], &groups[groups.len() - 1]] {
        let left =
            Worker::join(cluster, name, MOVED).drain(cluster).into_iter().map(|(offset, _)| offset);
        let mut all = Vec::from_iter(left.chain(accepted.iter().copied()));
        all.sort_unstable();
        assert!(all.into_iter().eq(0..RECORDS));
    }
}

#[test]
fn a_checkpoint_of_the_catalog_has_finished_cancelled_and_unfinished_moves() {
    let cluster = &mut Layout::OneShard.start();
    reassign(cluster, "t", MoveGoal::Group(TARGET).for_partition(MOVED.1));
    wait_for_end(cluster);
    for partition in [THIRD, MOVED] {
        cluster.stall_group(0, Some(SOURCE));
        append(cluster, partition, &["a"]);
        begin(cluster, partition, SOURCE);
    }
    assert_eq!(cancel(cluster, THIRD), ErrorCode::NONE);
    assert_eq!(cluster.catalog().moves().len(), 1);
    let mut bytes = Vec::new();
    cluster.catalog().encode(&mut bytes);
    assert_eq!(Catalog::decode(&bytes).as_ref(), Ok(cluster.catalog()));
}
