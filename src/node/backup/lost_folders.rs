//! Notices that a node without others has lost the folder of a Raft group, or has an older one.
//!
//! Such a node refuses to start (`shard/start/loss`). Its backup would start, because a backup gets
//! new votes, and nothing would show that records are missing. In a cluster, the leaders say how
//! long each journal must be.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use super::journal_copy::Tail;
use crate::data_dir::vote_copies::{VoteCopies, own_vote};
use crate::data_dir::{GONE, group_dir};
use hutong_core::journal::format::SEGMENT_HEADER_BYTES;
use hutong_core::replica::vote::VoteFile;
use hutong_core::shard::start::loss::{CURE_ALONE, Loss};
use hutong_protocol::model::ids::RaftGroupId;

/// A Raft group whose vote file is missing, or older than its copy outside the group's folder.
pub(super) struct LostVote {
    pub group: RaftGroupId,
    folder: PathBuf,
    known: VoteFile,
}

impl LostVote {
    /// Finds these groups in a data directory. The node may run: the copies of the votes are read
    /// first, and it writes them last.
    pub fn all_in(data_dir: &Path) -> Result<Vec<LostVote>> {
        let copies = VoteCopies::read(data_dir)?;
        let lost = copies.groups().filter_map(|group| {
            let (folder, known) = (group_dir(data_dir, group), copies.of(group)?);
            let is_lost = own_vote(data_dir, group).is_none_or(|own| own.is_older_than(&known));
            (is_lost && !folder.join(GONE).exists()).then_some(LostVote { group, folder, known })
        });
        Ok(lost.collect())
    }

    /// Checks that the group has lost nothing but its vote. `copied` is the last entry of its
    /// journal in the backup.
    pub fn check(&self, copied: Option<Tail>, segment_bytes: u64) -> Result<()> {
        let is_whole = copied.is_some_and(|Tail { end, term, .. }| {
            let header = if end.is_multiple_of(segment_bytes) { SEGMENT_HEADER_BYTES } else { 0 };
            end + header >= self.known.flushed.0 && term >= self.known.vote.term.0
        });
        if !is_whole {
            bail!("{} can't be copied: {}. {CURE_ALONE}", self.folder.display(), Loss::Folder);
        }
        Ok(())
    }
}
