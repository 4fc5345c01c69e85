//! Tests how many groups a cluster adds, and when it adds none.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::super::balance::tests::{add, formed, remove};
use super::super::loads::GroupLoad;
use super::*;
use hutong_protocol::model::ids::shard_of_group;

/// All nodes run with this many shards and this room.
fn running(layout: &Layout, shards: u16, room: JournalRoom) -> Circumstances {
    let nodes = layout.staying().map(|id| (id, SeenNode::Running { shards, room })).collect();
    Circumstances { is_allowed: true, journals: None, nodes }
}

/// The layout once the nodes' shards are recorded, and the cluster adds no more groups.
fn at_rest(layout: &Layout, shards: u16, room: JournalRoom, journals: Option<usize>) -> Layout {
    let noted = layout.with_shards(|_| Some(shards), true).filter(|_| layout.count_members() > 1);
    let mut layout = noted.unwrap_or(layout.clone());
    let given = Circumstances { journals, ..running(&layout, shards, room) };
    while let (_, Some(next)) = layout.growth(&given, Loads::NONE) {
        assert_eq!((next.check(), next.epoch), (Ok(()), layout.epoch + 1));
        layout = next;
    }
    layout
}

/// One node of 2 shards grows to this many nodes.
fn grown(nodes: u32, shards: u16, room: JournalRoom, journals: Option<usize>) -> Layout {
    let one = at_rest(&formed(2, 1), shards, room, journals);
    (2..=nodes).fold(one, |layout, id| at_rest(&add(&layout, id), shards, room, journals))
}

/// How many shards lead the groups that a new topic gets.
fn leading_shards(layout: &Layout, shards: u16) -> usize {
    let spares_catalog = layout.spares_catalog();
    let groups = layout.groups_of(layout.copies_usual(), &[], spares_catalog).into_iter();
    BTreeSet::from_iter(groups.map(|group| (layout.first(group), shard_of_group(group, shards))))
        .len()
}

#[test]
fn each_shard_of_a_grown_cluster_leads_new_partitions() {
    for (nodes, shards) in [(1, 4), (2, 4), (3, 1), (3, 4), (3, 16), (4, 4), (6, 2), (7, 8)] {
        let layout = grown(nodes, shards, JournalRoom::default(), None);
        let all = nodes as usize * usize::from(shards);
        assert_eq!(leading_shards(&layout, shards), all, "{nodes} x {shards}");
        assert_eq!(layout.groups.len(), all + usize::from(nodes > 1), "{nodes} x {shards}");
        let copies = nodes.min(3) as usize;
        assert!(layout.groups[1..].iter().all(|place| place.nodes.len() == copies));
    }
}

#[test]
fn an_old_topic_is_led_by_as_many_nodes_as_can_be_after_each_growth() {
    for (shards, has_racks) in [1, 2, 4].into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut layout = formed(1 + u32::from(3 * shards).max(6), 3);
        let load = |group| GroupLoad { partitions: u32::from(group > 0), ..GroupLoad::default() };
        let loads = Loads::of_groups((0..layout.groups.len()).map(load).collect());
        let rack = |id: NodeId| if has_racks { ["a", "b", "c"][id.0 as usize % 3] } else { "" };
        for nodes in 3..=6 {
            if nodes > 3 {
                layout = layout.with_node(NodeId(nodes), "h", 9092, &loads).unwrap();
            }
            let seen = |id| Some((shards, rack(id)));
            layout = layout.with_facts(seen, true, || loads.clone()).unwrap();
            let given = running(&layout, shards, JournalRoom::default());
            layout = layout.growth(&given, &loads).1.unwrap_or(layout);
            let old = layout.group_ids().filter(|group| loads.weighs(*group));
            let leaders = BTreeSet::from_iter(old.map(|group| layout.first(group)));
            let case = format!("{nodes} x {shards}, racks: {has_racks}");
            assert_eq!(leaders.len(), nodes as usize, "{case}");
            assert_eq!(
                leading_shards(&layout, shards),
                (nodes * u32::from(shards)) as usize,
                "{case}"
            );
        }
    }
}

#[test]
fn slow_disks_get_only_the_groups_that_they_serve() {
    let slow = JournalRoom { by_disk: Some(6), ..JournalRoom::default() };
    for (room, journals) in [(slow, None), (JournalRoom::default(), Some(6))] {
        let counts = [1, 3, 4, 6].map(|nodes| grown(nodes, 16, room, journals).groups.len());
        assert_eq!(counts, [6, 1 + 6, 1 + 8, 1 + 12]);
    }
    assert_eq!(grown(3, 16, slow, Some(0)).groups.len(), 49, "the setting overrides the nodes");
    // The groups that the cluster was formed with come into use before any are added.
    let four = at_rest(&add(&formed(49, 3), 4), 16, slow, Some(6));
    let (supply, _) =
        four.growth(&Circumstances { journals: Some(6), ..running(&four, 16, slow) }, Loads::NONE);
    assert_eq!((four.groups.len(), supply.open, supply.lacking), (49, 8, 0));
}

#[test]
fn memory_and_the_number_of_groups_are_limits() {
    let small = JournalRoom { by_memory: Some(9), ..JournalRoom::default() };
    let layout = grown(3, 4, small, None);
    assert_eq!((layout.groups.len(), leading_shards(&layout, 4)), (10, 9));
    let (supply, _) = layout.growth(&running(&layout, 4, small), Loads::NONE);
    assert!(supply.sentence().contains("node 1 has memory for only 9 journals"), "{supply:?}");
    let large = at_rest(&formed(2, 3), 512, JournalRoom::default(), None);
    assert_eq!(large.groups.len(), GROUPS_UNASKED_MAX as usize);
}

#[test]
fn each_obstacle_is_named_and_adds_nothing() {
    let layout = formed(4, 3).with_shards(|_| Some(2), true).unwrap();
    let free = running(&layout, 2, JournalRoom::default());
    assert_eq!(layout.growth(&free, Loads::NONE).1.unwrap().groups.len(), 7);
    let with = |seen| {
        let mut given = free.clone();
        given.nodes.insert(NodeId(2), seen);
        given
    };
    let full = JournalRoom { lacks_space: true, ..JournalRoom::default() };
    for (given, words) in [
        (with(SeenNode::Down), "node 2 can't be reached"),
        (with(SeenNode::Running { shards: 2, room: full }), "the disk of node 2 is too full"),
        (
            with(SeenNode::Running { shards: 2, room: JournalRoom::FIXED }),
            "'hutong cluster add-groups 3'",
        ),
        (Circumstances { is_allowed: false, ..free.clone() }, "hutong.raft.groups.auto is false"),
    ] {
        let (supply, next) = layout.growth(&given, Loads::NONE);
        assert!(next.is_none() && supply.sentence().contains(words), "{supply:?}");
    }
    let (supply, next) = formed(1, 3).growth(&free, Loads::NONE);
    assert!(next.is_none() && supply.sentence().contains("formed with --groups 1"), "{supply:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn there_are_never_more_groups_than_there_once_were_shards(
        changes in prop::collection::vec((0..3, 1..7_u16), 1..20),
    ) {
        let mut layout = formed(1, 1);
        let mut shards = 1;
        let mut most = 1;
        for (id, (change, number)) in (100..).zip(changes) {
            let first = layout.staying().next().unwrap();
            match change {
                0 => layout = add(&layout, id),
                1 if layout.count_members() > 1 => layout = remove(&layout, first.0),
                _ => shards = number,
            }
            layout = at_rest(&layout, shards, JournalRoom::default(), None);
            let all = layout.count_members() * usize::from(shards);
            most = most.max(all);
            prop_assert!((all..=most + 1).contains(&layout.groups.len()));
        }
    }
}
