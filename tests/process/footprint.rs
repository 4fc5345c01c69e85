//! Tests how much disk and memory a new node takes, how it grows, and `--dev` with `--ephemeral`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kafka_protocol::messages::JoinGroupRequest;

use crate::broker::{Broker, serve};
use crate::disk::paths_below;
use crate::raw::{RawClient, frame_of, join, one_record};
use crate::waiting::{PATIENCE, wait_until};

const MB: u64 = 1_000_000;
/// The memory that is allowed for the code of a release build. A debug build has much more.
const CODE_MB: u64 = 16;
/// The memory that a busy shard on glommio takes for its copies of disk reads and writes.
const COPIES_MB: u64 = if cfg!(feature = "glommio") { 10 } else { 0 };

/// The space that a directory takes, as `du` counts it.
fn disk_bytes(dir: &Path) -> u64 {
    let paths = paths_below(dir).into_iter().chain([dir.into()]);
    paths.map(|path| fs::metadata(path).map_or(0, |told| told.blocks() * 512)).sum()
}

#[track_caller]
fn assert_below(broker: &Broker, disk_mb: u64, memory_mb: u64) {
    let disk = disk_bytes(&broker.data_dir()) / MB;
    let memory = broker.rss_of_data() / MB + CODE_MB;
    println!("{disk} MB of disk, {memory} MB of memory");
    assert!(disk < disk_mb && memory < memory_mb);
}

#[test]
fn sixteen_shards_stay_small_with_a_few_records_and_after_a_restart() {
    let mut broker = Broker::start(16, &[]);
    assert_below(&broker, 200, 200);
    broker.with_topic("t", 16, &[]);
    for shard in 0..16 {
        let mut client = RawClient::connect(&broker.shard_address(shard));
        let mut taken = 0;
        wait_until("the shard takes three records", PATIENCE, || {
            taken += (0..16).filter(|at| client.produce("t", *at, one_record(1000)).0 == 0).count();
            taken >= 3
        });
    }
    assert_below(&broker, 200, 200);
    broker.kill_and_restart();
    assert_below(&broker, 200, 200);
}

#[test]
fn a_new_journal_takes_the_largest_batches_and_ends_up_with_whole_segments() {
    let mut broker = Broker::start(1, &["--segment-bytes", "64MiB"]);
    let mut client = broker.with_topic("t", 1, &[("max.message.bytes", "16777216")]);
    let batch = one_record((16 << 20) - 100);
    for offset in 0..2 {
        assert_eq!(client.produce("t", 0, batch.clone()), (0, offset));
        // The journal is growing at this moment.
        broker.kill_and_restart();
        client = broker.client();
    }
    wait_until("it has three segments", PATIENCE, || disk_bytes(&broker.data_dir()) >= 192 << 20);
    for offset in 0..2 {
        // The broker sets offset and leader epoch, which come first.
        assert!(client.fetch("t", 0, offset).3[16..] == batch[16..], "batch {offset} differs");
    }
    assert!(!broker.said().contains("no disk space"));
}

#[test]
fn dev_stays_small_when_it_is_used() {
    let broker = Broker::start(1, &["--dev"]);
    let mut client = broker.with_topic("t", 100, &[]);
    let batch = one_record(400_000);
    for partition in 0..100 {
        assert_eq!(client.produce("t", partition, batch.clone()), (0, 0));
    }
    for partition in 0..100 {
        assert_eq!(client.fetch("t", partition, 0).3.len(), batch.len());
    }
    assert_below(&broker, 128, 64 + COPIES_MB);
}

#[test]
fn with_dev_the_first_member_of_a_group_waits_for_no_second() {
    let broker = Broker::start(1, &["--dev"]);
    let join = join("g", 30_000, 30_000).with_protocol_type("test".into());
    let mut client = broker.with_topic("t", 1, &[]);
    client.send(&[frame_of(3, 1, &join), frame_of(3, 2, &join)].concat());
    let first = client.try_receive::<JoinGroupRequest>(3, 1).unwrap();
    assert_eq!((first.error_code, first.members.len()), (0, 1));
}

#[test]
fn ephemeral_deletes_its_own_data_and_no_other() {
    let mut broker = Broker::start(1, &["--dev"]);
    let produce = |broker: &Broker| broker.client().produce("t", 0, one_record(1));
    let names = |broker: &Broker| fs::read_dir(broker.data_dir()).unwrap().count();
    broker.with_topic("t", 1, &[]);
    assert_eq!(produce(&broker), (0, 0));
    broker.stop();
    let before = names(&broker);

    broker.restart_with_flags(&["--dev", "--ephemeral"]);
    broker.with_topic("t", 1, &[]);
    assert_eq!((produce(&broker), names(&broker)), ((0, 0), before + 1));
    // A start that fails, here for its port, leaves nothing either.
    let second = serve(&broker.data_dir(), broker.port(), 1).arg("--ephemeral").output().unwrap();
    assert_eq!(second.status.code(), Some(1));
    broker.stop_cleanly();
    assert_eq!(names(&broker), before);

    broker.restart_with_flags(&["--dev"]);
    assert_eq!(produce(&broker), (0, 1));
}
