//! Makes and removes the directories of groups while the node runs.
//!
//! A group exists on this node unless its directory has a file named `gone`. That file is made
//! first, both when a group is created and when it is deleted. So a crash in between never leaves
//! half a group. The vote always stays, since a node that gets the group back must not vote twice
//! in a term. A checkpoint that says that the journal is gone stays as well.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::files::{GONE, group_dir, names_in, remove_if_there, replace_file};
use super::{group_files, prepare_group, private};
use crate::disk::failure::failure;
use crate::os::aligned::sync_dir;
use hutong_core::journal::source::GroupFiles;
use hutong_core::shard::input::IoFailure;
use hutong_protocol::model::ids::RaftGroupId;

/// Makes the directory of a group, which begins with this checkpoint unless it was on this node
/// before.
///
/// # Errors
/// The system's error.
pub fn create(
    data_dir: &Path,
    group: RaftGroupId,
    checkpoint: &[u8],
) -> Result<GroupFiles, IoFailure> {
    let dir = group_dir(data_dir, group);
    let made = || -> std::io::Result<()> {
        private::create_folder(&dir)?;
        replace_file(&dir, GONE, b"")?;
        sync_dir(data_dir)?;
        prepare_group(data_dir, group).map_err(std::io::Error::other)?;
        // An existing checkpoint is the one that `remove` has left. Or `remove` was interrupted
        // early and everything is still there, which is just as good.
        if !dir.join("checkpoint").exists() {
            replace_file(&dir, "checkpoint", checkpoint)?;
        }
        fs::remove_file(dir.join(GONE))?;
        sync_dir(&dir)
    };
    made().map_err(|error| failure("make", &dir, &error))?;
    group_files(data_dir, group).map_err(|error| IoFailure::Failed(format!("{error:#}")))
}

/// Deletes everything of a group except its vote. `checkpoint` replaces its checkpoint.
///
/// # Errors
/// The system's error.
pub fn remove(data_dir: &Path, group: RaftGroupId, checkpoint: &[u8]) -> Result<()> {
    let dir = group_dir(data_dir, group);
    replace_file(&dir, GONE, b"").with_context(|| format!("can't write to {}", dir.display()))?;
    replace_file(&dir, "checkpoint", checkpoint)
        .with_context(|| format!("can't write to {}", dir.display()))?;
    for name in names_in(&dir)? {
        if !["vote", "checkpoint", GONE].contains(&name.as_str()) {
            let path = dir.join(name);
            remove_if_there(&path).with_context(|| format!("can't remove {}", path.display()))?;
        }
    }
    sync_dir(&dir).with_context(|| format!("can't sync {}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_testkit::TempDir;

    #[test]
    fn a_group_comes_and_goes_and_its_vote_stays() {
        let data_dir = TempDir::default();
        let group = RaftGroupId(7);
        let files = create(&data_dir, group, b"checkpoint").unwrap();
        assert_eq!(files.checkpoint.as_deref(), Some(&b"checkpoint"[..]));
        assert!(files.vote.is_empty() && files.segments.is_empty());
        let dir = group_dir(&data_dir, group);
        fs::write(dir.join("vote"), [7; 8192]).unwrap();
        fs::write(dir.join(format!("segment-{:020}.journal", 0)), b"entries").unwrap();
        fs::write(dir.join(format!("dense-{:020}.records", 0)), b"blocks").unwrap();
        remove(&data_dir, group, b"gone").unwrap();
        let mut names = names_in(&dir).unwrap();
        names.sort();
        assert_eq!(names, ["checkpoint", "gone", "vote"]);
        let files = create(&data_dir, group, b"again").unwrap();
        assert_eq!((files.vote[0], files.segments.len()), (7, 0));
        assert_eq!(files.checkpoint.as_deref(), Some(&b"gone"[..]), "it isn't as if it was new");
        assert!(!dir.join(GONE).exists());
    }
}
