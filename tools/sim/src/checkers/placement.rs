//! Knows which group holds a partition. For that, it builds the catalog again from the commands in
//! group 0's journal.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::PartitionId;
use hutong_core::journal::format::{Entry, EntryHead, RunKind};
use hutong_core::metadata::{
    Applied, Catalog, Command, Layout, MoveChange, MoveTarget, PartitionPlacement, TrashChange,
};
use hutong_protocol::model::ids::{NodeId, PartitionKey};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::release::FeatureLevel;

/// The catalog, according to the entries that any node has applied.
#[derive(Debug, Default)]
pub struct Placement {
    catalog: Option<Catalog>,
    /// Written entries of group 0, by index and checksum.
    written: BTreeMap<(u64, u32), (Position, Vec<u8>)>,
    /// The checksums of committed entries that weren't applied here yet.
    committed: BTreeMap<u64, u32>,
    applied: u64,
    /// All layouts of the cluster, from the first to the current one.
    pub layouts: Vec<Layout>,
    /// The epochs of the layouts that add groups for the brokers which an operator has named.
    pub assigned_epochs: BTreeSet<u64>,
    /// The groups of each topic's partitions.
    pub groups: BTreeMap<[u8; 16], Vec<u32>>,
    /// The keys under which journals and dense files have the partitions now. `ids` also has their
    /// earlier keys, and those of their copies.
    pub keys: BTreeMap<PartitionId, PartitionKey>,
    pub ids: BTreeMap<PartitionKey, PartitionId>,
    /// The key of the partition from which each copy was made.
    pub sources: BTreeMap<PartitionKey, PartitionKey>,
    /// The keys that partitions have left.
    pub left: BTreeSet<PartitionKey>,
    /// The keys that moves have deleted: those in `left`, and those of cancelled copies.
    pub discarded: BTreeSet<PartitionKey>,
    /// The moves that have finished, and weren't checked yet.
    pub finished: Vec<Finished>,
    /// How many moves were cancelled, and how many attempts were given up.
    pub cancelled: u64,
    pub reopened: u64,
    /// The commands that have deleted, restored or purged topics, and weren't checked yet.
    pub removals: Vec<Removal>,
}

/// A command that has changed the trash, or has deleted a topic for good.
#[derive(Clone, Debug)]
pub struct Removal {
    /// `None` for a deletion that skips the trash.
    pub change: Option<TrashChange>,
    /// The topics whose partitions it has deleted for good.
    pub gone: Vec<[u8; 16]>,
}

/// Where a partition was before its move, and where it is afterwards.
#[derive(Clone, Copy, Debug)]
pub struct Finished {
    pub from: PartitionPlacement,
    pub to: PartitionPlacement,
}

impl Placement {
    /// Starts with the empty catalog of a new cluster.
    pub fn begin(&mut self, groups: u32, nodes: &[NodeId], level: FeatureLevel) {
        let catalog = Catalog::new(groups, nodes, level);
        self.layouts = vec![catalog.layout().clone()];
        self.catalog = Some(catalog);
    }

    /// The catalog, once the run has begun.
    pub fn catalog(&self) -> Option<&Catalog> {
        self.catalog.as_ref()
    }

    /// The cluster's level.
    pub fn level(&self) -> FeatureLevel {
        self.catalog.as_ref().map_or(FeatureLevel::FIRST, Catalog::level)
    }

    /// The version of the catalog.
    pub fn version(&self) -> u64 {
        self.catalog.as_ref().map_or(0, |catalog| catalog.version)
    }

    /// The base of a partition's leader epochs, or 0 if it doesn't exist.
    pub fn epoch_base(&self, partition: &PartitionId) -> i32 {
        let placed = self.catalog.as_ref().zip(self.keys.get(partition));
        placed.and_then(|(catalog, key)| catalog.placement(*key)).map_or(0, |at| at.epoch_base)
    }

    /// The group that keeps a consumer group.
    pub fn coordinator_for(&self, consumer_group: &str) -> Option<u32> {
        Some(self.catalog.as_ref()?.coordinator_of(consumer_group).0)
    }

    /// A node writes an entry of group 0.
    pub fn wrote(&mut self, head: &EntryHead, bytes: &[u8]) {
        let index = head.header.index.0;
        let position = head.header.position;
        if index > self.applied {
            self.written.entry((index, head.crc)).or_insert_with(|| (position, bytes.to_vec()));
        }
    }

    /// This entry of group 0 and all before it are committed.
    pub fn committed(&mut self, index: u64, crc: u32) {
        let mut index = index;
        let mut crc = crc;
        // Each entry has the checksum of the previous one.
        while index > self.applied && self.committed.insert(index, crc).is_none() {
            let Some((position, bytes)) = self.written.get(&(index, crc)) else { break };
            let Some(head) = EntryHead::read(bytes, *position) else { break };
            index -= 1;
            crc = head.header.previous_crc;
        }
        while let Some(crc) = self.committed.remove(&(self.applied + 1)) {
            self.applied += 1;
            if let Some((position, bytes)) = self.written.remove(&(self.applied, crc)) {
                self.apply(position, &bytes);
            }
            let later = self.written.split_off(&(self.applied + 1, 0));
            self.written = later;
        }
    }

    fn apply(&mut self, position: Position, bytes: &[u8]) {
        let Some(catalog) = &mut self.catalog else { return };
        let entry = Entry::of_buffer(bytes, position);
        let mut changed = false;
        for (_, data) in entry.runs().filter(|(run, _)| run.kind == RunKind::Command) {
            if let Ok(command) = Command::decode(entry.data(data)) {
                let finishes = match &command {
                    Command::Move(MoveChange::Finish { copy, .. }) => {
                        catalog.move_to(*copy).copied()
                    }
                    _ => None,
                };
                let from = finishes.and_then(|moving| catalog.placement(moving.from));
                let removes = matches!(command, Command::DeleteTopic { .. } | Command::Trash(_));
                let stored = catalog.stored_topics().take_while(|_| removes);
                let stored = Vec::from_iter(stored.map(|it| (it.id.0, it.partitions[0].key)));
                let applied = catalog.apply(&command);
                if removes && applied.is_ok() {
                    let gone = stored.iter().filter(|(_, key)| catalog.was_deleted(*key));
                    let change = match &command {
                        Command::Trash(change) => Some(change.clone()),
                        _ => None,
                    };
                    self.removals.push(Removal { change, gone: gone.map(|(id, _)| *id).collect() });
                }
                if let Ok(
                    Applied::TopicTrashed { copies, .. } | Applied::TopicRestored { copies, .. },
                ) = &applied
                {
                    self.discarded.extend(copies);
                }
                changed |= applied.is_ok();
                if let Ok(Applied::MoveChanged { deleted, .. }) = applied {
                    self.discarded.extend(deleted);
                    match from.zip(finishes.and_then(|moving| catalog.placement(moving.copy))) {
                        Some((from, to)) => {
                            self.left.insert(from.key);
                            self.finished.push(Finished { from, to });
                        }
                        None => self.cancelled += u64::from(deleted.is_some()),
                    }
                    let reopens = matches!(command, Command::Move(MoveChange::Reopen { .. }));
                    self.reopened += u64::from(reopens);
                }
                if self.layouts.last().is_none_or(|last| last.epoch != catalog.layout().epoch) {
                    self.layouts.push(catalog.layout().clone());
                    if matches!(
                        command,
                        Command::Move(MoveChange::Begin { target: MoveTarget::Brokers(_), .. })
                    ) {
                        self.assigned_epochs.insert(catalog.layout().epoch);
                    }
                }
            }
        }
        if changed {
            for topic in catalog.stored_topics() {
                let groups = topic.partitions.iter().map(|placement| placement.group.0);
                self.groups.insert(topic.id.0, groups.collect());
                for (number, placement) in (0..).zip(topic.partitions.iter()) {
                    self.keys.insert((topic.id.0, number), placement.key);
                    self.ids.insert(placement.key, (topic.id.0, number));
                }
            }
            for moving in catalog.moves() {
                self.sources.insert(moving.copy, moving.from);
                self.ids.insert(moving.copy, self.ids[&moving.from]);
            }
        }
    }
}
