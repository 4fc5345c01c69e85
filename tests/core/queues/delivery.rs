//! Tests how records are acquired and acknowledged, and how consumers share them.

use std::collections::BTreeSet;

use kafka_protocol::messages::share_fetch_request::ForgottenTopic;

use crate::queues::*;
use hutong_protocol::kafka::record_batch::{
    BatchProducer as Batcher, CODEC_ZSTD, NewRecord, build_timed_batch,
};
use hutong_protocol::kafka::share::Flags;
use hutong_protocol::kafka::share::Verdict::{Accept, Gap, Reject, Release, Renew};
use hutong_testkit::requests::produce_batch;
use hutong_testkit::shares::{Got, share_frame};
use hutong_testkit::transactions::{LAYOUTS, Producer, Protocol};

#[test]
fn each_record_ends_by_its_own_verdict_wherever_its_coordinator_is() {
    for layout in LAYOUTS {
        let cluster = &mut with_group(layout.start(), &[(LIMIT, "2")]);
        fill(cluster, 0..6, 4);
        let mut own = worker(cluster);
        let got = own.poll(cluster, 500);
        assert_eq!((&got.records, &got.values[5][..]), (&nth(1, 0..6), &value_at(5)[..]));
        let verdicts = [(0, 1, Accept), (2, 3, Release), (5, 5, Reject), (4, 4, Gap)];
        assert_eq!(own.ack(cluster, &verdicts), NO_ERROR, "a gap may come last");
        assert_eq!(position(cluster), (2, 2), "{layout:?}");
        assert_eq!(own.poll(cluster, 500).records, nth(2, 2..4));
        assert_eq!(own.fetch(cluster, 500, 0, &[(2, 2, Accept), (3, 3, Release)]).records, []);
        assert_eq!(position(cluster), (6, 0), "the second delivery was the last");
        configure(cluster, On::Group("others"), &[("share.auto.offset.reset", "latest")]);
        assert_eq!(Worker::join(cluster, "others", HERE).poll(cluster, 9).records, [], "latest");
    }
}

#[test]
fn the_acknowledgements_of_a_partition_count_together_or_not_at_all() {
    let cluster = &mut lone(&[]);
    fill(cluster, 0..8, 8);
    let [mut own, mut other] = [(); 2].map(|()| worker(cluster));
    assert_eq!(
        (own.poll(cluster, 6).offsets().len(), other.poll(cluster, 1).offsets()),
        (6, vec![6])
    );
    let invalid = ErrorCode::INVALID_REQUEST;
    let not_own = ErrorCode::INVALID_RECORD_STATE;
    assert_eq!(own.ack(cluster, &[(3, 3, Accept)]), NO_ERROR);
    for (wrong, code) in [
        (&[(2, 1, Accept)][..], invalid),
        (&[(4, 4, Accept), (1, 1, Accept)], invalid),
        (&[(0, 2, Accept), (1, 1, Gap)], invalid),
        (&[(-1, 0, Accept)], invalid),
        (&[(0, i64::MAX, Accept)], invalid),
        (&[(0, 0, Accept), (7, 7, Accept)], invalid),
        (&[(0, 0, Accept), (3, 3, Accept)], not_own),
        (&[(4, 6, Release)], not_own),
    ] {
        assert_eq!(own.ack(cluster, wrong), code, "{wrong:?}");
    }
    assert_eq!(own.ack(cluster, &[(0, 2, Accept), (4, 5, Accept)]), NO_ERROR);
    assert_eq!(own.ack(cluster, &[(0, 5, Release)]), NO_ERROR, "they are before the start");
    assert_eq!(position(cluster), (6, 2));
}

#[test]
fn a_lock_runs_out_unless_it_is_renewed() {
    let cluster = &mut lone(&[(LOCK_MS, "2000")]);
    fill(cluster, 0..2, 2);
    let [mut slow, mut other] = [(); 2].map(|()| worker(cluster));
    assert_eq!(slow.poll(cluster, 2).records, nth(1, 0..2));
    cluster.pass_until(1000, |_| false);
    assert_eq!(slow.ack(cluster, &[(0, 0, Renew)]), NO_ERROR);
    let Got { records, ms, .. } = other.fetch(cluster, 2, 9000, &[]);
    assert_eq!((records, ms), (nth(2, [1]), 1000));
    assert_eq!(slow.ack(cluster, &[(1, 1, Accept)]), ErrorCode::INVALID_RECORD_STATE);
    configure(cluster, On::Group(G), &[("share.renew.acknowledge.enable", "false")]);
    assert_eq!(slow.ack(cluster, &[(0, 0, Renew)]), ErrorCode::INVALID_RECORD_STATE);
    assert_eq!(slow.ack(cluster, &[(0, 0, Accept)]), NO_ERROR);
}

#[test]
fn a_session_has_its_epochs_and_keeps_its_locks_when_it_is_opened_again() {
    let cluster = &mut lone(&[]);
    fill(cluster, 0..1, 1);
    let mut own = worker(cluster);
    let error_at = |cluster: &mut Cluster, own: &mut Worker, epoch, acks: &[_]| {
        own.epoch = epoch;
        own.begin(cluster, 1, 0, acks);
        own.result(cluster, 100).unwrap().errors
    };
    assert_eq!(error_at(cluster, &mut own, 1, &[]), [122]);
    assert_eq!(error_at(cluster, &mut own, 0, &[(0, 0, Accept)]), [42]);
    assert_eq!(error_at(cluster, &mut own, 0, &[]), [0; 0]);
    assert_eq!(error_at(cluster, &mut own, 2, &[]), [123]);
    let first = std::mem::replace(&mut own.connection, cluster.new_connection(0));
    assert_eq!(error_at(cluster, &mut own, 0, &[]), [0; 0]);
    cluster.hang_up(first);
    assert_eq!(error_at(cluster, &mut own, 1, &[(0, 0, Renew)]), [42], "without the flag");
    assert_eq!(error_at(cluster, &mut own, -1, &[(0, 0, Accept)]), [0; 0]);
    assert_eq!((error_at(cluster, &mut own, 3, &[]), position(cluster)), (vec![122], (1, 0)));
}

#[test]
fn a_waiting_fetch_gets_a_record_with_its_commit_and_causes_no_write_for_that() {
    let cluster = &mut lone(&[]);
    let mut own = worker(cluster);
    assert_eq!(own.fetch(cluster, 9, 500, &[]).ms, 500);
    own.begin(cluster, 9, 5000, &[]);
    cluster.run_ms(200);
    let writes = cluster.journal_writes;
    fill(cluster, 0..1, 1);
    assert_eq!(own.result(cluster, 0).map(|got| got.records), Some(nth(1, [0])));
    assert_eq!(cluster.journal_writes, writes + 1, "that of the record");
    cluster.pass_until(100, |_| false);
    assert_eq!(cluster.journal_writes, writes + 2, "the count is written a little later");
}

#[test]
fn trap_a_held_record_stops_no_other() {
    let cluster = &mut lone(&[]);
    fill(cluster, 0..20_000, 1000);
    assert_eq!(worker(cluster).poll(cluster, 1).records, nth(1, [0]));
    assert_eq!(worker(cluster).drain(cluster), nth(1, 1..20_000));
    assert_eq!(position(cluster), (0, 1));
}

#[test]
fn trap_few_records_of_a_large_batch_lock_and_cost_only_themselves() {
    for codec in [0, CODEC_ZSTD] {
        let cluster = &mut lone(&[]);
        let records: Vec<_> = (0..5000).map(|offset| (value_at(offset), Vec::new())).collect();
        assert_eq!(try_put(cluster, HERE, &records, codec), Ok(0));
        let mut own = worker(cluster);
        let mut got = Got::default();
        let mut bytes = 0;
        for first in (0..5000).step_by(10) {
            got = own.fetch(cluster, 10, 0, &got.all(Accept));
            assert_eq!(
                (&got.records, &got.values[9][..]),
                (&nth(1, first..first + 10), &value_at(first + 9)[..])
            );
            bytes += got.bytes;
        }
        assert!(bytes < 5000 * 120, "{bytes}");
    }
}

#[test]
fn trap_all_of_300_consumers_of_one_partition_get_work() {
    let cluster = &mut lone(&[]);
    let mut all: Vec<_> = (0..300).map(|_| worker(cluster)).collect();
    all.iter_mut().for_each(|own| own.begin(cluster, 500, 60_000, &[]));
    cluster.run_ms(5);
    fill(cluster, 0..9000, 3000);
    let mut counts = vec![0; 300];
    let mut seen = BTreeSet::new();
    while seen.len() < 9000 {
        for (own, count) in all.iter_mut().zip(&mut counts) {
            if let Some(got) = own.result(cluster, 0) {
                assert!(got.offsets().into_iter().all(|offset| seen.insert(offset)));
                *count += got.records.len();
                own.begin(cluster, 500, 60_000, &got.all(Accept));
            }
        }
    }
    assert!(counts.iter().all(|count| (14..=60).contains(count)), "{counts:?}");
}

#[test]
fn trap_locks_in_a_forgotten_partition_end_with_their_session() {
    let cluster = &mut lone(&[(BACKOFF_MS, "2000")]);
    fill(cluster, 0..3, 3);
    let [mut lost, mut other] = [(); 2].map(|()| worker(cluster));
    assert_eq!(lost.poll(cluster, 9).records, nth(1, 0..3));
    let forgotten =
        ForgottenTopic::default().with_topic_id(lost.partition.0).with_partitions(vec![0]);
    let request = lost.request(9, 0, &[]).with_forgotten_topics_data(vec![forgotten]);
    cluster.write(
        lost.connection,
        &share_frame(1, &request.with_topics(Vec::new()), Flags::default()),
    );
    other.begin(cluster, 9, 5000, &[]);
    assert!(lost.result(cluster, 9).is_some() && other.result(cluster, 9).is_none());
    cluster.hang_up(lost.connection);
    let Got { records, ms, .. } = other.result(cluster, 5000).unwrap();
    assert_eq!((records, ms), (nth(2, 0..3), 2001), "after their backoff");
}

#[test]
fn trap_a_fetch_gets_the_locks_that_its_own_acknowledgements_free() {
    let cluster = &mut lone(&[(LOCKS, "10")]);
    fill(cluster, 0..30, 30);
    let mut own = worker(cluster);
    let first = own.poll(cluster, 500);
    assert_eq!((first.offsets().len(), own.poll(cluster, 500).records), (10, vec![]));
    let Got { records, ms, .. } = own.fetch(cluster, 500, 5000, &first.all(Accept));
    assert_eq!((records, ms), (nth(1, 10..20), 0));
}

#[test]
fn retries_and_new_records_share_a_fetch_or_take_turns() {
    let cluster = &mut lone(&[(LIMIT, "100")]);
    fill(cluster, 0..400, 400);
    let mut own = worker(cluster);
    let first = own.poll(cluster, 100);
    let mixed = own.fetch(cluster, 10, 0, &first.all(Release));
    assert_eq!(mixed.records, [nth(2, 0..5), nth(1, 100..105)].concat());
    let single: Vec<_> = (0..4).flat_map(|_| own.poll(cluster, 1).records).collect();
    assert_eq!(single, [(5, 2), (105, 1), (6, 2), (106, 1)]);
}

#[test]
fn a_group_may_read_only_what_is_committed() {
    let cluster = &mut lone(&[("share.isolation.level", "read_committed")]);
    configure(cluster, On::Group("all"), &[("share.isolation.level", "read_uncommitted")]);
    let mut producer = Producer::start(cluster, Protocol::V2);
    producer.send(cluster, HERE, "aborted");
    producer.abort(cluster);
    producer.send(cluster, HERE, "committed");
    let mut own = worker(cluster);
    own.begin(cluster, 9, 5000, &[]);
    assert!(own.result(cluster, 100).is_none());
    producer.commit(cluster);
    assert_eq!(own.result(cluster, 100).unwrap().records, nth(1, [2]));
    assert_eq!(own.fetch(cluster, 9, 0, &[(2, 2, Accept)]).records, []);
    assert_eq!(position(cluster).1, 0, "markers are no lag");
    assert_eq!(Worker::join(cluster, "all", HERE).drain(cluster), nth(1, [0, 2]));
}

#[test]
fn a_group_begins_where_its_setting_says_and_reads_later_partitions_whole() {
    let cluster = &mut lone(&[("share.auto.offset.reset", "by_duration:PT1M")]);
    fill(cluster, 0..5, 2);
    cluster.pass_until(61_000, |_| false);
    fill(cluster, 5..8, 2);
    assert_eq!(worker(cluster).drain(cluster), nth(1, 5..8));
    configure(cluster, On::Group("latest"), &[("share.auto.offset.reset", "latest")]);
    let mut latest = Worker::join(cluster, "latest", HERE);
    cluster.call(0, 3, &hutong_testkit::requests::create_partitions(&["t"], 4));
    try_put(cluster, ("t", 3), &[(value_at(0), Vec::new())], 0).unwrap();
    assert_eq!(latest.drain(cluster), []);
    assert_eq!(Worker::join(cluster, "latest", ("t", 3)).drain(cluster), nth(1, [0]));
}

#[test]
fn a_pause_holds_deliveries_but_no_acknowledgement() {
    let cluster = &mut lone(&[]);
    fill(cluster, 0..2, 1);
    let mut own = worker(cluster);
    assert_eq!(own.poll(cluster, 1).records, nth(1, [0]));
    configure(cluster, On::Group(G), &[("hutong.paused", "true")]);
    own.begin(cluster, 1, 60_000, &[(0, 0, Accept)]);
    assert!(own.result(cluster, 1000).is_none());
    assert_eq!(position(cluster), (1, 1));
    configure(cluster, On::Group(G), &[("hutong.paused", "false")]);
    assert_eq!(own.result(cluster, 0).unwrap().records, nth(1, [1]));
}

#[test]
fn a_queue_that_begins_by_time_is_not_misled_by_a_deleted_record() {
    let cluster = &mut lone(&[("share.auto.offset.reset", "by_duration:PT1M")]);
    let record =
        |timestamp_delta_ms| NewRecord { key: None, value: Some(b"x"), timestamp_delta_ms };
    let batch = build_timed_batch(&[record(600_000), record(0)], now(cluster), Batcher::NONE);
    cluster.call(0, 11, &produce_batch("t", 0, batch));
    fill(cluster, 2..5, 1);
    cluster.pass_until(61_000, |_| false);
    fill(cluster, 5..8, 2);
    cluster.delete_records(0, "t", 1);
    assert_eq!(worker(cluster).drain(cluster), nth(1, 5..8));
}
