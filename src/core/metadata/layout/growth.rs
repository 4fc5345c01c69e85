//! Decides how many Raft groups a cluster lacks, so that each shard can lead new partitions.
//!
//! Groups can't be removed. So their number is computed from the present nodes, and never from an
//! event. A node that comes and goes, or restarts, thus adds groups at most once. Groups are only
//! added if every node has reported that it has room. The result is an ordinary layout, like that
//! of `hutong cluster add-groups`.

use std::collections::BTreeMap;

use super::Layout;
use super::loads::Loads;
use crate::metadata::placement::{ADDS_GROUPS, JOURNALS_PER_NODE, LED_MIN, REPLICAS_DEFAULT};
use hutong_protocol::model::ids::NodeId;

#[cfg(test)]
mod tests;

/// The most Raft groups that a cluster gets automatically. It leaves room for the groups of topics
/// with other replication factors, and for groups that an operator adds.
pub const GROUPS_UNASKED_MAX: u32 = 512;

/// A node's room for more journals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalRoom {
    /// Whether the node was started with `--groups`, so that an operator decides their number.
    pub is_fixed: bool,
    /// Whether the node's disk is too full for more journals.
    pub lacks_space: bool,
    /// How many busy journals the disk has enough IOPS and space for, if a limit is known.
    pub by_disk: Option<u16>,
    /// How many journals fit into the node's memory limit, beside that of group 0.
    pub by_memory: Option<u16>,
}

impl JournalRoom {
    /// The room of a node that was started with `--groups`.
    pub const FIXED: JournalRoom =
        JournalRoom { is_fixed: true, lacks_space: false, by_disk: None, by_memory: None };
}

/// A node as the leader of group 0 sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SeenNode {
    Down,
    Running { shards: u16, room: JournalRoom },
}

/// Everything besides the layout that decides whether groups are added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Circumstances {
    /// The value of `hutong.raft.groups.auto`.
    pub is_allowed: bool,
    /// The value of `hutong.journals.per.node`, if it is set. It overrides the nodes' own limits.
    pub journals: Option<usize>,
    /// The nodes that stay in the cluster.
    pub nodes: BTreeMap<NodeId, SeenNode>,
}

/// Compares the number of Raft groups that take new partitions with the number of shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Supply {
    pub shards: u32,
    /// How many groups take the partitions of a new topic with the usual number of replicas.
    pub open: u32,
    /// How many more groups the shards need, limited by the IOPS of the disks.
    pub lacking: u32,
    /// Why no groups are added, and what to do. It follows "since" in the log.
    pub obstacle: Option<String>,
}

impl Supply {
    /// Whether the cluster is about to add groups.
    pub fn is_growing(&self) -> bool {
        self.lacking > 0 && self.obstacle.is_none()
    }

    /// A sentence for the log and for operators.
    pub fn sentence(&self) -> String {
        let Supply { shards, open, lacking, .. } = self;
        match &self.obstacle {
            Some(why) => format!(
                "new partitions can use only {open} of {shards} shards, and no Raft groups are \
                 added, since {why}"
            ),
            None if *lacking > 0 => format!(
                "new partitions can use only {open} of {shards} shards, so the cluster adds Raft \
                 groups: {lacking}"
            ),
            None => "there is a Raft group for new partitions on each shard".to_owned(),
        }
    }
}

impl Circumstances {
    fn rooms(&self) -> impl Iterator<Item = (NodeId, JournalRoom)> {
        self.nodes.iter().filter_map(|(id, seen)| match seen {
            SeenNode::Running { room, .. } => Some((*id, *room)),
            SeenNode::Down => None,
        })
    }

    /// How many journals of a node may take partitions, if that is limited, and the reason.
    fn journal_limit(&self, copies: usize) -> Option<(usize, String)> {
        if let Some(journals) = self.journals {
            let why = format!("{JOURNALS_PER_NODE} is {journals}: raise it if the disks allow");
            return (journals > 0).then_some((journals, why));
        }
        let measured = self.rooms().filter_map(|(id, room)| Some((room.by_disk?, id)));
        let (journals, id) = measured.min()?;
        let why = format!(
            "the disk of node {id} has operations or space for only {journals} busy journals: \
             {JOURNALS_PER_NODE} or the node's --disk-iops overrides that"
        );
        Some((usize::from(journals).max(LED_MIN * copies), why))
    }

    /// Why no groups may be added now, and what to do about it.
    fn obstacle(&self, lacking: u32) -> Option<String> {
        let by_hand = format!("run 'hutong cluster add-groups {lacking}'");
        if !self.is_allowed {
            return Some(format!("{ADDS_GROUPS} is false: {by_hand}"));
        }
        if let Some((id, _)) = self.rooms().find(|(_, room)| room.is_fixed) {
            return Some(format!("node {id} was started with --groups: remove that, or {by_hand}"));
        }
        self.nodes.iter().find_map(|(id, seen)| match seen {
            SeenNode::Down => Some(format!("node {id} can't be reached: start it, or remove it")),
            SeenNode::Running { room, .. } => {
                room.lacks_space.then(|| format!("the disk of node {id} is too full: free space"))
            }
        })
    }
}

impl Layout {
    /// How many groups the cluster has for its shards, and the layout with more if it may grow.
    pub(crate) fn growth(&self, given: &Circumstances, loads: &Loads) -> (Supply, Option<Layout>) {
        let shards_of = |(id, seen): (&NodeId, &SeenNode)| match seen {
            SeenNode::Running { shards, .. } => u32::from(*shards),
            SeenNode::Down => self.shards_of(*id).into(),
        };
        let shards: u32 = given.nodes.iter().map(shards_of).sum();
        let copies = self.copies_usual();
        let open = self.count_open(given.journals.filter(|journals| *journals > 0));
        let supply = |lacking, obstacle| Supply { shards, open, lacking, obstacle };
        if open >= shards {
            return (supply(0, None), None);
        }
        let mut lacking = shards - open;
        if let Some((journals, why)) = given.journal_limit(copies) {
            lacking = lacking.min((self.groups_for(journals, copies) as u32).saturating_sub(open));
            if lacking == 0 {
                return (supply(0, Some(why)), None);
            }
        }
        lacking = lacking.min(GROUPS_UNASKED_MAX.saturating_sub(self.groups.len() as u32));
        if lacking == 0 {
            let why = format!("a cluster gives itself at most {GROUPS_UNASKED_MAX}");
            return (supply(0, Some(why)), None);
        }
        let grown = match given.obstacle(lacking) {
            Some(why) => Err(why),
            // Only a cluster that was formed with `--groups 1` has several nodes and still puts
            // partitions into group 0.
            None if self.count_members() > 1 && !self.spares_catalog() => Err(format!(
                "the cluster was formed with --groups 1: run 'hutong cluster add-groups \
                     {lacking}'"
            )),
            None => self.grown(lacking, given, loads),
        };
        match grown {
            Ok(next) => (supply((next.groups.len() - self.groups.len()) as u32, None), Some(next)),
            Err(why) => (supply(lacking, Some(why)), None),
        }
    }

    /// Whether the layout is up to date with the running nodes' shard counts, by which new groups
    /// are placed. It is also true if they may never be recorded: on a single node, or while a node
    /// is down.
    pub(crate) fn has_noted(&self, given: &Circumstances) -> bool {
        let is_noted = |(id, seen): (&NodeId, &SeenNode)| match seen {
            SeenNode::Running { shards, .. } => self.nodes[id].shards == *shards,
            SeenNode::Down => true,
        };
        given.nodes.len() == 1
            || given.nodes.values().any(|seen| *seen == SeenNode::Down)
            || given.nodes.iter().all(is_noted)
    }

    /// How many groups take the partitions of a new topic with the usual number of replicas.
    fn count_open(&self, journals: Option<usize>) -> u32 {
        let spares_catalog = self.spares_catalog();
        let copies = self.copies_default(spares_catalog);
        let groups = self.groups_of(copies, &[], spares_catalog);
        let formed = groups.partition_point(|group| group.0 < self.formed_groups);
        let formed_max = journals.map_or(formed, |journals| self.groups_for(journals, copies));
        (formed.min(formed_max) + groups.len() - formed) as u32
    }

    /// The layout with `count` more groups, or with as many of them as fit into the nodes' memory.
    fn grown(&self, count: u32, given: &Circumstances, loads: &Loads) -> Result<Layout, String> {
        let mut next = self.with_groups(count, self.copies_usual(), |_| true)?;
        let known = self.groups.len();
        for (id, room) in given.rooms() {
            let Some(most) = room.by_memory else { continue };
            let held = (1..next.groups.len()).filter(|at| next.groups[*at].nodes.contains(&id));
            let Some(excess) = held.skip(most.into()).find(|at| *at >= known) else { continue };
            if excess == known {
                return Err(format!(
                    "node {id} has memory for only {most} journals: restart it, so that it divides \
                     its memory anew, or raise its limit"
                ));
            }
            next.groups.truncate(excess);
            next.plan_leaders(self, Loads::NONE);
        }
        next.weigh_leaders(self, loads);
        for place in &mut next.groups[known..] {
            // Like the groups that the cluster was formed with, these get more replicas when more
            // nodes join.
            place.copies = REPLICAS_DEFAULT as u16;
            place.born.clone_from(&place.nodes);
        }
        Ok(next)
    }
}
