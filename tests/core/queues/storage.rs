//! Tests queues over records that are on disk, settled, compacted or deleted.

use crate::queues::*;
use hutong_protocol::kafka::record_batch::build_timed_batch;
use hutong_protocol::kafka::share::Verdict::{Accept, Reject, Release, Renew};
use hutong_testkit::shares::Got;

/// A lone node that keeps little in its cache. With `settles`, its journal keeps little, too.
fn small(settles: bool, settings: Settings<'_>) -> Cluster {
    let cluster = Layout::OneGroup.start_with(|config| {
        (config.segment_bytes, config.journal_cache_bytes) = (256 << 10, 16 << 10);
        config.journal_bytes = if settles { 0 } else { u64::MAX };
        config.checkpoint_bytes = config.segment_bytes;
    });
    with_group(cluster, settings)
}

/// Writes to another partition, until all earlier records have left the cache or the journal.
fn push_out(cluster: &mut Cluster) {
    (0..60).for_each(|_| _ = try_put(cluster, ("t", 1), &[(vec![0; 20_000], Vec::new())], 0));
    cluster.run_ms(3000);
}

#[test]
fn records_on_disk_come_a_few_at_a_time_again_and_as_letters() {
    for settles in [false, true] {
        let cluster = &mut small(settles, &[TO_DEAD, WITH_COPY]);
        create_letter_topic(cluster);
        fill(cluster, 0..1500, 100);
        fill(cluster, 1500..1600, 5);
        push_out(cluster);
        assert_eq!(cluster.dense_files(0).is_empty(), !settles);
        let mut own = worker(cluster);
        let mut verdicts = Vec::new();
        let mut seen = Vec::new();
        while let got @ Got { bytes: 1.., .. } = own.fetch(cluster, 7, 0, &verdicts) {
            assert!(
                got.offsets().into_iter().map(value_at).eq(got.values.iter().map(|it| it.to_vec()))
            );
            let verdict = |(offset, delivery): &(i64, i16)| match (offset % 100, delivery) {
                (42, 1) => (*offset, *offset, Release),
                (42, _) => (*offset, *offset, Reject),
                _ => (*offset, *offset, Accept),
            };
            verdicts = got.records.iter().map(verdict).collect();
            seen.extend(got.records);
        }
        seen.sort_by_key(|(offset, delivery)| (*delivery, *offset));
        assert_eq!(seen, [nth(1, 0..1600), nth(2, (42..1600).step_by(100))].concat());
        let copies = letters(cluster).into_iter().map(|letter| letter.value.unwrap());
        assert!(copies.eq((42..1600).step_by(100).map(value_at)), "settles: {settles}");
    }
}

#[test]
fn the_journal_cache_keeps_what_a_queue_lacks_whichever_worker_has_read_last() {
    let cluster = &mut small(false, &[]);
    cluster.limit_caches(1 << 30, Some(std::time::Duration::from_secs(300)));
    let put_for = |cluster: &mut Cluster, seconds: usize| {
        for _ in 0..seconds {
            try_put(cluster, HERE, &[(vec![0; 20_000], Vec::new())], 0).unwrap();
            cluster.pass_until(1000, |_| false);
        }
    };
    let mut first = worker(cluster);
    put_for(cluster, 1);
    assert_eq!(first.drain(cluster).len(), 1);
    // The first record had no reader when it was written, so it came from the disk.
    assert_eq!(cluster.read_bytes(0), 20_480);
    put_for(cluster, 30);
    assert_eq!(worker(cluster).drain(cluster).len(), 30);
    assert_eq!(cluster.read_bytes(0), 20_480);
    cluster.pass_until(4000, |_| false);
    assert_eq!(cluster.cache_use(0).older_bytes, 0);
}

#[test]
fn the_holes_of_compaction_are_finished_without_a_consumer() {
    let cluster = &mut small(true, &[]);
    let compacted =
        [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0"), ("segment.ms", "1")];
    configure(cluster, On::Topic("t"), &compacted);
    let stays = |offset: &i64| offset % 7 == 3 && !(100..300).contains(offset) || *offset == 399;
    for first in (0..400).step_by(20) {
        let keys = Vec::from_iter(
            (first..first + 20)
                .map(|it| if stays(&it) && it < 399 { value_at(it) } else { vec![0] }),
        );
        let records = keys.iter().map(|key| NewRecord {
            key: Some(key),
            value: Some(key),
            timestamp_delta_ms: 0,
        });
        let batch = build_timed_batch(
            &Vec::from_iter(records),
            cluster.clocks().wallclock.0,
            BatchProducer::NONE,
        );
        assert_eq!(produced(&cluster.call(0, 11, &produce_batch("t", 0, batch))), Ok(first));
    }
    let mut own = worker(cluster);
    let before = own.poll(cluster, 150);
    push_out(cluster);
    cluster.run_ms(12_000);
    let mut seen = Vec::new();
    let mut verdicts = before.all(Release);
    while let got @ Got { bytes: 1.., .. } = own.fetch(cluster, 2, 0, &verdicts) {
        verdicts = got.all(Accept);
        seen.extend(got.offsets());
    }
    seen.sort_unstable();
    assert_eq!((seen, position(cluster)), (Vec::from_iter((0..400).filter(stays)), (400, 0)));
}

#[test]
fn trap_a_wide_gap_takes_one_fetch_of_a_single_record() {
    let cluster = &mut small(true, &[]);
    let compacted =
        [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0"), ("segment.ms", "1")];
    configure(cluster, On::Topic("t"), &compacted);
    let records = vec![(vec![1], Vec::new()); 5000];
    (0..6).for_each(|_| _ = try_put(cluster, HERE, &records, 0).unwrap());
    push_out(cluster);
    cluster.run_ms(12_000);
    assert_eq!(worker(cluster).poll(cluster, 1).records, nth(1, [29_999]));
}

#[test]
fn deleted_records_leave_a_queue_in_whatever_state_they_are() {
    let cluster = &mut lone(&[(BACKOFF_MS, "1000")]);
    fill(cluster, 0..20, 1);
    let mut own = worker(cluster);
    own.poll(cluster, 10);
    assert_eq!(own.ack(cluster, &[(2, 7, Release)]), NO_ERROR);
    cluster.delete_records(0, "t", 6);
    assert_eq!(position(cluster), (6, 14));
    assert_eq!(own.ack(cluster, &[(0, 0, Accept), (1, 1, Release), (8, 9, Accept)]), NO_ERROR);
    cluster.pass_until(1001, |_| false);
    assert_eq!(own.poll(cluster, 3).records, [(6, 2), (7, 2), (10, 1)]);
    cluster.delete_records(0, "t", 18);
    assert_eq!((own.drain(cluster), position(cluster)), (nth(1, 18..20), (20, 0)));
}

#[test]
fn trap_a_record_that_always_comes_back_keeps_no_journal() {
    let cluster = &mut small(true, &[(LIMIT, "10000")]);
    fill(cluster, 0..1, 1);
    let mut own = worker(cluster);
    own.poll(cluster, 1);
    for delivery in 2..1000 {
        assert_eq!(own.fetch(cluster, 1, 0, &[(0, 0, Release)]).records, nth(delivery, [0]));
        cluster.run_ms(5);
    }
    cluster.run_ms(5000);
    let first = cluster.first_segment(0);
    let count = cluster.segment_count(0);
    assert!(first > 10 && count < 6, "{count} segments from {first} on");
}

#[test]
fn trap_a_fetch_reads_what_it_takes_whatever_it_allows() {
    let cluster = &mut small(false, &[]);
    fill(cluster, 0..200_000, 1000);
    cluster.restart_all();
    let mut own = worker(cluster);
    let before = cluster.read_bytes(0);
    (0..100).for_each(|offset| assert_eq!(own.poll(cluster, 1).records, nth(1, [offset])));
    let read = cluster.read_bytes(0) - before;
    assert!((1..5 << 20).contains(&read), "{read} of 22 MB");
}

#[test]
fn on_a_full_disk_acknowledgements_are_refused_and_nothing_is_delivered_until_there_is_room() {
    let cluster =
        &mut with_group(Layout::OneGroup.start_with(|it| it.segment_bytes = 1 << 20), &[]);
    fill(cluster, 0..2, 1);
    let mut own = worker(cluster);
    own.poll(cluster, 1);
    cluster.limit_disk(0, 3);
    while try_put(cluster, ("t", 1), &[(vec![0; 5000], Vec::new())], 0).is_ok() {}
    assert_eq!(own.ack(cluster, &[(0, 0, Accept)]), ErrorCode::KAFKA_STORAGE_ERROR);
    assert_eq!(own.ack(cluster, &[(0, 0, Renew)]), NO_ERROR, "a running job keeps its lock");
    assert_eq!(own.fetch(cluster, 1, 500, &[]).records, []);
    cluster.limit_disk(0, 10);
    cluster.run_ms(3000);
    assert_eq!(own.fetch(cluster, 1, 0, &[(0, 0, Accept)]).records, nth(1, [1]));
}
