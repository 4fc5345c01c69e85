//! Tests order by key.

use crate::queues::*;
use hutong_protocol::kafka::queue_headers::DELIVER_AT;
use hutong_protocol::kafka::record_batch::build_timed_batch;
use hutong_protocol::kafka::share::Verdict::{Accept, Reject, Release};

const ORDERED: (&str, &str) = ("hutong.order", "key");

/// Writes a record for each letter, which is its key. A dot has none.
fn put_keys(cluster: &mut Cluster, keys: &str) {
    let keys = keys.as_bytes().chunks(1).map(|key| Some(key).filter(|key| key != b"."));
    let records = Vec::from_iter(keys.map(|key| NewRecord { key, ..NewRecord::default() }));
    let batch = build_timed_batch(&records, now(cluster), BatchProducer::NONE);
    let leader = cluster.leader_of(HERE);
    produced(&cluster.call(leader, 11, &produce_batch("t", 0, batch))).unwrap();
}

#[test]
fn a_record_holds_up_only_its_own_key_through_its_lock_its_backoff_and_its_letter() {
    let cluster = &mut lone(&[ORDERED, (BACKOFF_MS, "1000"), TO_DEAD]);
    put_keys(cluster, "aab..ba");
    let [mut own, mut other] = [(); 2].map(|()| worker(cluster));
    assert_eq!(own.poll(cluster, 9).offsets(), [0, 2, 3, 4]);
    assert_eq!(cluster.queue(G, HERE).map(|it| (it.ready, it.waiting)), Some((0, 3)));
    other.begin(cluster, 9, 5000, &[]);
    assert_eq!(own.ack(cluster, &[(0, 0, Release), (2, 4, Accept)]), NO_ERROR);
    assert_eq!(other.result(cluster, 0).unwrap().offsets(), [5]);
    assert_eq!(own.fetch(cluster, 9, 5000, &[]).records, nth(2, [0]));
    own.begin(cluster, 9, 5000, &[(0, 0, Reject)]);
    assert!(own.result(cluster, 1000).is_none());
    create_letter_topic(cluster);
    assert_eq!(own.result(cluster, 100).unwrap().offsets(), [1]);
}

#[test]
fn a_new_leader_keeps_the_order_and_a_deposed_one_delivers_nothing() {
    let cluster = &mut replicated(&[ORDERED]);
    put_keys(cluster, "abab");
    let mut own = worker(cluster);
    let leader = cluster.leader_of(HERE);
    assert_eq!(own.poll(cluster, 1).offsets(), [0]);
    cluster.cut_off(leader, true);
    own.begin(cluster, 9, 0, &[]);
    assert_eq!(own.result(cluster, 10_000).unwrap().records, []);
    cluster.run_ms(3000);
    cluster.cut_off(leader, false);
    cluster.run_ms(12_000);
    let mut own = worker(cluster);
    assert_eq!(own.poll(cluster, 9).records, [(0, 2), (1, 1)]);
    assert_eq!(own.fetch(cluster, 9, 0, &[(1, 1, Accept)]).offsets(), [3]);
}

#[test]
fn order_is_switched_on_and_off_while_records_are_out_or_deleted() {
    let cluster = &mut lone(&[]);
    put_keys(cluster, "aaaaaaaa");
    let mut own = worker(cluster);
    own.poll(cluster, 3);
    configure(cluster, On::Group(G), &[ORDERED]);
    assert_eq!(own.fetch(cluster, 9, 0, &[(2, 2, Release)]).records, []);
    assert_eq!(own.fetch(cluster, 9, 0, &[(1, 1, Accept)]).records, []);
    assert_eq!(own.fetch(cluster, 9, 0, &[(0, 0, Accept)]).records, nth(2, [2]));
    cluster.delete_records(0, "t", 5);
    assert_eq!(own.poll(cluster, 9).offsets(), [5]);
    configure(cluster, On::Group(G), &[(ORDERED.0, "none")]);
    assert_eq!(own.poll(cluster, 9).offsets(), [6, 7]);
}

#[test]
fn a_delayed_record_holds_up_its_key_through_a_restart() {
    let cluster = &mut with_due_times(&[ORDERED]);
    let dues = [now(cluster) + 60_000, 0];
    fill_with(cluster, 0..2, 2, |offset| header(DELIVER_AT, dues[offset as usize]));
    put_keys(cluster, "b");
    assert_eq!(worker(cluster).drain(cluster), nth(1, [2]));
    cluster.restart_all();
    let got = worker(cluster).fetch(cluster, 9, 60_000, &[]);
    assert_eq!((got.offsets(), now(cluster)), (vec![0], dues[0]));
}

#[test]
fn a_key_whose_backlog_holds_up_the_others_is_named() {
    let cluster = &mut cramped(&[ORDERED]);
    put_keys(cluster, &format!("a{}b", "\n".repeat(200)));
    let mut own = worker(cluster);
    assert_eq!(own.poll(cluster, 9).offsets(), [0, 1]);
    let state = surveyed(cluster);
    assert_eq!((state.stalled, state.ready, state.key_backlog, state.key_offset), (1, 0, 124, 1));
    cluster.assert_said(0, r#"a backlog of 124 records with the key "\n""#);
    assert_eq!((own.ack(cluster, &[(0, 1, Accept)]), own.drain(cluster).len()), (NO_ERROR, 200));
    assert_eq!(surveyed(cluster), QueueState { start: 202, ..QueueState::default() });
}
