//! Finds damaged blocks, and gets the settled records that this member lacks from the others.
//!
//! - `damage`: marks a damaged block or file in the manifest, for any reader that finds one
//! - `scrub`: searches the dense files for damage
//! - `pull`: fetches missing records from another member
//! - `session`: the requests of a repair to one member, and the records that it has sent
//! - `damaged_blocks`: salvages the intact batches of damaged blocks
//! - `refetch`: frees space for a snapshot that doesn't fit on the disk
//! - `give`: answers the questions of a member that lacks records
//! - `pending_deletions`: lets a snapshot finish without records that the leader has deleted

pub(super) mod damage;
mod damaged_blocks;
mod give;
mod pending_deletions;
mod pull;
mod refetch;
mod scrub;
mod session;

use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::job_slots::Proposal;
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
    /// Asks another member for the records of one of this node's files, in case that member has
    /// compacted them further.
    pub fn refetch(&mut self, context: &mut Context<'_>) -> Option<Proposal> {
        let (file, wanted) = self.refetch.next_file(context)?;
        self.pull.begin_session(context, wanted, Some(file))
    }

    /// Handles the result of the job that writes another member's records to disk.
    pub fn on_stored(&mut self, context: &mut Context<'_>, failure: Option<&IoFailure>) {
        if self.pull.on_stored(context, failure) == pull::PullPurpose::Refetch && failure.is_none()
        {
            self.refetch.on_stored();
        }
    }
}
