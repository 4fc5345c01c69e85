//! Tests which partitions the balancer moves off an overloaded shard.

use std::collections::BTreeMap;

use super::*;
use crate::metadata::layout::loads::GroupLoad;
use crate::metadata::{Command, MoveChange, MoveTarget};
use hutong_protocol::model::ids::{NodeId, TopicId};
use hutong_protocol::model::release::FeatureLevel;

const ID: TopicId = TopicId([1; 16]);
const MB: u64 = 1_000_000;

/// A node of two groups. Group 0 has all partitions of the only topic.
fn crowded(partitions: i32) -> Catalog {
    let mut catalog = Catalog::new(2, &[NodeId(1)], FeatureLevel::NEWEST);
    let name = "t".to_owned();
    let config = BTreeMap::new();
    let down = Some(Vec::new());
    let creation =
        Command::CreateTopic { name, id: ID, partitions, replication_factor: 1, config, down };
    let targets = vec![MoveTarget::Group(RaftGroupId(0)); partitions as usize];
    catalog.apply(&Command::Assigned { creation: Box::new(creation), targets }).unwrap();
    (0..partitions).for_each(|partition| pin(&mut catalog, partition, false));
    catalog
}

fn pin(catalog: &mut Catalog, partition: i32, pins: bool) {
    let target = MoveTarget::Group(RaftGroupId(0));
    catalog.apply(&Command::Move(MoveChange::Begin { id: ID, partition, target, pins })).unwrap();
}

/// The partitions that move to the other shard. `partitions` has each one's traffic in MB/s, and
/// its size in MB.
fn moved(catalog: &Catalog, partitions: &[(u64, u64)]) -> Vec<i32> {
    let total: u64 = partitions.iter().map(|(traffic, _)| traffic).sum();
    let group = GroupLoad { partitions: 1, bytes: 0, bytes_per_second: total * MB };
    let layout = &catalog.layout.with_own_shards(2);
    let loads = &Loads::of_groups(vec![group]);
    let keys = catalog.topic(b"t").unwrap().partitions.iter().map(|placement| placement.key);
    let busiest = Vec::from_iter(keys.zip(partitions).map(|(key, (traffic, size))| {
        PartitionLoad { key, share_ppm: (traffic * MB / total) as u32, bytes: size * MB }
    }));
    let overloads = &layout.overloads(loads, 1);
    let measured = Measured { layout, overloads, loads, busiest: &busiest, may_take: &|_| true };
    catalog.relief(&measured).iter().map(|relief| relief.partition).collect()
}

#[test]
fn half_of_the_traffic_moves_to_an_idle_shard() {
    assert_eq!(moved(&crowded(8), &[(10, 0); 8]), [0, 1, 2, 3]);
    assert_eq!(moved(&crowded(2), &[(51, 0), (49, 0)]), [0]);
    assert_eq!(moved(&crowded(3), &[(25, 0), (50, 0), (25, 0)]), [1]);
}

#[test]
fn a_partition_that_alone_fills_a_shard_stays_and_so_do_crumbs_beside_it() {
    assert_eq!(moved(&crowded(1), &[(100, 0)]), [0; 0]);
    assert_eq!(moved(&crowded(3), &[(97, 0), (2, 0), (1, 0)]), [0; 0]);
    assert_eq!(moved(&crowded(3), &[(80, 0), (10, 0), (10, 0)]), [1, 2]);
}

#[test]
fn a_short_partition_moves_before_a_long_one_and_a_pinned_one_never() {
    let mut catalog = crowded(2);
    let partitions = [(50, 1_000_000), (50, 100)];
    assert_eq!(moved(&catalog, &partitions), [1]);
    pin(&mut catalog, 1, true);
    assert_eq!(moved(&catalog, &partitions), [0]);
}
