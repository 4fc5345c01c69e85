//! Erases the dead extents of kept segments: the disk blocks that may hold old values of compacted
//! topics.
//!
//! A file's own directory says which bytes to erase. The segment's header is erased last, once the
//! other zeros are on disk. So an interrupted job can simply be run again.

use crate::dense::dead_extents::{DeadExtents, HEADER, cost_of};
use crate::dense::jobs::{Done, Progress, STEP_BYTES};
use crate::dense::{Directory, Storage};
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, RaftGroupId};

/// The task that overwrites old values of compacted topics in kept segments with zeros.
#[derive(Debug)]
pub struct Erase {
    /// The files with their lengths. The last one is being erased.
    files: Vec<(DenseId, u64)>,
    /// The bytes that are still to be erased in the current file, once its directory is read.
    left: Option<DeadExtents>,
    erased: Erased,
}

/// For each file, whether its old values were erased. A file can't be erased while it is still
/// hard-linked as a segment of the journal.
pub type Erased = Vec<(DenseId, Result<bool, IoFailure>)>;

impl Erase {
    /// A task for these files and their lengths. It begins with the last one.
    pub fn new(files: Vec<(DenseId, u64)>) -> Erase {
        Erase { files, left: None, erased: Vec::new() }
    }

    pub(super) fn advance(&mut self, group: RaftGroupId, storage: &mut dyn Storage) -> Progress {
        let Some(&(file, bytes)) = self.files.last() else {
            return Progress::Done(Done::Erased(std::mem::take(&mut self.erased)));
        };
        let result = match self.left.take() {
            Some(left) => Ok(left),
            None => read_dead_extents(group, file, bytes, storage),
        };
        let result = result.and_then(|left| self.erase_some(group, file, left, storage));
        if self.left.is_none() {
            self.files.pop();
            self.erased.push((file, result));
        }
        Progress::Bytes(STEP_BYTES)
    }

    /// Erases one step's share of the `left` extents, or the header once none is left. Returns
    /// whether the file is completely erased.
    fn erase_some(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        mut left: DeadExtents,
        storage: &mut dyn Storage,
    ) -> Result<bool, IoFailure> {
        if left.extents.is_empty() {
            return storage.erase(group, left.segment, file, &[HEADER]);
        }
        let mut first = left.extents.len();
        let mut cost = 0;
        while first > 0 && cost < STEP_BYTES as u64 {
            first -= 1;
            cost += cost_of(&left.extents[first]);
        }
        let goes_on = storage.erase(group, left.segment, file, &left.extents.split_off(first))?;
        self.left = goes_on.then_some(left);
        Ok(false)
    }
}

fn read_dead_extents(
    group: RaftGroupId,
    file: DenseId,
    bytes: u64,
    storage: &mut dyn Storage,
) -> Result<DeadExtents, IoFailure> {
    let directory = Directory::read(group, file, bytes, &mut |at, into| {
        storage.read(group, file, at, into).map_err(|failure| failure.to_string())
    });
    let dead_extents = directory
        .and_then(|directory| directory.dead_extents.ok_or("its directory has changed".into()));
    dead_extents.map_err(IoFailure::Failed)
}
