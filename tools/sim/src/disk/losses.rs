//! Files of a group that go missing, or are replaced by older copies, while their node is down.

use std::collections::BTreeMap;

use crate::disk::dense::Name;
use crate::disk::{Disk, Files};
use hutong_core::replica::vote::VoteFile;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

/// A copy of a group's folder as of one moment.
#[derive(Clone, Debug, Default)]
pub struct Folder {
    files: Files,
    dense: BTreeMap<Name, Vec<u8>>,
}

impl Folder {
    /// This folder with the vote file of another one.
    pub fn with_vote_of(mut self, other: &Folder) -> Folder {
        self.files.vote.clone_from(&other.files.vote);
        self
    }

    fn vote(&self) -> VoteFile {
        VoteFile::decode(&self.files.vote).unwrap_or_default()
    }
}

impl Disk {
    /// Copies a group's folder.
    pub fn folder(&self, group: RaftGroupId) -> Folder {
        let dense = self.dense.files.iter().filter(|((of, _), _)| *of == group);
        let dense = dense.map(|(name, bytes)| (*name, bytes.clone())).collect();
        Folder { files: self.groups[&group.0].clone(), dense }
    }

    /// Replaces a group's folder.
    pub fn put_folder(&mut self, group: RaftGroupId, mut folder: Folder) {
        self.groups.insert(group.0, folder.files);
        self.dense.remove_group(group);
        self.dense.files.append(&mut folder.dense);
    }

    /// Whether the copy of the vote shows that a folder is older, and up to where it says that the
    /// journal was on disk.
    pub fn outdates(&self, group: RaftGroupId, folder: &Folder) -> Option<Position> {
        let copy = VoteFile::of_copy(self.vote_copies.get(&group)?)?;
        folder.vote().is_older_than(&copy).then_some(copy.flushed)
    }
}
