//! A stopped node as it would find itself at its next start: the catalog, and each group's vote,
//! checkpoint and partitions.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use hutong_core::journal::recovery::Recovered;
use hutong_core::journal::source::GroupFiles;
use hutong_core::metadata::Catalog;
use hutong_core::packs;
use hutong_core::partition::Partition;
use hutong_core::replica::vote::{Vote, VoteFile};
use hutong_core::shard::log::checkpoint;
use hutong_core::shard::log::entry::{AppendedEntry, ControlItem};
use hutong_core::shard::log::partitions::Partitions;
use hutong_core::shard::log::states::StateKind;
use hutong_core::shard::start::loss::{Loss, loss_of};
use hutong_core::shard::start::open::replay_group;
use hutong_node::data_dir::{DataDir, group_dir};
use hutong_node::disk::segment_source::DirSource;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Chain;

/// A data directory that no process uses. None can, as long as this value lives.
pub struct Stopped {
    pub dir: DataDir,
}

/// One group, as far as its files can be read.
pub struct GroupState {
    pub files: GroupFiles,
    /// The group's vote, or what is wrong with its file.
    pub vote: Result<Vote, String>,
    /// `None` if there is no checkpoint yet.
    pub checkpoint: Option<Result<CheckpointFacts, String>>,
    pub partitions: Partitions,
    pub packs: packs::Store,
    /// Where the journal ends, or why the node wouldn't start with it.
    pub recovered: Result<Recovered, String>,
    /// The part of its files that the node once had.
    pub loss: Option<Loss>,
    entries: VecDeque<AppendedEntry>,
    catalog: Option<Catalog>,
}

/// What a group's checkpoint says about itself.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointFacts {
    pub applied: Chain,
    pub age: Option<Duration>,
}

impl Stopped {
    /// Opens the directory.
    ///
    /// # Errors
    /// A message. A running node that uses the directory is an error, too.
    pub fn open(path: &Path) -> anyhow::Result<Stopped> {
        Ok(Stopped { dir: DataDir::open_stopped(path)? })
    }

    pub fn node(&self) -> NodeId {
        NodeId(self.dir.facts().node_id)
    }

    pub fn source(&self) -> DirSource {
        DirSource::new(self.dir.path())
    }

    /// The state of all groups and the catalog at the end of their journals. The journals of the
    /// groups in `senseless` aren't applied: their checksums are right, but not what they hold.
    pub fn state(&self, senseless: &[RaftGroupId]) -> anyhow::Result<(Vec<GroupState>, Catalog)> {
        let here = self.dir.groups_here()?.into_iter();
        let groups = here.map(|group| self.group(group, senseless.contains(&group)));
        let mut groups = groups.collect::<anyhow::Result<Vec<_>>>()?;
        let facts = self.dir.facts();
        let mut catalog = Catalog::new(facts.groups, &facts.formed(), facts.formed_level());
        if let Some(group) = groups.get_mut(CATALOG_GROUP.0 as usize) {
            catalog = group.catalog.take().unwrap_or(catalog);
            apply_commands(&mut catalog, &group.entries);
        }
        // Without the catalog's journal, all topics would seem to be deleted.
        let is_known =
            groups.first().is_some_and(|group| group.recovered.is_ok() && group.loss.is_none());
        for group in &mut groups {
            group.apply_rest(is_known.then_some(&catalog));
        }
        Ok((groups, catalog))
    }

    fn group(&self, group: RaftGroupId, is_senseless: bool) -> anyhow::Result<GroupState> {
        let files = self.dir.group_files(group)?;
        let segment_bytes = self.dir.facts().segment_bytes;
        let replayed = match is_senseless {
            true => Err(format!("group {group}: its journal can't be applied")),
            false => replay_group(self.node(), segment_bytes, &files, &mut self.source()),
        };
        let loss = replayed.as_ref().ok().and_then(|found| loss_of(&files, found));
        let (recovered, (catalog, partitions, packs, entries)) = match replayed {
            Ok(found) => (
                Ok(found.recovered),
                (found.catalog, found.partitions, found.stores.packs, found.entries),
            ),
            Err(problem) => (Err(problem), Default::default()),
        };
        let vote = VoteFile::decode(&files.vote).map(|file| file.vote);
        let checkpoint = self.checkpoint(&files);
        Ok(GroupState {
            files,
            vote,
            checkpoint,
            packs,
            partitions,
            recovered,
            loss,
            entries,
            catalog,
        })
    }

    fn checkpoint(&self, files: &GroupFiles) -> Option<Result<CheckpointFacts, String>> {
        let path = group_dir(self.dir.path(), files.group).join("checkpoint");
        let written = std::fs::metadata(path).and_then(|metadata| metadata.modified()).ok();
        let age = written.and_then(|written| written.elapsed().ok());
        let decoded = checkpoint::decode(files.checkpoint.as_ref()?);
        Some(decoded.map(|checkpoint| CheckpointFacts { applied: checkpoint.applied, age }))
    }
}

impl GroupState {
    /// Applies the entries after the checkpoint: moves the starts of partitions' logs, and drops
    /// deleted partitions.
    fn apply_rest(&mut self, catalog: Option<&Catalog>) {
        for entry in std::mem::take(&mut self.entries) {
            for item in entry.control {
                if let ControlItem::State(it) = &item
                    && it.kind == StateKind::Packs
                {
                    packs::Record::decode_all(&it.batch.records)
                        .flatten()
                        .for_each(|it| _ = self.packs.apply(&it));
                } else if let ControlItem::LogStart { partition, offset, .. } = item
                    && let Some(partition) = self.partitions.by_key_mut(partition)
                {
                    partition.commit(partition.log_end());
                    partition.trim(offset);
                }
            }
        }
        let Some(catalog) = catalog else { return };
        let keys = self.partitions.iter().map(|partition| partition.key);
        let gone: Vec<PartitionKey> =
            keys.filter(|key| catalog.partition(*key).is_none()).collect();
        for key in gone {
            self.partitions.remove(key);
        }
    }

    /// The group's partitions in the order of their keys.
    pub fn sorted_partitions(&self) -> Vec<&Partition> {
        let mut partitions: Vec<_> = self.partitions.iter().collect();
        partitions.sort_by_key(|partition| partition.key);
        partitions
    }
}

fn apply_commands(catalog: &mut Catalog, entries: &VecDeque<AppendedEntry>) {
    for item in entries.iter().flat_map(|entry| &entry.control) {
        if let ControlItem::Command { command, .. } = item {
            // A command that is refused here was also refused when it was first applied.
            let _ = catalog.apply(command);
        }
    }
}
