//! Tests of transactions whose partition moves.

use super::contents::{end_of, leader_epoch};
use super::*;
use hutong_core::shard::log::Log;
use hutong_core::shard::message::ShardMessage;
use hutong_core::shard::output::Output;
use hutong_protocol::model::ids::{PartitionKey, ShardId};
use hutong_testkit::transactions::{
    Isolation, NEAR, Producer as Transactional, Protocol, THIRD, in_each, record,
};

/// A producer with the record `value` in the moving partition. Its coordinator is in this group.
fn open_at(
    cluster: &mut Cluster,
    coordinator: RaftGroupId,
    protocol: Protocol,
    value: &str,
) -> Transactional {
    let id = cluster.id_beside(("t", coordinator.0 as i32), value);
    let mut producer = Transactional::start_as(cluster, &id, protocol);
    producer.send(cluster, MOVED, value);
    producer
}

#[test]
fn an_aborted_transaction_that_spans_copied_ranges_stays_hidden() {
    let large = "x".repeat(200_000);
    for layout in LAYOUTS {
        let cluster = &mut layout.start_with(|config| config.segment_bytes = 8 << 20);
        let protocol = Protocol::V2;
        let mut producer = Transactional::start(cluster, protocol);
        (0..6).for_each(|_| _ = producer.send(cluster, MOVED, &large));
        producer.abort(cluster);
        producer.send(cluster, MOVED, "kept");
        producer.commit(cluster);
        relocate(cluster, MOVED, TARGET);
        assert_eq!(cluster.committed(MOVED), ["kept"]);
        cluster.restart_all();
        assert_eq!(cluster.committed(MOVED), ["kept"]);
    }
}

#[test]
fn a_transaction_that_has_added_the_partition_before_the_move_commits_after_it() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        producer.try_add(cluster, &[MOVED]).unwrap();
        producer.send(cluster, THIRD, "before");
        relocate(cluster, MOVED, TARGET);
        producer.send(cluster, MOVED, "after");
        assert_eq!(cluster.committed(MOVED), [""; 0]);
        producer.commit(cluster);
        assert_eq!([cluster.committed(THIRD), cluster.committed(MOVED)], [["before"], ["after"]]);
    });
}

#[test]
fn open_transactions_move_along_and_go_on_wherever_their_coordinators_are() {
    for (layout, protocol) in
        LAYOUTS.into_iter().flat_map(|layout| Protocol::BOTH.map(|protocol| (layout, protocol)))
    {
        for coordinator in [0, 1, 2].map(RaftGroupId) {
            let cluster = &mut layout.start();
            let mut kept = open_at(cluster, coordinator, protocol, "kept");
            let mut dropped = open_at(cluster, coordinator, protocol, "dropped");
            relocate(cluster, MOVED, TARGET);
            assert_eq!(cluster.committed(MOVED), [""; 0]);
            cluster.restart_all();
            kept.send(cluster, MOVED, "later");
            dropped.abort(cluster);
            // It moves on with one of them still open.
            relocate(cluster, MOVED, SOURCE);
            kept.commit(cluster);
            cluster.until(1000, |cluster| cluster.is_stable());
            assert_eq!(cluster.committed(MOVED), ["kept", "later"]);
            assert_eq!(cluster.ends(MOVED), (5, 5), "each has one marker");
        }
    }
}

#[test]
fn a_transaction_that_ends_at_any_step_gets_one_marker() {
    for (coordinator, commit) in [(0, true), (1, false), (2, true)] {
        let prepare =
            |cluster: &mut Cluster| open_at(cluster, RaftGroupId(coordinator), Protocol::V2, "a");
        at_each_step_after(Layout::Nodes, prepare, |cluster, mut producer| {
            producer.try_end(cluster, commit).unwrap();
            wait_for_end(cluster);
            assert_eq!(cluster.group_of(MOVED), TARGET);
            assert_eq!(cluster.ends(MOVED), (2, 2));
            assert_eq!(cluster.committed(MOVED), ["a"][..usize::from(commit)]);
        });
    }
}

#[test]
fn an_open_transaction_outlasts_a_crash_of_all_nodes_at_any_step() {
    let prepare = |cluster: &mut Cluster| open_at(cluster, RaftGroupId(0), Protocol::V2, "a");
    at_each_step_after(Layout::Nodes, prepare, |cluster, mut producer| {
        cluster.restart_all();
        producer.commit(cluster);
        wait_for_end(cluster);
        cluster.until(3000, |cluster| cluster.is_stable());
        assert_eq!((cluster.ends(MOVED), cluster.committed(MOVED)), ((2, 2), vec!["a".into()]));
    });
}

#[test]
fn a_copy_that_has_a_marker_of_its_own_is_deleted_if_the_partition_is_reopened() {
    let cluster = &mut Layout::Nodes.start();
    let mut producer = open_at(cluster, SOURCE, Protocol::V2, "a");
    // The adoption is committed, and never reaches the last voter.
    cluster.stall_group(0, Some(TARGET));
    begin(cluster, MOVED, TARGET);
    cluster.run_ms(100);
    producer.commit(cluster);
    cluster.until(5000, |cluster| !is_fenced(cluster));
    cluster.stall_group(0, None);
    wait_for_end(cluster);
    assert_eq!(listed(cluster, MOVED), Some(ListedMove::Cancelled(Cancellation::Interrupted)));
    assert_eq!((cluster.ends(MOVED), cluster.committed(MOVED)), ((2, 2), vec!["a".into()]));
    relocate(cluster, MOVED, TARGET);
}

#[test]
fn a_partition_stays_open_while_its_move_waits_for_a_coordinator() {
    let cluster = &mut Layout::Nodes.start();
    let coordinator = RaftGroupId(0);
    let beside_coordinator = ("t", 0);
    let mut producer = open_at(cluster, coordinator, Protocol::V2, "a");
    // The move waits for a replica until the coordinator can't commit any more.
    cluster.kill(1);
    cluster.run_ms(5000);
    begin(cluster, MOVED, TARGET);
    cluster.run_ms(500);
    cluster.restart(1);
    cluster.stall_everywhere(Some(beside_coordinator));
    for _ in 0..150 {
        cluster.run_ms(100);
        assert!(!is_fenced(cluster));
    }
    assert_eq!(obstacle(cluster), Some(Obstacle::Transactions));
    cluster.stall_everywhere(None);
    wait_for_end(cluster);
    producer.commit(cluster);
    assert_eq!((cluster.group_of(MOVED), cluster.committed(MOVED)), (TARGET, vec!["a".into()]));
}

#[test]
fn a_partition_is_closed_less_and_less_often_while_its_attempts_fail() {
    let cluster = &mut Layout::Shards.start();
    cluster.stall_group(TARGET.0 as usize, Some(TARGET));
    begin(cluster, MOVED, TARGET);
    cluster.run_coarsely_ms(100_000);
    let attempt = cluster.catalog().moves().next().expect("the move waits").attempt;
    assert!((2..=6).contains(&attempt), "{attempt}");
    cluster.stall_group(TARGET.0 as usize, None);
    cluster.run_coarsely_ms(65_000);
    assert_eq!(cluster.group_of(MOVED), TARGET);
}

#[test]
fn a_move_says_that_it_waits_for_a_transaction_whose_first_records_are_deleted() {
    // The log starts behind the first batch, or in its middle.
    for records_per_batch in [1, 2] {
        let cluster = &mut Layout::Nodes.start();
        let id = cluster.id_beside(MOVED, "a");
        let mut producer = Transactional::start_as(cluster, &id, Protocol::V2);
        for batch in [record("a"), record("b")].chunks(records_per_batch) {
            producer.try_send_batch(cluster, MOVED, batch).unwrap();
        }
        cluster.call(2, 2, &hutong_testkit::requests::delete_before("t", MOVED.1, 1));
        begin(cluster, MOVED, TARGET);
        cluster.run_ms(3000);
        assert_eq!((obstacle(cluster), is_fenced(cluster)), (Some(Obstacle::Transactions), false));
        producer.commit(cluster);
        wait_for_end(cluster);
        assert_eq!(cluster.group_of(MOVED), TARGET);
        assert_eq!(cluster.read(MOVED, 1, Isolation::Committed), ["b"]);
    }
}

#[test]
fn the_last_node_of_a_cluster_keeps_a_transaction_that_commits_at_any_step() {
    let prepare = |cluster: &mut Cluster| open_at(cluster, SOURCE, Protocol::V2, "a");
    at_each_step_after(Layout::Nodes, prepare, |cluster, mut producer| {
        producer.try_end(cluster, true).unwrap();
        (0..3).for_each(|node| cluster.kill(node));
        cluster.leave_alone(2).unwrap();
        cluster.restart(2);
        cluster.elect();
        cluster.until(3000, |cluster| cluster.is_stable());
        assert_eq!((cluster.ends(MOVED), cluster.committed(MOVED)), ((2, 2), vec!["a".into()]));
    });
}

/// Returns once the copy on node 0 ends in an aborted transaction, with the producer and the copy's
/// key. If `has_another`, the producer's next transaction is open in the target.
fn while_a_copy_ends_in_a_transaction(has_another: bool) -> (Cluster, Transactional, PartitionKey) {
    let mut cluster = Layout::Nodes.start_with(|config| config.segment_bytes = 8 << 20);
    append(&mut cluster, MOVED, &["earlier"]);
    let mut producer = open_at(&mut cluster, SOURCE, Protocol::V2, "aborted");
    (0..8).for_each(|_| _ = producer.send(&mut cluster, MOVED, &"x".repeat(200_000)));
    producer.abort(&mut cluster);
    if has_another {
        producer.send(&mut cluster, NEAR, "committed");
    }
    cluster.hand_over(THIRD, 2);
    begin(&mut cluster, MOVED, TARGET);
    let key = cluster.shard(2).unwrap().catalog().moves().next().unwrap().copy;
    cluster.run_until(|cluster| {
        let copy = target_on_node_0(cluster).partitions.by_key(key);
        copy.is_some_and(|copy| copy.open_transactions().count() > 0)
    });
    (cluster, producer, key)
}

fn target_on_node_0(cluster: &Cluster) -> &Log {
    &cluster.shard(0).unwrap().groups().get(TARGET).unwrap().log
}

#[test]
fn a_replica_that_has_not_heard_of_a_cancellation_owes_the_copy_no_marker() {
    let (cluster, _, key) = &mut while_a_copy_ends_in_a_transaction(true);
    // Node 0 still hears the target's leader, but not the catalog's.
    cluster.cut_link(0, 2, true);
    assert_eq!(cancel(cluster, MOVED), ErrorCode::NONE);
    cluster.run_until(|cluster| !target_on_node_0(cluster).stores.moves.is_copying(*key));
    let copy = target_on_node_0(cluster).partitions.by_key(*key).unwrap();
    assert!(copy.log_end().0 < 11, "the copy has the marker");
    assert_eq!(copy.open_transactions().next(), None);
}

#[test]
fn a_recovery_aborts_the_transaction_in_which_the_rest_of_a_copy_ends() {
    for commits_another in [false, true] {
        let (cluster, producer, _) = &mut while_a_copy_ends_in_a_transaction(commits_another);
        let older = cluster.copy_group(0, TARGET);
        wait_for_end(cluster);
        if commits_another {
            producer.commit(cluster);
        }
        (0..3).for_each(|node| cluster.kill(node));
        cluster.put_group_back(0, older);
        assert_eq!(cluster.leave_alone(0).unwrap().partly_moved, [("t".into(), MOVED.1 as usize)]);
        cluster.restart(0);
        cluster.elect();
        cluster.until(3000, |cluster| cluster.is_stable());
        assert_eq!(cluster.committed(NEAR), [""; 0], "the producer's next one is aborted too");
        assert!(append(cluster, MOVED, &["later"]) < 11, "the copy was whole");
        assert_eq!(cluster.committed(MOVED), ["earlier", "later"]);
        relocate(cluster, MOVED, SOURCE);
        assert_eq!(cluster.committed(MOVED), ["earlier", "later"]);
    }
}

#[test]
fn no_client_gets_the_answer_to_a_target_s_wish_to_inherit_a_transaction() {
    let cluster = &mut Layout::Shards.start();
    let coordinator = 0;
    let target = TARGET.0 as usize;
    let mut moving = open_at(cluster, RaftGroupId(0), Protocol::V1, "a");
    let id = cluster.id_beside(("t", 1), "other");
    let other = Transactional::start_as(cluster, &id, Protocol::V1);
    // The wish reaches the coordinator after the transaction has ended, and so is refused.
    cluster.mute(target);
    begin(cluster, MOVED, TARGET);
    cluster.run_ms(100);
    cluster.mute(coordinator);
    moving.try_end(cluster, true).unwrap();
    _ = cluster.unmute(coordinator);
    cluster.stall_group(target, Some(TARGET));
    let call = other.ask_coordinator(cluster, &other.add_request(&[THIRD]));
    cluster.run_ms(5);
    cluster.unmute(target).deliver(cluster);
    cluster.run_ms(20);
    cluster.stall_group(target, None);
    let added = call.answer(cluster).results_by_topic_v3_and_below.remove(0).results_by_partition;
    assert_eq!(ErrorCode(added[0].partition_error_code), ErrorCode::NONE);
    wait_for_end(cluster);
    assert_eq!(cluster.committed(MOVED), ["a"]);
}

#[test]
fn a_consumer_behind_a_marker_of_the_hand_over_sees_no_truncation() {
    let prepare = |cluster: &mut Cluster| {
        (open_at(cluster, SOURCE, Protocol::V2, "a"), leader_epoch(cluster))
    };
    at_each_step_after(Layout::Nodes, prepare, |cluster, (mut producer, epoch)| {
        producer.try_end(cluster, false).unwrap();
        wait_for_end(cluster);
        append(cluster, MOVED, &["b"]);
        assert_eq!(end_of(cluster, epoch), (epoch, 2));
        relocate(cluster, MOVED, SOURCE);
        assert_eq!(end_of(cluster, epoch), (epoch, 2));
    });
}

#[test]
fn a_target_that_can_not_write_holds_up_no_transaction() {
    in_each_layout(|cluster| {
        let mut producer = open_at(cluster, RaftGroupId(0), Protocol::V1, "earlier");
        producer.commit(cluster);
        cluster.stall_everywhere(Some(("t", TARGET.0 as i32)));
        begin(cluster, MOVED, TARGET);
        for value in ["a", "b", "c"] {
            producer.send(cluster, MOVED, value);
            producer.commit(cluster);
        }
        assert_eq!(cluster.committed(MOVED), ["earlier", "a", "b", "c"]);
    });
}

#[test]
fn a_coordinator_that_has_not_heard_of_a_move_keeps_two_transactions_apart() {
    let cluster = &mut Layout::Shards.start();
    let coordinator = 1;
    let target = RaftGroupId(0);
    let mut producer = open_at(cluster, RaftGroupId(1), Protocol::V1, "before");
    cluster.hang(0, |output| {
        matches!(
            output,
            Output::SendShard { to: ShardId(1), message: ShardMessage::Applied { .. } }
        )
    });
    cluster.send(0, 1, &request("t", MoveGoal::Group(target).for_partition(MOVED.1)));
    cluster.until(1000, |cluster| cluster.group_of(MOVED) == target);
    producer.send(cluster, MOVED, "after");
    // Only the source hears of the abort. The target would take the next record for an aborted one.
    cluster.hang(coordinator, |output| {
        let Output::SendShard { to: ShardId(0), message } = output else { return false };
        matches!(message, ShardMessage::Transactions { .. })
    });
    producer.abort(cluster);
    let added = producer.ask_coordinator(cluster, &producer.add_request(&[MOVED]));
    if added.within(cluster, 100).is_none() {
        cluster.hang(coordinator, |_| false);
        added.answer(cluster);
    }
    producer.send(cluster, MOVED, "kept");
    cluster.hang(coordinator, |_| false);
    producer.commit(cluster);
    assert_eq!(cluster.committed(MOVED), ["kept"]);
}

#[test]
fn a_new_coordinator_waits_for_every_participant_that_may_have_a_moved_partition() {
    let cluster = &mut Layout::Nodes.start();
    let beside_coordinator = ("t", 0);
    let in_target = ("t", TARGET.0 as i32);
    relocate(cluster, MOVED, TARGET);
    let mut producer = open_at(cluster, RaftGroupId(0), Protocol::V1, "a");
    relocate(cluster, MOVED, SOURCE);
    cluster.stall_everywhere(Some(in_target));
    producer.commit(cluster);
    cluster.hand_over(beside_coordinator, 2);
    cluster.run_ms(15_000);
    // By now the catalog is confirmed, and shows that this partition has never moved.
    producer.send(cluster, beside_coordinator, "b");
    let added = producer.ask_coordinator(cluster, &producer.add_request(&[MOVED]));
    assert!(added.within(cluster, 100).is_none());
    cluster.stall_everywhere(None);
    added.answer(cluster);
    producer.send(cluster, MOVED, "c");
    producer.commit(cluster);
    assert_eq!(cluster.committed(MOVED), ["a", "c"]);
}
