//! Prepares the folders of all groups for a start, so that a lost one doesn't pass for a new one.

use std::fs;

use anyhow::{Context, Result, bail};

use super::files::{NEW_COPY, group_dir, names_in};
use super::vote_copies::{self, VoteCopies, own_vote};
use super::{DataDir, prepare_group};
use hutong_core::replica::vote::{VOTE_FILE_BYTES, VoteFile};
use hutong_core::shard::start::loss::CURE_ALONE;
use hutong_protocol::model::ids::RaftGroupId;

/// The choices for a group whose folder doesn't exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    Make,
    Leave,
}

impl DataDir {
    /// Checks that a node without others has the folders of all groups that it had. It changes
    /// nothing, so that a missing folder can be put back.
    pub(super) fn check_folders(&self) -> Result<()> {
        if !self.facts.is_alone(self.known.as_deref()) {
            return Ok(());
        }
        let (groups, copies) = (self.groups_here()?, VoteCopies::read(&self.path)?);
        let unnoted = self.unnoted_losses(&groups, &copies);
        for group in copies.groups().chain(unnoted) {
            let dir = group_dir(&self.path, group);
            if !dir.exists() {
                bail!(
                    "{} is missing, and no other node has its records. {CURE_ALONE}",
                    dir.display()
                );
            }
        }
        Ok(())
    }

    /// Prepares the folder of each group. The copies of the votes go on telling which were lost.
    ///
    /// # Errors
    /// If a system call fails.
    pub(crate) fn prepare_groups(&self, missing: Missing) -> Result<()> {
        let (groups, copies) = (self.groups_here()?, VoteCopies::read(&self.path)?);
        let failed = || format!("can't write {}", self.path.join(vote_copies::NAME).display());
        if let Err(error) = copies.heal(&self.path) {
            tracing::warn!("{}: {error}", failed());
        }
        let unnoted = self.unnoted_losses(&groups, &copies).into_iter();
        let lost: Vec<_> = unnoted.map(|group| (group, VoteFile::first())).collect();
        if !lost.is_empty() {
            vote_copies::write(&self.path, &lost).with_context(failed)?;
        }
        let is_wanted =
            |it: &&RaftGroupId| missing == Missing::Make || group_dir(&self.path, **it).exists();
        groups.iter().filter(is_wanted).try_for_each(|group| prepare_group(&self.path, *group))?;
        let is_ahead = |group: &RaftGroupId| {
            let (own, copy) = (own_vote(&self.path, *group), copies.of(*group));
            own.is_some_and(|own| copy.unwrap_or_default().is_older_than(&own))
        };
        // A node must start on a full disk, too.
        if let Err(error) = vote_copies::renew(&self.path, groups.into_iter().filter(is_ahead)) {
            tracing::warn!("{}: {error}", failed());
        }
        Ok(())
    }

    /// The groups that have lost their vote files and have no copies, as in a directory that an
    /// earlier release has used. A vote file comes before all other files of its group, and the
    /// first start makes all of them before any group votes.
    fn unnoted_losses(&self, groups: &[RaftGroupId], copies: &VoteCopies) -> Vec<RaftGroupId> {
        let has_voted = groups.iter().any(|group| own_vote(&self.path, *group).is_some());
        // A backup has no folders for groups that were given up.
        let has_started = has_voted && !self.path.join(NEW_COPY).exists();
        let is_lost = |group: &RaftGroupId| {
            let dir = group_dir(&self.path, *group);
            let vote = fs::metadata(dir.join("vote"));
            let lacks_vote = !vote.is_ok_and(|vote| vote.len() >= VOTE_FILE_BYTES as u64);
            let has_files = || {
                let names = names_in(&dir).unwrap_or_default();
                names.iter().any(|name| !name.ends_with(".tmp"))
            };
            let is_first = || self.facts.first_groups().any(|first| first == *group);
            copies.of(*group).is_none()
                && lacks_vote
                && ((has_started && is_first()) || has_files())
        };
        groups.iter().copied().filter(is_lost).collect()
    }
}
