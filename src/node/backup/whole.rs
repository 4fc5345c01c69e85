//! Checks that the dense files of a copy fit the checkpoint with which it starts.

use std::ops::Range;

use hutong_core::dense::Manifest;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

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
