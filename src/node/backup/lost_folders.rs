//! Notices that a node has lost the folder of a Raft group, or has an older one.
//!
//! A node without others then refuses to start (`shard/start/loss`). Its backup would start,
//! because a backup gets new votes, and nothing would show that records are missing. In a cluster,
//! the leaders say how long each journal must be, so only a missing folder is left to notice.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};

use super::journal_copy::Tail;
use crate::data_dir::folders::DirectorySurvey;
use crate::data_dir::{DirFacts, group_dir};
use hutong_core::replica::vote::VoteFile;
use hutong_core::shard::restore::last_node::Alone;
use hutong_core::shard::start::loss::{CURE_ALONE, Loss, vote_in};
use hutong_protocol::model::ids::RaftGroupId;

/// A Raft group whose vote file is missing, damaged, or older than its copy.
pub(super) struct LostVote {
    pub group: RaftGroupId,
    folder: PathBuf,
    known: VoteFile,
}

impl LostVote {
    /// Finds these groups in a data directory. The node may run: the copies of the votes are read
    /// first, and it writes them last.
    pub fn all_in(data_dir: &Path, facts: &DirFacts) -> Result<Vec<LostVote>> {
        let DirectorySurvey { groups, copies, unnoted_losses: unnoted } =
            DirectorySurvey::of(data_dir, facts)?;
        let lost = groups.into_iter().filter_map(|group| {
            let folder = group_dir(data_dir, group);
            let copy = copies.of(group).or_else(|| unnoted.contains(&group).then(VoteFile::first));
            let file = fs::read(folder.join("vote")).unwrap_or_default();
            Some(LostVote { group, folder, known: vote_in(&file, copy).err()? })
        });
        Ok(lost.collect())
    }

    /// Checks that a node of a cluster has the group's folder. Without the folder, the group would
    /// seem to lie on other nodes.
    pub fn check_member(&self) -> Result<()> {
        ensure!(
            self.folder.exists(),
            "{} is missing: copy another node, or restart this one, so that the other replicas \
             fill the folder again",
            self.folder.display()
        );
        Ok(())
    }

    /// Checks that the group of a node without others has lost nothing but its vote. `copied` is
    /// the last entry of its journal in the backup.
    pub fn check_alone(&self, copied: Option<Tail>, segment_bytes: u64) -> Result<()> {
        let is_whole = copied.is_some_and(|tail| {
            tail.reaches(self.known.flushed, segment_bytes) && tail.term >= self.known.vote.term.0
        });
        if !is_whole {
            bail!("{} can't be copied: {}. {CURE_ALONE}", self.folder.display(), Loss::Folder);
        }
        Ok(())
    }
}

/// Checks that the backup of a node without others has a journal for each partition of its catalog.
pub(super) fn check_none_emptied(data_dir: &Path, copied: &Alone) -> Result<()> {
    ensure!(
        copied.emptied.is_empty(),
        "{} can't be copied: it had no folder for partitions of these topics: {}. If the node has \
         added a Raft group during the copy, try again. Otherwise, put the group's folder back",
        data_dir.display(),
        copied.emptied_in_words()
    );
    Ok(())
}
