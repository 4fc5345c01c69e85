//! Tests the choice of groups for moves, and what the catalog keeps of them.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::metadata::{Assignment, Handover, Move, MoveChange, MoveTarget};
use hutong_protocol::model::ids::{RaftGroupId, ShardId, broker_id, shard_of_group};
use hutong_protocol::model::moves::Cancellation;
use hutong_protocol::model::position::{LogIndex, Term};

/// A new cluster of the nodes from 1 on, with the topic 1.
fn cluster(nodes: u32, shards: u16, partitions: i32) -> Catalog {
    let ids = Vec::from_iter((1..=nodes).map(NodeId));
    let mut catalog = Catalog::new(1 + nodes * u32::from(shards), &ids, FeatureLevel::NEWEST);
    catalog.layout.nodes.values_mut().for_each(|node| node.shards = shards);
    apply(&mut catalog, &create("t", 1, partitions)).unwrap();
    catalog
}

fn brokers(list: &[i32]) -> MoveTarget {
    MoveTarget::Brokers(Assignment::new(list.to_vec()).unwrap())
}

fn begin(topic: u8, partition: i32, target: MoveTarget, pins: bool) -> Command {
    Command::Move(MoveChange::Begin { id: id(topic), partition, target, pins })
}

fn finish(&Move { copy, attempt, .. }: &Move) -> Command {
    let handover = Handover { source_term: Term(1), target_term: Term(1), arrived: LogIndex(1) };
    Command::Move(MoveChange::Finish { copy, attempt, handover })
}

fn cancel(moving: &Move) -> Command {
    Command::Move(MoveChange::Cancel { copy: moving.copy, why: Cancellation::Asked })
}

/// Ends the oldest move, if there is one.
fn end(catalog: &mut Catalog, how: fn(&Move) -> Command) {
    let command = catalog.moves().next().map(how);
    command.inspect(|command| _ = apply(catalog, command).unwrap());
}

/// Moves partition 0 to these brokers, and returns its group.
fn reassign(catalog: &mut Catalog, list: &[i32]) -> Result<RaftGroupId, CatalogError> {
    apply(catalog, &begin(1, 0, brokers(list), true))?;
    end(catalog, finish);
    Ok(catalog.topic_by_id(&id(1)).unwrap().partitions[0].group)
}

/// All lists of three different nodes.
fn triples(nodes: u32) -> impl Iterator<Item = [NodeId; 3]> {
    let all = move || (1..=nodes).map(NodeId);
    let all = all().flat_map(move |a| all().flat_map(move |b| all().map(move |c| [a, b, c])));
    all.filter(|[a, b, c]| a != b && b != c && a != c)
}

#[test]
fn each_broker_of_a_small_cluster_can_lead_on_any_nodes() {
    for (nodes, shards) in [(3, 1), (5, 1), (3, 4), (5, 3)] {
        let mut catalog = cluster(nodes, shards, 1);
        for shard in (0..shards).rev().map(ShardId) {
            for named in triples(nodes) {
                let list = named.map(|node| broker_id(node, shard));
                let group = reassign(&mut catalog, &list).unwrap();
                let holders = catalog.layout.holders(group);
                assert!(holders.len() == 3 && named.iter().all(|node| holders.contains(node)));
                assert_eq!((holders[0], shard_of_group(group, shards)), (named[0], shard));
            }
        }
    }
}

#[test]
fn wishes_for_leaders_leave_room_for_all_sets_of_nodes() {
    let mut catalog = cluster(9, 1, 1);
    for named in triples(9) {
        let group = reassign(&mut catalog, &named.map(|node| broker_id(node, ShardId(0)))).unwrap();
        assert!(named.iter().all(|node| catalog.layout.holders(group).contains(node)));
    }
    assert!(catalog.groups() < 9 * 8 * 7 / 2, "not each leader has got a group");
}

#[test]
fn an_assignment_comes_into_force_with_its_move_and_ends_with_its_pin() {
    let mut catalog = cluster(4, 1, 1);
    let kept = |catalog: &Catalog| {
        let key = catalog.topic_by_id(&id(1)).unwrap().partitions[0].key;
        catalog.assignment(key).cloned().map(MoveTarget::Brokers)
    };
    let group = reassign(&mut catalog, &[1000, 3000, 2000]).unwrap();
    assert_eq!(reassign(&mut catalog, &[1000, 2000, 3000]), Ok(group), "nothing is copied");
    apply(&mut catalog, &begin(1, 0, brokers(&[4000]), true)).unwrap();
    assert_eq!(kept(&catalog), Some(brokers(&[1000, 2000, 3000])));
    end(&mut catalog, cancel);
    assert_eq!(kept(&catalog), Some(brokers(&[1000, 2000, 3000])));
    apply(&mut catalog, &begin(1, 0, MoveTarget::Group(group), false)).unwrap();
    assert!(catalog.assignments.is_empty());
}

#[test]
fn level_5_keeps_no_assignment_and_its_limit_of_groups() {
    let mut catalog = cluster(5, 1, 1);
    catalog.level = FeatureLevel(5);
    assert!(reassign(&mut catalog, &[1000]).is_err());
    for nodes in triples(5) {
        let target = MoveTarget::Nodes { nodes: nodes.to_vec(), shard: ShardId(0) };
        _ = apply(&mut catalog, &begin(1, 0, target, true));
    }
    let held = catalog.layout.groups.iter().filter(|place| place.nodes.contains(&NodeId(1)));
    assert_eq!((held.count(), catalog.assignments.len()), (8, 0));
    let mut stored = Vec::new();
    catalog.encode(&mut stored);
    assert_eq!(Catalog::decode(&stored).unwrap(), catalog);
}

#[derive(Clone, Debug)]
enum MoveAction {
    Apply(Command),
    End(fn(&Move) -> Command),
}

fn step() -> impl Strategy<Value = MoveAction> {
    let topic = || 1u8..3;
    let list = || prop::sample::subsequence(vec![1000, 2001, 3000], 1..=3).prop_shuffle();
    let target = prop_oneof![
        (1..7u32).prop_map(|group| MoveTarget::Group(RaftGroupId(group))),
        (1..=3i16).prop_map(|copies| MoveTarget::Copies { copies, down: Vec::new() }),
        list().prop_map(|list| brokers(&list)),
    ];
    let assigned = |topic: u8, list: Vec<i32>| Command::Assigned {
        creation: Box::new(create(&topic.to_string(), topic, 1)),
        targets: vec![brokers(&list)],
    };
    let command = prop_oneof![
        9 => (topic(), 0..4, target, any::<bool>())
            .prop_map(|(topic, partition, target, pins)| begin(topic, partition, target, pins)),
        1 => topic().prop_map(delete),
        2 => (topic(), list()).prop_map(move |(topic, list)| assigned(topic, list)),
        2 => (topic(), 2..6).prop_map(|(topic, total)| {
            Command::CreatePartitions { id: id(topic), total, down: Some(Vec::new()) }
        }),
    ];
    prop_oneof![
        6 => command.prop_map(MoveAction::Apply),
        2 => Just(MoveAction::End(finish)),
        1 => Just(MoveAction::End(cancel)),
    ]
}

/// Checks that the counts of each topic are those that a walk through its partitions finds.
fn assert_counts_hold(catalog: &Catalog) {
    for topic in catalog.stored_topics() {
        let mut walked = BTreeMap::<RaftGroupId, [u32; 2]>::new();
        for placement in &topic.partitions {
            walked.entry(placement.group).or_default()[0] += 1;
            walked.entry(catalog.destination(placement)).or_default()[1] += 1;
        }
        let counts = catalog.group_counts(&topic.id).unwrap().iter();
        let counts = counts.map(|count| (count.group, [count.present, count.after_moves]));
        assert_eq!(Vec::from_iter(counts), Vec::from_iter(walked));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        failure_persistence: None,
        ..Default::default()
    })]

    #[test]
    fn counts_and_assignments_follow_commands_and_outlast_a_snapshot(steps in vec(step(), 0..50)) {
        let mut catalog = cluster(3, 2, 4);
        for step in steps {
            match step {
                MoveAction::End(how) => end(&mut catalog, how),
                MoveAction::Apply(command) => {
                    let mut encoded = Vec::new();
                    command.encode(&mut encoded);
                    _ = apply(&mut catalog, &Command::decode(&encoded).unwrap());
                }
            }
            let decoded = Catalog::decode(&bytes(&catalog)).unwrap();
            assert_counts_hold(&catalog);
            assert_counts_hold(&decoded);
            prop_assert_eq!(&decoded, &catalog);
        }
    }
}
