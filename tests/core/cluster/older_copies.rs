//! Tests nodes whose disks have less data than they have acknowledged. Either the disk was replaced
//! by an older copy, or it has lost writes.

use crate::cluster::{Roles, with_roles};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::{Cluster, Outcome};

/// Produces this many more records.
pub fn produce(cluster: &mut Cluster, from: i64, count: i64) {
    cluster.fill(cluster.leader(), -1, from..from + count);
    // After that, the members know what is committed.
    cluster.run_ms(100);
}

/// Three nodes with ten records each.
pub fn three() -> Roles {
    let mut cluster = Cluster::with_topic(3);
    produce(&mut cluster, 0, 10);
    with_roles(cluster)
}

/// Checks that a node has received all data again, and counts for a majority.
fn assert_brought_up(cluster: &mut Cluster, node: usize, records: i64) {
    cluster.run_ms(6000);
    assert_eq!(cluster.said(node, "this node has less than it acknowledged"), 1);
    assert_eq!(cluster.said(node, "goes on from the snapshot"), 1);
    assert!(!cluster.is_marked(node));
    produce(cluster, records, 1);
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(records + 1));
    cluster.assert_tails_agree();
}

#[test]
fn a_node_that_is_an_older_copy_of_itself_is_brought_up_as_if_it_had_nothing() {
    let (mut cluster, leader, [other, restored]) = three();
    let copy = cluster.copy_disk(restored);
    produce(&mut cluster, 10, 10);
    cluster.kill(restored);
    cluster.put_back(restored, copy);
    cluster.restart(restored);
    assert_brought_up(&mut cluster, restored, 20);
    // Its new acknowledgements count.
    cluster.kill(other);
    produce(&mut cluster, 21, 1);
    assert_eq!(cluster.leader(), leader);
}

#[test]
fn an_older_copy_is_brought_up_while_another_node_is_away() {
    let (mut cluster, _, [away, restored]) = three();
    let copy = cluster.copy_disk(restored);
    cluster.kill(away);
    produce(&mut cluster, 10, 10);
    cluster.kill(restored);
    cluster.put_back(restored, copy);
    cluster.restart(restored);
    cluster.run_ms(6000);
    assert_eq!(cluster.said(restored, "goes on from the snapshot"), 1);
    produce(&mut cluster, 20, 1);
    cluster.restart(away);
    assert_brought_up(&mut cluster, restored, 21);
}

#[test]
fn a_node_that_has_lost_its_last_entry_is_brought_up() {
    let (mut cluster, _, [_, torn]) = three();
    let position = cluster.position_of(torn, 9);
    cluster.kill(torn);
    cluster.rot(torn, position, 100);
    cluster.restart(torn);
    assert_brought_up(&mut cluster, torn, 10);
}

/// Leaves records on the leader and one follower, and then puts that follower back to an older copy
/// while the leader is down. `meanwhile` is done to the other follower, which lacks those records.
fn assert_older_copy_elects_nobody(
    keep_away: fn(&mut Cluster, usize, bool),
    meanwhile: impl FnOnce(&mut Cluster, usize),
) {
    let (mut cluster, whole, [behind, restored]) = three();
    let copy = cluster.copy_disk(restored);
    produce(&mut cluster, 10, 10);
    cluster.run_ms(5000);
    keep_away(&mut cluster, behind, true);
    produce(&mut cluster, 20, 5);
    cluster.run_ms(3000);
    cluster.kill(restored);
    cluster.kill(whole);
    keep_away(&mut cluster, behind, false);
    meanwhile(&mut cluster, behind);
    cluster.put_back(restored, copy);
    cluster.restart(restored);
    cluster.run_ms(15_000);
    assert_eq!(cluster.leader_if_any(), None);
    assert_eq!(cluster.said(restored, "only votes once all others run"), 1);

    cluster.restart(whole);
    cluster.run_ms(8000);
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(25));
    // The node has caught up, so its vote counts again.
    cluster.kill(whole);
    cluster.run_ms(5000);
    produce(&mut cluster, 25, 1);
}

#[test]
fn an_older_copy_elects_no_leader_while_the_node_with_the_newest_records_is_down() {
    assert_older_copy_elects_nobody(Cluster::cut_off, |_, _| {});
    // A node that was paused still reads the heartbeats that the leader has sent meanwhile.
    assert_older_copy_elects_nobody(Cluster::pause, |_, _| {});
}

#[test]
fn a_node_remembers_through_a_crash_how_far_the_others_had_come() {
    assert_older_copy_elects_nobody(Cluster::cut_off, |cluster, behind| {
        cluster.kill(behind);
        cluster.restart(behind);
    });
}

#[test]
fn an_older_copy_votes_for_a_node_that_has_all_since_the_third_was_away() {
    let (mut cluster, whole, [away, restored]) = three();
    let copy = cluster.copy_disk(restored);
    produce(&mut cluster, 10, 10);
    cluster.run_ms(1000);
    cluster.kill(away);
    produce(&mut cluster, 20, 5);
    cluster.run_ms(8000);
    [whole, restored].into_iter().for_each(|node| cluster.kill(node));
    cluster.put_back(restored, copy);
    [whole, restored].into_iter().for_each(|node| cluster.restart(node));
    cluster.run_ms(8000);
    produce(&mut cluster, 25, 1);
}

#[test]
fn an_older_copy_elects_no_leader_in_a_group_that_was_idle_when_the_copy_was_made() {
    let mut cluster = Cluster::start_with(3, |_, config| config.groups = 4);
    for topic in ["t", "idle"] {
        cluster.create_topic_at(0, topic, 1);
    }
    cluster.run_ms(8000);
    let write = |cluster: &mut Cluster, topic| {
        let leader = cluster.leader_of((topic, 0));
        cluster.produce(leader, topic, -1)
    };
    assert_ne!(cluster.group_of(("t", 0)), cluster.group_of(("idle", 0)));
    let whole = cluster.leader_of(("idle", 0));
    let [behind, restored] = [1, 2].map(|step| (whole + step) % 3);
    let groups = [0, 1, 2, 3].map(RaftGroupId);
    let copies = groups.map(|group| cluster.copy_group(restored, group));
    assert_eq!(write(&mut cluster, "t"), Outcome::At(0));
    cluster.run_ms(5000);
    cluster.kill(behind);
    assert_eq!(cluster.produce(whole, "idle", -1), Outcome::At(0));
    [whole, restored].into_iter().for_each(|node| cluster.kill(node));
    copies.into_iter().for_each(|copy| cluster.put_group_back(restored, copy));
    [restored, behind].into_iter().for_each(|node| cluster.restart(node));
    cluster.run_ms(15_000);
    cluster.assert_said(restored, "only votes once all others run");

    cluster.restart(whole);
    cluster.run_ms(10_000);
    assert_eq!(write(&mut cluster, "idle"), Outcome::At(1));
}

#[test]
fn two_older_copies_elect_the_node_that_has_all() {
    let (mut cluster, whole, others) = three();
    let first = cluster.copy_disk(others[0]);
    produce(&mut cluster, 10, 10);
    cluster.run_ms(5000);
    let second = cluster.copy_disk(others[1]);
    produce(&mut cluster, 20, 10);
    cluster.run_ms(5000);
    (0..3).for_each(|node| cluster.kill(node));
    cluster.put_back(others[0], first);
    cluster.put_back(others[1], second);
    (0..3).for_each(|node| cluster.restart(node));
    cluster.run_ms(15_000);
    assert_eq!(cluster.leader(), whole);
    produce(&mut cluster, 30, 1);
}

#[test]
fn a_node_that_was_only_away_votes() {
    let (mut cluster, leader, [_, away]) = three();
    cluster.run_ms(1000);
    cluster.kill(away);
    produce(&mut cluster, 10, 10);
    cluster.kill(leader);
    cluster.restart(away);
    cluster.run_ms(8000);
    produce(&mut cluster, 20, 1);
}

#[test]
fn who_has_what_was_committed_cuts_nothing_off_for_a_leader_that_lacks_it() {
    let (mut cluster, whole, [behind, restored]) = three();
    let copy = cluster.copy_disk(restored);
    cluster.kill(behind);
    produce(&mut cluster, 10, 10);
    // No other running node knows that the disk is an older copy.
    cluster.kill(restored);
    cluster.stop(whole);
    cluster.put_back(restored, copy);
    cluster.restart(restored);
    cluster.restart(behind);
    cluster.run_ms(3000);
    produce(&mut cluster, 10, 30);
    let kept = cluster.position_of(whole, 19);
    cluster.restart(whole);
    cluster.run_ms(6000);
    assert_eq!(cluster.said(whole, "has data that is older than what was acknowledged"), 1);
    assert_eq!(cluster.position_of(whole, 19), kept, "it has what it had");
    assert_ne!(cluster.leader(), whole);
    // The others continue with their data, even if another one becomes the leader.
    produce(&mut cluster, 40, 1);
    cluster.kill(cluster.leader());
    cluster.run_ms(3000);
    assert_eq!(cluster.leader_if_any(), None, "it doesn't vote");
}
