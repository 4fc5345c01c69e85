//! Tests what a queue tells its operators, and what retention takes from it.

use crate::queues::*;
use hutong_protocol::kafka::queue_headers::DELIVER_AT;
use hutong_protocol::kafka::share::Verdict::{Accept, Release};
use hutong_testkit::requests::{create_partitions, list_offsets_at};
use hutong_testkit::shares::alter_start;

/// The ready and the waiting records ten seconds later, and the longest wait in seconds.
fn counts(cluster: &mut Cluster) -> (i64, i64, i64) {
    let state = surveyed(cluster);
    (state.ready, state.waiting, state.wait_ms / 1000)
}

#[test]
fn records_are_ready_when_they_are_due_though_no_consumer_runs_and_nothing_is_written() {
    for is_classified in [false, true] {
        let cluster = &mut with_due_times(&[]);
        let dues = [15_000, 25_000, 80_000_000].map(|ms| now(cluster) + ms);
        fill_with(cluster, 0..9000, 500, |at| header(DELIVER_AT, dues[at as usize % 3]));
        let mut own = worker(cluster);
        own.poll(cluster, is_classified.into());
        own.leave(cluster);
        assert_eq!(counts(cluster), (0, 9000, 0));
        let writes = cluster.journal_writes;
        assert_eq!([counts(cluster), counts(cluster)], [(3000, 6000, 5), (6000, 3000, 15)]);
        assert_eq!(cluster.journal_writes, writes);
        cluster.restart_all();
        assert_eq!(counts(cluster).0, 6000);
        assert_eq!(worker(cluster).drain(cluster).len(), 6000);
        assert_eq!(counts(cluster), (0, 3000, 0));
    }
}

#[test]
fn a_filter_a_delay_and_a_pause_count_without_a_consumer_and_so_does_a_new_partition() {
    let cluster = &mut lone(&[("hutong.filter", "kind=0"), ("hutong.delay.ms", "15000")]);
    cluster.ask_coordinator(G, &alter_start(G, HERE, 0));
    fill_with(cluster, 0..10, 5, |offset| header("kind", offset % 2));
    assert_eq!([counts(cluster), counts(cluster)], [(0, 5, 0), (5, 0, 5)]);
    configure(cluster, On::Group(G), &[("hutong.filter", ""), ("hutong.delay.ms", "0")]);
    cluster.call(0, 3, &create_partitions(&["t"], 4));
    try_put(cluster, ("t", 3), &[(value_at(0), Vec::new())], 0).unwrap();
    assert_eq!((counts(cluster), cluster.queue(G, ("t", 3)).unwrap().ready), ((10, 0, 30), 1));
    configure(cluster, On::Group(G), &[("hutong.paused", "true")]);
    assert_eq!(counts(cluster), (0, 10, 40));
}

#[test]
fn the_wait_of_a_retry_begins_with_the_end_of_its_backoff() {
    let cluster = &mut lone(&[(BACKOFF_MS, "14500")]);
    fill(cluster, 0..1, 1);
    let mut own = worker(cluster);
    own.poll(cluster, 1);
    own.ack(cluster, &[(0, 0, Release)]);
    assert_eq!([counts(cluster), counts(cluster)], [(0, 1, 0), (1, 0, 5)]);
}

#[test]
fn nodes_tell_each_other_all_counts() {
    use hutong_core::queues::{QueueId, message::QueueMessage};
    let id = QueueId { partition: hutong_protocol::model::ids::PartitionKey(0), subscription: 1 };
    let state = Some(QueueState { lag: 1, lost: 7, ..QueueState::default() });
    let answer = QueueMessage::Answer { request: 1, queues: vec![(id, state); 2] };
    let sent = answer.encode();
    assert_eq!((QueueMessage::decode(&sent), sent.len()), (Ok(answer), 263));
    // Release 0.6.0 sends another tag, and leaves each queue's last count out.
    let one = QueueMessage::Answer { request: 1, queues: vec![(id, state)] };
    let sent = one.encode();
    assert_eq!(QueueMessage::decode(&[&[3], &sent[1..sent.len() - 8]].concat()), Ok(one));
    let held = Some(QueueState { held: 3, ..QueueState::default() });
    let answer = QueueMessage::Answer { request: 1, queues: vec![(id, state), (id, held)] };
    assert_eq!(QueueMessage::decode(&answer.encode()), Ok(answer));
}

/// The partition's log start after the next checks of retention.
fn log_start(cluster: &mut Cluster) -> i64 {
    cluster.pass_until(20_100, |_| false);
    cluster.call(0, 7, &list_offsets_at(&["t"], -2)).topics[0].partitions[0].offset
}

#[test]
fn retention_tells_of_the_unfinished_records_that_it_takes() {
    let cluster = &mut lone(&[]);
    fill(cluster, 0..10, 10);
    let mut own = worker(cluster);
    own.poll(cluster, 5);
    own.ack(cluster, &[(0, 0, Release), (1, 3, Accept)]);
    configure(cluster, On::Topic("t"), &[("retention.ms", "1000")]);
    assert_eq!((log_start(cluster), surveyed(cluster).lost), (10, 7));
    assert_eq!(cluster.said(0, "of topic t has lost 7 unfinished records"), 1);
}

#[test]
fn delayed_records_that_are_deleted_from_a_delayed_range_count_as_lost() {
    let cluster = &mut with_due_times(&[]);
    let dues = [now(cluster) + 600_000, 0];
    fill_with(cluster, 0..20, 20, |at| header(DELIVER_AT, dues[at as usize % 2]));
    worker(cluster).drain(cluster);
    cluster.delete_records(0, "t", 6);
    let state = surveyed(cluster);
    assert_eq!((state.lost, state.waiting), (3, 7));
}

#[test]
fn follow_gives_a_backlog_to_the_first_group_or_tells_that_it_is_skipped() {
    for says_latest in [false, true] {
        let cluster = &mut lone(&[]);
        configure(cluster, On::Topic("t"), &[("hutong.retention.queues", "follow")]);
        if says_latest {
            configure(cluster, On::Group("first"), &[("share.auto.offset.reset", "latest")]);
        }
        configure(cluster, On::Group("second"), &[("share.auto.offset.reset", "latest")]);
        fill(cluster, 0..10, 10);
        let [mut first, mut second] = ["first", "second"].map(|id| Worker::join(cluster, id, HERE));
        assert_eq!((second.drain(cluster), log_start(cluster)), (vec![], 0));
        assert_eq!(first.drain(cluster), nth(1, 0..if says_latest { 0 } else { 10 }));
        assert_eq!(log_start(cluster), 10);
        assert_eq!(cluster.said(0, "skips 10 records"), usize::from(says_latest));
    }
}

#[test]
fn retention_waits_for_the_slowest_queue_or_follows_it() {
    for (way, ms, deletes) in [("wait", "1000", 1), ("wait", DAY_MS, 0), ("follow", DAY_MS, 1)] {
        let cluster = &mut lone(&[]);
        configure(
            cluster,
            On::Topic("t"),
            &[("hutong.retention.queues", way), ("retention.ms", ms)],
        );
        fill(cluster, 0..10, 10);
        assert_eq!(log_start(cluster), 0, "no group has come yet");
        cluster.ask_coordinator("slow", &alter_start("slow", HERE, 6));
        let mut own = worker(cluster);
        own.poll(cluster, 10);
        own.ack(cluster, &[(0, 2, Accept), (4, 9, Accept)]);
        cluster.restart_all();
        assert_eq!(log_start(cluster), 3 * deletes, "{way}");
        assert_eq!(worker(cluster).drain(cluster), nth(2, [3]));
        assert_eq!((log_start(cluster), cluster.said(0, "has lost")), (6 * deletes, 0));
    }
}
