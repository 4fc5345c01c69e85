//! Tests files that lie in the folder of another Raft group or of another cluster. A node serves
//! none of their records.

use std::fs;
use std::path::Path;

use super::PATIENCE;
use crate::broker::{Broker, Scratch};
use crate::disk::{copy, numbered_files, remove, segment_path, segments};
use crate::program::{ask, hutong};
use crate::raw::batch_of;
use crate::waiting::wait_until;
use hutong_core::replica::vote::VoteFile;
use hutong_protocol::kafka::error_code::ErrorCode;

/// A number of records that fills more than two segments.
const RECORDS: i64 = 72;
const VALUE_BYTES: usize = 1_000_000;
const TOPICS: [&str; 2] = ["zero", "one"];

fn dense_files(dir: &Path, group: u32) -> Vec<u32> {
    numbered_files(dir, group, "dense-", ".records")
}

/// A stopped node with a topic in each of its two groups. Only the bytes of the values tell its
/// journals from each other, and from those of a twin.
fn stopped(journal_bytes: &str, byte: u8, is_ready: impl Fn(&Path, u32) -> bool) -> Broker {
    let flags = ["--groups", "2", "--segment-bytes", "32MiB", "--journal-bytes", journal_bytes];
    let mut node = Broker::start(1, &flags);
    for (group, topic) in TOPICS.into_iter().enumerate() {
        let mut client = node.with_topic(topic, 1, &[]);
        ask(&node.address(), &format!("topic move {topic} --to-group {group}")).ok();
        for offset in 0..RECORDS {
            let batch = batch_of(&vec![byte + group as u8; VALUE_BYTES]);
            assert_eq!(client.produce(topic, 0, batch), (0, offset));
        }
        wait_until("the files are there", PATIENCE, || is_ready(&node.data_dir(), group as u32));
    }
    node.stop_cleanly();
    node
}

/// Runs `test` while `place` has a copy of `foreign`.
fn with_copy(foreign: &Path, place: &Path, test: impl FnOnce()) {
    let scratch = Scratch::new();
    fs::rename(place, scratch.path.join("own")).unwrap();
    copy(foreign, place);
    test();
    remove(place);
    fs::rename(scratch.path.join("own"), place).unwrap();
}

#[track_caller]
fn assert_refused(node: &mut Broker, why: &str) {
    let said = node.try_start().expect_err(why);
    assert!(said.contains(why) && said.contains("The folder is"), "{why}: {said}");
}

#[track_caller]
fn assert_serves_its_own(node: &mut Broker, byte: u8, offsets: std::ops::Range<i64>) {
    let mut client = node.client();
    for offset in offsets {
        let (error, _, _, records) = client.fetch(TOPICS[1], 0, offset);
        assert_eq!((error, records[VALUE_BYTES / 2]), (0, byte), "at {offset}");
    }
}

#[test]
fn a_node_refuses_the_segments_checkpoints_and_folders_of_others() {
    let [mut node, twin] = [10, 20].map(|byte| stopped("1GiB", byte, |_, _| true));
    let dir = node.data_dir();
    let own = node.data_dir().join("group-1");
    let others =
        [(dir.join("group-0"), "group 0"), (twin.data_dir().join("group-1"), "another cluster")];
    for (folder, owner) in others {
        // The checkpoint lies in segment 2, so a start reads no entry of the earlier ones.
        for segment in [0, 1, 2] {
            let place = segment_path(&dir, 1, segment);
            with_copy(&folder.join(place.file_name().unwrap()), &place, || {
                assert_refused(&mut node, &format!("segment {segment} belongs to {owner}"));
            });
        }
        with_copy(&folder.join("checkpoint"), &own.join("checkpoint"), || {
            assert_refused(&mut node, &format!("the checkpoint belongs to {owner}"));
            let recover = ["cluster", "recover", dir.to_str().unwrap(), "--give-up-lost-records"];
            hutong(&recover).expect(1, "the checkpoint belongs to");
        });
        with_copy(&folder, &own, || assert_refused(&mut node, &format!("belongs to {owner}")));
    }
    let swap = || {
        for (from, to) in [("group-0", "aside"), ("group-1", "group-0"), ("aside", "group-1")] {
            fs::rename(dir.join(from), dir.join(to)).unwrap();
        }
    };
    swap();
    assert_refused(&mut node, "group 0: segment 0 belongs to group 1");
    swap();

    // A recycled segment of another group is reused like any other, and its old entries count for
    // nothing.
    copy(&segment_path(&dir, 0, 1), &own.join(format!("spare-{:020}.journal", 1)));
    let last = *segments(&dir, 1).last().unwrap();
    node.restart();
    let mut client = node.client();
    let mut end = RECORDS;
    while end < 32 * (i64::from(last) + 1) + 16 {
        assert_eq!(client.produce(TOPICS[1], 0, batch_of(&vec![11; VALUE_BYTES])), (0, end));
        end += 1;
    }
    assert!(numbered_files(&dir, 1, "spare-", ".journal").is_empty(), "the spare is reused");
    node.kill_and_restart();
    assert_eq!(node.client().offset(TOPICS[1], 0, -1), end);
    assert_serves_its_own(&mut node, 11, 0..end);
}

#[test]
fn a_node_refuses_a_segment_from_the_backup_of_another_cluster() {
    let [mut node, twin] = [(); 2].map(|()| {
        let mut node = Broker::start(1, &["--groups", "1"]);
        assert_eq!(node.with_topic("orders", 1, &[]).produce("orders", 0, batch_of(b"a")), (0, 0));
        node.stop_cleanly();
        node
    });
    let scratch = Scratch::new();
    let backup = scratch.path.join("backup");
    hutong(&["backup", twin.data_dir().to_str().unwrap(), backup.to_str().unwrap()]).ok();
    with_copy(&segment_path(&backup, 0, 0), &segment_path(&node.data_dir(), 0, 0), || {
        assert_refused(&mut node, "segment 0 belongs to another cluster");
    });
}

#[test]
fn the_votes_of_a_misplaced_folder_dont_outlast_it() {
    let [mut node, mut twin] = [(); 2].map(|()| Broker::start(1, &["--groups", "2"]));
    // Each start is an election, so the twin's vote file gets ahead.
    for _ in 0..4 {
        twin.kill_and_restart();
    }
    let mut client = node.with_topic("orders", 1, &[]);
    assert_eq!(client.produce("orders", 0, batch_of(b"order")), (0, 0));
    node.stop_cleanly();
    twin.stop_cleanly();
    let dir = node.data_dir();
    let foreign = twin.data_dir().join("group-0");
    let vote = |folder: &Path| VoteFile::decode(&fs::read(folder.join("vote")).unwrap()).unwrap();
    assert!(vote(&dir.join("group-1")).is_older_than(&vote(&foreign)));

    with_copy(&foreign, &dir.join("group-1"), || {
        assert_refused(&mut node, "belongs to");
        let recover = ["cluster", "recover", dir.to_str().unwrap(), "--give-up-lost-records"];
        hutong(&recover).expect(1, "belongs to");
    });
    node.restart();
    assert_eq!(node.client().offset("orders", 0, -1), 1);
}

#[test]
fn a_node_serves_no_dense_file_of_others() {
    let is_settled = |dir: &Path, group| segments(dir, group)[0] > 0;
    let [mut node, twin] = [10, 20].map(|byte| stopped("32MiB", byte, is_settled));
    let first = |dir: &Path, group| {
        dir.join(format!("group-{group}/dense-{:020}.records", dense_files(dir, group)[0]))
    };
    let dir = node.data_dir();
    let own = first(&dir, 1);
    with_copy(&first(&twin.data_dir(), 1), &own, || {
        assert_refused(&mut node, "belongs to another cluster");
    });
    with_copy(&first(&dir, 0), &own, || {
        node.restart();
        let (error, ..) = node.client().fetch(TOPICS[1], 0, 0);
        assert_eq!(ErrorCode(error), ErrorCode::KAFKA_STORAGE_ERROR);
        node.kill();
    });
    node.restart();
    assert_serves_its_own(&mut node, 11, 0..RECORDS);
}
