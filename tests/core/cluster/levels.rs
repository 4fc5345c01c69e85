//! Tests when each acknowledgement level is reached, and how many messages and turns that takes.

use crate::cluster::with_roles;
use hutong_protocol::limits::JOURNAL_WRITES_IN_FLIGHT_MAX;
use hutong_testkit::{Cluster, Outcome};

#[test]
fn durable_waits_for_a_second_disk_and_replicated_for_a_second_memory() {
    let mut cluster = Cluster::with_topic(3);
    let leader = cluster.leader();
    let followers: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    // The followers' disks hang. For level 4 (acks=4), their memory is enough.
    followers.iter().for_each(|node| cluster.stall_disk(*node, true));
    assert_eq!(cluster.produce(leader, "t", 4), Outcome::At(0));
    assert_eq!(cluster.produce(leader, "t", 3), Outcome::At(1));
    assert_eq!(cluster.produce(leader, "t", 5), Outcome::Nothing);
    cluster.stall_disk(followers[0], false);
    cluster.run_ms(100);
    assert_eq!(cluster.late_answers(), [Outcome::At(2)]);
    // The leader's own disk isn't needed if both other nodes have the record on disk.
    cluster.stall_disk(followers[1], false);
    cluster.stall_disk(leader, true);
    assert_eq!(cluster.produce(leader, "t", 5), Outcome::At(3));
    assert_eq!(cluster.produce(leader, "t", 3), Outcome::Nothing);
}

#[test]
fn a_leader_goes_on_by_the_others_disks_while_its_own_stands_still() {
    let mut cluster = Cluster::with_topic(3);
    let leader = cluster.leader();
    cluster.stall_disk(leader, true);
    let began = cluster.now_ms();
    cluster.fill(leader, -1, 0..200);
    // None of them waits for a tick of Raft's clock.
    assert!(cluster.now_ms() - began < 1000, "{} ms", cluster.now_ms() - began);
    cluster.create_topic("other", 1);
    cluster.stall_disk(leader, false);
    cluster.run_ms(300);
    cluster.assert_journals_agree();
}

#[test]
fn a_follower_takes_in_memory_what_its_disk_has_no_time_for() {
    let (mut cluster, leader, [slow, dead]) = with_roles(Cluster::with_topic(3));
    cluster.kill(dead);
    cluster.stall_disk(slow, true);
    let began = cluster.now_ms();
    cluster.fill(leader, 4, 0..200);
    assert!(cluster.now_ms() - began < 1000, "{} ms", cluster.now_ms() - began);
    cluster.stall_disk(slow, false);
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(200));
    cluster.restart(dead);
    cluster.run_ms(3000);
    cluster.assert_journals_agree();
}

#[test]
fn a_leader_that_waits_for_its_disk_takes_no_turns_for_it() {
    let mut cluster = Cluster::with_topic(3);
    let leader = cluster.leader();
    (0..3).for_each(|node| cluster.stall_disk(node, true));
    // Starts as many writes as may be in progress, and asks for a change of the catalog that has to
    // wait.
    cluster.fill(leader, 2, 0..JOURNAL_WRITES_IN_FLIGHT_MAX as i64);
    assert_eq!(cluster.try_to_create_topic(leader, "other", 1), None);
    assert!(cluster.rests(leader));
    (0..3).for_each(|node| cluster.stall_disk(node, false));
    cluster.run_ms(100);
    cluster.create_topic("another", 1);
}

/// Each message wakes up its receiver. That costs more than a few additional bytes in the next
/// message.
#[test]
fn a_durable_record_takes_one_message_to_each_follower_and_one_back() {
    const RECORDS: i64 = 100;
    let (mut cluster, leader, [follower, _]) = with_roles(Cluster::with_topic(3));
    let ways = [(leader, follower), (follower, leader)];
    let writes = |cluster: &Cluster| ways.map(|(from, to)| cluster.sent(from, to).writes as i64);
    let before = writes(&cluster);
    let began = cluster.now_ms();
    cluster.fill(leader, -1, 0..RECORDS);
    // Raft's clock ticks every 30 ms, and causes messages in both directions.
    let ticks = (cluster.now_ms() - began) as i64 / 30 + 1;
    for (before, after) in before.into_iter().zip(writes(&cluster)) {
        let sent = after - before;
        assert!((RECORDS..=RECORDS + 2 * ticks).contains(&sent), "{sent} writes, {ticks} ticks");
    }
}
