//! Prepares the folders of all Raft groups for a start, so that a lost folder isn't mistaken for
//! that of a new group.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

use super::files::{GONE, NEW_COPY, group_dir, names_in};
use super::vote_copies::{self, VoteCopies, own_vote};
use super::{DataDir, DirFacts, catalog, files_without_vote, known_nodes, prepare_group};
use hutong_core::replica::vote::{VOTE_FILE_BYTES, VoteFile};
use hutong_core::shard::start::loss::CURE_ALONE;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};

/// Whether to create the folder of a Raft group if it doesn't exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    Make,
    Leave,
}

impl DataDir {
    /// Checks that the node of a single-node cluster still has the folders of all its Raft groups.
    /// The check changes nothing, so that a missing folder can be put back.
    pub(super) fn check_folders(&self, survey: &DirectorySurvey) -> Result<()> {
        if !self.facts.is_alone(self.known.as_deref()) {
            return Ok(());
        }
        for group in survey.copies.groups().chain(survey.unnoted_losses.iter().copied()) {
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

    /// Prepares the folder of each Raft group. Afterwards, the file `votes` still shows which
    /// groups have lost their files.
    ///
    /// # Errors
    /// If a system call fails.
    pub(crate) fn prepare_groups(&self, survey: &DirectorySurvey, missing: Missing) -> Result<()> {
        let DirectorySurvey { groups, copies, unnoted_losses } = survey;
        let failed = || format!("can't write {}", self.path.join(vote_copies::NAME).display());
        if let Err(error) = copies.heal(&self.path) {
            tracing::warn!("{}: {error}", failed());
        }
        let lost = Vec::from_iter(unnoted_losses.iter().map(|group| (*group, VoteFile::first())));
        if !lost.is_empty() {
            vote_copies::write(&self.path, &lost).with_context(failed)?;
        }
        for group in groups {
            if missing == Missing::Make || group_dir(&self.path, *group).exists() {
                prepare_group(&self.path, *group)?;
            }
        }
        Ok(())
    }
}

/// The Raft groups of a data directory, and the evidence of their losses.
pub(crate) struct DirectorySurvey {
    /// The groups of which the directory has a replica or has lost one, in ascending order.
    pub groups: Vec<RaftGroupId>,
    pub copies: VoteCopies,
    /// The groups that have lost their vote file, and have no copy of it.
    pub unnoted_losses: Vec<RaftGroupId>,
}

impl DirectorySurvey {
    /// Reads a data directory, and changes nothing.
    pub fn of(path: &Path, facts: &DirFacts) -> Result<DirectorySurvey> {
        let copies = VoteCopies::read(path)?;
        let in_use = groups_by_catalog(path, facts, &copies);
        let mut groups = BTreeSet::from_iter(facts.first_groups().chain(copies.groups()));
        groups.extend(&in_use);
        for name in names_in(path)? {
            let number = name.strip_prefix("group-").and_then(|digits| digits.parse().ok());
            groups.extend(number.map(RaftGroupId));
        }
        groups.retain(|group| !group_dir(path, *group).join(GONE).exists());
        let groups = Vec::from_iter(groups);
        let unnoted_losses = unnoted_losses(path, facts, &groups, &in_use, &copies);
        Ok(DirectorySurvey { groups, copies, unnoted_losses })
    }
}

/// The Raft groups with partitions, if a node without others lacks the file `votes`. Only its
/// catalog then shows which groups were added after its first start.
///
/// With that file, the catalog isn't asked: a crash may have come before a new group's folder was
/// made. An unreadable catalog gives no groups, and is reported when group 0 is opened.
fn groups_by_catalog(path: &Path, facts: &DirFacts, copies: &VoteCopies) -> Vec<RaftGroupId> {
    let is_alone = || known_nodes::read(path).is_ok_and(|known| facts.is_alone(known.as_deref()));
    if copies.of(CATALOG_GROUP).is_some() || !is_alone() {
        return Vec::new();
    }
    // The vote file may be lost too, and a node without others goes on without it.
    let replayed = files_without_vote(path, CATALOG_GROUP)
        .and_then(|files| catalog::replay(path, files, facts.last_node(&facts.formed())));
    let Some(catalog) = replayed.ok().and_then(|state| state.catalog) else { return Vec::new() };
    let groups = catalog.layout().group_ids();
    groups.filter(|group| catalog.topics_in(*group).next().is_some()).collect()
}

/// The Raft groups that have lost their vote file and have no copy in the file `votes`, which
/// some data directories lack. Such a loss shows because a vote file is made before all other
/// files of its group, and the first start makes all vote files before any group votes. A later
/// group is known by its partitions: it is among those `in_use`.
fn unnoted_losses(
    path: &Path,
    facts: &DirFacts,
    groups: &[RaftGroupId],
    in_use: &[RaftGroupId],
    copies: &VoteCopies,
) -> Vec<RaftGroupId> {
    let has_voted = groups.iter().any(|group| own_vote(path, *group).is_some());
    // A backup has no folders for groups that were discarded.
    let has_started = has_voted && !path.join(NEW_COPY).exists();
    let is_lost = |group: &RaftGroupId| {
        let dir = group_dir(path, *group);
        let vote = fs::metadata(dir.join("vote"));
        let lacks_vote = !vote.is_ok_and(|vote| vote.len() >= VOTE_FILE_BYTES as u64);
        let has_files = || {
            let names = names_in(&dir).unwrap_or_default();
            names.iter().any(|name| !name.ends_with(".tmp"))
        };
        let is_first = || facts.first_groups().any(|first| first == *group);
        let has_existed = || (has_started && is_first()) || has_files() || in_use.contains(group);
        copies.of(*group).is_none() && lacks_vote && has_existed()
    };
    groups.iter().copied().filter(is_lost).collect()
}
