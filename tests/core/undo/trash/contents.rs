//! What a topic keeps in the trash, and what goes on there.

use hutong_core::shard::report::topics::TopicsFrom;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::Verdict::{Accept, Reject};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::requests::{commit, committed, metadata};
use hutong_testkit::shares::Worker;
use hutong_testkit::transactions::{ABORT, ALL, COMMIT, FAR, LAYOUTS, Layout, NEAR, in_each};
use hutong_testkit::{Cluster, Outcome};

use super::{create, delete, id_of, in_trash, listed, put, replace, restore, try_restore};
use crate::cluster::settled::{offsets, put_into};
use crate::moves::{begin, relocate, wait_for_end};

/// The topics in which the group `g` has offsets, each with that of its partition 0.
fn offsets_of_group(cluster: &mut Cluster) -> Vec<(String, i64)> {
    let node = cluster.coordinator_of("g");
    let group = cluster.call(node, 8, &committed(8, "g", None)).groups.remove(0);
    assert_eq!(group.error_code, 0);
    group.topics.iter().map(|it| (it.name.to_string(), it.partitions[0].committed_offset)).collect()
}

fn commit_offset(cluster: &mut Cluster, topic: &str, offset: i64) {
    let node = cluster.coordinator_of("g");
    let answer = cluster.call(node, 8, &commit("g", &[topic], offset));
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
}

#[test]
fn a_topic_comes_back_with_its_records_settings_and_offsets_also_after_a_restart() {
    for layout in LAYOUTS {
        let cluster = &mut layout.start();
        ALL.iter().for_each(|to| put(cluster, *to, &["a", "b"]));
        cluster.set(Some("t"), "retention.ms", "-1").unwrap();
        commit_offset(cluster, "t", 1);
        let id = delete(cluster, "t");
        let named = metadata(&["t"]).with_allow_auto_topic_creation(false);
        assert_eq!(cluster.call(0, 12, &named).topics[0].error_code, 3);
        assert_eq!(offsets_of_group(cluster), []);
        let parts = (0..cluster.node_count()).map(|node| listed(cluster, node).topics.remove(0));
        let sums = parts.fold((0, 0), |sum, it| (sum.0 + it.led, sum.1 + it.records));
        assert_eq!(sums, (3, 6), "{layout:?}");

        // A new leader checks which offsets are of deleted topics.
        cluster.restart_all();
        cluster.run_coarsely_ms(12_000);
        restore(cluster, id, "t");
        assert_eq!((id_of(cluster, "t"), in_trash(cluster).len()), (id, 0));
        assert_eq!(ALL.map(|of| cluster.written(of)), [["a", "b"]; 3]);
        assert_eq!(cluster.catalog().topic(b"t").unwrap().config.retention_ms, None);
        assert_eq!(offsets_of_group(cluster), [("t".to_owned(), 1)]);
    }
}

#[test]
fn a_replaced_topic_keeps_its_records_and_offsets_under_another_name() {
    let cluster = &mut Layout::Shards.start();
    put(cluster, ("t", 0), &["old", "older"]);
    commit_offset(cluster, "t", 2);
    let old = delete(cluster, "t");
    let new = create(cluster, "t", &[]);
    put(cluster, ("t", 0), &["new"]);
    commit_offset(cluster, "t", 1);
    assert_eq!(try_restore(cluster, old, "t", None), ErrorCode::TOPIC_ALREADY_EXISTS);
    assert_eq!(replace(cluster, old, "t", "t"), ErrorCode::TOPIC_ALREADY_EXISTS);

    assert_eq!(replace(cluster, old, "t", "t.replaced"), ErrorCode::NONE);
    assert_eq!(cluster.written(("t", 0)), ["old", "older"]);
    assert_eq!(cluster.written(("t.replaced", 0)), ["new"]);
    assert_eq!(offsets_of_group(cluster), [("t".to_owned(), 2), ("t.replaced".to_owned(), 1)]);
    let ids = ["t", "t.replaced"].map(|name| id_of(cluster, name));
    assert_eq!(ids, [old, new.renamed("t.replaced")]);
    assert_ne!(ids[1], new);
    assert_eq!(try_restore(cluster, old, "again", None), ErrorCode::UNKNOWN_TOPIC_ID);
}

#[test]
fn a_queue_goes_on_where_it_was_also_under_another_name() {
    for name in ["t", "other"] {
        let cluster = &mut Layout::OneGroup.start();
        put(cluster, FAR, &["done", "locked", "waiting"]);
        let mut worker = Worker::join(cluster, "workers", FAR);
        assert_eq!(worker.fetch(cluster, 1, 1000, &[]).offsets(), [0]);
        assert_eq!(worker.fetch(cluster, 1, 1000, &[(0, 0, Accept)]).offsets(), [1]);
        let id = delete(cluster, "t");
        worker.begin(cluster, 1, 0, &[]);
        assert_eq!(worker.result(cluster, 100).unwrap().errors, [ErrorCode::UNKNOWN_TOPIC_ID.0]);
        // The lock runs out, and the queues are compared with the catalog.
        cluster.run_coarsely_ms(60_000);
        restore(cluster, id, name);
        let mut next = Worker::join(cluster, "workers", (name, FAR.1));
        assert_eq!(next.drain(cluster), [(1, 2), (2, 1)], "{name}");
    }
}

#[test]
fn dead_letters_in_the_trash_follow_a_new_deadline_and_keep_their_kind_of_name() {
    let cluster = &mut Layout::OneGroup.start();
    put(cluster, FAR, &["job"]);
    let mut worker = Worker::join(cluster, "workers", FAR);
    worker.fetch(cluster, 1, 1000, &[]);
    assert_eq!(worker.ack(cluster, &[(0, 0, Reject)]), ErrorCode::NONE);
    cluster.run_ms(200);
    let id = delete(cluster, "dlq.workers");
    cluster.set(Some("t"), "retention.ms", "3600000").unwrap();
    assert_eq!(try_restore(cluster, id, "plain", None), ErrorCode::INVALID_TOPIC_EXCEPTION);
    restore(cluster, id, "dlq.workers");
    let letters = cluster.catalog().topic(b"dlq.workers").unwrap();
    assert_eq!(letters.config.retention_ms, Some(3_600_000));
    assert_eq!(cluster.written(("dlq.workers", 0)), ["job"]);
}

#[test]
fn an_open_transaction_gets_its_marker_in_the_trash() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        for (commits, to, marker) in [(true, FAR, COMMIT), (false, NEAR, ABORT)] {
            producer.send(cluster, to, "a");
            let id = delete(cluster, "t");
            assert_eq!(producer.try_end(cluster, commits), Ok(()));
            cluster.run_ms(200);
            restore(cluster, id, "t");
            assert_eq!(cluster.written(to), ["a", marker]);
            assert_eq!(cluster.ends(to), (2, 2));
        }
    });
}

#[test]
fn a_deletion_cancels_a_move_at_any_moment_and_a_moved_partition_stays_where_it_is() {
    for ms in [0, 2, 4, 6, 9, 13, 20] {
        let cluster = &mut Layout::Shards.start();
        [FAR, NEAR].iter().for_each(|to| put(cluster, *to, &["a"]));
        relocate(cluster, NEAR, RaftGroupId(2));
        begin(cluster, FAR, RaftGroupId(1));
        cluster.run_ms(ms);
        let id = delete(cluster, "t");
        wait_for_end(cluster);
        cluster.restart_all();
        restore(cluster, id, "t");
        [FAR, NEAR].iter().for_each(|to| put(cluster, *to, &["b"]));
        assert_eq!([FAR, NEAR].map(|of| cluster.written(of)), [["a", "b"]; 2], "{ms}");
        assert_eq!(cluster.group_of(NEAR), RaftGroupId(2));
    }
}

#[test]
fn retention_goes_on_in_the_trash() {
    let cluster = &mut Layout::OneGroup.start();
    create(cluster, "brief", &[("retention.ms", "5000")]);
    put(cluster, ("brief", 0), &["a"]);
    let id = delete(cluster, "brief");
    cluster.run_coarsely_ms(25_000);
    assert_eq!(listed(cluster, 0).topics[0].records, 0);
    restore(cluster, id, "brief");
    assert_eq!(cluster.fetch(0, "brief", 0), Outcome::Error(ErrorCode::OFFSET_OUT_OF_RANGE));
}

#[test]
fn an_overwritten_value_leaves_all_disks_by_its_deadline_while_its_topic_is_in_the_trash() {
    const SECRET: &[u8] = b"a secret";
    let cluster = &mut Cluster::start_with(3, |_, config| config.segment_bytes = 1 << 20);
    create(cluster, "t", &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "40000")]);
    put_into(cluster, "t", "customer", Some(&SECRET.repeat(100)));
    put_into(cluster, "t", "customer", Some(b"another value"));
    put_into(cluster, "t", "last", Some(b"value"));
    let id = delete(cluster, "t");
    let holders = |cluster: &Cluster| [0, 1, 2].map(|node| cluster.copy_disk(node).holds(SECRET));
    assert_eq!(holders(cluster), [true; 3]);
    cluster.run_coarsely_ms(70_000);
    assert_eq!(holders(cluster), [false; 3]);
    restore(cluster, id, "t");
    assert_eq!(offsets(cluster), [1, 2]);
}

#[test]
fn a_node_that_gets_a_snapshot_and_then_goes_on_alone_has_the_trash() {
    let cluster = &mut Cluster::with_topic(3);
    cluster.kill(2);
    cluster.discard_journal(2);
    cluster.run_ms(3000);
    put(cluster, ("t", 0), &["a", "b"]);
    let id = delete(cluster, "t");
    cluster.restart(2);
    cluster.run_until(|cluster| !cluster.is_marked(2));
    cluster.run_ms(1000);
    (0..3).for_each(|node| cluster.kill(node));
    cluster.leave_alone(2).expect("it has the catalog");
    cluster.restart(2);
    cluster.run_ms(1000);
    assert_eq!(cluster.call(2, 7, &super::restore_request(id, "t", None)).topics[0].error_code, 0);
    assert_eq!(cluster.written(("t", 0)), ["a", "b"]);
}

#[test]
fn the_metrics_count_the_trash_apart_from_a_live_topic_of_the_same_name() {
    let cluster = &mut Layout::OneGroup.start();
    put(cluster, FAR, &["a"]);
    let sizes = |cluster: &Cluster| cluster.shard(0).unwrap().topic_sizes(TopicsFrom::START);
    let bytes = sizes(cluster).topics[0].1.bytes;
    delete(cluster, "t");
    create(cluster, "t", &[]);
    let told = sizes(cluster);
    assert!(bytes > 0);
    assert_eq!((told.topics[0].1.bytes, told.trash_topics, told.trash_bytes), (0, 1, bytes));
}
