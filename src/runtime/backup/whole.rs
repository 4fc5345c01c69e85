//! Checks that the dense files of a copy fit the checkpoint with which it starts.

use crate::dense::Shelf;
use crate::metadata::Catalog;
use crate::partition::Partition;

/// Checks that intact blocks have all of a partition that its journal lacks, and nothing that came
/// after the journal's end.
///
/// # Errors
/// What is wrong and what to do, as the end of a sentence.
pub fn check(shelf: &Shelf, partition: &Partition, catalog: &Catalog) -> Result<(), String> {
    let (key, start, end) = (partition.key, partition.log_start(), partition.log_end());
    let Some((topic, number)) = catalog.partition(key) else { return Ok(()) };
    let (topic, blocks) = (&topic.name, shelf.blocks_from(key, start));
    if let Some(last) = blocks.last().filter(|last| last.next > end) {
        return Err(format!(
            "{topic}-{number} is settled up to offset {}, and its journal ends at {end}: try again \
             when 'hutong cluster status' finds nothing wrong, or copy another node",
            last.next
        ));
    }
    if let Some(block) = blocks.iter().find(|block| shelf.flaw(block).is_some()) {
        return Err(format!(
            "offsets {} to {} of {topic}-{number} are damaged in dense file {}: {CURE}",
            block.first.max(start),
            block.next.0 - 1,
            block.file
        ));
    }
    match shelf.missing(key, start..partition.journal_from()).first() {
        None => Ok(()),
        Some(missing) => Err(format!(
            "offsets {} to {} of {topic}-{number} are in no dense file that can be read: {CURE}",
            missing.start,
            missing.end.0 - 1
        )),
    }
}

const CURE: &str = "copy another node. If there is none, restore the file from an earlier copy, \
                    or delete the partition's records up to there";
