//! Finds damaged blocks, and gets the settled records that this member lacks from the others.
//!
//! - `damage`: notes a damaged block or file, whoever has found it
//! - `scrub`: searches the dense files for damage
//! - `pull`: fetches missing records from another member
//! - `visit`: the questions to one member, and the records that it has given
//! - `wrecks`: saves the intact batches of damaged blocks
//! - `refetch`: frees space for a snapshot that doesn't fit on the disk
//! - `give`: answers the questions of a member that lacks records
//! - `pending_deletions`: lets a snapshot end without records that the leader has deleted

pub(super) mod damage;
mod give;
mod pending_deletions;
mod pull;
mod refetch;
mod scrub;
mod visit;
mod wrecks;

use crate::shard::settle::context::Context;
use crate::shard::settle::lanes::Proposal;
use hutong_protocol::model::failure::IoFailure;

/// Proposes the jobs that check and repair one group's dense files.
#[derive(Debug, Default)]
pub(super) struct Repairer {
    pub scrub: scrub::Scrub,
    pub pull: pull::Pull,
    pub giver: give::Giver,
    refetch: refetch::Refetch,
}

impl Repairer {
    /// Asks another member for the records of a file, if it may have compacted them further.
    pub fn refetch(&mut self, context: &mut Context<'_>) -> Option<Proposal> {
        let (file, wanted) = self.refetch.next_file(context)?;
        self.pull.visit(context, wanted, Some(file))
    }

    /// The records that another member has given are on disk, or have met this failure.
    pub fn on_stored(&mut self, context: &mut Context<'_>, failure: Option<&IoFailure>) {
        if self.pull.on_stored(context, failure) == pull::Purpose::Refetch && failure.is_none() {
            self.refetch.on_stored();
        }
    }
}
