//! Tests that a deleted value is gone soon after `max.compaction.lag.ms`, whatever else happens.

use crate::cluster::settled::{offsets, put};
use hutong_testkit::Cluster;

/// Lets seconds pass, faster than `run_ms` does. Lone nodes have nothing to do in between.
fn wait(cluster: &mut Cluster, seconds: u64) {
    for _ in 0..seconds {
        let skipped = if cluster.node_count() == 1 { 980 } else { 0 };
        cluster.skip_ms(skipped);
        cluster.run_ms(1000 - skipped);
    }
}

/// A topic with a lag of a minute. Its clean part is so large that the ratio makes no round due.
/// The value at offset 0 has just been deleted, by the journal's last entry.
fn deleted(nodes: usize, settings: &[(&'static str, &'static str)]) -> Cluster {
    let mut cluster = Cluster::with_topic(nodes);
    cluster.configure(Some("t"), "cleanup.policy", "compact");
    cluster.configure(Some("t"), "max.compaction.lag.ms", "1");
    (0..200).for_each(|key| put(&mut cluster, &key.to_string(), true));
    wait(&mut cluster, 15);
    assert!(!cluster.dense_files(0).is_empty());
    cluster.configure(Some("t"), "max.compaction.lag.ms", "60000");
    settings.iter().for_each(|(name, value)| cluster.configure(Some("t"), name, value));
    put(&mut cluster, "0", false);
    cluster
}

fn has_value(cluster: &mut Cluster) -> bool {
    offsets(cluster)[0] == 0
}

fn trickle(cluster: &mut Cluster, seconds: u64) {
    for _ in 0..seconds {
        put(cluster, "other", true);
        wait(cluster, 1);
    }
}

#[test]
fn a_quiet_topic_is_compacted_on_time_and_then_stays_quiet() {
    let mut cluster = deleted(1, &[]);
    wait(&mut cluster, 58);
    assert!(has_value(&mut cluster));
    wait(&mut cluster, 14);
    assert_eq!(offsets(&mut cluster), Vec::from_iter(1..=200));
    // The journal still has to lose the value.
    wait(&mut cluster, 120);
    let state = |cluster: &mut Cluster| {
        let entries: Vec<_> =
            cluster.shard(0).unwrap().groups().iter().map(|it| it.log.applied()).collect();
        (entries, cluster.dense_files(0).keys().copied().collect::<Vec<_>>())
    };
    let before = state(&mut cluster);
    wait(&mut cluster, 200);
    assert_eq!(state(&mut cluster), before);
}

#[test]
fn newer_records_in_the_same_block_do_not_put_the_deadline_off() {
    let settings = [
        ("segment.ms", "604800000"),
        // Its small files are merged.
        ("segment.ms", "1000"),
        ("min.compaction.lag.ms", "30000"),
    ];
    for setting in settings {
        let mut cluster = deleted(1, &[setting]);
        trickle(&mut cluster, 55);
        assert!(has_value(&mut cluster), "{setting:?}");
        trickle(&mut cluster, 25);
        assert!(!has_value(&mut cluster), "{setting:?}");
    }
}

#[test]
fn restarts_do_not_put_the_deadline_off() {
    for segment_ms in ["604800000", "1000"] {
        for end in [Cluster::kill, Cluster::stop] {
            let mut cluster = deleted(1, &[("segment.ms", segment_ms)]);
            for _ in 0..2 {
                trickle(&mut cluster, 25);
                end(&mut cluster, 0);
                cluster.restart(0);
                cluster.run_ms(100);
            }
            trickle(&mut cluster, 25);
            assert!(!has_value(&mut cluster), "segment.ms={segment_ms}");
        }
    }
}

#[test]
fn a_new_leader_keeps_the_deadline() {
    let mut cluster = deleted(3, &[]);
    wait(&mut cluster, 50);
    cluster.kill(cluster.leader());
    wait(&mut cluster, 22);
    assert!(!has_value(&mut cluster));
}

#[test]
fn restarts_do_not_put_off_segment_ms() {
    let mut cluster = Cluster::with_topic(1);
    cluster.configure(Some("t"), "cleanup.policy", "compact");
    (0..3).for_each(|_| put(&mut cluster, "key", true));
    for day in 1..=8 {
        cluster.stop(0);
        cluster.skip_ms(86_400_000 - 60_000);
        cluster.restart(0);
        wait(&mut cluster, 20);
        assert_eq!(has_value(&mut cluster), day < 8, "day {day}");
    }
}
