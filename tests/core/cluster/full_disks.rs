//! Tests what still works in a group if the disks of most of its members are full.

use crate::cluster::with_roles;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::{Cluster, Outcome};

/// Starts three nodes, one of which has room for one more segment, and produces records until they
/// are refused. Returns the number of records.
fn full(larger: usize) -> (Cluster, i64) {
    let mut cluster = Cluster::with_topic_and(3, |_, config| config.segment_bytes = 1 << 20);
    (0..3).for_each(|node| cluster.limit_disk(node, if node == larger { 4 } else { 3 }));
    let leader = cluster.leader();
    let value = vec![7; 30_000];
    for taken in 0..200 {
        let outcome = cluster.produce_value(leader, "t", -1, &value);
        if outcome != Outcome::At(taken) {
            assert_eq!(outcome, Outcome::Error(ErrorCode::KAFKA_STORAGE_ERROR));
            assert!(taken > 25, "there was more room: {taken}");
            return (cluster, taken);
        }
    }
    panic!("three segments have no room for 6 MB");
}

#[test]
fn a_group_on_full_disks_has_a_leader_whoever_dies_and_can_be_read_and_emptied() {
    for larger in 0..3 {
        let (mut cluster, taken) = full(larger);
        for node in 0..3 {
            cluster.kill(node);
            cluster.run_ms(3000);
            let leader = cluster.leader();
            assert!(matches!(cluster.fetch(leader, "t", 0), Outcome::At(1..)), "node {node}");
            cluster.restart(node);
            cluster.run_ms(3000);
        }
        (0..3).for_each(|node| cluster.kill(node));
        (0..3).for_each(|node| cluster.restart(node));
        cluster.run_ms(8000);
        let leader = cluster.leader();
        let refused = Outcome::Error(ErrorCode::KAFKA_STORAGE_ERROR);
        assert_eq!(cluster.produce(leader, "t", -1), refused);
        cluster.delete_records(leader, "t", taken - 1);
        cluster.run_ms(10_000);
        assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(taken));
        cluster.run_ms(300);
    }
}

#[test]
fn records_are_not_refused_for_a_full_disk_when_a_disk_only_stood_still() {
    for stands_ms in [8000, 9000, 10_000] {
        let (mut cluster, leader, [dead, slow]) = with_roles(Cluster::with_topic(3));
        cluster.kill(dead);
        cluster.stall_disk(slow, true);
        assert_eq!(cluster.produce(leader, "t", 3), Outcome::At(0));
        cluster.run_ms(stands_ms);
        cluster.stall_disk(slow, false);
        cluster.run_ms(100);
        assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(1), "after {stands_ms} ms");
    }
}

#[test]
fn a_lone_node_starts_however_often_on_a_disk_that_is_full() {
    // The node starts more often than the reserve has room for.
    let mut cluster = Cluster::with_topic_and(1, |_, config| config.segment_bytes = 256 << 10);
    cluster.limit_disk(0, 3);
    let value = vec![7; 10_000];
    let taken =
        (0..100).take_while(|at| cluster.produce_value(0, "t", -1, &value) == Outcome::At(*at));
    let taken = taken.count() as i64;
    assert!((30..100).contains(&taken), "{taken}");
    for start in 0..40 {
        cluster.kill(0);
        cluster.restart(0);
        cluster.run_ms(1200);
        assert!(cluster.leads(0), "start {start}");
    }
    cluster.delete_records(0, "t", taken - 1);
    cluster.run_ms(4000);
    assert_eq!(cluster.produce_value(0, "t", -1, &value), Outcome::At(taken));
}

#[test]
fn a_snapshot_that_stands_still_does_not_keep_the_leaders_disk_full() {
    let hindrances: [fn(&mut Cluster, usize, bool); 2] = [Cluster::fill_disk, Cluster::stall_disk];
    for hinder in hindrances {
        let mut cluster = Cluster::start_with(3, |_, config| {
            (config.segment_bytes, config.journal_cache_bytes) = (256 << 10, 16 << 10);
            config.journal_bytes = 1 << 20;
        });
        let produce = |cluster: &mut Cluster| {
            matches!(cluster.produce_value(cluster.leader(), "t", -1, &[7; 30_000]), Outcome::At(_))
        };
        cluster.create_topic("t", 1);
        cluster.kill(2);
        assert!((0..60).all(|_| produce(&mut cluster)));
        cluster.restart(2);
        hinder(&mut cluster, 2, true);
        cluster.run_ms(3000);
        assert!(cluster.is_marked(2), "{:#?}", cluster.log_of(2));
        let first = cluster.first_segment(0);
        assert!((0..30).all(|_| produce(&mut cluster)));
        // Otherwise node 1 would take over the lead.
        (0..2).for_each(|node| cluster.limit_disk(node, cluster.segment_count(node) as usize));
        assert!(!(0..200).all(|_| produce(&mut cluster)));
        assert_eq!(cluster.first_segment(0), first, "the snapshot keeps the journal");
        cluster.run_ms(21_000);
        assert!(cluster.leads(0) && cluster.first_segment(0) > first, "{:#?}", cluster.log_of(0));
        hinder(&mut cluster, 2, false);
        cluster.run_ms(15_000);
        assert!(!cluster.is_marked(2), "{:#?}", cluster.log_of(2));
        cluster.assert_tails_agree();
    }
}

#[test]
fn a_node_leads_again_when_the_entries_that_needed_another_segment_were_truncated() {
    let mut cluster = Cluster::with_topic_and(3, |_, config| config.segment_bytes = 256 << 10);
    let value = vec![7; 100_000];
    cluster.fill_with(0, -1, &value, 0..1);
    cluster.fill_disk(0, true);
    cluster.cut_off(0, true);
    // The second of these records begins a segment, so the journal asks for another one.
    cluster.fill_with(0, 3, &value, 1..3);
    cluster.run_ms(5000);
    cluster.assert_said(0, "no disk space for segment");
    cluster.cut_off(0, false);
    cluster.run_ms(5000);
    cluster.assert_said(0, "were cut off");
    cluster.fill_disk(0, false);
    cluster.run_ms(20_000);
    assert!(cluster.leads(0), "{:#?}", cluster.log_of(0));
    cluster.fill_with(0, -1, &value, 1..9);
}
