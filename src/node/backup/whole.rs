//! Checks that the dense files of a copy fit the checkpoint with which it starts.

use std::ops::Range;
use std::path::Path;

use super::dense_copy::DenseCopy;
use crate::disk::segment_source::DirSource;
use hutong_core::dense::Manifest;
use hutong_core::journal::source::GroupFiles;
use hutong_core::shard::log::checkpoint::{self, Checkpoint};
use hutong_core::shard::start::last_node::Alone;
use hutong_protocol::model::ids::{CATALOG_GROUP, PartitionKey};
use hutong_protocol::model::position::Offset;

/// Checks that each group of the copy in `dir` has all of its settled records.
pub(super) fn check_all<'a>(
    dir: &Path,
    copies: impl Iterator<Item = (&'a DenseCopy, &'a GroupFiles)>,
    alone: &Alone,
) -> Result<(), String> {
    let begins = |group| {
        let found = alone.groups.iter().find(|it| it.group == group);
        found.map(|it| checkpoint::decode(&it.checkpoint)).transpose()
    };
    let first = begins(CATALOG_GROUP)?.ok_or("it has no catalog")?;
    for (dense, files) in copies {
        let Some(checkpoint) = begins(files.group)? else { continue };
        check_group(dir, dense, files, &checkpoint, &first)?;
    }
    Ok(())
}

/// The same for one group. `first` is the checkpoint of group 0.
pub(super) fn check_group(
    dir: &Path,
    dense: &DenseCopy,
    files: &GroupFiles,
    checkpoint: &Checkpoint,
    first: &Checkpoint,
) -> Result<(), String> {
    let catalog = first.catalog.as_ref().ok_or("it has no catalog")?;
    let mut manifest = Manifest::open(files, &mut DirSource::new(dir));
    dense.mark_rotten(&mut manifest);
    for partition in checkpoint.partitions.iter() {
        let Some((topic, number)) = catalog.partition(partition.key) else { continue };
        let name = format!("{}-{number}", topic.name);
        let settled = partition.log_start()..partition.journal_from();
        check(&manifest, partition.key, &name, settled, partition.log_end())
            .map_err(|why| format!("group {}: {why}", files.group))?;
    }
    Ok(())
}

/// Checks that intact blocks have the `settled` offsets of a partition, and none that came after
/// the `end` of its journal.
///
/// # Errors
/// What is wrong and what to do, as the end of a sentence.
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
            "{name} is settled up to offset {}, and its journal ends at {end}: try again \
             when 'hutong cluster status' finds nothing wrong, or copy another node",
            last.next
        ));
    }
    if let Some(block) = blocks.iter().find(|block| manifest.flaw(block).is_some()) {
        return Err(format!(
            "offsets {} to {} of {name} are damaged in dense file {}: {CURE}",
            block.first.max(settled.start),
            block.next.0 - 1,
            block.file
        ));
    }
    match manifest.missing(key, settled).first() {
        None => Ok(()),
        Some(missing) => Err(format!(
            "offsets {} to {} of {name} are in no dense file that can be read: {CURE}",
            missing.start,
            missing.end.0 - 1
        )),
    }
}

const CURE: &str = "copy another node. If there is none, restore the file from an earlier copy, \
                    or delete the partition's records up to there";
