//! Tests by counts that a shard does no work, and wakes no other node, without need.

use hutong_core::shard::output::Output;
use hutong_testkit::Cluster;

#[test]
fn groups_without_events_take_no_part_in_turns() {
    let mut cluster = Cluster::with_topic_and(1, |_, config| config.groups = 8);
    let turns = |cluster: &Cluster| -> Vec<u64> {
        cluster.shard(0).unwrap().groups().iter().map(|group| group.log.metrics.turns).collect()
    };
    let before = turns(&cluster);
    cluster.fill(0, -1, 0..100);
    let taken = turns(&cluster).into_iter().zip(before).map(|(after, before)| after - before);
    let (busy, idle): (Vec<u64>, Vec<u64>) = taken.partition(|turns| *turns >= 100);
    assert_eq!(busy.len(), 1, "{busy:?}");
    assert!(idle.iter().all(|turns| *turns < 10), "{idle:?}");
}

#[test]
fn nodes_at_rest_write_to_each_other_once_in_a_tick() {
    const TICKS: usize = 100;
    let mut cluster = Cluster::start_with(3, |_, config| config.groups = 4);
    let terms = |cluster: &Cluster| -> Vec<_> {
        cluster.shard(0).unwrap().groups().iter().map(|group| group.log.replica.term()).collect()
    };
    let before = terms(&cluster);
    let mut writes = 0;
    cluster.hang(0, |output| matches!(output, Output::Respond { .. }));
    for _ in 0..30 * TICKS {
        cluster.run_ms(1);
        for output in cluster.take_hanging(0) {
            writes += 1;
            cluster.carry_out(0, output);
        }
    }
    // Gossip and clocks need a few writes of their own.
    assert!((2 * TICKS..2 * TICKS + TICKS / 2).contains(&writes), "{writes}");
    assert_eq!(terms(&cluster), before, "no leader has lost its majority");
}
