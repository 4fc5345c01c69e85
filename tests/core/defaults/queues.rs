//! Tests of what a queue without settings delivers and keeps.

use hutong_protocol::kafka::queue_headers::DELIVER_AT;
use hutong_protocol::kafka::record_batch::{self, NewHeader, NewRecord, build_full_batch};
use hutong_protocol::kafka::share::Verdict::{Accept, Release};
use hutong_testkit::admin::{On, set};
use hutong_testkit::requests::{delete_groups, list_offsets_at, produce_batch};
use hutong_testkit::shares::{Worker, alter_start};
use hutong_testkit::transactions::{Layout, Partition, Producer, Protocol, produced};
use hutong_testkit::{Cluster, errors};

const G: &str = "workers";
const HERE: Partition = ("t", 0);
const DAY_MS: i64 = 86_400_000;
const GZIP: u8 = 1;

#[track_caller]
fn configure(cluster: &mut Cluster, on: On<'_>, name: &str, value: &str) {
    assert_eq!(errors(&cluster.call(0, 1, &set(on, name, value))), [0; 0]);
    cluster.run_ms(5);
}

fn now(cluster: &Cluster) -> i64 {
    cluster.clocks().wallclock.0
}

/// Writes one batch with a job for each of these values of the header for its due time.
#[track_caller]
fn put_due(cluster: &mut Cluster, dues: &[Option<String>], codec: u8) {
    let header = |due: &String| -> NewHeader { (DELIVER_AT.into(), Some(due.clone().into())) };
    let headers = Vec::from_iter(dues.iter().map(|due| Vec::from_iter(due.iter().map(header))));
    let job = || NewRecord { key: None, value: Some(&[7; 100]), timestamp_delta_ms: 0 };
    let records = headers.iter().map(|headers| (job(), &headers[..]));
    let batch = build_full_batch(records, now(cluster), record_batch::BatchProducer::NONE, codec);
    let leader = cluster.leader_of(HERE);
    produced(&cluster.call(leader, 11, &produce_batch("t", 0, batch.unwrap()))).unwrap();
}

#[track_caller]
fn put(cluster: &mut Cluster, jobs: usize) {
    put_due(cluster, &vec![None; jobs], 0);
}

/// The offsets of all jobs that a new worker of a group gets now.
fn work(cluster: &mut Cluster, group: &str) -> Vec<i64> {
    let mut worker = Worker::join(cluster, group, HERE);
    let all = worker.drain(cluster);
    worker.leave(cluster);
    all.into_iter().map(|(offset, _)| offset).collect()
}

/// The partition's log start after some days, and the next checks of retention.
fn start_after(cluster: &mut Cluster, days: u64) -> i64 {
    cluster.pass_days(days);
    cluster.pass_until(30_100, |_| false);
    let leader = cluster.leader_of(HERE);
    cluster.call(leader, 7, &list_offsets_at(&["t"], -2)).topics[0].partitions[0].offset
}

/// Lets the group finish the offsets 0 and 1, and leaves it the offsets 2 to 4.
fn leave_jobs(cluster: &mut Cluster) {
    put(cluster, 2);
    cluster.ask_coordinator(G, &alter_start(G, HERE, 0));
    assert_eq!(work(cluster, G), [0, 1]);
    put(cluster, 2);
    put(cluster, 1);
}

#[test]
fn inherited_retention_waits_for_a_queue_and_the_queue_says_so() {
    for layout in [Layout::OneGroup, Layout::Shards, Layout::Nodes] {
        let cluster = &mut layout.start();
        let held = |cluster: &mut Cluster| cluster.queue(G, HERE).map(|it| (it.held, it.lost));
        leave_jobs(cluster);
        assert_eq!((start_after(cluster, 6), held(cluster)), (0, Some((0, 0))), "{layout:?}");
        assert_eq!((start_after(cluster, 2), held(cluster)), (2, Some((3, 0))), "{layout:?}");
        let leader = cluster.leader_of(HERE);
        cluster.assert_said(leader, "of topic t keeps 3 records beyond their retention");
        cluster.restart_all();
        assert_eq!((start_after(cluster, 30), held(cluster)), (2, Some((3, 0))), "{layout:?}");
        assert_eq!(work(cluster, G), [2, 3, 4]);
        assert_eq!((start_after(cluster, 0), held(cluster)), (5, Some((0, 0))), "{layout:?}");
    }
}

#[test]
fn the_settings_of_a_topic_and_a_limit_of_bytes_win_over_its_queues() {
    for (on, name, value, start) in [
        (On::Cluster, "log.retention.ms", "1000", 2),
        (On::Topic("t"), "hutong.retention.queues", "auto", 2),
        (On::Topic("t"), "hutong.retention.queues", "ignore", 5),
        (On::Topic("t"), "retention.ms", "604800000", 5),
        // A limit of bytes never deletes the last batch.
        (On::Topic("t"), "retention.bytes", "0", 4),
        (On::Cluster, "log.retention.bytes", "0", 4),
    ] {
        let cluster = &mut Layout::OneGroup.start();
        leave_jobs(cluster);
        configure(cluster, on, name, value);
        assert_eq!(start_after(cluster, 8), start, "{name}={value}");
        assert_eq!(cluster.queue(G, HERE).unwrap().held, 5 - start, "{name}={value}");
    }
}

#[test]
fn retention_waits_for_no_group_that_is_gone_or_would_skip_the_records() {
    let cluster = &mut Layout::OneGroup.start();
    leave_jobs(cluster);
    configure(cluster, On::Group("late"), "share.auto.offset.reset", "latest");
    Worker::join(cluster, "late", HERE).leave(cluster);
    assert_eq!(start_after(cluster, 8), 2);
    assert_eq!(errors(&cluster.call(0, 2, &delete_groups(&[G]))), [0; 0]);
    assert_eq!(start_after(cluster, 0), 5);
    assert_eq!(errors(&cluster.call(0, 2, &delete_groups(&["late"]))), [0; 0]);
    put(cluster, 1);
    assert_eq!(start_after(cluster, 8), 6, "a topic without queues");
}

#[test]
fn a_new_queue_begins_at_the_first_record_also_of_a_topic_that_was_made_anew() {
    let cluster = &mut Layout::OneGroup.start();
    put(cluster, 3);
    assert_eq!(work(cluster, G), [0, 1, 2]);
    cluster.delete_topic(0, "t");
    cluster.create_topic("t", 1);
    put(cluster, 2);
    assert_eq!(work(cluster, G), [0, 1]);
}

#[test]
fn a_group_with_members_takes_start_offsets_only_for_a_topic_that_it_does_not_read() {
    let cluster = &mut Layout::OneGroup.start();
    cluster.create_topic("first", 1);
    Worker::join(cluster, G, ("first", 0));
    put(cluster, 3);
    let mut alter = |start| errors(&cluster.ask_coordinator(G, &alter_start(G, HERE, start)));
    assert_eq!([alter(2), alter(0)], [vec![], vec![68]]);
    assert_eq!(work(cluster, G), [2]);
}

#[test]
fn workers_get_only_committed_jobs_and_aborted_ones_leave_no_lag() {
    let cluster = &mut Layout::OneGroup.start();
    let mut producer = Producer::start(cluster, Protocol::V2);
    producer.send(cluster, HERE, "committed");
    assert_eq!(work(cluster, G), [0; 0]);
    producer.commit(cluster);
    producer.send(cluster, HERE, "aborted");
    producer.abort(cluster);
    assert_eq!(work(cluster, G), [0]);
    assert_eq!(cluster.queue(G, HERE).unwrap().lag, 0);
    assert_eq!(start_after(cluster, 8), 4);
}

#[test]
fn the_deliveries_of_a_failing_job_outlast_a_short_outage() {
    let cluster = &mut Layout::OneGroup.start();
    put(cluster, 1);
    let mut worker = Worker::join(cluster, G, HERE);
    worker.poll(cluster, 1);
    let waits = [(); 4].map(|()| worker.fetch(cluster, 1, 60_000, &[(0, 0, Release)]).ms / 1000);
    assert_eq!(waits, [2, 4, 8, 16]);
}

#[test]
fn jobs_that_a_stopped_worker_hands_back_wait_only_if_that_repeats_or_the_group_says_so() {
    for (is_lost, backoff, expected) in
        [(false, None, [0, 4]), (true, None, [0, 4]), (false, Some("3000"), [3, 6])]
    {
        let cluster = &mut Layout::OneGroup.start();
        if let Some(ms) = backoff {
            configure(cluster, On::Group(G), "hutong.backoff.ms", ms);
        }
        put(cluster, 3);
        let mut worker = Worker::join(cluster, G, HERE);
        assert_eq!(worker.poll(cluster, 3).offsets(), [0, 1, 2]);
        for seconds in expected {
            let stopped = std::mem::replace(&mut worker, Worker::join(cluster, G, HERE));
            if is_lost {
                cluster.hang_up(stopped.connection)
            } else {
                stopped.leave(cluster)
            }
            let got = worker.fetch(cluster, 3, 60_000, &[]);
            assert_eq!((got.offsets(), (got.ms + 500) / 1000), (vec![0, 1, 2], seconds));
        }
    }
}

#[test]
fn a_job_for_next_month_waits_in_an_ordinary_topic_and_holds_up_no_other() {
    for codec in [0, GZIP] {
        let cluster = &mut Layout::OneGroup.start();
        let due = Some((now(cluster) + 30 * DAY_MS).to_string());
        put_due(cluster, &[None, None], codec);
        put_due(cluster, &[None, due, Some("soon".into()), Some("1".into())], codec);
        assert_eq!(work(cluster, G), [0, 1, 2, 4, 5]);
        cluster.restart_all();
        put(cluster, 1);
        assert_eq!((start_after(cluster, 29), work(cluster, G)), (3, vec![6]));
        assert_eq!((start_after(cluster, 1), work(cluster, G)), (3, vec![3]));
    }
}

#[test]
fn a_due_time_counts_in_a_batch_that_another_queue_has_decoded() {
    let cluster = &mut Layout::OneGroup.start();
    let mut dues = vec![None; 200];
    dues[1] = Some((now(cluster) + 5000).to_string());
    put_due(cluster, &dues, 0);
    for group in [G, "others"] {
        assert_eq!(Worker::join(cluster, group, HERE).poll(cluster, 2).offsets(), [0, 2]);
    }
}

#[test]
fn a_waiting_worker_gets_a_delayed_job_on_time_and_an_idle_queue_counts_it_as_waiting() {
    let cluster = &mut Layout::OneGroup.start();
    let due = now(cluster) + 60_000;
    put_due(cluster, &vec![Some(due.to_string()); 2], 0);
    let mut worker = Worker::join(cluster, G, HERE);
    cluster.pass_until(25_000, |_| false);
    assert_eq!(cluster.queue(G, HERE).map(|it| (it.ready, it.waiting)), Some((0, 2)));
    let got = worker.fetch(cluster, 9, 60_000, &[]);
    assert_eq!((got.offsets(), now(cluster)), (vec![0, 1], due));
    worker.ack(cluster, &got.all(Accept));
    assert_eq!(cluster.queue(G, HERE).unwrap().lag, 0);
}
