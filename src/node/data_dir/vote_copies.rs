//! Reads and writes the file `votes`, which has a copy of each Raft group's last vote outside the
//! group's folder. From this file a node knows which groups it had, and notices a folder that is
//! missing or older than the rest (`shard/start/loss`).
//!
//! A copy is written after its vote is on disk, and may lag behind. So only a group's first copy is
//! synced at once, and no vote waits for its copy.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result};

use super::files::{group_dir, replace_file};
use super::salvage;
use crate::disk::failure::is_bad_sector;
use crate::os::aligned::sync_dir;
use hutong_core::journal::source::GroupFiles;
use hutong_core::replica::vote::{VOTE_COPY_BYTES, VoteFile};
use hutong_protocol::limits::GROUPS_MAX;
use hutong_protocol::model::ids::RaftGroupId;

/// The file's name in the data directory.
pub const NAME: &str = "votes";

/// The content of the file `votes`: a copy of each Raft group's vote, in the order of the groups'
/// numbers.
pub(crate) struct VoteCopies {
    content: Vec<u8>,
}

impl VoteCopies {
    /// Reads the copies of the votes. If the file doesn't exist, there are no copies.
    ///
    /// # Errors
    /// If the file can't be read.
    pub fn read(data_dir: &Path) -> Result<VoteCopies> {
        let path = data_dir.join(NAME);
        let mut bytes = Vec::new();
        let most = offset_of(RaftGroupId(GROUPS_MAX));
        let mut read =
            File::open(&path).and_then(|file| file.take(most).read_to_end(&mut bytes)).map(drop);
        if read.as_ref().is_err_and(is_bad_sector) {
            read = salvage::read(&path).map(|salvaged| bytes = salvaged);
        }
        match read {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(error).with_context(|| format!("can't read {}", path.display()))
            }
            _ => Ok(VoteCopies { content: bytes }),
        }
    }

    /// Replaces the file `votes` if the disk can't read all of it. The copy of one vote is smaller
    /// than a sector, so writing it wouldn't heal a bad sector.
    pub fn heal(&self, data_dir: &Path) -> io::Result<()> {
        match std::fs::read(data_dir.join(NAME)) {
            Err(error) if is_bad_sector(&error) => replace_file(data_dir, NAME, &self.content),
            _ => Ok(()),
        }
    }

    /// The bytes of the copy of a Raft group's vote. They are empty if the file ends before that
    /// group.
    pub fn bytes(&self, group: RaftGroupId) -> &[u8] {
        self.content.chunks_exact(VOTE_COPY_BYTES).nth(group.0 as usize).unwrap_or_default()
    }

    /// The copy of a group's vote, if it has a whole one.
    pub fn of(&self, group: RaftGroupId) -> Option<VoteFile> {
        VoteFile::of_copy(self.bytes(group))
    }

    /// The Raft groups whose vote has an intact copy.
    pub fn groups(&self) -> impl Iterator<Item = RaftGroupId> {
        (0..GROUPS_MAX).map(RaftGroupId).filter(|group| self.of(*group).is_some())
    }
}

fn offset_of(group: RaftGroupId) -> u64 {
    u64::from(group.0) * VOTE_COPY_BYTES as u64
}

/// The vote in a group's own file, if the node has ever written one and it can be read.
pub(crate) fn own_vote(data_dir: &Path, group: RaftGroupId) -> Option<VoteFile> {
    let bytes = std::fs::read(group_dir(data_dir, group).join("vote")).ok()?;
    VoteFile::decode(&bytes).ok().filter(|vote| *vote != VoteFile::default())
}

/// Saves copies of votes that are on disk.
///
/// # Errors
/// The system's error.
pub fn write(data_dir: &Path, votes: &[(RaftGroupId, VoteFile)]) -> io::Result<()> {
    let mut options = File::options();
    let file = options.read(true).write(true).create(true).open(data_dir.join(NAME))?;
    let mut has_first = false;
    for (group, vote) in votes {
        let mut before = [0; VOTE_COPY_BYTES];
        let was_there = file.read_exact_at(&mut before, offset_of(*group)).is_ok();
        has_first |= !was_there || VoteFile::of_copy(&before).is_none();
        file.write_all_at(&vote.copy(), offset_of(*group))?;
    }
    if has_first {
        file.sync_data()?;
        sync_dir(data_dir)?;
    }
    Ok(())
}

/// Copies the votes of these Raft groups from their folders, and overwrites any earlier copies.
///
/// # Errors
/// The system's error.
pub(crate) fn renew(data_dir: &Path, groups: impl Iterator<Item = RaftGroupId>) -> io::Result<()> {
    let votes = groups.filter_map(|group| Some((group, own_vote(data_dir, group)?)));
    write(data_dir, &votes.collect::<Vec<_>>())
}

/// Brings the copies up to date that lag behind the votes of these Raft groups. The groups must
/// have been opened: the vote of a misplaced folder would make the right folder look old.
pub(crate) fn catch_up(data_dir: &Path, opened: &[GroupFiles]) {
    let ahead = opened.iter().filter_map(|files| {
        let copy = VoteFile::of_copy(&files.vote_copy).unwrap_or_default();
        let own = VoteFile::decode(&files.vote).ok()?;
        copy.is_older_than(&own).then_some((files.group, own))
    });
    // A failure is only a warning, because a node must start on a full disk too.
    if let Err(error) = write(data_dir, &Vec::from_iter(ahead)) {
        tracing::warn!("can't write {}: {error}", data_dir.join(NAME).display());
    }
}
