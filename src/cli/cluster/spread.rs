//! The part of `hutong cluster balance` that moves partitions, so that existing topics use all
//! shards. The controller makes the plan (`metadata/spreading`).

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use crate::moves::{MoveWatch, all_accepted};
use crate::output::{human_bytes, or_dash, plural, print, table};
use hutong_client::cluster::Cluster;
use hutong_client::records::leaders::id_of;
use hutong_client::topic::metadata;
use hutong_client::topic::moves::{self, MovedPartition, Moves, PartitionPlace};
use hutong_client::topic::sizes::{Size, Sizes};
use hutong_core::metadata::layout::Layout;
use hutong_core::metadata::layout::loads::Loads;
use hutong_core::metadata::layout::room::PLANNED_PERCENT;
use hutong_protocol::kafka::move_fields::{ListedMove, Listing, MoveGoal};
use hutong_protocol::limits::MOVES_MAX;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::text::printable;

/// The result of the plan for partitions.
#[derive(Default)]
pub(super) struct SpreadOutcome {
    pub has_moves: bool,
    /// A line for each node that had no room for some of the copies.
    pub without_room: String,
}

/// Shows the partitions that should move, and fit on the disks. Unless it is a dry run, it moves
/// them, and waits for up to `wait` seconds.
pub(super) fn run(
    cluster: &mut Cluster,
    layout: &Layout,
    loads: &Loads,
    dry_run: bool,
    wait: u64,
) -> Result<SpreadOutcome> {
    let mut plan = proposed(cluster)?;
    if plan.is_empty() {
        return Ok(SpreadOutcome::default());
    }
    let mut names = Vec::from_iter(plan.keys().map(|(name, _)| name.clone()));
    names.dedup();
    let topics = cluster.metadata(Some(&names))?.topics;
    let sizes = sizes_of(cluster, &plan, &topics);
    let without_room = keep_fitting(&mut plan, &sizes, layout, loads);
    if !plan.is_empty() {
        print(&preview(&plan, &sizes, dry_run))?;
        if !dry_run {
            carry_out(cluster, &plan, &topics, wait)?;
        }
    }
    Ok(SpreadOutcome { has_moves: !plan.is_empty(), without_room })
}

fn sizes_of(
    cluster: &mut Cluster,
    plan: &Moves,
    topics: &[MetadataResponseTopic],
) -> BTreeMap<MovedPartition, Size> {
    let sizes = Sizes::of_all(cluster, topics);
    let topics = BTreeMap::from_iter(topics.iter().map(|topic| (metadata::name(topic), topic)));
    let size = |partition: &MovedPartition| {
        let (name, number) = partition;
        Some((partition.clone(), sizes.of_partition(topics.get(name)?, *number)?))
    };
    plan.keys().filter_map(size).collect()
}

/// Takes the moves out of a plan whose copies would fill a disk, since the cluster would cancel
/// them. Returns the lines that say so.
fn keep_fitting(
    plan: &mut Moves,
    sizes: &BTreeMap<MovedPartition, Size>,
    layout: &Layout,
    loads: &Loads,
) -> String {
    let room = |node: &NodeId| (*node, loads.room_of(*node, PLANNED_PERCENT));
    let mut rooms = BTreeMap::from_iter(layout.nodes.keys().map(room));
    let mut left_out = BTreeMap::<NodeId, usize>::new();
    plan.retain(|partition, listed| {
        let ListedMove::Proposed { to, .. } = listed else { return true };
        let bytes = sizes.get(partition).map_or(0, |size| size.disk_bytes);
        let takers = layout.holders(*to);
        if let Some(full) = takers.iter().find(|node| rooms[node] < bytes) {
            *left_out.entry(*full).or_default() += 1;
            return false;
        }
        takers.iter().for_each(|node| _ = rooms.entry(*node).and_modify(|room| *room -= bytes));
        true
    });
    let lines = left_out.into_iter().map(|(node, count)| {
        format!(
            "not moved to another Raft group: {}, because the disk of node {node} would be over \
             {PLANNED_PERCENT} % full; run this command again when it has more room\n",
            plural(count, "partition")
        )
    });
    lines.collect()
}

/// Begins the moves of a plan, and waits for up to `wait` seconds.
fn carry_out(
    cluster: &mut Cluster,
    plan: &Moves,
    topics: &[MetadataResponseTopic],
    wait: u64,
) -> Result<()> {
    let mut by_topic = BTreeMap::<_, Vec<_>>::new();
    for ((topic, number), listed) in plan {
        if let ListedMove::Proposed { to, .. } = listed {
            by_topic.entry(topic).or_default().push(MoveGoal::Planned(*to).for_partition(*number));
        }
    }
    for (topic, partitions) in by_topic {
        all_accepted(topic, moves::alter(cluster, topic, partitions)?)?;
    }
    if wait == 0 {
        return Ok(());
    }
    let is_in_place = |partition: &MovedPartition, place: &PartitionPlace| match plan[partition] {
        ListedMove::Proposed { to, .. } => to == place.group,
        _ => false,
    };
    let ids = topics.iter().filter_map(|topic| Some((topic.name.clone()?, id_of(topic)?)));
    let partitions = plan.keys().cloned().collect();
    MoveWatch::begin(cluster, &partitions, ids.collect(), is_in_place)?.wait(cluster, wait)?;
    match plan.len() < MOVES_MAX || proposed(cluster)?.is_empty() {
        true => print("done: the partitions have moved\n"),
        false => print("the partitions have moved, and more should: run this command again\n"),
    }
}

/// The lines that name the partitions which no plan moves, with the reason.
pub(super) fn staying(cluster: &mut Cluster) -> Result<String> {
    cluster.turn_to_up_to_date()?;
    let mut counts = BTreeMap::<_, usize>::new();
    for ((topic, _), listed) in moves::list(cluster, Listing::Proposed)? {
        if let ListedMove::Stays(why) = listed {
            *counts.entry((topic, why.to_string())).or_default() += 1;
        }
    }
    let lines = counts.into_iter().map(|((topic, why), count)| {
        let count = plural(count, "partition");
        let topic = printable(&topic);
        format!("not moved to another Raft group: {count} of topic {topic}, because {why}\n")
    });
    Ok(lines.collect())
}

/// The partitions that the controller proposes to move.
fn proposed(cluster: &mut Cluster) -> Result<Moves> {
    cluster.turn_to_up_to_date()?;
    let mut all =
        moves::list(cluster, Listing::Proposed).context("can't plan moves of partitions")?;
    all.retain(|_, listed| matches!(listed, ListedMove::Proposed { .. }));
    Ok(all)
}

/// A table of the moves with their sizes and reasons, and their sum.
fn preview(plan: &Moves, sizes: &BTreeMap<MovedPartition, Size>, dry_run: bool) -> String {
    let mut rows = Vec::new();
    let mut total = 0;
    for (partition @ (name, number), listed) in plan {
        let ListedMove::Proposed { from, to, motive } = listed else { continue };
        let size = sizes.get(partition);
        total += size.map_or(0, |size| size.bytes);
        let size = or_dash(size.map(|size| human_bytes(size.bytes)));
        let groups = format!("{from} -> {to}");
        rows.push([printable(name), number.to_string(), groups, size, motive.to_string()]);
    }
    format!(
        "{}\n{} with {} {}\n",
        table(0, &["TOPIC", "PARTITION", "RAFT GROUP", "SIZE", "BECAUSE"], rows),
        plural(plan.len(), "partition"),
        human_bytes(total),
        if dry_run { "would be copied; nothing was changed" } else { "will be copied" }
    )
}
