//! Tests snapshots under random faults: crashes, stops, cut links and a disk that hangs.

use super::snapshots::{cluster, restart_cleanly};
use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_testkit::{Cluster, Dice, Outcome};

/// Produces records, if there is a leader.
fn append(cluster: &mut Cluster, count: usize, acknowledged: &mut i64) {
    for _ in 0..count {
        let Some(leader) = cluster.leader_if_any() else { return cluster.run_ms(300) };
        let outcome = cluster.produce_as(BatchProducer::NONE, &[b'x'; 3500], leader, "t", -1);
        if let Outcome::At(offset) = outcome {
            assert!(offset >= *acknowledged, "{offset} was given twice");
            *acknowledged = offset + 1;
        }
    }
}

/// Disturbs the cluster while a node receives a snapshot.
fn disturb(cluster: &mut Cluster, dice: &mut Dice, victim: usize) {
    let node = if dice.roll(2) == 0 { victim } else { dice.roll(3) };
    match dice.roll(6) {
        0 if cluster.runs(node) => cluster.kill(node),
        1 if cluster.runs(node) => cluster.stop(node),
        2 => cluster.cut_off(node, true),
        3 => (0..3).for_each(|node| cluster.cut_off(node, false)),
        4 => cluster.stall_disk(victim, true),
        _ => cluster.stall_disk(victim, false),
    }
    cluster.run_ms(dice.roll(40) as u64);
    let down = (0..3).find(|node| !cluster.runs(*node));
    if let Some(down) = down.filter(|_| dice.roll(2) == 0) {
        cluster.restart(down);
    }
    let pause = [1, 5, 10, 100, 1500][dice.roll(5)];
    cluster.run_ms(pause);
}

fn calm_down(cluster: &mut Cluster) {
    for node in 0..3 {
        cluster.cut_off(node, false);
        cluster.stall_disk(node, false);
        if !cluster.runs(node) {
            cluster.restart(node);
        }
    }
    cluster.run_ms(12_000);
}

#[test]
fn whatever_happens_meanwhile_what_was_acknowledged_is_there() {
    disturb_snapshots(3);
}

#[test]
#[ignore = "takes long"]
fn what_was_acknowledged_is_there_with_more_seeds() {
    disturb_snapshots(10);
}

fn disturb_snapshots(seeds: u64) {
    let mut snapshots = 0;
    for seed in 0..seeds {
        let mut dice = Dice(seed);
        let mut cluster = cluster(3);
        let mut acknowledged = 0;
        for _ in 0..3 {
            let victim = dice.roll(3);
            cluster.kill(victim);
            cluster.run_ms(2000);
            append(&mut cluster, 80, &mut acknowledged);
            cluster.delete_records(cluster.leader(), "t", acknowledged - 20);
            for node in (0..3).filter(|node| *node != victim) {
                cluster.run_ms(200);
                restart_cleanly(&mut cluster, node, 3000);
            }
            cluster.run_ms(11_000);
            cluster.restart(victim);
            cluster.run_ms(600 + dice.roll(100) as u64);
            for _ in 0..8 {
                disturb(&mut cluster, &mut dice, victim);
                let count = dice.roll(3);
                append(&mut cluster, count, &mut acknowledged);
            }
            calm_down(&mut cluster);
            assert!((0..3).all(|node| !cluster.is_marked(node)), "seed {seed}");
            cluster.assert_tails_agree();
            let outcome = cluster.fetch(cluster.leader(), "t", acknowledged - 10);
            let Outcome::At(end) = outcome else { panic!("seed {seed}: {outcome:?}") };
            assert!(end >= acknowledged, "seed {seed}: {end} of {acknowledged}");
        }
        let goes_on = "goes on from the snapshot of";
        snapshots += (0..3).map(|node| cluster.said(node, goes_on)).sum::<usize>();
    }
    assert!(snapshots as u64 >= 3 * seeds, "{snapshots} snapshots");
}
