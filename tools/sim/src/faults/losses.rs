//! A node comes back with files of a group that are missing, or older than the rest.
//!
//! A node without others must refuse to start, and the operator puts the files back. A node of a
//! cluster gets them from the others, under all other faults. A group survives one such loss at a
//! time, so the next one waits until all replicas are whole. An older copy only counts once the
//! node has noted something later, since nothing else could tell it from a crash.

use std::collections::BTreeSet;

use self::Kind::{MissingFolder, MissingVote, OlderFolder, OlderJournal, OlderVote};
use crate::base::{Event, Fault, Lie, Plan, RARE, Random, SECOND};
use crate::disk::losses::Folder;
use crate::machine::{Life, Node, newest_release};
use crate::world::World;
use hutong_core::journal::format::SEGMENT_HEADER_BYTES;
use hutong_core::shard::replication::RaftGroup;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

/// The state of these faults.
#[derive(Debug)]
pub struct Losses {
    /// Separate random numbers, so that runs without such faults don't change.
    random: Random,
    /// The mean time between two losses.
    every: u64,
    /// The folder that is lost next.
    old: Option<Old>,
}

/// An older copy of a folder. Its journal ends at `end` at the latest.
#[derive(Debug)]
pub struct Old {
    pub node: usize,
    group: RaftGroupId,
    folder: Folder,
    end: Position,
}

/// What is left of a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    MissingFolder,
    MissingVote,
    OlderFolder,
    OlderVote,
    /// All files but the vote are older.
    OlderJournal,
}

impl Losses {
    /// A third of the seeds loses files.
    pub fn new(seed: u64, lie: Lie, plan: &Plan) -> Losses {
        let mut random = Random::new(seed ^ 0x6c6f_7373_6573);
        let loses = lie == Lie::ForgetsGroups || (lie == Lie::Honest && random.chance(33));
        // Each loss of files needs a crash, and progress during lasting faults is only checked
        // between crashes. So such a run only loses files if it has crashes anyway.
        let loses = loses && (!plan.lasting.is_on() || plan.crash_every < RARE);
        Losses { random, every: if loses { 4 * SECOND } else { RARE }, old: None }
    }

    /// When the first copy is made.
    pub fn first_at(&self) -> u64 {
        self.every / 2
    }

    /// Copies a folder. The next time, returns it with the way in which it is lost.
    pub fn next(&mut self, world: &mut World) -> Option<(Old, Kind)> {
        let is_back = |(node, group): &mut (usize, RaftGroupId)| {
            let host = &world.hosts[*node];
            let is_here = host.disk.has_group(*group);
            !is_here || host.held(*group).is_some_and(RaftGroup::is_current)
        };
        world.lost.take_if(is_back);
        let is_whole = world.lost.is_none() && world.may_lose_a_disk();
        let pause = if is_whole { self.every } else { SECOND / 4 };
        world.events.push(world.now + self.random.around(pause), Event::Fault(Fault::Lose));
        if !is_whole {
            return None;
        }
        let old = self.old.take().filter(|old| world.can_spare(old.node, old.group));
        let Some(old) = old else {
            self.old = self.copy_a_folder(world);
            return None;
        };
        let Old { node, group, .. } = old;
        let disk = &world.hosts[node].disk;
        let flushed = disk.outdates(group, &Folder::default())?;
        let mut kinds = vec![MissingFolder, MissingVote];
        if disk.outdates(group, &old.folder).is_some() {
            kinds.push(OlderVote);
            if flushed.0 > old.end.0 + SEGMENT_HEADER_BYTES {
                kinds.extend([OlderFolder, OlderJournal]);
            }
        }
        let kind = self.random.pick(&kinds);
        world.trace.event(world.now, &[65, node as u64, u64::from(group.0)], || {
            format!("node {node} loses files of group {group}: {kind:?}")
        });
        world.report.counts.losses += 1;
        Some((old, kind))
    }

    fn copy_a_folder(&mut self, world: &World) -> Option<Old> {
        let node = self.random.below(world.hosts.len() as u64) as usize;
        let host = &world.hosts[node];
        let groups: Vec<RaftGroupId> = host.disk.groups_here().collect();
        let group = (!groups.is_empty()).then(|| self.random.pick(&groups))?;
        let end = host.held(group)?.log.journal.append_position();
        Some(Old { node, group, folder: host.disk.folder(group), end })
    }
}

impl World {
    /// Whether the other replicas of a group can elect a leader without a snapshot.
    fn can_spare(&self, node: usize, group: RaftGroupId) -> bool {
        let replicas = || self.hosts.iter().filter_map(|host| host.held(group));
        let applied = replicas().map(|replica| replica.log.applied().end).max();
        let are_even =
            replicas().all(|replica| Some(replica.log.journal.flush_position()) >= applied);
        let has_others = self.copies_at_rest(group) > 2 && are_even;
        self.hosts[node].held(group).is_some() && (!self.is_cluster() || has_others)
    }

    /// The node of a folder was killed. Loses the folder or a part of it.
    ///
    /// # Errors
    /// If a node without others starts without its records.
    pub fn lose(&mut self, old: &Old, kind: Kind) -> Result<(), String> {
        let Old { node, group, .. } = *old;
        let disk = &mut self.hosts[node].disk;
        let whole = disk.folder(group);
        let left = match kind {
            MissingFolder => Folder::default(),
            MissingVote => whole.clone().with_vote_of(&Folder::default()),
            OlderFolder => old.folder.clone(),
            OlderVote => whole.clone().with_vote_of(&old.folder),
            OlderJournal => old.folder.clone().with_vote_of(&whole),
        };
        disk.put_folder(group, left);
        if self.lie == Lie::ForgetsGroups {
            disk.vote_copies.clear();
        }
        self.lost = Some((node, group));
        if self.is_cluster() {
            self.checks.durability.wiped(node);
            self.checks.compaction.repaired.insert((node, group));
            return Ok(());
        }
        match self.try_to_start(node) {
            Ok(()) if matches!(kind, MissingVote | OlderVote) => Ok(()),
            Ok(()) => {
                Err(format!("durability: node {node} starts after {kind:?} of group {group}"))
            }
            Err(why) if why.contains(&format!("group-{group}")) => {
                self.hosts[node].disk.put_folder(group, whole);
                Ok(())
            }
            Err(why) => Err(format!("a refusal doesn't name the folder of group {group}: {why}")),
        }
    }

    /// Opens a node's shards, and drops them before they do anything.
    fn try_to_start(&mut self, node: usize) -> Result<(), String> {
        let now = self.clocks(node);
        let formed_level = self.releases.formed;
        let life = Life { now, seed: 0, release: newest_release(), formed_level };
        let host = &mut self.hosts[node];
        Node::start(&self.plan, node, host.shards, &mut host.disk, &BTreeSet::new(), life).map(drop)
    }
}
