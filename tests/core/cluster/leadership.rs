//! Tests which node leads if the preferred leader can't or must not.

use crate::cluster::with_roles;
use hutong_core::shard::peers::visit::Change;
use hutong_protocol::model::ids::NodeId;
use hutong_testkit::{Cluster, Outcome};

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
