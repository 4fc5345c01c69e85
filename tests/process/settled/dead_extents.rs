//! Tests that old values are erased in real kept segments, and that tools and backups accept that.

use std::fs;
use std::os::unix::fs::MetadataExt;

use super::compaction::{files_with, put};
use super::files::wait_until_trimmed;
use super::{PATIENCE, SMALL_JOURNAL, assert_whole, journal};
use crate::broker::{Broker, Scratch};
use crate::program::{ask, hutong};
use crate::raw::{PRODUCE, now_ms, produce};
use crate::waiting::wait_until;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};

const SECRET: u8 = 0xA7;
/// They fill two segments, and most of a third.
const RECORDS: i64 = 165;

fn assert_serves_all(node: &Broker) {
    let mut client = node.client();
    for offset in 0..RECORDS {
        let (error, _, _, records) = client.fetch("plain", 0, offset);
        assert!(error == 0 && records.starts_with(&offset.to_be_bytes()), "{offset}: {error}");
    }
    assert!(client.fetch("state", 0, RECORDS).3.ends_with(b"forgotten\0"));
}

#[test]
fn a_value_is_erased_in_place_and_a_later_backup_is_whole_without_it() {
    let mut node = Broker::start(1, &[&SMALL_JOURNAL[..], &["--segment-bytes", "32MiB"]].concat());
    let dir = Scratch::new();
    let group = node.data_dir().join("group-0");
    let settings = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "604800000")];
    let mut client = node.with_topic("state", 1, &settings);
    client.create_topic("plain", 1, &[]);
    let segment = |number: u32| group.join(format!("segment-{number:020}.journal"));
    // An open file keeps its inode, and tells whether it still has a name.
    let first = fs::File::open(segment(0)).unwrap();
    for offset in 0..RECORDS {
        let batch =
            |value| build_batch(&[(Some(&b"key"[..]), value)], now_ms(), BatchProducer::NONE);
        let mut request = produce("state", 0, -1, batch(&[SECRET; 9000][..]));
        request.topic_data.extend(produce("plain", 0, -1, batch(&[1; 512 << 10])).topic_data);
        let answer = client.call(PRODUCE, &request);
        assert!(answer.responses.iter().all(|it| it.partition_responses[0].base_offset == offset));
    }
    assert_eq!(put(&mut client, "key", b"forgotten"), 0);
    wait_until_trimmed(&node, 1);
    let place = dir.path.join("backups");
    let back_up = || ask(&node.address(), &format!("cluster backup {}", place.display())).ok();
    back_up();
    ask(&node.address(), "topic alter state --config max.compaction.lag.ms=1000").ok();
    wait_until("the value has left the disk", PATIENCE, || files_with(&node, SECRET).is_empty());
    assert_eq!(first.metadata().unwrap().nlink(), 1, "the first segment wasn't copied");
    back_up();
    hutong(&["cluster", "verify", place.to_str().unwrap()]).ok();
    hutong(&["cluster", "verify", place.to_str().unwrap(), "--ignore-checksums-file"]).ok();
    assert_serves_all(&node);
    node.kill();
    assert_whole(&node);
    journal(&node, "inspect", &[]).ok();
    let restored = dir.path.join("data");
    hutong(&["cluster", "restore", place.to_str().unwrap(), restored.to_str().unwrap()]).ok();
    let copy = Broker::start_in(dir, 1, &["--no-pin"]);
    assert_serves_all(&copy);
    assert_eq!(files_with(&copy, SECRET), [""; 0]);
}
