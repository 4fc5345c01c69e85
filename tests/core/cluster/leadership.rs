//! Tests that a leader hands over, and which node leads if the preferred leader can't or must not.

use crate::cluster::with_roles;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId};
use hutong_testkit::{Cluster, Outcome};

/// Writes records to a leader, with a pause after each, until it names another leader. It must do
/// so before its first handover times out. Returns the offset of the next record.
fn write_until_handover(cluster: &mut Cluster, leader: usize, pause_ms: u64, from: i64) -> i64 {
    let until = cluster.now_ms() + 250;
    let mut next = from;
    while cluster.leads(leader) {
        assert!(cluster.now_ms() < until, "no handover with pauses of {pause_ms} ms");
        if cluster.produce(leader, "t", -1) == Outcome::At(next) {
            next += 1;
        }
        cluster.run_ms(pause_ms);
    }
    cluster.run_ms(50);
    next
}

/// A busy leader's handover reaches the follower together with the news of a commit.
#[test]
fn a_busy_leader_hands_over_at_its_first_try() {
    let mut cluster = Cluster::with_topic(3);
    let mut next = 0;
    for pause_ms in 0..20 {
        let leader = cluster.leader();
        let successor = (leader + 1) % 3;
        let change = Change::Transfer { group: CATALOG_GROUP, to: NodeId(successor as u32) };
        cluster.change(leader, change).expect("the successor has a replica");
        next = write_until_handover(&mut cluster, leader, pause_ms, next);
        assert_eq!(cluster.leader(), successor);
        cluster.fill(successor, -1, next..next + 1);
        next += 1;
    }
    cluster.run_ms(300);
    cluster.assert_journals_agree();
}

#[test]
fn a_leader_whose_disk_stands_still_hands_over_and_leads_again_when_it_goes_on() {
    let mut cluster = Cluster::with_topic(3);
    let first = cluster.leader();
    cluster.stall_disk(first, true);
    assert_eq!(cluster.produce(first, "t", -1), Outcome::At(0));
    cluster.run_ms(12_000);
    let next = cluster.leader();
    assert_ne!(next, first);
    assert!(cluster.log_of(first).join("\n").contains("the disk has finished no write for 6 s"));
    // The old leader doesn't get the leadership back before its disk works again, even if it lacks
    // very few entries.
    for number in 1..20 {
        assert_eq!(cluster.produce(next, "t", -1), Outcome::At(number));
        cluster.run_ms(1000);
    }
    cluster.stall_disk(first, false);
    cluster.run_ms(16_000);
    assert_eq!(cluster.leader(), first);
    assert!(cluster.log_of(first).join("\n").contains("the disk takes writes again"));
    assert_eq!(cluster.produce(first, "t", -1), Outcome::At(20));
    cluster.run_ms(300);
    cluster.assert_journals_agree();
}

#[test]
fn a_leader_whose_disk_is_full_hands_over() {
    let value = vec![7; 900_000];
    let mut cluster = Cluster::with_topic(3);
    let first = cluster.leader();
    cluster.fill_disk(first, true);
    let mut taken = 0;
    while cluster.produce_value(first, "t", -1, &value) == Outcome::At(taken) {
        taken += 1;
        assert!(taken < 200, "its segments are full");
    }
    cluster.run_ms(8000);
    let next = cluster.leader();
    assert_ne!(next, first);
    for number in taken..taken + 10 {
        assert_eq!(cluster.produce(next, "t", -1), Outcome::At(number));
        cluster.run_ms(1000);
    }
    cluster.fill_disk(first, false);
    cluster.run_ms(20_000);
    assert_eq!(cluster.leader(), first);
    assert_eq!(cluster.produce(first, "t", -1), Outcome::At(taken + 10));
}

#[test]
fn a_drained_node_hands_over_to_another_while_the_one_that_should_lead_next_is_down() {
    for dead in [1, 2] {
        let mut cluster = Cluster::start(3);
        let first = cluster.leader();
        cluster.kill((first + dead) % 3);
        cluster.run_ms(500);
        let node = NodeId(first as u32);
        cluster.change(first, Change::Drain { node, drains: true }).expect("it is drained");
        cluster.run_ms(4000);
        assert_eq!(cluster.leader(), (first + 3 - dead) % 3);
    }
}

#[test]
fn a_change_that_no_majority_can_decide_is_refused_and_not_made_later() {
    let (mut cluster, leader, others) = with_roles(Cluster::start(3));
    others.iter().for_each(|node| cluster.kill(*node));
    cluster.run_ms(5000);
    let drain = || Change::Drain { node: NodeId(leader as u32), drains: true };
    let refused = cluster.change(leader, drain()).unwrap_err();
    assert!(refused.contains("Nothing was changed"), "{refused}");
    others.iter().for_each(|node| cluster.restart(*node));
    cluster.run_ms(6000);
    assert_eq!(cluster.change(leader, drain()), Ok(()), "not drained already");
}
