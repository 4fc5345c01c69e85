//! Tests the removal of nodes that have the only replica of some records.

use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;

use hutong_core::metadata::Command;
use hutong_core::metadata::layout::room::DiskUse;
use hutong_core::shard::input::{DiskSpace, Input};
use hutong_core::shard::message::ShardMessage;
use hutong_core::shard::output::Output;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId, ShardId};
use hutong_testkit::requests::{create_topic, metadata};
use hutong_testkit::{Cluster, Outcome};

/// Creates a topic with a single replica.
fn create_single(cluster: &mut Cluster, node: usize, name: &str, partitions: i32) {
    let answer = cluster.call_within(node, 7, &create_topic(name, partitions, 1, &[]), 1000);
    assert_eq!(ErrorCode(answer.topics[0].error_code), ErrorCode::NONE);
}

#[test]
fn what_only_a_dead_node_has_is_not_taken_for_moved() {
    let mut cluster = Cluster::start(3);
    cluster.change(0, Change::AddGroups { count: 3, copies: 1 }).expect("they are added");
    create_single(&mut cluster, 0, "single", 3);
    cluster.run_ms(2000);
    let dead = 2;
    let node = NodeId(dead as u32);
    cluster.kill(dead);
    cluster.run_ms(1500);
    let refused = cluster.change(0, Change::Remove { node }).unwrap_err();
    assert!(refused.contains("lies on node 2, of which 0 can be reached"), "{refused}");
    assert!(refused.contains("delete these (single)"), "{refused}");

    cluster.give_up_topic(0, "single");
    cluster.change(0, Change::Remove { node }).expect("nothing is lost by it any more");
    cluster.run_ms(3000);
    assert_eq!([0, 1].map(|node| cluster.groups_of(node)), [2, 2]);
    // When the node is back, it drops all its groups, including those that no other node has.
    cluster.restart(dead);
    cluster.run_ms(6000);
    assert_eq!(cluster.groups_of(dead), 0);
    cluster.change(0, Change::Forget { node }).expect("it is forgotten");
    create_single(&mut cluster, 0, "another", 2);
    // A start doesn't wait for a group that was discarded.
    cluster.kill(0);
    cluster.restart(0);
    cluster.run_ms(4000);
    assert_eq!(cluster.led_partitions(0), 2);
}

const LEAVER: usize = 3;
const NODE: NodeId = NodeId(LEAVER as u32);

/// Four nodes, of which the last has the only replica of "t", with three records. No other node can
/// begin a copy until `let_copies_begin`. Returns the topic's group, too.
fn with_only_copy() -> (Cluster, RaftGroupId) {
    let mut cluster = Cluster::start(4);
    cluster.change(0, Change::AddGroups { count: 4, copies: 1 }).expect("they are added");
    cluster.run_ms(2000);
    let mut request = create_topic("t", -1, -1, &[]);
    let assignment = CreatableReplicaAssignment::default().with_broker_ids(vec![3000.into()]);
    request.topics[0].assignments.push(assignment);
    assert_eq!(cluster.call_within(0, 7, &request, 1000).topics[0].error_code, 0);
    cluster.run_ms(1000);
    cluster.fill(LEAVER, -1, 0..3);
    (0..3)
        .for_each(|node| cluster.hang(node, |output| matches!(output, Output::CreateGroup { .. })));
    let group = cluster.catalog().topic(b"t").expect("it exists").partitions[0].group;
    (cluster, group)
}

fn let_copies_begin(cluster: &mut Cluster) {
    (0..3).for_each(|node| cluster.hang(node, |_| false));
}

fn begin_removal(cluster: &mut Cluster) {
    cluster.change(0, Change::Remove { node: NODE }).expect("it is accepted");
    cluster.run_ms(3000);
}

fn assert_not_forgotten(cluster: &mut Cluster, when: &str) {
    for node in 0..3 {
        let refused = cluster.change(node, Change::Forget { node: NODE }).expect_err(when);
        assert!(refused.contains("node 3 is still needed: Raft group "), "{when}: {refused}");
    }
}

#[test]
fn the_node_with_the_only_copy_serves_and_is_not_forgotten_until_another_has_it() {
    let (mut cluster, group) = with_only_copy();
    begin_removal(&mut cluster);
    assert_not_forgotten(&mut cluster, "while it runs");
    cluster.kill(LEAVER);
    cluster.run_ms(3000);
    assert_not_forgotten(&mut cluster, "while it is down");
    // These nodes have never heard of the group's members, and drop the node from group 0.
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    cluster.run_ms(8000);
    assert_eq!(cluster.members().0, [0, 1, 2]);
    assert_not_forgotten(&mut cluster, "while nobody knows the members");

    cluster.restart(LEAVER);
    cluster.run_ms(10_000);
    assert_eq!(cluster.produce(LEAVER, "t", -1), Outcome::At(3));
    assert_not_forgotten(&mut cluster, "when it is back");
    let_copies_begin(&mut cluster);
    cluster.run_ms(15_000);
    assert_eq!(cluster.groups_of(LEAVER), 0);
    let refused = cluster.change(LEAVER, Change::Forget { node: NODE }).unwrap_err();
    assert!(refused.contains("ask another node"), "{refused}");
    cluster.change(0, Change::Forget { node: NODE }).expect("others have all it had");
    cluster.kill(LEAVER);
    let taker = cluster.catalog().layout().holders(group)[0].0 as usize;
    assert_eq!(cluster.fetch(taker, "t", 0), Outcome::At(4));
}

#[test]
fn the_new_node_of_an_only_copy_serves_after_a_crash_before_its_next_checkpoint() {
    let (mut cluster, group) = with_only_copy();
    begin_removal(&mut cluster);
    let taker = cluster.catalog().layout().holders(group)[0].0 as usize;
    let_copies_begin(&mut cluster);
    cluster.pass_until(15_000, |cluster| {
        let held = cluster.shard(taker).and_then(|shard| shard.groups().get(group));
        held.is_some_and(|held| held.log.replica.group_members().voters.len() == 2)
    });
    cluster.hang(taker, |output| matches!(output, Output::WriteCheckpoint { .. }));
    cluster.run_ms(15_000);
    assert_eq!(cluster.groups_of(LEAVER), 0);

    cluster.kill(taker);
    cluster.take_hanging(taker);
    cluster.restart(taker);
    cluster.run_ms(5000);
    assert_eq!(cluster.produce(taker, "t", -1), Outcome::At(3));
}

/// Group 0 may take a node in again just after another node has seen it without that member.
#[test]
fn the_leader_of_the_catalog_refuses_a_layout_that_forgets_one_of_its_members() {
    let (mut cluster, _) = with_only_copy();
    begin_removal(&mut cluster);
    assert_eq!(cluster.members().0, [0, 1, 2, 3]);
    for node in 0..3 {
        let version = cluster.catalog().version;
        let layout = Box::new(cluster.catalog().layout().forgetting(NODE).expect("it leaves"));
        let message = ShardMessage::Propose { request: 0, command: Command::SetLayout { layout } };
        cluster.tell(node, Input::FromShard { from: ShardId(1), message });
        cluster.hang(node, |output| {
            matches!(output, Output::CreateGroup { .. } | Output::SendShard { .. })
        });
        cluster.run_ms(1000);
        assert!(cluster.catalog().version > version);
        assert!(cluster.catalog().layout().forgotten.is_empty());
    }
}

#[test]
fn the_first_answer_after_a_start_lists_the_replicas_of_groups_that_were_added() {
    let (mut cluster, _) = with_only_copy();
    for restarted in 0..3 {
        cluster.kill(restarted);
        cluster.restart(restarted);
        let call = cluster.send(restarted, 12, &metadata(&["t"]));
        let answer = call.within(&mut cluster, 1000).expect("it serves within a second");
        assert_eq!(answer.topics[0].partitions[0].replica_nodes, [BrokerId(3000)]);
        cluster.run_ms(3000);
    }
}

/// That is how release 0.5.0 leaves a node that has restarted during its removal.
#[test]
fn a_leaving_node_that_has_deleted_the_catalog_gets_it_again() {
    let (mut cluster, _) = with_only_copy();
    begin_removal(&mut cluster);
    cluster.kill(LEAVER);
    let checkpoint =
        hutong_core::shard::log::in_progress::in_progress_file(CATALOG_GROUP, None).into();
    cluster.carry_out(LEAVER, Output::RemoveGroup { group: CATALOG_GROUP, checkpoint });
    cluster.restart(LEAVER);
    assert_eq!(cluster.groups_of(LEAVER), 1);
    cluster.run_ms(10_000);
    assert_eq!(cluster.produce(LEAVER, "t", -1), Outcome::At(3));
}

#[test]
fn a_node_that_dies_while_it_leaves_is_only_forgotten_once_its_topics_are_deleted() {
    for others_restart in [false, true] {
        let (mut cluster, _) = with_only_copy();
        begin_removal(&mut cluster);
        cluster.kill(LEAVER);
        if others_restart {
            (0..3).for_each(|node| cluster.kill(node));
            (0..3).for_each(|node| cluster.restart(node));
        }
        let_copies_begin(&mut cluster);
        cluster.run_ms(8000);
        let refused = cluster.change(0, Change::Remove { node: NODE }).unwrap_err();
        assert!(
            refused.contains("lies on node 3, of which 0") && refused.contains("(t)"),
            "{refused}"
        );
        cluster.give_up_topic(0, "t");
        cluster.change(0, Change::Remove { node: NODE }).expect("its group is given up");
        cluster.run_ms(3000);
        cluster.change(0, Change::Forget { node: NODE }).expect("it is forgotten");
    }
}

#[test]
fn the_death_of_a_planned_replica_loses_nothing() {
    let (mut cluster, group) = with_only_copy();
    begin_removal(&mut cluster);
    let planned = cluster.catalog().layout().holders(group)[0];
    let asked = (planned.0 as usize + 1) % 3;
    cluster.kill(planned.0 as usize);
    cluster.run_ms(2000);
    cluster.change(asked, Change::Remove { node: planned }).expect("it has no record of t");
    let_copies_begin(&mut cluster);
    cluster.run_ms(15_000);
    for node in [NODE, planned] {
        cluster.change(asked, Change::Forget { node }).expect("it is forgotten");
    }
    let layout = cluster.shard(asked).expect("it runs").catalog().layout();
    let taker = layout.holders(group)[0].0 as usize;
    assert_eq!(cluster.fetch(taker, "t", 0), Outcome::At(3));
}

#[test]
fn a_group_without_a_leader_does_not_hold_up_a_node_that_it_never_had() {
    let (mut cluster, _) = with_only_copy();
    let_copies_begin(&mut cluster);
    cluster.kill(LEAVER);
    cluster.run_ms(2000);
    cluster.change(0, Change::Remove { node: NodeId(2) }).expect("it is accepted");
    cluster.run_ms(15_000);
    cluster.change(0, Change::Forget { node: NodeId(2) }).expect("it is forgotten");
}

#[test]
fn a_cancelled_removal_leaves_the_node_what_it_still_has() {
    let (mut cluster, group) = with_only_copy();
    let cancel = || Change::CancelRemoval { node: NODE };
    assert!(cluster.change(0, cancel()).unwrap_err().contains("nothing to cancel"));
    begin_removal(&mut cluster);
    cluster.change(0, cancel()).expect("it stays");
    let_copies_begin(&mut cluster);
    cluster.run_ms(8000);
    assert_eq!(cluster.catalog().layout().holders(group), [NODE]);
    assert_eq!([0, 1, 2, 3].map(|node| cluster.groups_of(node)), [2; 4]);
    assert_eq!(cluster.produce(LEAVER, "t", -1), Outcome::At(3));
    let refused = cluster.change(0, Change::Forget { node: NODE }).unwrap_err();
    assert!(refused.contains("its removal was cancelled"), "{refused}");

    // A node that has dropped everything can stay, too, as long as it isn't forgotten.
    begin_removal(&mut cluster);
    cluster.run_ms(10_000);
    cluster.kill(LEAVER);
    cluster.restart(LEAVER);
    cluster.run_ms(3000);
    assert_eq!(cluster.groups_of(LEAVER), 0);
    cluster.change(0, cancel()).expect("it stays");
    cluster.run_ms(10_000);
    assert_eq!(cluster.members(), (vec![0, 1, 2, 3], vec![]));
    assert_eq!(cluster.try_to_create_topic(LEAVER, "new", 1), Some(ErrorCode::NONE));
}

/// With a vote, the empty replica could be needed for the majority that it needs for a snapshot.
#[test]
fn a_node_that_is_added_again_gets_no_vote_while_it_deletes_its_replica() {
    let mut cluster = Cluster::start(4);
    // The deletion waits for this write.
    cluster.hang(LEAVER, |output| matches!(output, Output::WriteCheckpoint { .. }));
    begin_removal(&mut cluster);
    cluster.run_ms(3000);
    assert_eq!(cluster.members(), (vec![0, 1, 2], vec![]));
    assert_eq!(cluster.groups_of(LEAVER), 1);
    cluster.change(0, Change::CancelRemoval { node: NODE }).expect("it stays");
    cluster.run_ms(3000);
    assert_eq!(cluster.members(), (vec![0, 1, 2], vec![3]));

    cluster.hang(LEAVER, |_| false);
    cluster.run_ms(10_000);
    cluster.assert_said(LEAVER, "was deleted here");
    assert_eq!(cluster.members(), (vec![0, 1, 2, 3], vec![]));
}

/// A shard that has skipped a layout can't tell that by itself. If it leads group 0, it would never
/// let a leaving node go.
#[test]
fn the_other_shards_are_told_that_a_new_layout_leaves_the_members_of_a_group_alone() {
    let mut cluster = Cluster::start(3);
    cluster.kill(2);
    cluster.reconfigure(2, |config| config.shards = 2);
    // The rig runs only shard 0 of the node.
    cluster.hang(2, |output| matches!(output, Output::SendShard { .. }));
    cluster.restart(2);
    cluster.run_ms(3000);
    cluster.change(0, Change::Drain { node: NodeId(1), drains: true }).expect("it is drained");
    cluster.run_ms(1000);
    let epochs = cluster.take_hanging(2).into_iter().filter_map(|output| match output {
        Output::SendShard { message: ShardMessage::Members { group, told }, .. } => {
            (group == CATALOG_GROUP).then_some(told.epoch)
        }
        _ => None,
    });
    assert_eq!(epochs.max(), Some(cluster.catalog().layout().epoch));
}

#[test]
fn a_removal_that_does_not_fit_on_the_other_disks_is_refused() {
    let (mut cluster, _) = with_only_copy();
    cluster.fill_with(LEAVER, -1, &[b'x'; 900_000], 3..13);
    let leave_free = |cluster: &mut Cluster, mib: u64| {
        let space = DiskSpace { total: 100 << 20, free: mib << 20 };
        (0..3).for_each(|node| cluster.disk(node).space = Some(space));
        cluster.run_ms(3000);
    };
    leave_free(&mut cluster, 15);
    let refused = cluster.change(0, Change::Remove { node: NODE }).unwrap_err();
    assert!(refused.contains("has no room for the 9 MiB that it would get"), "{refused}");
    leave_free(&mut cluster, 25);
    cluster.change(0, Change::Remove { node: NODE }).expect("it fits");
}

#[test]
fn a_balance_that_would_move_a_pinned_partition_is_refused() {
    let (mut cluster, group) = with_only_copy();
    let mut loads = cluster.shard(0).expect("it runs").loads_for_replicas();
    assert_eq!(loads.pinned, [group].into());
    // The sender doesn't know the pin, and wants to relieve the node's disk.
    loads.pinned.clear();
    loads.groups[group.0 as usize].bytes = 50;
    loads.disks =
        [(NODE, DiskUse { total: 100, used: 99 }), (NodeId(0), DiskUse { total: 1000, used: 0 })]
            .into();
    let epoch = cluster.catalog().layout().epoch;
    let refused = cluster.change(0, Change::BalanceLoads { epoch, loads }).unwrap_err();
    assert!(refused.contains("which has a pinned partition"), "{refused}");
}

#[test]
fn no_node_warns_of_its_links_after_a_removal() {
    let mut cluster = Cluster::start(4);
    begin_removal(&mut cluster);
    cluster.change(0, Change::Forget { node: NODE }).expect("it is forgotten");
    cluster.run_ms(15_000);
    for node in 0..4 {
        let warnings =
            ["check the network", "check its network"].map(|words| cluster.said(node, words));
        assert_eq!(warnings, [0, 0], "{:#?}", cluster.log_of(node));
    }
}
