//! Faults at each step of a move.

use super::*;
use hutong_core::shard::input::DiskSpace;
use hutong_core::shard::log::in_progress::in_progress_file;
use hutong_core::shard::output::Output;
use hutong_testkit::admin::{On, set};
use hutong_testkit::requests::{delete_before, fetch_from, list_offsets_at};
use hutong_testkit::shares::Worker;
use hutong_testkit::transactions::{Isolation, THIRD, fetch_request, values_in};

const VALUES: [&str; 3] = ["a", "b", "c"];

fn at_each_step(layout: Layout, fault: impl Fn(&mut Cluster)) {
    at_each_step_after(
        layout,
        |cluster| append(cluster, MOVED, &VALUES),
        |cluster, _| fault(cluster),
    );
}

/// Checks that the partition has its records once, and takes the next one.
#[track_caller]
fn assert_whole(cluster: &mut Cluster) {
    wait_for_end(cluster);
    assert_eq!(cluster.written(MOVED), VALUES);
    assert_eq!(append(cluster, MOVED, &["d"]), 3);
}

#[test]
fn a_crash_of_all_nodes_at_any_step_loses_and_doubles_nothing() {
    for layout in LAYOUTS {
        at_each_step(layout, |cluster| {
            cluster.restart_all();
            assert_whole(cluster);
        });
    }
}

#[test]
fn a_record_is_refused_or_arrives_at_any_step() {
    for layout in [Layout::Shards, Layout::Nodes] {
        at_each_step(layout, |cluster| {
            let outcome = send(cluster, SOURCE.0 as usize, MOVED, BatchProducer::NONE, "late");
            wait_for_end(cluster);
            let values = cluster.read(MOVED, 3, Isolation::Committed);
            match outcome {
                Ok(offset) => assert_eq!((offset, values), (3, vec!["late".to_owned()])),
                Err(code) => {
                    assert_eq!((code, values), (ErrorCode::NOT_LEADER_OR_FOLLOWER, vec![]))
                }
            }
        });
    }
}

#[test]
fn a_cancellation_at_any_step_leaves_the_partition_in_one_group() {
    at_each_step(Layout::Nodes, |cluster| {
        let was_cancelled = cancel(cluster, MOVED) == ErrorCode::NONE;
        assert_whole(cluster);
        assert!(!was_cancelled || cluster.group_of(MOVED) == SOURCE);
    });
}

#[test]
fn a_topic_that_is_deleted_at_any_step_leaves_nothing_behind() {
    at_each_step(Layout::Nodes, |cluster| {
        cluster.purge_topic(0, "t");
        wait_for_end(cluster);
        let mut groups = cluster.shards().flat_map(|(_, shard)| shard.groups().iter());
        assert!(groups.all(|group| group.log.partitions.iter().next().is_none()));
    });
}

#[test]
fn the_last_node_of_a_cluster_has_each_record_once_at_any_step() {
    for last in 0..3 {
        at_each_step(Layout::Nodes, |cluster| {
            (0..3).for_each(|node| cluster.kill(node));
            cluster.leave_alone(last).unwrap();
            cluster.restart(last);
            cluster.elect();
            assert_whole(cluster);
        });
    }
}

#[test]
fn a_move_waits_for_a_replica_of_its_target_and_says_so() {
    let cluster = &mut Layout::Nodes.start();
    cluster.kill(0);
    cluster.run_ms(5000);
    append(cluster, MOVED, &VALUES);
    begin(cluster, MOVED, TARGET);
    cluster.run_ms(3000);
    assert_eq!((obstacle(cluster), is_fenced(cluster)), (Some(Obstacle::Replicas), false));
    cluster.restart(0);
    assert_whole(cluster);
    assert_eq!(cluster.group_of(MOVED), TARGET);
}

#[test]
fn a_fenced_partition_is_reopened_if_its_target_stops() {
    let cluster = &mut Layout::Shards.start();
    cluster.stall_group(TARGET.0 as usize, Some(TARGET));
    begin(cluster, MOVED, TARGET);
    cluster.until(1000, |cluster| is_fenced(cluster));
    cluster.until(3000, |cluster| !is_fenced(cluster));
    append(cluster, MOVED, &VALUES);
    cluster.stall_group(TARGET.0 as usize, None);
    assert_whole(cluster);
    assert_eq!(cluster.group_of(MOVED), TARGET);
}

#[test]
fn a_move_that_would_fill_the_target_s_disk_is_cancelled_with_the_reason() {
    let cluster = &mut Layout::Nodes.start_with(|config| config.segment_bytes = 4 << 20);
    let large = "x".repeat(400_000);
    append(cluster, MOVED, &[large.as_str(); 6]);
    let target = cluster.leader_of_group(TARGET);
    cluster.disk(target).space = Some(DiskSpace { total: 100 << 20, free: 21 << 20 });
    begin(cluster, MOVED, TARGET);
    wait_for_end(cluster);
    assert_eq!(listed(cluster, MOVED), Some(ListedMove::Cancelled(Cancellation::NoSpace)));
    assert_eq!((cluster.group_of(MOVED), cluster.written(MOVED).len()), (SOURCE, 6));
}

#[test]
fn a_full_disk_of_one_of_the_target_s_followers_cancels_the_move_too() {
    let cluster = &mut Layout::Nodes.start_with(|config| config.segment_bytes = 4 << 20);
    append(cluster, MOVED, &["x".repeat(400_000).as_str(); 12]);
    let target = cluster.leader_of_group(TARGET);
    cluster.disk((target + 1) % 3).space = Some(DiskSpace { total: 100 << 20, free: 21 << 20 });
    (0..3).for_each(|node| cluster.throttle_disk(node, Some(1000)));
    begin(cluster, MOVED, TARGET);
    wait_for_end(cluster);
    assert_eq!(listed(cluster, MOVED), Some(ListedMove::Cancelled(Cancellation::NoSpace)));
}

#[test]
fn a_target_whose_disk_fills_at_any_step_loses_nothing() {
    at_each_step(Layout::Nodes, |cluster| {
        let target = cluster.leader_of_group(TARGET);
        cluster.fill_disk(target, true);
        cluster.run_ms(3000);
        cluster.fill_disk(target, false);
        assert_whole(cluster);
    });
}

#[test]
fn a_batch_that_is_queued_in_the_turn_of_the_fence_is_refused() {
    let cluster = &mut Layout::Shards.start();
    let source = SOURCE.0 as usize;
    cluster.stall_group(source, Some(SOURCE));
    begin(cluster, MOVED, TARGET);
    cluster.run_ms(100);
    assert!(!is_fenced(cluster), "the seal waits for the disk");
    let batch = build_batch(&[(None, b"behind")], 0, BatchProducer::NONE);
    let call = cluster.send(source, 11, &produce_batch(MOVED.0, MOVED.1, batch));
    cluster.run_ms(10);
    cluster.stall_group(source, None);
    assert_eq!(produced(&call.answer(cluster)), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    wait_for_end(cluster);
    assert_eq!(append(cluster, MOVED, &["first"]), 0);
}

#[test]
fn elections_in_the_source_at_any_step_leave_the_leader_epoch_rising() {
    at_each_step(Layout::Nodes, |cluster| {
        // Node 1 leads the target, so the source's other two members take turns.
        let mut told = Vec::new();
        for node in [2, 0, 2, 0] {
            cluster.kill(node);
            cluster.run_ms(1500);
            cluster.restart(node);
            cluster.run_ms(300);
            told.push(super::contents::leader_epoch(cluster));
        }
        assert_whole(cluster);
        told.push(super::contents::leader_epoch(cluster));
        assert!(told.is_sorted(), "{told:?}");
    });
}

#[test]
fn a_fetch_at_any_node_and_step_gets_records_or_is_sent_to_the_leader() {
    at_each_step(Layout::Nodes, |cluster| {
        let fetch = |from| {
            fetch_request(MOVED, from, Isolation::Committed).with_max_wait_ms(500).with_min_bytes(1)
        };
        let places = [0, 1, 2].into_iter().flat_map(|node| [(node, 1), (node, 3)]);
        let calls =
            Vec::from_iter(places.map(|(node, from)| (cluster.send(node, 12, &fetch(from)), from)));
        wait_for_end(cluster);
        for (call, from) in calls {
            let answer = call.answer(cluster).responses.remove(0).partitions.remove(0);
            match ErrorCode(answer.error_code) {
                ErrorCode::NONE => {
                    assert_eq!(answer.high_watermark, 3);
                    assert_eq!(
                        values_in(&answer, from, Isolation::Committed).0,
                        VALUES[from as usize..]
                    );
                }
                code => assert_eq!(code, ErrorCode::NOT_LEADER_OR_FOLLOWER),
            }
        }
    });
}

/// Starts a cluster in which node 0 must read the first record of `THIRD` from its disk.
fn with_a_record_on_disk() -> Cluster {
    let mut cluster = Layout::Nodes.start_with(|config| config.journal_cache_bytes = 16 << 10);
    (0..20).for_each(|_| _ = append(&mut cluster, THIRD, &[&"x".repeat(8000)]));
    append(&mut cluster, MOVED, &VALUES);
    cluster.hand_over(THIRD, 0);
    cluster.hand_over(MOVED, 0);
    cluster
}

#[test]
fn a_fetch_from_before_the_log_start_follows_a_move_that_ends_while_the_disk_is_read() {
    let cluster = &mut with_a_record_on_disk();
    cluster.call(0, 2, &delete_before("t", MOVED.1, 2));
    cluster.hang(0, |output| matches!(output, Output::ReadJournal { group: RaftGroupId(0), .. }));
    let call = cluster.send(0, 12, &fetch_from("t", &[(MOVED.1, 1), (THIRD.1, 0)]));
    relocate(cluster, MOVED, TARGET);
    cluster.hang(0, |_| false);
    let answer = call.answer(cluster).responses.remove(0).partitions.remove(0);
    assert_eq!(ErrorCode(answer.error_code), ErrorCode::NOT_LEADER_OR_FOLLOWER);
}

#[test]
fn a_search_by_time_and_a_worker_follow_a_move_that_ends_while_the_disk_is_read() {
    let cluster = &mut Layout::Nodes.start_with(|config| config.journal_cache_bytes = 128 << 10);
    cluster.hand_over(THIRD, 0);
    cluster.hand_over(MOVED, 0);
    append(cluster, MOVED, &VALUES);
    cluster.call(0, 1, &set(On::Group("workers"), "share.auto.offset.reset", "earliest"));
    let mut worker = Worker::join(cluster, "workers", MOVED);
    // The move takes the first records from the cache, and then waits for a replica.
    cluster.hand_over(("t", 1), 1);
    cluster.kill(2);
    begin(cluster, MOVED, TARGET);
    cluster.run_ms(3000);
    (0..40).for_each(|_| _ = append(cluster, MOVED, &[&"x".repeat(8000)]));
    cluster.run_ms(3000);
    cluster.hang(0, |output| matches!(output, Output::ReadJournal { group: SOURCE, .. }));
    let mut request = list_offsets_at(&["t"], 0);
    request.topics[0].partitions[0].partition_index = MOVED.1;
    let search = cluster.send(0, 7, &request);
    worker.begin(cluster, 1, 20_000, &[]);
    assert!(search.within(cluster, 50).is_none());
    assert!(worker.result(cluster, 1).is_none());
    cluster.restart(2);
    wait_for_end(cluster);
    cluster.hang(0, |_| false);
    let not_leader = ErrorCode::NOT_LEADER_OR_FOLLOWER.code();
    assert_eq!(search.answer(cluster).topics[0].partitions[0].error_code, not_leader);
    assert_eq!(worker.result(cluster, 100).unwrap().errors, [not_leader]);
}

#[test]
fn a_replica_that_gets_a_snapshot_at_any_step_has_the_fence_or_the_state_snapshot() {
    for group in [SOURCE, TARGET] {
        let nth = |base_sequence| BatchProducer { id: 7, epoch: 0, base_sequence };
        let prepare = |cluster: &mut Cluster| send(cluster, 2, MOVED, nth(0), "a").unwrap();
        at_each_step_after(Layout::Nodes, prepare, |cluster, _| {
            cluster.kill(0);
            cluster.disk_of(0, group).checkpoint = Some(in_progress_file(group, None));
            cluster.restart(0);
            wait_for_end(cluster);
            cluster.run_ms(3000);
            cluster.hand_over(MOVED, 0);
            assert_eq!(send(cluster, 0, MOVED, nth(0), "a"), Ok(0));
            assert_eq!(cluster.written(MOVED), ["a"]);
        });
    }
}

#[test]
fn a_move_that_a_producer_outruns_says_so_and_never_fences() {
    let cluster = &mut Layout::Shards.start_with(|config| config.segment_bytes = 8 << 20);
    cluster.set(Some("t"), "retention.ms", "-1").unwrap();
    let value = "x".repeat(100_000);
    append(cluster, MOVED, &[value.as_str(); 40]);
    cluster.throttle_disk(TARGET.0 as usize, Some(400));
    begin(cluster, MOVED, TARGET);
    for _second in 0..65 {
        append(cluster, MOVED, &[value.as_str(); 5]);
        cluster.run_ms(1000);
        assert!(!is_fenced(cluster));
    }
    assert_eq!(obstacle(cluster), Some(Obstacle::Outrun));
    cluster.throttle_disk(TARGET.0 as usize, None);
    wait_for_end(cluster);
    assert_eq!((cluster.group_of(MOVED), cluster.ends(MOVED).1), (TARGET, 365));
}
