//! Checks that a backup's files have all records that its checkpoints expect in them.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use super::dense_copy::DenseCopy;
use super::target::Target;
use crate::data_dir::catalog::{self, checkpoint_of};
use crate::disk::segment_source::DirSource;
use hutong_core::dense::manifest::Flaw;
use hutong_core::dense::{Block, Manifest};
use hutong_core::journal::source::GroupFiles;
use hutong_core::shard::log::checkpoint::Checkpoint;
use hutong_core::shard::restore::last_node::{Alone, LastNode};
use hutong_protocol::model::ids::{CATALOG_GROUP, PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::Offset;

/// Checks that each group of the copy in `dir` has all of its records.
pub(super) fn check_all<'a>(
    dir: &Path,
    copies: impl Iterator<Item = (&'a DenseCopy, &'a GroupFiles)>,
    alone: &Alone,
    segment_bytes: u64,
) -> Result<(), String> {
    let first = checkpoint_of(alone, CATALOG_GROUP)?.ok_or("it has no catalog")?;
    for (dense, files) in copies {
        let group = files.group;
        let Some(checkpoint) = checkpoint_of(alone, group)? else { continue };
        let wanted = checkpoint.partitions.first_wanted().map(|at| SegmentId(at.0 / segment_bytes));
        if let Some(lost) = wanted.filter(|segment| !files.segments.contains(segment)) {
            return Err(format!("Raft group {group}: segment {lost} is missing: {CURE}"));
        }
        check_group(dir, &dense.rotten(), files, &checkpoint, &first)
            .map_err(|why| format!("{why}: {CURE}"))?;
    }
    Ok(())
}

/// Replays the entries of group 0 that were copied so far. The resulting checkpoint has the catalog
/// of topics.
pub(super) fn catalog_so_far(target: &Target, node: LastNode<'_>) -> anyhow::Result<Checkpoint> {
    catalog::replay(target.path(), target.files(CATALOG_GROUP)?, node)
}

/// Whether a backup must have this Raft group. A group that was added after the cluster was formed
/// only stores partitions, so it isn't needed once their topics are deleted. `first` is the
/// checkpoint of group 0.
pub(super) fn is_needed(group: RaftGroupId, first: &Checkpoint) -> bool {
    first.catalog.as_ref().is_none_or(|catalog| {
        group.0 < catalog.layout().formed_groups || catalog.topics_in(group).next().is_some()
    })
}

/// Fails if a backup only needs these Raft groups without a leader for topics in the trash, and
/// names the purge that lets it go on. That is no advice while other groups hold it up, too.
pub(super) fn check_trash_in(unled: &[RaftGroupId], first: &Checkpoint) -> anyhow::Result<()> {
    let Some(catalog) = &first.catalog else { return Ok(()) };
    let Some(group) = unled.iter().find(|group| is_needed(**group, first)) else { return Ok(()) };
    let topics = || unled.iter().flat_map(|group| catalog.topics_in(*group));
    if unled.iter().any(|group| group.0 < catalog.layout().formed_groups)
        || topics().any(|topic| catalog.trash().get(&topic.id).is_none())
    {
        return Ok(());
    }
    let names = BTreeSet::from_iter(topics().map(|topic| &*topic.name));
    let names = Vec::from_iter(names.into_iter().take(NAMED_TOPICS_MAX)).join(" ");
    anyhow::bail!(
        "Raft group {group} has no leader, and only has topics that are in the trash: start its \
         nodes, or delete those for good with 'hutong topic purge {names}'"
    )
}

/// Checks that a group's dense files have all records that are neither in its journal nor in tiered
/// storage. `rotten` lists their damaged blocks, and `first` is the checkpoint of group 0.
pub(super) fn check_group(
    dir: &Path,
    rotten: &[(PartitionKey, Block)],
    files: &GroupFiles,
    checkpoint: &Checkpoint,
    first: &Checkpoint,
) -> Result<(), String> {
    let catalog = first.catalog.as_ref().ok_or("it has no catalog")?;
    let mut manifest = Manifest::open(files, &mut DirSource::new(dir));
    for (key, block) in rotten {
        manifest.set_flaw(*key, block, Flaw::Rotten);
    }
    for partition in checkpoint.partitions.iter() {
        let Some((topic, number)) = catalog.stored_partition(partition.key) else { continue };
        let name = format!("{}-{number}", topic.name);
        let settled = partition.log_start().max(checkpoint.stores.packs.end(partition.key))
            ..partition.journal_from();
        check(&manifest, partition.key, &name, settled, partition.log_end())
            .map_err(|why| format!("Raft group {}: {why}", files.group))?;
    }
    Ok(())
}

/// Checks that intact blocks cover the `settled` offsets of a partition, which have left its
/// journal. No block may reach past `end`, the partition's log end in the journal.
///
/// # Errors
/// If offsets are missing, damaged, or past the end. The message names them.
pub fn check(
    manifest: &Manifest,
    key: PartitionKey,
    name: &str,
    settled: Range<Offset>,
    end: Offset,
) -> Result<(), String> {
    let blocks = manifest.blocks_from(key, settled.start);
    if let Some(last) = blocks.last().filter(|last| last.next > end) {
        return Err(format!(
            "{name} is settled up to offset {}, and its journal ends at {end}",
            last.next
        ));
    }
    if let Some(block) = blocks.iter().find(|block| manifest.flaw(block).is_some()) {
        return Err(format!(
            "offsets {} to {} of {name} are damaged in dense file {}",
            block.first.max(settled.start),
            block.next.0 - 1,
            block.file
        ));
    }
    match manifest.missing(key, settled).first() {
        None => Ok(()),
        Some(missing) => Err(format!(
            "offsets {} to {} of {name} are in no dense file that can be read",
            missing.start,
            missing.end.0 - 1
        )),
    }
}

/// How many topics an error names.
const NAMED_TOPICS_MAX: usize = 10;

const CURE: &str = "try again when 'hutong cluster status' finds nothing wrong, or copy another \
                    node. If there is none, restore the file from an earlier copy, or delete the \
                    partition's records up to there";
