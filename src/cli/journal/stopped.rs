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

/// A data directory that no node uses. No node can start on it as long as this value lives.
pub struct Stopped {
    pub dir: DataDir,
}

/// The state of one Raft group on a stopped node, as far as its files can be read.
pub struct GroupState {
    pub files: GroupFiles,
    /// The group's vote, or what is wrong with its file.
    pub vote: Result<Vote, String>,
    /// The facts of the group's checkpoint, or why it can't be read. `None` if there is no
    /// checkpoint yet.
    pub checkpoint: Option<Result<CheckpointFacts, String>>,
    pub partitions: Partitions,
    pub packs: packs::PackStore,
    /// Where the journal ends, or why the node wouldn't start with it.
    pub recovered: Result<Recovered, String>,
    /// The journal data that the node once had and has lost, if any.
    pub loss: Option<Loss>,
    entries: VecDeque<AppendedEntry>,
    catalog: Option<Catalog>,
}

/// The state that replaying a group's journal yields. It is empty if the journal can't be read.
#[derive(Default)]
struct JournalContents {
    catalog: Option<Catalog>,
    partitions: Partitions,
    packs: packs::PackStore,
    entries: VecDeque<AppendedEntry>,
}

/// The last entry that a group's checkpoint covers, and the checkpoint's age.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointFacts {
    pub applied: Chain,
    pub age: Option<Duration>,
}

impl Stopped {
    /// Opens and locks a data directory.
    ///
    /// # Errors
    /// Fails if the directory can't be read, or if a running node uses it.
    pub fn open(path: &Path) -> anyhow::Result<Stopped> {
        Ok(Stopped { dir: DataDir::open_stopped(path)? })
    }

    pub fn node(&self) -> NodeId {
        NodeId(self.dir.facts().node_id)
    }

    pub fn source(&self) -> DirSource {
        DirSource::new(self.dir.path())
    }

    /// The state of all groups, and the catalog, at the end of their journals. The journals of the
    /// groups in `senseless` aren't applied, because their contents are invalid although their
    /// checksums are right.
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
            true => Err(format!("Raft group {group}: its journal can't be applied")),
            false => replay_group(self.node(), segment_bytes, &files, &mut self.source()),
        };
        let loss = replayed.as_ref().ok().and_then(|found| loss_of(&files, found));
        let (recovered, contents) = match replayed {
            Ok(found) => {
                let contents = JournalContents {
                    catalog: found.catalog,
                    partitions: found.partitions,
                    packs: found.stores.packs,
                    entries: found.entries,
                };
                (Ok(found.recovered), contents)
            }
            Err(problem) => (Err(problem), JournalContents::default()),
        };
        let JournalContents { catalog, partitions, packs, entries } = contents;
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
                if let ControlItem::State(state) = &item
                    && state.kind == StateKind::Packs
                {
                    for record in packs::PackRecord::decode_all(&state.batch.records).flatten() {
                        let _ = self.packs.apply(&record);
                    }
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
        let gone: Vec<PartitionKey> = keys
            .filter(|key| {
                catalog.stored_partition(*key).is_none() && catalog.move_to(*key).is_none()
            })
            .collect();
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
