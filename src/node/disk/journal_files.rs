//! The open segments, votes and dense files of a shard.
//!
//! A file is opened when it is first needed, and stays open. When there are too many, the unused
//! ones are closed. Dense files have a smaller limit of their own, so that a consumer that goes
//! through thousands of them doesn't close the segments that are being written.
//!
//! A file that is only read is closed once it is idle. Otherwise a read that opens a file just
//! before its removal would hold the file's disk space for ever.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use nix::libc;
use rustc_hash::FxHashMap;

use super::failure::failure;
use crate::data_dir::{dense_path, group_dir, segment_path};
use crate::os::direct_file::DirectFile;
use hutong_core::shard::input::IoFailure;
use hutong_protocol::model::ids::{DenseId, RaftGroupId, SegmentId};

/// How many files may be open before the unused ones are closed.
const OPEN_FILES_MAX: usize = 256;
/// How many of a shard's open files may be dense files.
const OPEN_DENSE_MAX: usize = 64;

/// One file of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FileKey {
    Segment(RaftGroupId, SegmentId),
    Vote(RaftGroupId),
    Dense(RaftGroupId, DenseId),
}

/// How a journal write is made durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The file has O_DSYNC, so each write is durable when it returns.
    Dsync,
    /// An fdatasync after the write makes it durable.
    Fdatasync,
}

enum Slot {
    /// The channel is disconnected when the task that opens the file is done.
    Opening(flume::Receiver<Infallible>),
    Open(Rc<DirectFile>, Use),
}

/// Why a file stays open, from the weakest reason on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Use {
    /// The file was only read, and not since the last check for idle files.
    Idle,
    Read,
    Write,
}

/// The open files of one shard.
pub struct JournalFiles {
    data_dir: PathBuf,
    durability: Durability,
    slots: RefCell<FxHashMap<FileKey, Slot>>,
    /// How often the shard has closed files in order to rename or delete them.
    removals: Cell<u64>,
}

impl JournalFiles {
    /// The data directory in which the files lie.
    pub(crate) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Makes an empty table of open files. `data_dir` must be an absolute path.
    pub fn new(data_dir: &Path, durability: Durability) -> JournalFiles {
        JournalFiles {
            data_dir: data_dir.to_path_buf(),
            durability,
            slots: RefCell::default(),
            removals: Cell::new(0),
        }
    }

    /// How writes to segments are made durable.
    pub fn durability(&self) -> Durability {
        self.durability
    }

    /// Returns the file, and opens it first if necessary.
    pub async fn get(&self, key: FileKey, purpose: Use) -> Result<Rc<DirectFile>, IoFailure> {
        loop {
            let opening = match self.slots.borrow_mut().get_mut(&key) {
                Some(Slot::Open(file, used)) => {
                    *used = purpose.max(*used);
                    return Ok(file.clone());
                }
                Some(Slot::Opening(opening)) => opening.clone(),
                None => break,
            };
            let _ = opening.recv_async().await;
            // The file may be about to be removed, and must not be opened and kept once more.
            if !self.slots.borrow().contains_key(&key) {
                return self.open(key).await;
            }
        }
        self.make_room();
        let (_until_done, opening) = flume::bounded(0);
        self.slots.borrow_mut().insert(key, Slot::Opening(opening.clone()));
        let opened = self.open(key).await;
        let mut slots = self.slots.borrow_mut();
        // If `forget` was called while the file was being opened, the file isn't kept open. It
        // would hold its disk space, and be mistaken for a later file with the same name.
        if matches!(slots.get(&key), Some(Slot::Opening(current)) if current.same_channel(&opening))
        {
            match &opened {
                Ok(file) => slots.insert(key, Slot::Open(file.clone(), purpose)),
                Err(_) => slots.remove(&key),
            };
        }
        opened
    }

    /// Closes a file once its reads are done, because it will be renamed or deleted.
    pub fn forget(&self, key: FileKey) {
        self.removals.set(self.removals.get() + 1);
        self.slots.borrow_mut().remove(&key);
    }

    /// Closes all files of a group, because they will be deleted.
    pub(crate) fn forget_group(&self, group: RaftGroupId) {
        self.removals.set(self.removals.get() + 1);
        self.slots.borrow_mut().retain(|key, _| match key {
            FileKey::Segment(of, _) | FileKey::Vote(of) | FileKey::Dense(of, _) => *of != group,
        });
    }

    /// A number that changes whenever the shard itself is about to rename or delete a file.
    pub(crate) fn removals(&self) -> u64 {
        self.removals.get()
    }

    /// The path of a segment, a vote or a dense file.
    pub(crate) fn path(&self, key: FileKey) -> PathBuf {
        match key {
            FileKey::Dense(group, file) => dense_path(&self.data_dir, group, file),
            FileKey::Vote(group) => group_dir(&self.data_dir, group).join("vote"),
            FileKey::Segment(group, segment) => segment_path(&self.data_dir, group, segment),
        }
    }

    /// Closes the files that were only read, and not since the last call.
    pub(crate) fn close_idle(&self) {
        self.slots.borrow_mut().retain(|_, slot| match slot {
            Slot::Open(_, Use::Idle) => !is_unused(slot),
            Slot::Open(_, used @ Use::Read) => {
                *used = Use::Idle;
                true
            }
            _ => true,
        });
    }

    fn make_room(&self) {
        let mut slots = self.slots.borrow_mut();
        let is_dense = |key: &FileKey| matches!(key, FileKey::Dense(..));
        if slots.keys().filter(|key| is_dense(key)).count() >= OPEN_DENSE_MAX {
            slots.retain(|key, slot| !(is_dense(key) && is_unused(slot)));
        }
        if slots.len() >= OPEN_FILES_MAX {
            slots.retain(|_, slot| !is_unused(slot));
        }
    }

    async fn open(&self, key: FileKey) -> Result<Rc<DirectFile>, IoFailure> {
        let path = self.path(key);
        let flags = match (key, self.durability) {
            (FileKey::Vote(_), _) | (FileKey::Segment(..), Durability::Dsync) => libc::O_DSYNC,
            (FileKey::Dense(..), _) | (FileKey::Segment(..), Durability::Fdatasync) => 0,
        };
        let mut opened = DirectFile::open(&path, flags).await;
        if opened.as_ref().is_err_and(|error| error.raw_os_error() == Some(libc::EMFILE)) {
            // The process has too many open files. Close this shard's unused ones, and try again.
            self.slots.borrow_mut().retain(|_, slot| !is_unused(slot));
            opened = DirectFile::open(&path, flags).await;
        }
        opened.map_err(|error| failure("open", &path, &error))
    }
}

fn is_unused(slot: &Slot) -> bool {
    matches!(slot, Slot::Open(open, _) if Rc::strong_count(open) == 1)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use futures_lite::future::zip;

    use super::*;
    use crate::os::executor::start_executor;
    use hutong_testkit::TempDir;

    #[test]
    fn few_dense_files_stay_open_and_none_that_was_forgotten_while_it_was_opened() {
        let test = || async {
            let dir = TempDir::default();
            let group = RaftGroupId(1);
            let files = JournalFiles::new(&dir, Durability::Dsync);
            let is_open = |key| files.slots.borrow().contains_key(&key);
            fs::create_dir_all(group_dir(&dir, group)).unwrap();
            fs::write(group_dir(&dir, group).join("vote"), []).unwrap();
            files.get(FileKey::Vote(group), Use::Write).await.unwrap();
            for file in (0..=OPEN_FILES_MAX as u32).map(DenseId) {
                fs::write(dense_path(&dir, group, file), []).unwrap();
                files.get(FileKey::Dense(group, file), Use::Read).await.unwrap();
                assert!(files.slots.borrow().len() <= OPEN_DENSE_MAX + 1);
            }
            assert!(is_open(FileKey::Vote(group)));
            let key = FileKey::Dense(group, DenseId(0));
            let readers = zip(files.get(key, Use::Read), files.get(key, Use::Read));
            let ((first, second), ()) = zip(readers, async { files.forget(key) }).await;
            assert!(first.is_ok() && second.is_ok() && !is_open(key));
        };
        start_executor("open", None, test).unwrap().join().unwrap();
    }

    #[test]
    fn a_segment_that_a_late_read_has_opened_is_closed_and_one_that_is_written_stays_open() {
        let test = || async {
            let dir = TempDir::default();
            let group = RaftGroupId(1);
            let files = JournalFiles::new(&dir, Durability::Dsync);
            fs::create_dir_all(group_dir(&dir, group)).unwrap();
            let keys = [0, 1, 2].map(SegmentId).map(|segment| {
                fs::write(segment_path(&dir, group, segment), []).unwrap();
                FileKey::Segment(group, segment)
            });
            let [removed, held, written] = keys;
            files.forget(removed);
            files.get(removed, Use::Read).await.unwrap();
            let _reading = files.get(held, Use::Read).await.unwrap();
            for purpose in [Use::Read, Use::Write, Use::Read] {
                files.get(written, purpose).await.unwrap();
            }
            for open in [[true; 3], [false, true, true], [false, true, true]] {
                files.close_idle();
                assert_eq!(keys.map(|key| files.slots.borrow().contains_key(&key)), open);
            }
        };
        start_executor("idle", None, test).unwrap().join().unwrap();
    }
}
