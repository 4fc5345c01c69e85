//! Tests that a lone node serves what it has settled, and that its disk has only what is kept.

use super::files::{first_segment, space, wait_until_trimmed};
use super::stream::{COMPACTED, Client, SEGMENT, Stream};
use super::{PATIENCE, assert_whole, lone_node};
use crate::program::ask;
use crate::records::read_partition;
use crate::waiting::wait_until;

#[test]
fn settled_records_are_found_byte_for_byte_by_offset_and_by_time_also_after_restarts() {
    let mut node = lone_node();
    let client = &mut Client::new(&node.address());
    let streams = [Stream::plain(client, "one", &[]), Stream::plain(client, "other", &[])];
    for _ in 0..SEGMENT {
        streams[0].send(client, 2);
        streams[1].send(client, 1);
    }
    wait_until_trimmed(&node, 2);
    let mut check = || {
        for stream in &streams {
            stream.check(client);
            for offset in (0..stream.end()).step_by(777) {
                assert_eq!(stream.found_by_time(client, offset), offset);
                assert_eq!(stream.fetch(client, offset).unwrap()[0], offset);
            }
            assert_eq!(stream.found_by_time(client, stream.end()), -1);
            stream.send(client, 1);
        }
    };
    check();
    node.kill_and_restart();
    check();
    node.stop_cleanly();
    assert_whole(&node);
    node.restart();
    check();
    let read = read_partition(&node.address(), "other", 0);
    assert!(read.iter().map(|(offset, _)| *offset).eq(0..streams[1].end()));
}

#[test]
fn a_quiet_topic_takes_the_space_of_its_records_and_not_that_of_its_neighbours() {
    let mut node = lone_node();
    let client = &mut Client::new(&node.address());
    let quiet = Stream::plain(client, "quiet", &[("retention.ms", "-1")]);
    let busy = Stream::plain(client, "busy", &[("retention.bytes", "1000000")]);
    for _ in 0..4 {
        quiet.send(client, 1);
        busy.send(client, SEGMENT);
    }
    wait_until("only the quiet topic's 800 kB are left of three segments", PATIENCE, || {
        first_segment(&node) >= 3 && space(&node, "dense-") < 1_000_000
    });
    // Otherwise retention could still move the log start between the question for it and the fetch.
    ask(&node.address(), "topic alter busy --config retention.bytes=-1").ok();
    node.kill_and_restart();
    quiet.check(client);
    let start = busy.offset_at(client, -2);
    assert!(busy.read(client, start).into_iter().eq(start..busy.end()));
}

#[test]
#[ignore = "it waits for several rounds of compaction"]
fn a_small_topic_is_compacted_without_a_full_journal_and_its_gaps_are_passed_over() {
    let mut node = lone_node();
    let client = &mut Client::new(&node.address());
    let keyed = Stream::keyed(client, "keyed", &COMPACTED);
    keyed.send(client, 200);
    Stream::plain(client, "later", &[]);
    keyed.wait_until_compacted(client);
    node.kill();
    assert_whole(&node);
    node.restart();
    let lasting = keyed.lasting();
    assert_eq!(keyed.read(client, 0), lasting);
    for offset in (0..keyed.end()).step_by(37) {
        let next = lasting[lasting.partition_point(|it| *it < offset)];
        assert_eq!(keyed.fetch(client, offset).unwrap()[0], next);
        assert_eq!(keyed.found_by_time(client, offset), next);
    }
}
