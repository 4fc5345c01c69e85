//! Tests of three nodes with one shard each, through their inputs and outputs: who leads, when
//! records are acknowledged, and what is left when a node dies.

mod ageing;
mod answers;
mod assignments;
mod balance;
mod balancer;
mod beyond_end;
mod cache;
mod catch_up_rates;
mod catching_up;
mod clocks;
mod closed_loop;
mod compaction_lag;
mod cut_off;
mod damage;
mod damage_at_start;
mod damaged_tails;
mod dead_extents;
mod disturbed_snapshots;
mod erasing;
mod failed_links;
mod fetch_limits;
mod fetch_sessions;
mod floor;
mod full_disks;
mod full_follower;
mod group_commit;
mod growth;
mod journal_sizes;
mod kept;
mod last_copy;
mod last_node;
mod lasting_damage;
mod leadership;
mod levels;
mod lost_files;
mod membership;
mod mirror;
mod older_copies;
mod producers;
mod races;
mod racks;
mod read_barrier;
mod readiness;
mod refusals;
mod releases;
mod second_cluster;
mod segment_end;
pub mod settled;
mod slow_disks;
mod small_journals;
mod small_memory;
mod snapshots;
mod stale_entries;
mod strangers;
mod timers;
mod turns;
mod undecodable;

use kafka_protocol::messages::ApiVersionsRequest;

use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_testkit::requests::{metadata, produce_request};
use hutong_testkit::{Cluster, Outcome};

/// The number of journal bytes between two checkpoints, for tests that check checkpoints.
const CHECKPOINT_BYTES: u64 = 64 << 10;

/// Three nodes, their leader, and the two others in the order of their numbers after it.
type Roles = (Cluster, usize, [usize; 2]);

fn with_roles(cluster: Cluster) -> Roles {
    let leader = cluster.leader();
    (cluster, leader, [(leader + 1) % 3, (leader + 2) % 3])
}

#[test]
fn three_nodes_elect_a_leader_and_take_records() {
    let mut cluster = Cluster::with_topic(3);
    let leader = cluster.leader();
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(0));
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(1));
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(2));
    cluster.run_ms(200);
    cluster.assert_journals_agree();
}

#[test]
fn who_does_not_lead_says_who_does() {
    let mut cluster = Cluster::with_topic(3);
    let leader = cluster.leader();
    for node in (0..3).filter(|node| *node != leader) {
        assert_eq!(cluster.produce(node, "t", -1), Outcome::Elsewhere(leader));
        assert_eq!(cluster.fetch(node, "t", 0), Outcome::Elsewhere(leader));
    }
}

#[test]
fn a_topic_may_be_created_anywhere() {
    let mut cluster = Cluster::start(3);
    for (node, name) in ["a", "b", "c"].into_iter().enumerate() {
        cluster.create_topic_at(node, name, 2);
        assert_eq!(cluster.produce(cluster.leader(), name, -1), Outcome::At(0));
    }
}

#[test]
fn a_topic_is_known_everywhere_as_soon_as_it_is_made() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    for name in ["a", "b", "c", "d", "e"] {
        cluster.create_topic(name, 1);
        for node in (0..3).filter(|node| *node != leader) {
            let answer = cluster.call_within(node, 12, &metadata(&[name]), 2);
            assert_eq!(answer.topics[0].error_code, 0, "topic {name} on node {node}");
        }
    }
}

/// Otherwise, a client that connects to the wrong node first would wait for its own timeout.
#[test]
fn a_node_that_serves_nobody_sends_its_clients_away() {
    let mut cluster = Cluster::start(3);
    let asks = ApiVersionsRequest::default();
    (0..3).for_each(|node| cluster.kill(node));
    cluster.restart(0);
    let first = cluster.send(0, 0, &asks);
    cluster.run_ms(900);
    let second = cluster.send(0, 0, &asks);
    assert!(!cluster.hung_up(first.connection), "a start takes a moment");
    cluster.run_ms(200);
    assert!(cluster.hung_up(first.connection) && !cluster.hung_up(second.connection));
    // With a majority, the node serves waiting clients and new ones.
    cluster.restart(1);
    cluster.run_ms(3000);
    let third = cluster.send(0, 0, &asks);
    assert!(third.within(&mut cluster, 10).is_some());
}

#[test]
fn nothing_acknowledged_is_lost_when_the_leader_dies() {
    let mut cluster = Cluster::with_topic(3);
    for round in 0..4 {
        let leader = cluster.leader();
        cluster.fill(leader, -1, round * 5..round * 5 + 5);
        cluster.kill(leader);
        cluster.run_ms(1500);
        let next = cluster.leader();
        assert_ne!(next, leader);
        assert_eq!(cluster.fetch(next, "t", 0), Outcome::At(round * 5 + 5));
        cluster.restart(leader);
        cluster.run_ms(1500);
    }
    cluster.assert_journals_agree();
}

#[test]
fn what_only_a_lost_leader_had_is_truncated() {
    let mut cluster = Cluster::with_topic(3);
    let old = cluster.leader();
    assert_eq!(cluster.produce(old, "t", -1), Outcome::At(0));
    cluster.cut_off(old, true);
    // The old leader accepts the records and even writes them to its disk, but no majority has
    // them.
    assert_eq!(cluster.produce(old, "t", 3), Outcome::At(1));
    assert_eq!(cluster.produce(old, "t", 5), Outcome::Nothing);
    cluster.run_ms(2000);
    // It has noticed that it isn't the leader any more, and tells the waiting client.
    assert_eq!(cluster.late_answers().len(), 1);
    let new = (0..3).find(|node| *node != old && cluster.leads(*node)).expect("a new leader");
    assert_eq!(cluster.produce(new, "t", -1), Outcome::At(1));
    cluster.cut_off(old, false);
    cluster.run_ms(2000);
    cluster.assert_journals_agree();
    let leader = cluster.leader();
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(2));
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(2));
    cluster.run_ms(300);
    cluster.assert_journals_agree();
}

/// A start doesn't wait forever for all groups. A group that comes later must also be served.
#[test]
fn a_lone_node_says_that_it_leads_a_group_its_disk_kept_from_the_start() {
    let mut cluster = Cluster::start(1);
    cluster.change(0, Change::AddGroups { count: 1, copies: 0 }).expect("it is added");
    cluster.run_ms(1000);
    for topic in ["a", "b"] {
        cluster.create_topic(topic, 1);
        assert_eq!(cluster.produce(0, topic, -1), Outcome::At(0));
    }
    cluster.kill(0);
    cluster.stall_group(0, Some(RaftGroupId(1)));
    cluster.restart(0);
    cluster.run_ms(10_000);
    assert_eq!(cluster.led_partitions(0), 1);
    cluster.stall_group(0, None);
    cluster.run_ms(1000);
    assert_eq!(cluster.led_partitions(0), 2);
}

#[test]
fn a_cluster_that_was_off_goes_on_where_it_was() {
    let (mut cluster, leader, [last, _]) = with_roles(Cluster::with_topic(3));
    cluster.fill(leader, -1, 0..20);
    // The last record is on the disks of two nodes. They are a majority, so it must survive.
    cluster.kill(last);
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(20));
    (0..3).filter(|node| *node != last).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    cluster.run_ms(6000);
    let leader = cluster.leader();
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(21));
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(21));
    cluster.run_ms(300);
    cluster.assert_journals_agree();
}

#[test]
fn a_node_is_added_has_all_there_is_and_another_is_removed() {
    let mut cluster = Cluster::with_topic(3);
    for number in 0..5 {
        assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(number));
    }
    cluster.change(0, add(3)).expect("it is added");
    // A new node only gets a vote after it has started and received all entries.
    cluster.run_ms(500);
    assert_eq!(cluster.members(), (vec![0, 1, 2], vec![3]));
    cluster.join(3);
    cluster.run_ms(3000);
    assert_eq!(cluster.members(), (vec![0, 1, 2, 3], vec![]));
    assert_eq!(cluster.change(0, add(3)).unwrap_err(), "node 3 is in the cluster already");

    let gone = cluster.leader();
    cluster.change(1, Change::Remove { node: NodeId(gone as u32) }).expect("it is removed");
    cluster.run_ms(6000);
    let left: Vec<usize> = (0..4).filter(|node| *node != gone).collect();
    let leader = left.iter().copied().find(|node| cluster.leads(*node)).expect("another leads");
    assert_eq!(cluster.members(), (left.iter().map(|node| *node as u32).collect(), vec![]));
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(5));
    cluster.assert_said(gone, "group 0 is held by other nodes now");
    cluster.change(left[0], Change::Forget { node: NodeId(gone as u32) }).expect("it is forgotten");
    cluster.run_ms(500);

    // The new node counts for the majority, so one of the old ones may die.
    cluster.kill(leader);
    cluster.run_ms(1500);
    let next = left.iter().copied().find(|node| cluster.leads(*node)).expect("one of two leads");
    assert_eq!(cluster.fetch(next, "t", 0), Outcome::At(6));
    assert_eq!(cluster.produce(next, "t", -1), Outcome::At(6));
    cluster.restart(leader);
    cluster.run_ms(3000);
    assert_eq!(cluster.members().0.len(), 3);
}

#[test]
fn a_node_that_was_removed_sends_those_away_who_want_something_decided() {
    let (mut cluster, leader, [gone, _]) = with_roles(Cluster::start(3));
    cluster.change(leader, Change::Remove { node: NodeId(gone as u32) }).expect("it is removed");
    cluster.run_ms(3000);
    cluster.assert_said(gone, "group 0 is held by other nodes now");
    assert_eq!(cluster.try_to_create_topic(gone, "t", 1), Some(ErrorCode::NOT_CONTROLLER));
    assert_eq!(cluster.try_to_create_topic(leader, "t", 1), Some(ErrorCode::NONE));
}

/// The node doesn't answer messages that wait for its disk. The number of open requests on a
/// connection is limited, so the connection must be replaced.
#[test]
fn a_disk_that_stands_still_for_minutes_does_not_silence_its_node() {
    let mut cluster = Cluster::with_topic_and(3, |_, config| config.segment_bytes = 4 << 20);
    let leader = cluster.leader();
    // The slow node leads this group, so the others hear from it all the time.
    cluster.change(leader, Change::AddGroups { count: 1, copies: 0 }).expect("it is added");
    let stalled = (leader + 1) % 3;
    let transfer = Change::Transfer { group: RaftGroupId(1), to: NodeId(stalled as u32) };
    cluster.change(leader, transfer).expect("it is transferred");
    cluster.run_ms(10_000);
    assert!(cluster.snapshot(stalled).groups[1].leads);
    cluster.stall_disk(stalled, true);
    cluster.fill_with(leader, -1, &[b'x'; 900_000], 0..60);
    cluster.run_ms(140_000);
    assert_eq!(cluster.said(leader, "has not answered one of the last 4096 requests"), 1);
    cluster.stall_disk(stalled, false);
    cluster.run_ms(3000);
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(60));
    cluster.run_ms(300);
    cluster.assert_tails_agree();
}

/// After too many missing answers, the connection couldn't be used for requests any more.
#[test]
fn a_node_that_was_removed_answers_what_waited_for_room_on_its_disk() {
    let mut cluster = Cluster::with_topic_and(3, |_, config| config.segment_bytes = 4 << 20);
    let leader = cluster.leader();
    let gone = (leader + 1) % 3;
    cluster.stall_disk(gone, true);
    cluster.fill_with(leader, -1, &[b'x'; 900_000], 0..60);
    let fewest = |cluster: &mut Cluster| {
        let counts = (0..100).map(|_| {
            cluster.run_ms(1);
            cluster.snapshot(leader).peer_requests
        });
        counts.min()
    };
    assert!(fewest(&mut cluster) > Some(1), "they wait");
    cluster.change(leader, Change::Remove { node: NodeId(gone as u32) }).expect("it is removed");
    cluster.run_ms(1000);
    cluster.stall_disk(gone, false);
    cluster.run_ms(3000);
    cluster.assert_said(gone, "group 0 is held by other nodes now");
    assert_eq!(fewest(&mut cluster), Some(0));
}

#[test]
fn who_was_away_finds_those_who_came_meanwhile() {
    let mut cluster = Cluster::start(3);
    let away = 0;
    cluster.kill(away);
    cluster.run_ms(1500);
    cluster.change(1, add(3)).expect("it is added");
    cluster.join(3);
    cluster.run_ms(3000);
    let to = NodeId(3);
    cluster.change(1, Change::Transfer { group: RaftGroupId(0), to }).expect("it may lead");
    cluster.run_ms(6000);
    assert!(cluster.leads(3));
    // The leader is the only node that could tell it about the change, and it doesn't know the
    // leader.
    cluster.restart(away);
    cluster.run_ms(6000);
    cluster.create_topic_at(away, "t", 1);
    assert_eq!(cluster.produce(3, "t", -1), Outcome::At(0));
    cluster.kill(1);
    cluster.run_ms(1500);
    assert_eq!(cluster.produce(3, "t", -1), Outcome::At(1), "it counts");
}

#[test]
fn who_was_cut_off_while_it_was_removed_is_told_so() {
    let mut cluster = Cluster::start(3);
    cluster.change(0, add(3)).expect("it is added");
    cluster.join(3);
    cluster.run_ms(3000);
    let leader = cluster.leader();
    assert_ne!(leader, 3);
    cluster.cut_off(3, true);
    cluster.change(leader, Change::Remove { node: NodeId(3) }).expect("it is removed");
    cluster.run_ms(3000);
    assert_eq!(cluster.members().0, [0, 1, 2]);
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    cluster.cut_off(3, false);
    cluster.run_ms(6000);
    cluster.assert_said(3, "group 0 is held by other nodes now");
    assert_eq!(cluster.groups_of(3), 0);
}

#[test]
fn who_is_forgotten_before_it_has_heard_that_it_is_out_hears_it_all_the_same() {
    let (mut cluster, leader, [gone, _]) = with_roles(Cluster::start(3));
    let node = NodeId(gone as u32);
    cluster.change(leader, Change::Remove { node }).expect("it is removed");
    cluster.run_until(|cluster| !cluster.members().0.contains(&node.0));
    cluster.change(leader, Change::Forget { node }).expect("it is forgotten");
    assert_eq!(cluster.groups_of(gone), 1, "it has had no time");
    cluster.run_ms(3000);
    assert_eq!(cluster.groups_of(gone), 0);
    cluster.run_ms(12_000);
    assert!(cluster.said(leader, "isn't of this cluster any more") > 0);
}

#[test]
fn a_node_that_leaves_keeps_the_catalog_until_it_has_handed_over_what_only_it_holds() {
    let mut cluster = Cluster::start(3);
    let change = Change::AddGroups { count: 1, copies: 1 };
    cluster.change(0, change).expect("a group is added");
    cluster.run_ms(1000);
    let held = |cluster: &Cluster| [0, 1, 2].map(|node| cluster.groups_of(node));
    assert_eq!(held(&cluster), [2, 1, 1]);
    // The node that should take over the group has no room for it yet.
    cluster.fill_disk(1, true);
    cluster.change(0, Change::Remove { node: NodeId(0) }).expect("it is removed");
    cluster.run_ms(6000);
    assert_eq!(held(&cluster), [2, 1, 1], "it keeps the catalog while it leads a group");
    cluster.kill(0);
    cluster.run_ms(1000);
    cluster.restart(0);
    cluster.run_ms(3000);
    assert_eq!(held(&cluster), [2, 1, 1], "also through a restart");
    cluster.kill(0);
    cluster.restart(0);
    cluster.run_ms(1000);
    cluster.fill_disk(1, false);
    cluster.run_ms(12_000);
    assert_eq!(held(&cluster), [0, 2, 1]);
    assert!(cluster.snapshot(1).groups[1].leads);
}

#[test]
fn a_group_that_goes_while_the_scrub_reads_it_leaves_the_shard_at_rest() {
    // The scrub reads one group after the other. Each read takes so long that a group is removed in
    // the meantime.
    const READ_MS: u64 = 20_000;
    for group in 0..3 {
        let mut cluster = Cluster::start_with(3, |_, config| {
            config.groups = 3;
            config.scrub_bytes_per_second = 64 << 20;
        });
        (0..3).for_each(|node| cluster.slow_reads(node, READ_MS));
        cluster.skip_ms(3_600_000);
        cluster.run_ms(group * READ_MS + 1000);
        cluster.change(0, add(3)).expect("it is added");
        cluster.join(3);
        cluster.run_ms(2 * READ_MS);
        for node in 0..3 {
            assert!(cluster.rests(node), "node {node} takes turns without end");
        }
        assert!((0..3).any(|node| cluster.groups_of(node) == 2), "one of three has gone");
    }
}

#[test]
fn one_node_grows_to_three() {
    let mut cluster = Cluster::with_topic(1);
    assert_eq!(cluster.produce(0, "t", -1), Outcome::At(0));
    for node in 1..3 {
        cluster.change(0, add(node)).expect("it is added");
        cluster.join(node as usize);
        cluster.run_ms(3000);
    }
    assert_eq!(cluster.members(), (vec![0, 1, 2], vec![]));
    let leader = cluster.leader();
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(1));
    // Any single node may die, including the one that was alone at first.
    cluster.kill(leader);
    cluster.run_ms(1500);
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(2));
    // It finds the other nodes with the addresses that it has stored.
    cluster.restart(leader);
    cluster.run_ms(3000);
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(2));
    cluster.run_ms(200);
    cluster.assert_journals_agree();
}

#[test]
fn leaders_go_where_they_are_wanted_and_leave_who_is_drained() {
    let mut cluster = Cluster::with_topic(3);
    let to = (cluster.leader() + 1) % 3;
    let node = NodeId(to as u32);
    cluster.change(0, Change::Transfer { group: RaftGroupId(0), to: node }).expect("it may lead");
    cluster.run_ms(1000);
    assert_eq!(cluster.leader(), to);
    assert_eq!(cluster.produce(to, "t", -1), Outcome::At(0));
    cluster.change(0, Change::Drain { node, drains: true }).expect("it may be drained");
    cluster.run_ms(1000);
    let leader = cluster.leader();
    assert_ne!(leader, to);
    let refused = cluster.change(0, Change::Transfer { group: RaftGroupId(0), to: node });
    assert!(refused.unwrap_err().contains("drained"));
    cluster.change(0, Change::Drain { node, drains: false }).expect("it may lead again");
    cluster.run_ms(1000);
    assert_eq!(cluster.leader(), to);
}

#[test]
fn what_would_cost_a_majority_is_refused() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    cluster.kill(others[0]);
    cluster.run_ms(300);
    let id = |node: usize| NodeId(node as u32);
    let refused = cluster.change(leader, Change::Remove { node: id(others[1]) }).unwrap_err();
    assert!(refused.contains("no majority"), "{refused}");
    cluster.change(leader, Change::Remove { node: id(others[0]) }).expect("the dead one may go");
    cluster.run_ms(1000);
    let (voters, _) = cluster.members();
    assert_eq!(voters.len(), 2);
}

#[test]
fn a_group_that_found_no_room_comes_when_there_is_some() {
    let mut cluster = Cluster::start(1);
    cluster.fill_disk(0, true);
    cluster.change(0, Change::AddGroups { count: 1, copies: 0 }).expect("it is added");
    cluster.run_ms(20_000);
    assert_eq!(cluster.groups_of(0), 1);
    let notes = cluster.log_of(0).join("\n");
    assert_eq!(notes.matches("no space left").count(), 1, "it says so once: {notes}");
    cluster.fill_disk(0, false);
    cluster.run_ms(6000);
    assert_eq!(cluster.groups_of(0), 2);
}

/// While new entries keep coming, there is always one in progress. Checkpoints can't wait for a
/// pause.
#[test]
fn checkpoints_are_taken_everywhere_while_the_writer_goes_on() {
    let mut cluster =
        Cluster::with_topic_and(3, |_, config| config.checkpoint_bytes = CHECKPOINT_BYTES);
    let leader = cluster.leader();
    let request = produce_request(BatchProducer::NONE, b"record", "t", -1);
    let mut under_way = [0; 3];
    for _ in 0..200 {
        cluster.send(leader, 11, &request);
        cluster.run_ms(1);
        for (node, count) in under_way.iter_mut().enumerate() {
            let group = &cluster.snapshot(node).groups[0];
            *count += u32::from(group.apply < group.append);
            assert!(group.checkpoint + 2 * CHECKPOINT_BYTES > group.append, "node {node}");
        }
    }
    assert!(under_way.iter().all(|count| *count > 100), "{under_way:?}");
    assert!(cluster.snapshot(leader).groups[0].checkpoint > 5 * CHECKPOINT_BYTES);
    // After each restart, the journal is only read from the checkpoint on.
    for node in 0..3 {
        cluster.kill(node);
        cluster.restart(node);
        cluster.run_ms(3000);
    }
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(200));
    cluster.assert_tails_agree();
}

fn add(node: u32) -> Change {
    Change::Add { node: NodeId(node), host: node.to_string(), port: 9092 }
}

/// A client waits for records on a node that isn't the leader any more. It must get an answer at
/// once that names the new leader.
#[test]
fn a_long_poll_is_sent_on_when_another_node_leads() {
    let (mut cluster, old, [new, _]) = with_roles(Cluster::with_topic(3));
    assert_eq!(cluster.produce(old, "t", -1), Outcome::At(0));
    cluster.run_ms(100);
    let waiting = cluster.send_fetch(old, "t", 1, 60_000);
    cluster.run_ms(500);
    assert_eq!(cluster.fetched(&waiting, 1), None);
    let transfer = Change::Transfer { group: RaftGroupId(0), to: NodeId(new as u32) };
    cluster.change(old, transfer).expect("it is transferred");
    cluster.run_ms(1000);
    assert!(cluster.leads(new));
    let moved = cluster.fetched(&waiting, 1).expect("an answer");
    assert_eq!(moved, Outcome::Elsewhere(new));
    let waiting = cluster.send_fetch(new, "t", 1, 60_000);
    cluster.run_ms(100);
    assert_eq!(cluster.produce(new, "t", -1), Outcome::At(1));
    assert_eq!(cluster.fetched(&waiting, 1), Some(Outcome::At(2)));
}
