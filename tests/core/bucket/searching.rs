//! Tests that searches by timestamp find the records that are left, wherever these are stored, and
//! whatever the timestamps of the deleted ones were.

use super::*;
use hutong_protocol::kafka::record_batch::{NewRecord, batches, build_timed_batch};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::requests::fetch_from;

const LARGEST: i64 = -3;
const RECORDS: i64 = 120;
const PER_BATCH: i64 = 3;

/// Timestamps that rise, except for those of a few records that are far too late. Each of these is
/// earlier than the one before it, so that each trim changes the largest timestamp.
fn timestamps(cluster: &Cluster) -> Vec<i64> {
    let first = cluster.clocks().wallclock.0 - 100_000;
    let late_by =
        |offset| if [0, 4, 31, 32, 75].contains(&offset) { 50_000 - offset } else { offset };
    (0..RECORDS).map(|offset| first + late_by(offset)).collect()
}

/// Writes records with these timestamps. Only the late ones share a key, with the last record.
fn write(cluster: &mut Cluster, timestamps: &[i64]) {
    let value = vec![7; (cluster.config_of(0).segment_bytes as usize / 4).min(40_000)];
    let is_late = |timestamp: i64| timestamp >= timestamps[timestamps.len() - 1];
    for some in timestamps.chunks(PER_BATCH as usize) {
        let keys = some.iter().map(|at| if is_late(*at) { 0 } else { *at }.to_le_bytes());
        let keys = Vec::from_iter(keys);
        let records = some.iter().zip(&keys).map(|(timestamp, key)| NewRecord {
            key: Some(key),
            value: Some(&value),
            timestamp_delta_ms: timestamp - some[0],
        });
        let batch = build_timed_batch(&Vec::from_iter(records), some[0], BatchProducer::NONE);
        assert!(produced(&cluster.call(0, 11, &produce_batch("t", 0, batch))).is_ok());
    }
}

/// Compares the searches with what they should find among these offsets.
#[track_caller]
fn assert_found(cluster: &mut Cluster, timestamps: &[i64], left: &[i64]) {
    let timestamp_of = |offset: &i64| timestamps[*offset as usize];
    let first_from = |wanted| left.iter().copied().find(|offset| timestamp_of(offset) >= wanted);
    for offset in [0, 1, 4, 5, 20, 31, 33, 70, 75, 76, 100, RECORDS - 1] {
        for wanted in [timestamp_of(&offset), timestamp_of(&offset) + 1] {
            let expected = first_from(wanted).unwrap_or(-1);
            assert_eq!(offset_at(cluster, "t", wanted), Ok(expected), "{offset} from {}", left[0]);
        }
    }
    let largest = left.iter().map(timestamp_of).max().and_then(first_from);
    assert_eq!(offset_at(cluster, "t", LARGEST).ok(), largest, "from {}", left[0]);
}

/// Searches after each of several trims, also after restarts if `restarts` says so.
fn trim_and_search(cluster: &mut Cluster, timestamps: &[i64], restarts: bool) {
    for start in [0, 1, 3, 5, 32, 33, 76, RECORDS - 1] {
        cluster.delete_records(0, "t", start);
        assert_found(cluster, timestamps, &Vec::from_iter(start..RECORDS));
        if restarts {
            cluster.stop(0);
            cluster.restart(0);
            cluster.run_ms(1000);
            assert_found(cluster, timestamps, &Vec::from_iter(start..RECORDS));
        }
    }
}

fn filled(mut cluster: Cluster, settings: Settings<'_>) -> (Cluster, Vec<i64>) {
    create(&mut cluster, "t", 1, settings);
    let timestamps = timestamps(&cluster);
    write(&mut cluster, &timestamps);
    rest(&mut cluster);
    (cluster, timestamps)
}

#[test]
fn records_are_found_in_the_cache_and_in_the_journal_after_a_trim() {
    for restarts in [false, true] {
        let (mut cluster, timestamps) = filled(Cluster::start(1), &[]);
        assert!(cluster.dense_files(0).is_empty());
        trim_and_search(&mut cluster, &timestamps, restarts);
    }
}

#[test]
fn records_are_found_after_a_move_has_put_many_batches_into_a_run() {
    let lone = Cluster::start_with(1, |_, config| config.groups = 2);
    let (mut cluster, timestamps) = filled(lone, &[]);
    let from = cluster.catalog().topic(b"t").expect("it exists").partitions[0].group;
    crate::moves::relocate(&mut cluster, T, RaftGroupId(1 - from.0));
    trim_and_search(&mut cluster, &timestamps, false);
}

#[test]
fn records_are_found_in_dense_files_and_kept_segments_after_a_trim() {
    for lacks_links in [true, false] {
        let mut lone = start(1, |config| config.segment_bytes = 1 << 20);
        lone.disk(0).lacks_links = lacks_links;
        let (mut cluster, timestamps) = filled(lone, &[]);
        let is_kept = |file: &Vec<u8>| file.starts_with(b"HTJS");
        assert!(!cluster.dense_files(0).is_empty());
        assert_eq!(cluster.dense_files(0).values().any(is_kept), !lacks_links);
        trim_and_search(&mut cluster, &timestamps, true);
    }
}

#[test]
fn records_are_found_in_the_bucket_after_a_trim() {
    let (mut cluster, timestamps) = filled(start(1, |_| {}), &[TIERED, BRIEF]);
    assert!(local_start(&mut cluster) > 76);
    trim_and_search(&mut cluster, &timestamps, true);
}

#[test]
fn records_are_found_after_compaction_has_dropped_the_latest_ones() {
    let settings = [("cleanup.policy", "compact,delete"), ("max.compaction.lag.ms", "1")];
    let (mut cluster, timestamps) = filled(start(1, |_| {}), &settings);
    rest(&mut cluster);
    let mut fetched = cluster.call(0, 12, &fetch_from("t", &[(0, 0)]));
    let records = fetched.responses[0].partitions[0].records.take().expect("it has records");
    let (_, first) = batches(&records).next().expect("it has a batch");
    assert!(first.max_timestamp < timestamps[0], "the first record is still there");
    let is_left = |offset: &i64| timestamps[*offset as usize] <= timestamps[RECORDS as usize - 1];
    for start in [0, 2, 32] {
        cluster.delete_records(0, "t", start);
        assert_found(&mut cluster, &timestamps, &Vec::from_iter((start..RECORDS).filter(is_left)));
    }
}
