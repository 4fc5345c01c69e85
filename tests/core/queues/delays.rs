//! Tests backoff, delays, priorities and filters.

use crate::queues::*;
use hutong_protocol::kafka::fetch::UNDELAYED_TAG;
use hutong_protocol::kafka::queue_headers::{DELIVER_AT, PRIORITY};
use hutong_protocol::kafka::share::Verdict::{Accept, Release};
use hutong_protocol::limits::QUEUE_UNFINISHED_MAX;
use hutong_testkit::requests::list_offsets_at;
use hutong_testkit::shares::Got;
use hutong_testkit::{Dice, Outcome};

#[test]
fn trap_a_backoff_doubles_after_releases_and_after_expired_locks_alike() {
    let cluster =
        &mut lone(&[(BACKOFF_MS, "1000"), ("hutong.backoff.max.ms", "5000"), (LOCK_MS, "3000")]);
    fill(cluster, 0..1, 1);
    let mut own = worker(cluster);
    own.poll(cluster, 1);
    let mut again = |acks: &[_]| {
        let Got { records, ms, .. } = own.fetch(cluster, 1, 60_000, acks);
        (records[0].1, ms)
    };
    assert_eq!(again(&[(0, 0, Release)]), (2, 1001));
    assert_eq!(again(&[]), (3, 3000 + 2001));
    assert_eq!(again(&[(0, 0, Release)]), (4, 4001));
    assert_eq!(again(&[(0, 0, Release)]), (5, 5001));
}

#[test]
fn trap_records_in_their_backoff_hold_no_lock_and_at_the_bound_only_new_ones_wait() {
    let cluster = &mut lone(&[(BACKOFF_MS, "60000")]);
    let end = QUEUE_UNFINISHED_MAX as i64 + 2000;
    fill(cluster, 0..end, 5000);
    let mut own = worker(cluster);
    let mut got = Got::default();
    let mut count = 0;
    while count == 0 || !got.records.is_empty() {
        got = own.fetch(cluster, 1000, 0, &got.all(Release));
        count += got.records.len() as u64;
    }
    let state = cluster.queue(G, HERE).unwrap();
    assert_eq!((count, state.waiting as u64, state.ready), (QUEUE_UNFINISHED_MAX, count + 2000, 0));
    assert_eq!(surveyed(cluster).stalled, 1);
    cluster.assert_said(0, "takes no new records, because 100000 records wait");
    cluster.restart_all();
    cluster.pass_until(60_001, |_| false);
    let mut all = worker(cluster).drain(cluster);
    all.sort_unstable();
    assert_eq!(all, [nth(2, 0..count as i64), nth(1, count as i64..end)].concat());
}

#[test]
fn a_topics_delay_holds_every_consumer_and_a_groups_only_its_own() {
    let cluster = &mut lone(&[("hutong.delay.ms", "5000")]);
    configure(cluster, On::Topic("t"), &[("hutong.delay.ms", "2000")]);
    configure(cluster, On::Group("quick"), &[("share.auto.offset.reset", "earliest")]);
    let [mut slow, mut quick] = [G, "quick"].map(|group| Worker::join(cluster, group, HERE));
    let plain = cluster.send_fetch(0, "t", 0, 60_000);
    [&mut slow, &mut quick].into_iter().for_each(|own| own.begin(cluster, 9, 60_000, &[]));
    let written = now(cluster);
    fill(cluster, 0..2, 2);
    cluster.run_ms(500);
    fill(cluster, 2..3, 1);
    assert!(quick.result(cluster, (written + 1999 - now(cluster)) as u64).is_none());
    assert_eq!(cluster.fetched(&plain, 0), None);
    assert_eq!(quick.result(cluster, 1).unwrap().records, nth(1, 0..2));
    assert_eq!(cluster.fetched(&plain, 0), Some(Outcome::At(2)));
    assert_eq!(cluster.queue(G, HERE).map(|it| (it.waiting, it.ready)), Some((3, 0)));
    assert_eq!(slow.result(cluster, 9000).unwrap().records, nth(1, 0..2));
    assert_eq!(now(cluster), written + 5000);
}

#[test]
fn a_topics_delay_holds_neither_a_search_for_a_time_nor_a_tool() {
    let cluster = &mut lone(&[]);
    configure(cluster, On::Topic("t"), &[("hutong.delay.ms", DAY_MS)]);
    let written = now(cluster);
    fill(cluster, 0..2, 2);
    // Kafka's -3 asks for the record with the latest timestamp.
    for timestamp in [written, -3] {
        let answer = cluster.call(0, 7, &list_offsets_at(&["t"], timestamp));
        assert_eq!(answer.topics[0].partitions[0].offset, 0, "{timestamp}");
    }
    let plain = fetch_from("t", &[(0, 0)]);
    let tagged = plain.clone().with_unknown_tagged_field(UNDELAYED_TAG, Default::default());
    for (request, next) in [(plain, 0), (tagged, 2)] {
        let call = cluster.send(0, 12, &request.with_max_wait_ms(0));
        cluster.run_ms(5);
        assert_eq!(cluster.fetched(&call, 0), Some(Outcome::At(next)));
    }
}

#[test]
fn trap_a_long_delay_holds_up_no_short_one_and_outlasts_the_retention() {
    let cluster = &mut with_due_times(&[]);
    configure(cluster, On::Topic("t"), &[("retention.ms", "1000")]);
    let mut own = worker(cluster);
    let start = now(cluster);
    let dues = [start + 3_600_000, start + 1000, 0];
    fill_with(cluster, 0..3, 1, |offset| header(DELIVER_AT, dues[offset as usize]));
    assert_eq!(own.poll(cluster, 9).records, nth(1, [2]));
    assert_eq!(own.fetch(cluster, 9, 600_000, &[(2, 2, Accept)]).records, nth(1, [1]));
    assert_eq!((now(cluster), own.ack(cluster, &[(1, 1, Accept)])), (dues[1], NO_ERROR));
    cluster.pass_until(3_500_000, |_| false);
    assert_eq!(cluster.queue(G, HERE).map(|it| (it.waiting, it.age_ms / 10_000)), Some((1, 350)));
    assert_eq!(own.fetch(cluster, 9, 600_000, &[]).records, nth(1, [0]));
    assert_eq!(now(cluster), dues[0]);
}

#[test]
fn trap_a_time_or_a_priority_that_makes_no_sense_is_refused_where_it_would_count() {
    let cluster = &mut with_due_times(&[]);
    let too_late = (now(cluster) + 86_500_000).to_string();
    let wrong = ["-1", "+1", "", "soon", "1.5", "9223372036854775808", &too_late];
    let mut put =
        |name, value: &str| try_put(cluster, HERE, &[(value_at(0), header(name, value))], 1);
    for value in wrong {
        assert_eq!(put(DELIVER_AT, value), Err(ErrorCode::INVALID_RECORD), "{value}");
    }
    assert_eq!((put(DELIVER_AT, "0"), put(PRIORITY, "high")), (Ok(0), Ok(1)));
    configure(cluster, On::Topic("t"), &[("hutong.delay.max.ms", "0"), ("hutong.priorities", "2")]);
    let mut put =
        |name, value: &str| try_put(cluster, HERE, &[(value_at(0), header(name, value))], 1);
    assert_eq!(
        (put(PRIORITY, "high"), put(DELIVER_AT, &too_late)),
        (Err(ErrorCode::INVALID_RECORD), Ok(2))
    );
    assert_eq!(worker(cluster).drain(cluster), nth(1, 0..3));
}

#[test]
fn trap_many_delayed_records_take_little_room_and_come_on_time_through_restarts() {
    const COUNT: i64 = 50_000;
    let cluster = &mut with_due_times(&[]);
    let start = now(cluster) + 10_000;
    let mut dice = Dice(7);
    let dues: Vec<i64> = (0..COUNT).map(|_| start + 100 * dice.roll(200) as i64).collect();
    fill_with(cluster, 0..COUNT, 500, |offset| header(DELIVER_AT, dues[offset as usize]));
    let mut own = worker(cluster);
    assert_eq!(own.fetch(cluster, 500, 1000, &[]).records, []);
    let store = &cluster.shard(0).unwrap().groups().iter().next().unwrap().log.stores.queues;
    let mut bytes = Vec::new();
    hutong_core::replicated::Store::encode(store, &mut bytes);
    assert!(bytes.len() < 2000, "{} bytes", bytes.len());
    assert_eq!(cluster.queue(G, HERE).map(|it| (it.lag, it.waiting)), Some((COUNT, COUNT)));
    let mut seen = vec![false; COUNT as usize];
    let mut restarted_at = 0;
    while seen.contains(&false) {
        let got = own.fetch(cluster, 500, 60_000, &[]);
        for (offset, delivery) in &got.records {
            let due = dues[*offset as usize];
            let now = now(cluster);
            assert!(due <= now && now <= due.max(restarted_at), "{offset}: {due} at {now}");
            assert!(*delivery == 1 && !std::mem::replace(&mut seen[*offset as usize], true));
        }
        assert_eq!(own.ack(cluster, &got.all(Accept)), NO_ERROR);
        if dice.roll(50) == 0 {
            cluster.restart_all();
            own = worker(cluster);
            restarted_at = now(cluster);
        }
    }
    assert!(restarted_at > 0 && position(cluster) == (COUNT, 0));
}

#[test]
fn trap_an_urgent_record_overtakes_a_backlog_of_which_consumers_have_begun() {
    let cluster = &mut lone(&[]);
    configure(cluster, On::Topic("t"), &[("hutong.priorities", "3")]);
    fill(cluster, 0..100_000, 5000);
    let mut own = worker(cluster);
    assert_eq!(own.fetch(cluster, 2, 500, &[]).records, nth(1, 0..2));
    let priorities = ["1", "0", "7", "2"];
    fill_with(cluster, 100_000..100_004, 4, |at| header(PRIORITY, priorities[at as usize % 4]));
    let next = [(); 3].map(|()| own.poll(cluster, 2).offsets());
    assert_eq!(next, [vec![100_002, 100_003], vec![100_000], vec![2, 3]]);
    cluster.hang_up(own.connection);
    let mut all = worker(cluster).drain(cluster);
    all.sort_unstable();
    assert!(all.iter().map(|(offset, _)| *offset).eq(0..100_004));
    assert_eq!(position(cluster), (100_004, 0));
}

#[test]
fn a_filter_passes_over_all_other_records() {
    let cluster = &mut lone(&[("hutong.filter", "kind = a, b")]);
    let kinds = ["a", "c", "ab", "b", ""];
    fill_with(cluster, 0..5, 5, |offset| header("kind", kinds[offset as usize]));
    fill(cluster, 5..6, 1);
    assert_eq!(worker(cluster).drain(cluster), nth(1, [0, 3]));
    assert_eq!(position(cluster), (6, 0));
}
