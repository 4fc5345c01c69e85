//! Tests what compaction does to a real disk: old values leave it, and little room is enough.

use std::fs;

use super::files::wait_until_trimmed;
use super::stream::{Client, SEGMENT, Stream};
use super::{PATIENCE, SMALL_JOURNAL, assert_whole, lone_node};
use crate::broker::{Broker, Scratch};
use crate::full_disk::SmallDisk;
use crate::program::ask;
use crate::raw::{KAFKA_STORAGE_ERROR, RawClient, now_ms};
use crate::waiting::wait_until;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};

pub fn put(client: &mut RawClient, key: &str, value: &[u8]) -> i16 {
    let batch = build_batch(&[(Some(key.as_bytes()), value)], now_ms(), BatchProducer::NONE);
    client.produce("state", 0, batch).0
}

/// The names of the group's files that have a block full of this byte.
pub fn files_with(node: &Broker, byte: u8) -> Vec<String> {
    let files = fs::read_dir(node.data_dir().join("group-0")).unwrap().map(Result::unwrap);
    let has = |bytes: Vec<u8>| bytes.chunks(4096).any(|block| block == [byte; 4096]);
    let files = files.filter(|file| fs::read(file.path()).is_ok_and(has));
    files.map(|file| file.file_name().into_string().unwrap()).collect()
}

#[test]
fn a_deadline_takes_a_replaced_value_out_of_segments_that_were_used_again() {
    const SECRET: u8 = 0xA7;
    let mut node = lone_node();
    let mut client = node.with_topic("state", 1, &[("cleanup.policy", "compact")]);
    // Each segment is mostly secret, so it is copied, and its file is used again.
    for _ in 0..4 * 64 {
        assert_eq!(put(&mut client, "customer", &[SECRET; 512 << 10]), 0);
    }
    let other = &mut Client::new(&node.address());
    let plain = Stream::plain(other, "plain", &[]);
    plain.send(other, SEGMENT / 10);
    wait_until_trimmed(&node, 2);
    assert_eq!(put(&mut client, "customer", b"forgotten"), 0);
    assert!(files_with(&node, SECRET).len() > 2);
    ask(&node.address(), "topic alter state --config max.compaction.lag.ms=1000").ok();
    wait_until("the value has left the disk", PATIENCE, || files_with(&node, SECRET).is_empty());
    node.kill();
    assert_whole(&node);
    node.restart();
    plain.check(&mut Client::new(&node.address()));
    let (_, _, _, records) = node.client().fetch("state", 0, 0);
    assert!(records.ends_with(b"forgotten\0") && records.len() < 100);
}

#[test]
#[ignore = "takes long"]
fn a_partition_is_compacted_on_a_disk_without_room_for_a_second_copy() {
    // The last values take 70 MiB of 300, and the journal and its reserve 170.
    const KEYS: usize = 140;
    let Some(disk) = SmallDisk::mount() else { return };
    let flags = [&SMALL_JOURNAL[..], &["--no-pin", "--segment-bytes", "32MiB"]].concat();
    let node = Broker::start_in(Scratch::below(disk.path()), 1, &flags);
    let mut client = node.client();
    let settings = [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.2")];
    client.create_topic("state", 1, &settings);
    for number in 0..6 * KEYS {
        let value = vec![(number / KEYS) as u8; 512 << 10];
        wait_until("compaction has made room", PATIENCE, || {
            let error = put(&mut client, &(number % KEYS).to_string(), &value);
            assert!([0, KAFKA_STORAGE_ERROR].contains(&error), "{error}");
            error == 0
        });
    }
    for offset in 5 * KEYS as i64..6 * KEYS as i64 {
        let (error, _, _, records) = client.fetch("state", 0, offset);
        assert!(error == 0 && records.starts_with(&offset.to_be_bytes()), "{offset}: {error}");
        assert_eq!(records[1000], 5);
    }
}
