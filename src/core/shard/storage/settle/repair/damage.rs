//! Notes damaged blocks and files in the manifest. `pull` then replaces a block, and `merging`
//! rewrites a file.

use crate::dense::Block;
use crate::dense::manifest::Flaw;
use crate::shard::boundary::output::LogLevel;
use crate::shard::storage::settle::context::Context;
use hutong_protocol::model::ids::{DenseId, PartitionKey};

/// Marks a block as damaged, because it couldn't be read or its checksum was wrong.
pub(crate) fn on_rotten(context: &mut Context<'_>, key: PartitionKey, block: &Block) {
    let settled = &mut context.group.log.settled;
    if !settled.manifest.set_flaw(key, block, Flaw::Rotten) {
        return;
    }
    settled.may_lack = true;
    settled.metrics.damaged += 1;
    settled.plan_now();
    // The log gets one line for a file, however many of its blocks are damaged.
    if settled.manifest.files()[&block.file].flaws.len() == 1 {
        let file = block.file;
        let at = block.first_byte();
        let first = block.first;
        let last = block.next.0 - 1;
        let partition = context.describe(key);
        let line = format!(
            "damaged block in dense file {file} at byte {at}, with offsets {first} to {last} of \
             {partition}"
        );
        context.log(LogLevel::Error, &line);
    }
}

/// Marks a file for a rewrite, because some of its bytes can't be read. The rewrite finds its
/// damaged blocks, and also gets rid of a bad sector between them. Returns whether the damage is
/// new.
pub(crate) fn on_unreadable(context: &mut Context<'_>, file: DenseId) -> bool {
    let settled = &mut context.group.log.settled;
    let file = settled.manifest.file_mut(file);
    let is_new = file.is_some_and(|file| !std::mem::replace(&mut file.is_frail, true));
    settled.metrics.damaged += u64::from(is_new);
    settled.plan_now();
    is_new
}
