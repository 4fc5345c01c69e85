//! Tests that the values which compaction has removed also leave the disks.

use crate::cluster::settled::{offsets, put, put_into};
use hutong_core::shard::output::Output;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_testkit::{Cluster, Outcome};

const SECRET: &[u8] = b"a secret";

/// Nodes on which a value of "t" lies in one dense file with the records of two other partitions,
/// and in the journal. Only "t" is ever compacted.
fn with_secret(nodes: usize, settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::start_with(nodes, |_, config| {
        config.segment_bytes = 1 << 20;
    });
    for topic in ["t", "neighbour", "plain"] {
        cluster.create_topic(topic, 1);
    }
    for topic in ["t", "neighbour"] {
        cluster.configure(Some(topic), "cleanup.policy", "compact");
        cluster.configure(Some(topic), "min.cleanable.dirty.ratio", "1");
    }
    put_into(&mut cluster, "t", "customer", Some(&SECRET.repeat(100)));
    (0..10).for_each(|key| put_into(&mut cluster, "neighbour", &key.to_string(), Some(&[1; 1000])));
    assert_eq!(cluster.produce(cluster.leader(), "plain", -1), Outcome::At(0));
    cluster.configure(None, "log.roll.ms", "1");
    cluster.run_coarsely_ms(15_000);
    assert_eq!(cluster.dense_files(0).len(), 1);
    put(&mut cluster, "customer", false);
    put(&mut cluster, "last", true);
    settings.iter().for_each(|(name, value)| cluster.configure(Some("t"), name, value));
    cluster
}

fn holders(cluster: &Cluster) -> Vec<usize> {
    (0..cluster.node_count()).filter(|node| cluster.copy_disk(*node).holds(SECRET)).collect()
}

fn assert_neighbours_are_whole(cluster: &mut Cluster) {
    for (topic, count) in [("neighbour", 10), ("plain", 1)] {
        assert_eq!(cluster.fetch(cluster.leader(), topic, 0), Outcome::At(count), "{topic}");
    }
}

const DEADLINE: [(&str, &str); 1] = [("max.compaction.lag.ms", "40000")];

#[test]
fn a_deleted_value_leaves_all_disks_by_its_deadline_and_the_journal_then_rests() {
    let mut cluster = with_secret(3, &DEADLINE);
    assert_eq!(holders(&cluster), [0, 1, 2]);
    cluster.run_coarsely_ms(70_000);
    assert_eq!(holders(&cluster), [0; 0]);
    assert_eq!(offsets(&mut cluster), [1, 2]);
    cluster.run_coarsely_ms(50_000);
    let first = cluster.first_segment(0);
    cluster.run_coarsely_ms(100_000);
    assert_eq!(cluster.first_segment(0), first);
    for node in 0..3 {
        cluster.kill(node);
        cluster.restart(node);
    }
    cluster.run_ms(3000);
    assert_neighbours_are_whole(&mut cluster);
}

#[test]
fn a_member_that_was_away_erases_the_value_too() {
    let mut cluster = with_secret(3, &DEADLINE);
    let away = cluster.leader();
    cluster.kill(away);
    cluster.run_coarsely_ms(70_000);
    assert_eq!(holders(&cluster), [away]);
    cluster.restart(away);
    cluster.run_coarsely_ms(30_000);
    assert_eq!(holders(&cluster), [0; 0]);
    cluster.assert_tails_agree();
}

#[test]
fn a_restart_behind_the_round_does_not_forget_the_journal() {
    let mut cluster = with_secret(1, &DEADLINE);
    while offsets(&mut cluster)[0] == 0 {
        cluster.hang(0, |output| matches!(output, Output::RemoveSegment { .. }));
        cluster.run_coarsely_ms(1000);
    }
    cluster.kill(0);
    cluster.take_hanging(0);
    cluster.hang(0, |_| false);
    assert_eq!(holders(&cluster), [0]);
    cluster.restart(0);
    cluster.run_coarsely_ms(15_000);
    assert_eq!(holders(&cluster), [0; 0]);
    assert_neighbours_are_whole(&mut cluster);
}

#[test]
fn a_member_that_restarts_keeps_no_recycled_segments_from_its_first_seconds_on() {
    let mut cluster = with_secret(3, &DEADLINE);
    cluster.run_ms(1000);
    cluster.kill(2);
    cluster.hang(2, |output| matches!(output, Output::SetErasing { is_on: true, .. }));
    cluster.restart(2);
    cluster.run_ms(2000);
    assert_eq!(cluster.take_hanging(2).len(), 1);
}

#[test]
fn a_journal_that_is_discarded_for_a_snapshot_reuses_none_of_its_files() {
    for is_trimmed in [false, true] {
        let mut cluster = Cluster::with_topic_and(3, |_, config| config.segment_bytes = 1 << 20);
        let leader = cluster.leader();
        (0..12).for_each(|_| _ = cluster.produce_value(leader, "t", -1, &vec![7; 200_000]));
        if is_trimmed {
            cluster.delete_records(leader, "t", 11);
            // A clean stop writes a checkpoint, after which segments can be removed.
            cluster.run_ms(200);
            (0..3).for_each(|node| cluster.stop(node));
            (0..3).for_each(|node| cluster.restart(node));
            cluster.run_ms(15_000);
        }
        assert_eq!(cluster.first_segment(leader) > 0, is_trimmed);
        cluster.stop(2);
        cluster.discard_journal(2);
        cluster.hang(2, |output| matches!(output, Output::SetErasing { .. }));
        cluster.restart(2);
        cluster.run_until(|cluster| !cluster.is_marked(2));
        cluster.run_coarsely_ms(15_000);
        let outputs = cluster.take_hanging(2);
        let switches =
            outputs.iter().map(|output| matches!(output, Output::SetErasing { is_on: true, .. }));
        assert_eq!(Vec::from_iter(switches), [true, false], "trimmed: {is_trimmed}");
    }
}

#[test]
fn a_member_without_a_catalog_does_not_recycle_a_segment_that_it_trims() {
    const GROUP: RaftGroupId = RaftGroupId(1);
    let mut cluster = Cluster::start_with(3, |_, config| {
        (config.groups, config.segment_bytes) = (2, 1 << 20);
    });
    cluster.run_ms(3000);
    cluster.change(0, Change::Transfer { group: GROUP, to: NodeId(0) }).unwrap();
    cluster.run_until(|it| it.leads(0));
    cluster.create_topic("t", 1);
    cluster.create_topic("plain", 1);
    cluster.configure(Some("t"), "cleanup.policy", "compact");
    cluster.configure(None, "log.roll.ms", "1");
    cluster.run_coarsely_ms(15_000);
    put_into(&mut cluster, "t", "customer", Some(SECRET));
    (0..10).for_each(|_| put_into(&mut cluster, "plain", "filler", Some(&[1; 300_000])));
    cluster.run_coarsely_ms(15_000);
    cluster.stop(2);
    cluster.discard_journal(2);
    cluster.stall_group(2, Some(RaftGroupId(0)));
    cluster.hang(2, |it| {
        matches!(
            it,
            Output::SetErasing { group: GROUP, .. } | Output::RemoveSegment { group: GROUP, .. }
        )
    });
    cluster.restart(2);
    cluster.run_ms(2000);
    assert_eq!(cluster.take_hanging(2).len(), 0, "a start alone costs no spares");
    cluster.delete_records(cluster.leader(), "plain", 9);
    cluster.run_ms(1000);
    assert!(cluster.is_marked(2));
    let outputs = cluster.take_hanging(2);
    assert!(
        matches!(
            outputs[..],
            [Output::SetErasing { is_on: true, .. }, Output::RemoveSegment { .. }, ..]
        ),
        "{outputs:?}"
    );
}

#[test]
fn without_a_deadline_the_old_file_goes_before_the_tombstone() {
    let settings = [("min.cleanable.dirty.ratio", "0"), ("delete.retention.ms", "60000")];
    let mut cluster = with_secret(1, &settings);
    let is_in_a_file = |cluster: &mut Cluster| {
        cluster.dense_files(0).values().any(|it| it.windows(SECRET.len()).any(|it| it == SECRET))
    };
    cluster.run_coarsely_ms(40_000);
    assert_eq!((offsets(&mut cluster), is_in_a_file(&mut cluster)), (vec![1, 2], true));
    for _ in 0..80 {
        cluster.run_coarsely_ms(1000);
        assert!(offsets(&mut cluster)[0] == 1 || !is_in_a_file(&mut cluster));
    }
    assert_eq!((offsets(&mut cluster), cluster.first_segment(0)), (vec![2], 0));
    assert_neighbours_are_whole(&mut cluster);
}
