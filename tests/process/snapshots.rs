//! Tests a node that comes back when the others no longer have the entries that it lacks, or those
//! that are damaged on its disk. It is brought up by a snapshot, and goes on as if it had been
//! there all along.

use std::time::{Duration, Instant};

use crate::broker::Broker;
use crate::disk::{FilePosition, has_equal_journals, journal_entries, segment_path, segments};
use crate::nodes::Nodes;
use crate::raw::{create_topic, numbered};
use crate::records::watermarks;
use crate::scrape::{METRICS, Scrape};
use crate::waiting::{LONG_PATIENCE, wait_until};
use hutong_protocol::kafka::error_code::ErrorCode;

const MEGABYTE: usize = 1 << 20;
/// How many large records each of the two partitions gets. The partitions lie in different groups.
const RECORDS: i64 = 80;
/// How many small records come first. There are so many that those in the middle are on disk beyond
/// doubt.
const FIRST: i64 = 120;
const KEEP_BYTES: &str = "8388608";

/// Makes a topic with the default number of replicas, through whichever node can do so now.
fn create_replicated(nodes: &Nodes, name: &str, partitions: i32, configs: &[(&str, &str)]) {
    let request = create_topic(name, partitions, configs);
    let is_there = [0, ErrorCode::TOPIC_ALREADY_EXISTS.0];
    nodes.at_leader(LONG_PATIENCE, |it| {
        is_there.contains(&it.call(4, &request).topics[0].error_code)
    });
}

/// Appends record `number` with a value of this many bytes, on whichever node leads the partition.
fn produce(nodes: &Nodes, partition: i32, number: i64, bytes: usize) {
    let batch = numbered(&vec![b'v'; bytes], number);
    nodes.at_leader(LONG_PATIENCE, |it| it.produce("short", partition, batch.clone()).0 == 0);
}

/// Damages an entry in a group's first segment, as a bad disk would.
fn rot(node: &Broker, group: u32) {
    let entries = journal_entries(&node.data_dir(), group, &[0]);
    let position = *entries.keys().nth(entries.len() / 3).unwrap();
    FilePosition { path: segment_path(&node.data_dir(), group, 0), at: position + 100 }.flip();
}

#[test]
fn a_node_that_was_away_while_the_others_trimmed_is_brought_up_by_a_snapshot() {
    // A larger cache would still have the trimmed entries.
    let mut nodes = Nodes::start(3, &[&METRICS[..], &["--journal-cache", "48MiB"]].concat());
    create_replicated(&nodes, "short", 2, &[("retention.bytes", KEEP_BYTES)]);
    for number in 0..FIRST {
        (0..2).for_each(|partition| produce(&nodes, partition, number, 100));
    }
    wait_until("the node has them on disk", LONG_PATIENCE, || {
        let entries =
            (1..3).map(|group| journal_entries(&nodes.all[2].data_dir(), group, &[0]).len());
        entries.min() >= Some(FIRST as usize)
    });
    nodes.all[2].kill();
    // Group 1 is damaged on this node. Of group 2 it only lacks the entries that come now.
    rot(&nodes.all[2], 1);
    // These records are accepted as soon as the groups that the killed node led have new leaders.
    (0..2).for_each(|partition| produce(&nodes, partition, FIRST, 100));
    create_replicated(&nodes, "meanwhile", 2, &[]);
    for number in FIRST + 1..=FIRST + RECORDS {
        (0..2).for_each(|partition| produce(&nodes, partition, number, MEGABYTE - 1000));
    }
    let freed = |nodes: &Nodes| {
        let groups = (1..3).flat_map(|group| (0..2).map(move |node| (group, node)));
        groups.into_iter().all(|(group, node)| segments(&nodes.all[node].data_dir(), group)[0] > 0)
    };
    // Segments are freed only after a checkpoint, and a stop takes one. It takes none if something
    // else is under way, so the nodes may have to be stopped again.
    let by = Instant::now() + LONG_PATIENCE;
    while !freed(&nodes) {
        assert!(Instant::now() < by, "segments are not freed");
        for node in 0..2 {
            std::thread::sleep(Duration::from_secs(1));
            nodes.all[node].stop_and_restart();
        }
        let look_again = Instant::now() + Duration::from_secs(15);
        while !freed(&nodes) && Instant::now() < look_again {
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    nodes.all[2].spawn();
    let why = "group 1: the other nodes have let go of what is damaged here";
    nodes.all[2].wait_for_line(why, LONG_PATIENCE);
    for group in 1..3 {
        let line = format!("group {group}: goes on from the snapshot");
        nodes.all[2].wait_for_line(&line, LONG_PATIENCE);
        assert!(segments(&nodes.all[2].data_dir(), group)[0] > 0);
        wait_until("the journals are equal", LONG_PATIENCE, || {
            has_equal_journals(&nodes.all, group)
        });
    }
    let told = Scrape::of(&nodes.all[2]);
    let received = |metric: &str| told.sum(metric, &[("direction", "received")]);
    assert_eq!(received("hutong_group_snapshots_total"), 2.0);
    assert!(received("hutong_group_snapshot_bytes_total") > MEGABYTE as f64);
    assert_eq!(told.sum("hutong_group_filling", &[]), 0.0);
    // The node counts for a majority again, so the first node may go.
    nodes.all[0].kill();
    for partition in 0..2 {
        produce(&nodes, partition, FIRST + RECORDS + 1, 100);
        let (start, end) = watermarks(&nodes.all[2].address(), "short", partition);
        assert_eq!(end, FIRST + RECORDS + 2);
        assert!(start > FIRST + RECORDS / 4);
    }
    wait_until("it leads what it should", LONG_PATIENCE, || {
        nodes.all[2].client().fetch("meanwhile", 1, 0).0 == 0
    });
    assert_eq!(nodes.all[2].client().offset("meanwhile", 1, -1), 0);
}
