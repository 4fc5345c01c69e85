//! Tests consumers, searches and queues whose records are only in the bucket.

use crate::bucket::*;
use hutong_protocol::kafka::bucket_fields::TieredSize;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::Verdict::Reject;
use hutong_testkit::admin::{On, set};
use hutong_testkit::fetch_session::{changes, in_session};
use hutong_testkit::requests::{fetch_from, leader_epochs};
use hutong_testkit::shares::Worker;

/// A lone node whose records of `t` have left its disk, but for the newest.
fn cold(records: i64) -> Cluster {
    let mut cluster = tiered(1, &[]);
    fill(&mut cluster, T, 0..records);
    rest(&mut cluster);
    assert!(local_start(&mut cluster) > records - 31);
    cluster
}

#[test]
fn trap_a_session_is_answered_with_its_hot_partition_and_then_gets_the_cold_one_unasked() {
    let cluster = &mut start(1, |_| {});
    create(cluster, "t", 2, &[TIERED, BRIEF]);
    fill(cluster, T, 0..100);
    rest(cluster);
    fill(cluster, ("t", 1), 0..1);
    cluster.bucket.delay_ms = 2000;
    let first = cluster.send(0, 12, &in_session(0, 0, &[(0, 0), (1, 0)]));
    let answer = first.within(cluster, 5).expect("it doesn't wait for the bucket");
    assert_eq!(changes(&answer), "0: 0..100, 1: 0..1 +1");
    cluster.run_ms(3000);
    let next = cluster.send_on(first.connection, 12, &in_session(answer.session_id, 1, &[(1, 1)]));
    let told = changes(&next.within(cluster, 5).expect("the block has come"));
    assert!(told.starts_with("0: 0..100 +"), "{told}");
}

#[test]
fn trap_a_bucket_that_is_away_has_neither_lost_nor_damaged_a_record() {
    let cluster = &mut cold(100);
    cluster.bucket.is_away = true;
    for _ in 0..20 {
        let answer = cluster.fetch_once(T, 0, Isolation::Uncommitted);
        assert_eq!((answer.error_code, answer.log_start_offset), (0, 0));
        assert!(answer.records.unwrap_or_default().is_empty());
    }
    assert!(cluster.bucket.gets.len() > 1 && problems(cluster, 0).is_empty());
    assert_eq!((cluster.said(0, "missing"), cluster.said(0, "damaged")), (0, 0));
    cluster.bucket.is_away = false;
    assert_has(cluster, T, 0..100);
}

#[test]
fn trap_reads_that_take_longer_than_a_fetch_waits_are_not_begun_again() {
    let cluster = &mut cold(200);
    cluster.bucket.delay_ms = 2000;
    assert_has(cluster, T, 0..200);
    let read: usize = cluster.bucket.gets.iter().map(|(_, bytes)| bytes).sum();
    assert!(read < 200 * VALUE_BYTES * 11 / 10, "{read}");
}

#[test]
fn a_block_stays_for_the_next_consumer_but_not_for_ever() {
    let cluster = &mut cold(100);
    assert_has(cluster, T, 0..100);
    let gets = cluster.bucket.gets.len();
    assert_has(cluster, T, 0..100);
    assert_eq!(cluster.bucket.gets.len(), gets);
    cluster.run_coarsely_ms(31_000);
    assert_has(cluster, T, 0..100);
    assert_eq!(cluster.bucket.gets.len(), 2 * gets);
}

#[test]
fn a_consumer_in_order_is_five_times_as_fast_as_one_block_at_a_time() {
    let cluster = &mut cold(3000);
    cluster.bucket.delay_ms = 30;
    let blocks = cluster.bucket.objects.len() as u64 * 4 / 5;
    let began = cluster.now_ms();
    assert_has(cluster, T, 0..3000);
    // Each fifth object is an index, and each other one has one block.
    let took = cluster.now_ms() - began;
    println!("{blocks} blocks took {took} ms, with 30 ms for each request");
    assert!(5 * took <= 30 * blocks);
}

#[test]
fn a_consumer_of_many_partitions_reads_many_blocks_with_each_request() {
    // Java's client moves the partitions that were served to the end.
    read_many_partitions(|wanted, served| wanted.sort_by_key(|it| served.contains(&it.0)));
}

#[test]
fn the_order_in_which_a_consumer_names_its_partitions_costs_no_requests() {
    read_many_partitions(|wanted, _| wanted.rotate_left(1));
    read_many_partitions(|_, _| {});
}

fn read_many_partitions(reorder: fn(&mut [(i32, i64)], &[i32])) {
    const PARTITIONS: i32 = 200;
    const RECORDS: i64 = 8;
    let cluster = &mut start(1, |it| {
        it.memory.packs =
            PackSizes { pack: 128 << 10, index_lines: 4096, cache: 256 << 10, ..SIZES };
    });
    create(cluster, "t", PARTITIONS, &[TIERED, BRIEF]);
    for offset in 0..RECORDS {
        (0..PARTITIONS).for_each(|partition| fill(cluster, ("t", partition), offset..offset + 1));
    }
    rest(cluster);
    cluster.bucket.delay_ms = 5;
    let mut wanted = Vec::from_iter((0..PARTITIONS).map(|partition| (partition, 0)));
    let connection = cluster.new_connection(0);
    while !wanted.is_empty() {
        let request = fetch_from("t", &wanted).with_max_bytes(8 << 10);
        let answer = cluster.send_on(connection, 12, &request).answer(cluster);
        let mut served = Vec::new();
        for (told, (partition, next)) in answer.responses[0].partitions.iter().zip(&mut wanted) {
            let (values, after) = values_in(told, *next, Isolation::Uncommitted);
            served.extend((!values.is_empty()).then_some(*partition));
            *next = after;
        }
        reorder(&mut wanted, &served);
        wanted.retain(|it| it.1 < RECORDS);
        assert!(cluster.now_ms() < 3_600_000, "{} partitions starve", wanted.len());
    }
    // An eighth of the cache, which is nine blocks, may share a request.
    let gets = cluster.bucket.gets.len();
    let blocks = PARTITIONS as usize * RECORDS as usize;
    assert!(5 * gets <= blocks, "{gets} requests for {blocks} blocks");
}

#[test]
fn trap_a_thousand_cold_partitions_all_get_their_turn_in_little_memory_beside_a_hot_one() {
    read_beside_a_hot_partition(1000, false);
}

#[test]
fn a_consumer_with_a_hot_partition_gets_its_cold_ones_though_its_share_is_less_than_a_block() {
    read_beside_a_hot_partition(150, true);
}

/// Each connection counts as a consumer for ten seconds. So one that `reconnects` stands for many.
fn read_beside_a_hot_partition(count: i32, reconnects: bool) {
    const CACHE_BYTES: usize = 256 << 10;
    let cluster = &mut start(1, |it| it.memory.packs.cache = CACHE_BYTES);
    create(cluster, "t", count + 1, &[TIERED, BRIEF]);
    (0..count).for_each(|partition| fill(cluster, ("t", partition), 0..1));
    fill(cluster, ("t", count), 0..40);
    cluster.run_coarsely_ms(60_000);
    assert_eq!(dense_bytes(cluster, 0), 0);
    cluster.bucket.delay_ms = 50;
    let mut wanted = Vec::from_iter((0..count).map(|partition| (partition, 0)));
    let mut connection = cluster.new_connection(0);
    for round in 0..200 {
        let hot = (count, 40 + round);
        let asked = cluster.bucket.gets.len();
        fill(cluster, ("t", count), hot.1..hot.1 + 1);
        if reconnects {
            connection = cluster.new_connection(0);
        }
        let call =
            cluster.send_on(connection, 12, &fetch_from("t", &[&wanted[..], &[hot]].concat()));
        for told in &call.within(cluster, 5).expect("the hot record").responses[0].partitions {
            let (values, _) = values_in(told, 0, Isolation::Uncommitted);
            assert!(told.error_code == 0 && (told.partition_index < count || values.len() == 1));
            wanted.retain(|it| it.0 != told.partition_index || values != [value_at(0)]);
        }
        let under_way: usize = cluster.bucket.gets[asked..].iter().map(|(_, bytes)| bytes).sum();
        assert!(under_way <= CACHE_BYTES, "{under_way}");
        if wanted.is_empty() {
            return;
        }
        cluster.run_coarsely_ms(60);
    }
    panic!("{} partitions starve", wanted.len());
}

#[test]
fn trap_searches_by_time_and_epoch_find_what_they_would_without_a_bucket() {
    let cluster = &mut tiered(3, &[]);
    create(cluster, "local", 1, &[]);
    let first = cluster.clocks().wallclock.0 - 1_000_000;
    for offset in 0..200 {
        let timestamp = first + 100 * offset + offset * 7919 % 1000;
        [T, ("local", 0)].into_iter().for_each(|to| put_at(cluster, to, offset, timestamp));
        if offset == 100 {
            cluster.hand_over(T, 1);
        }
    }
    ["t", "local"].into_iter().for_each(|topic| cluster.delete_records(1, topic, 23));
    rest(cluster);
    // The next leader can't read its indexes.
    cluster.bucket.is_away = true;
    cluster.hand_over(T, 2);
    let gets = cluster.bucket.gets.len();
    assert_eq!(offset_at(cluster, "t", first), Err(ErrorCode::REQUEST_TIMED_OUT.code()));
    assert_eq!(offset_at(cluster, "t", first + 30_000), Ok(-1));
    assert_eq!(cluster.fetch_once(T, 30, Isolation::Uncommitted).error_code, 0);
    let size = &directory(cluster, 2).topics[1].partitions[0];
    assert_eq!(TieredSize::of(size).unwrap().packed_bytes, None);
    for epoch in 0..5 {
        let mut request = leader_epochs(&["t", "local"]);
        request.topics.iter_mut().for_each(|it| it.partitions[0].leader_epoch = epoch);
        let answer = cluster.call(2, 4, &request);
        assert_eq!(answer.topics[0].partitions, answer.topics[1].partitions);
    }
    assert!(cluster.bucket.gets.len() > gets);
    cluster.bucket.is_away = false;
    for timestamp in (first - 500..first + 22_000).step_by(333).chain([-1, -2, -3]) {
        let local = offset_at(cluster, "local", timestamp);
        assert_eq!((timestamp, offset_at(cluster, "t", timestamp)), (timestamp, local));
    }
}

#[test]
fn trap_a_queue_that_waits_for_the_bucket_holds_up_no_other_queue_and_no_dead_letter() {
    const LOCAL: Partition = ("local", 0);
    let cluster = &mut cold(100);
    create(cluster, "local", 1, &[]);
    create(cluster, "dlq.all", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    for (name, value) in [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", "dlq.all"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ] {
        assert_eq!(
            cluster.call(0, 1, &set(On::Group("g"), name, value)).responses[0].error_code,
            0
        );
    }
    let mut old = Worker::join(cluster, "g", T);
    assert_eq!(old.fetch(cluster, 1, 1000, &[]).offsets(), [0]);
    // The restart empties the cache.
    cluster.bucket.is_away = true;
    cluster.restart_all();
    let mut old = Worker::join(cluster, "g", T);
    old.begin(cluster, 1, 60_000, &[]);
    let mut new = Worker::join(cluster, "g", LOCAL);
    for offset in 0..3 {
        fill(cluster, LOCAL, offset..offset + 1);
        assert_eq!(new.fetch(cluster, 1, 1000, &[]).offsets(), [offset]);
        assert_eq!(new.ack(cluster, &[(offset, offset, Reject)]), ErrorCode::NONE);
        cluster.until(5000, |it| offset_at(it, "dlq.all", -1) == Ok(offset + 1));
    }
    assert!(old.result(cluster, 0).is_none_or(|got| got.offsets().is_empty()));
    cluster.bucket.is_away = false;
    let mut again = Worker::join(cluster, "g", T);
    assert!(!again.fetch(cluster, 1, 5000, &[]).offsets().is_empty());
}

#[test]
fn a_dead_letter_waits_no_longer_than_a_slow_bucket_takes_to_return_its_record() {
    let cluster = &mut cold(100);
    create(cluster, "dlq.all", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    for (name, value) in [
        ("share.auto.offset.reset", "earliest"),
        ("share.record.lock.duration.ms", "60000"),
        ("errors.deadletterqueue.topic.name", "dlq.all"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ] {
        let response = cluster.call(0, 1, &set(On::Group("g"), name, value));
        assert_eq!(response.responses[0].error_code, 0);
    }
    // Three rounds fall on different moments between two sweeps of the queues.
    for offset in 0..3 {
        cluster.bucket.delay_ms = 0;
        let mut worker = Worker::join(cluster, "g", T);
        assert_eq!(worker.fetch(cluster, 1, 1000, &[]).offsets(), [offset]);
        // The record's block leaves the cache meanwhile.
        cluster.run_coarsely_ms(32_000);
        cluster.bucket.delay_ms = 1200;
        assert_eq!(worker.ack(cluster, &[(offset, offset, Reject)]), ErrorCode::NONE);
        cluster.until(2000, |it| offset_at(it, "dlq.all", -1) == Ok(offset + 1));
    }
}
