//! Tests entries whose only intact copy is on a member that is in trouble itself.

use crate::cluster::damage::{RECORDS, filled};
use hutong_testkit::{Cluster, Outcome};

#[test]
fn a_member_that_does_not_know_what_is_committed_gives_its_copy() {
    let (mut cluster, leader, [keeper, third]) = filled(0);
    cluster.kill(keeper);
    cluster.fill(leader, -1, RECORDS..2 * RECORDS);
    cluster.run_ms(100);
    let position = cluster.position_of(leader, 20);
    [leader, third].into_iter().for_each(|node| cluster.rot(node, position, 60));
    assert!(matches!(cluster.fetch(leader, "t", 0), Outcome::Error(_) | Outcome::At(20)));
    cluster.run_ms(100);
    // Without its journal it has applied nothing, like any node that has yet to hear of commits.
    cluster.restart_without_journal(keeper);
    cluster.run_ms(5000);
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(2 * RECORDS));
}

#[test]
fn a_snapshot_does_not_replace_the_copy_of_damage_that_nobody_has_found_yet() {
    let loses_vote = |cluster: &mut Cluster, node| {
        cluster.disk(node).vote.clear();
        cluster.restart(node);
    };
    let troubles: [fn(&mut Cluster, usize); 2] = [Cluster::restart_without_journal, loses_vote];
    for restart in troubles {
        let (mut cluster, leader, [keeper, third]) = filled(0);
        cluster.kill(keeper);
        for position in [0, 20, 21, 70].map(|offset| cluster.position_of(leader, offset)) {
            [leader, third].into_iter().for_each(|node| cluster.rot(node, position, 200));
        }
        restart(&mut cluster, keeper);
        cluster.run_coarsely_ms(20_000);
        cluster.assert_said(keeper, "goes on from the snapshot");
        assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(RECORDS));
    }
}

#[test]
fn a_leader_that_needs_the_member_stays_one_while_it_reads() {
    let (mut cluster, leader, [keeper, third]) = filled(0);
    cluster.kill(keeper);
    cluster.slow_reads(leader, 4000);
    cluster.restart_without_journal(keeper);
    cluster.run_ms(2000);
    assert!(!cluster.is_marked(keeper));
    cluster.kill(third);
    cluster.run_coarsely_ms(30_000);
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(RECORDS));
}
