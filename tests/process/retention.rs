//! Tests that records are removed by size, by age and on request, and that the disk gets its space
//! back.

use std::time::Duration;

use crate::broker::Broker;
use crate::disk::{paths_below, segments};
use crate::program::ask;
use crate::raw::{batch_at, now_ms, one_record};
use crate::waiting::wait_until;

const MEGABYTE: i64 = 1 << 20;
/// How much is written. Segments are freed only when a checkpoint covers them, and one is taken
/// every 256 MiB of journal.
const JOURNAL_MEGABYTES: i64 = 700;
/// The broker applies retention every 10 seconds at least.
const RETENTION_TIMEOUT: Duration = Duration::from_secs(60);
const OFFSET_OUT_OF_RANGE: i16 = 1;

/// The size of all files of group 0.
fn bytes(broker: &Broker) -> i64 {
    let files = paths_below(&broker.data_dir().join("group-0")).into_iter();
    // A file may be renamed meanwhile.
    files.map(|file| file.metadata().map_or(0, |it| it.len() as i64)).sum()
}

#[test]
fn retention_by_size_moves_the_log_start_and_frees_segments() {
    let mut broker = Broker::small(1, &["--journal-bytes", "64MiB"]);
    let mut client = broker.client();
    let keep = 40;
    client.create_topic("short", 1, &[]);
    client.append("short", 0..JOURNAL_MEGABYTES, MEGABYTE as usize - 1000);
    // The limit comes after the records, so that the log start moves only once.
    ask(
        &broker.address(),
        &format!("topic alter short -c retention.bytes={} --execute", keep * MEGABYTE),
    )
    .ok();
    wait_until("the log start moves", RETENTION_TIMEOUT, || {
        client.offset("short", 0, -2) >= JOURNAL_MEGABYTES - keep - 2
    });
    let start = client.offset("short", 0, -2);
    assert!(start <= JOURNAL_MEGABYTES - keep, "too much is gone: {start}");
    assert_eq!(client.fetch("short", 0, start - 1).0, OFFSET_OUT_OF_RANGE);
    assert_eq!(client.fetch("short", 0, start).0, 0);
    // These stay on disk: some 256 MiB that the last checkpoint doesn't cover, segments made ahead,
    // and recycled ones.
    let bytes_max = (256 + 40 + 7 * 32) * MEGABYTE;
    wait_until("segments are freed", RETENTION_TIMEOUT, || bytes(&broker) < bytes_max);
    let on_disk = bytes(&broker) / MEGABYTE;
    println!("{JOURNAL_MEGABYTES} MB written, {keep} kept: {on_disk} MB on disk");
    assert_ne!(segments(&broker.data_dir(), 0)[0], 0);

    // A clean stop takes a checkpoint. After it only the segments with records to keep are needed.
    broker.stop_and_restart();
    let mut client = broker.client();
    assert_eq!(client.offset("short", 0, -2), start);
    assert_eq!(client.fetch("short", 0, start).0, 0);
    assert_eq!(client.produce("short", 0, one_record(10)), (0, JOURNAL_MEGABYTES));
    let few = (40 + 7 * 32) * MEGABYTE;
    wait_until("all but what is kept is freed", RETENTION_TIMEOUT, || bytes(&broker) < few);
}

#[test]
fn retention_by_age_lets_go_of_what_is_old_and_keeps_what_is_new() {
    let broker = Broker::small(1, &[]);
    let mut client = broker.with_topic("aging", 1, &[("retention.ms", "1000")]);
    // With this timestamp, records stay new however long the test takes.
    let in_50_minutes = now_ms() + 50 * 60_000;
    for offset in 0..20 {
        assert_eq!(client.produce("aging", 0, batch_at(b"old", now_ms())), (0, offset));
    }
    for offset in 20..30 {
        assert_eq!(client.produce("aging", 0, batch_at(b"new", in_50_minutes)), (0, offset));
    }
    wait_until("the log start moves", RETENTION_TIMEOUT, || client.offset("aging", 0, -2) >= 20);
    assert_eq!(client.offset("aging", 0, -2), 20);
    assert_eq!(client.fetch("aging", 0, 19).0, OFFSET_OUT_OF_RANGE);
    assert_eq!(client.fetch("aging", 0, 20).0, 0);
    assert_eq!(client.offset("aging", 0, -1), 30);
}

#[test]
fn deleted_records_stay_deleted_over_a_kill_and_over_a_stop() {
    let mut broker = Broker::small(1, &[]);
    let mut client = broker.with_topic("deleted", 1, &[]);
    client.append("deleted", 0..50, 100);
    assert_eq!(client.delete_records(1, "deleted", 51).0, OFFSET_OUT_OF_RANGE);
    assert_eq!(client.delete_records(1, "deleted", 20), (0, 20));
    // The log start never moves back.
    assert_eq!(client.delete_records(1, "deleted", 5), (0, 20));
    broker.kill_and_restart();
    client = broker.client();
    assert_eq!(client.offset("deleted", 0, -2), 20);
    assert_eq!(client.delete_records(1, "deleted", -1), (0, 50));
    broker.stop_and_restart();
    client = broker.client();
    let bounds = (client.offset("deleted", 0, -2), client.offset("deleted", 0, -1));
    assert_eq!(bounds, (50, 50));
    assert_eq!(client.produce("deleted", 0, one_record(100)), (0, 50));
}
