//! Tests journals on small disks, and idle journals that give their space back. The rig's disk
//! refuses a write behind the part of a segment that has space.

use std::ops::Range;

use crate::cluster::settled::offsets;
use hutong_testkit::{Cluster, Outcome};

const MIB: u64 = 1 << 20;
const VALUE_BYTES: u64 = MIB / 2;

fn cluster(nodes: usize, segment_mib: u64, disk_mib: u64) -> Cluster {
    Cluster::with_topic_and(nodes, |_, config| {
        (config.segment_bytes, config.disk_bytes) = (segment_mib * MIB, disk_mib * MIB);
        config.journal_bytes = config.disk_bytes / 8;
    })
}

fn used_mib(cluster: &mut Cluster, node: usize) -> u64 {
    let segment_bytes = cluster.config_of(node).segment_bytes;
    cluster.disk(node).allocated_bytes(segment_bytes) / MIB
}

fn produce(cluster: &mut Cluster, offsets: Range<i64>) {
    cluster.fill_with(cluster.leader(), -1, &vec![7; VALUE_BYTES as usize], offsets);
}

/// Produces records, and deletes all but the last few. Returns the most MiB that a node has used.
fn stream(cluster: &mut Cluster, offsets: Range<i64>) -> u64 {
    let mut most = 0;
    for first in offsets.step_by(4) {
        produce(cluster, first..first + 4);
        cluster.delete_records(cluster.leader(), "t", first);
        cluster.run_ms(100);
        for node in 0..cluster.node_count() {
            most = most.max(used_mib(cluster, node));
        }
    }
    most
}

#[test]
fn segments_that_are_larger_than_the_disk_are_closed_early_through_restarts() {
    let mut cluster = cluster(3, 128, 64);
    for round in 0..3 {
        let most = stream(&mut cluster, round * 56..(round + 1) * 56);
        assert!(most <= 56, "{most} MiB in round {round}");
        cluster.kill(round as usize);
        cluster.restart(round as usize);
        cluster.run_ms(8000);
    }
    assert!((0..3).all(|node| cluster.first_segment(node) >= 3));
    cluster.assert_tails_agree();
}

#[test]
fn a_journal_with_whole_segments_gives_them_up_on_a_small_disk() {
    let mut cluster = cluster(1, 32, 1 << 20);
    produce(&mut cluster, 0..40);
    assert_eq!(used_mib(&mut cluster, 0), 96);
    cluster.kill(0);
    cluster.reconfigure(0, |config| (config.disk_bytes, config.journal_bytes) = (64 * MIB, 0));
    cluster.restart(0);
    cluster.run_ms(11_000);
    assert!(stream(&mut cluster, 40..80) <= 56);
}

#[test]
fn a_journal_in_use_takes_whole_segments_from_the_shares_of_the_others() {
    for (journals_per_node, takes_whole_segments) in [("0", false), ("1", true)] {
        let mut cluster = Cluster::start_with(1, |_, config| {
            (config.groups, config.segment_bytes) = (8, 32 * MIB);
            (config.disk_bytes, config.journal_bytes) = (8 * 100 * MIB, 0);
        });
        cluster.configure(None, "hutong.journals.per.node", journals_per_node);
        cluster.create_topic("t", 1);
        cluster.run_ms(11_000);
        produce(&mut cluster, 0..30);
        let group = cluster.catalog().topic(b"t").expect("it was created").partitions[0].group;
        let used = cluster.disk_of(0, group).allocated_bytes(32 * MIB) / MIB;
        assert_eq!(used == 96, takes_whole_segments, "{used} MiB");
    }
}

#[test]
fn a_new_leader_goes_on_in_a_segment_that_the_old_one_has_closed() {
    let mut cluster = cluster(3, 128, 64);
    let value = vec![7; VALUE_BYTES as usize];
    produce(&mut cluster, 0..30);
    cluster.cut_off(0, true);
    cluster.fill_with(0, 3, &value, 30..33);
    cluster.run_ms(100);
    let append = |cluster: &Cluster| cluster.snapshot(0).groups[0].append;
    assert!(append(&cluster) > 128 * MIB, "the old leader has closed its segment");
    cluster.kill(0);
    cluster.restart(0);
    cluster.run_ms(5000);
    // The new leader's first entry doesn't fit into the part that the closed segment has.
    cluster.configure(Some("t"), "max.message.bytes", "16777216");
    let large = vec![8; 15 << 20];
    assert_eq!(cluster.produce_value(cluster.leader(), "t", -1, &large), Outcome::At(30));
    cluster.cut_off(0, false);
    cluster.run_ms(5000);
    cluster.assert_said(0, "were cut off");
    cluster.assert_tails_agree();
}

#[test]
fn idle_journals_keep_their_records_and_a_tenth_of_the_disk() {
    let mut cluster = cluster(3, 32, 320);
    produce(&mut cluster, 0..100);
    assert!(used_mib(&mut cluster, 0) >= 128);
    cluster.run_coarsely_ms(100_000);
    for node in 0..3 {
        let used = used_mib(&mut cluster, node);
        assert!(used <= 50 * 5 / 4 + 32, "{used} MiB on node {node}");
    }
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    cluster.run_ms(8000);
    assert!(used_mib(&mut cluster, 0) <= 50 * 5 / 4 + 32, "a start takes nothing back");
    produce(&mut cluster, 100..140);
    assert_eq!(offsets(&mut cluster), Vec::from_iter(0..140));
    assert_eq!(cluster.segment_count(0), 3, "a busy journal takes whole segments again");
}

#[test]
fn on_a_large_disk_only_a_journal_without_partitions_rests() {
    let mut cluster = cluster(1, 128, 1 << 20);
    produce(&mut cluster, 0..130);
    cluster.run_coarsely_ms(100_000);
    assert_eq!(used_mib(&mut cluster, 0), 384);
    cluster.purge_topic(0, "t");
    cluster.run_coarsely_ms(100_000);
    assert!(used_mib(&mut cluster, 0) <= 80, "{}", used_mib(&mut cluster, 0));
}
