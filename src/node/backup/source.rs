//! The sources from which a backup reads files: a data directory on this machine, or a remote node
//! that answers requests for its files.

use std::fs::{self, File, Metadata, OpenOptions};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::{fmt, io};

use anyhow::{Context, Result};
use nix::libc;

use crate::data_dir::{
    dense_of_name, dense_path, group_dir, names_in, segment_of_name, segment_path, unless_gone,
};
use crate::disk::budget::DiskShare;
use crate::os::aligned::AlignedMemory;
use hutong_core::journal::buffer::align_up;
use hutong_core::replica::vote::VoteFile;
use hutong_core::shard::boundary::files::{FileIdentity, FileQuestion, GroupFile, Listing};
use hutong_core::shard::peers::wire::backup::{encode_listing, put_identity};
use hutong_protocol::limits::FILE_PART_BYTES_MAX;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};

/// Read access to the files of a node, which may be running and changing them.
pub(crate) trait NodeFiles: fmt::Display {
    /// The node id that the headers of the source's journal segments contain.
    fn node(&self) -> NodeId;

    /// The segments and the dense files of a group.
    fn list(&self, group: RaftGroupId) -> Result<Listing>;

    /// Opens a checkpoint, a journal segment or a dense file of a Raft group.
    fn open(&self, group: RaftGroupId, file: GroupFile) -> io::Result<Box<dyn OpenFile>>;

    /// Reads a group's vote file. Returns an empty one if the source can't provide it.
    fn vote(&self, _: RaftGroupId) -> VoteFile {
        VoteFile::default()
    }

    /// A group's checkpoint, if it has one.
    fn checkpoint(&self, group: RaftGroupId) -> Result<Option<Vec<u8>>> {
        let read = || -> io::Result<Vec<u8>> {
            let file = self.open(group, GroupFile::Checkpoint)?;
            let mut bytes = Vec::new();
            let mut piece = AlignedMemory::zeroed(FILE_PART_BYTES_MAX);
            loop {
                let read = file.read_at(piece.bytes_mut(), bytes.len() as u64)?;
                bytes.extend(&piece.bytes()[..read]);
                if read < FILE_PART_BYTES_MAX {
                    return Ok(bytes);
                }
            }
        };
        unless_gone(read())
            .with_context(|| format!("can't read the checkpoint of Raft group {group} of {self}"))
    }
}

/// An open file of the node that a backup copies.
pub(crate) trait OpenFile {
    /// The file's inode, size and modification time, which tell it from another file of that name.
    fn identity(&self) -> io::Result<FileIdentity>;

    /// Reads from the position `at` until the aligned buffer is full or the file ends. Returns how
    /// many bytes were read.
    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<usize>;
}

/// A data directory on this machine, as the source of a backup.
pub(crate) struct Directory {
    path: PathBuf,
    node: NodeId,
}

impl Directory {
    pub(crate) fn of(path: &Path, node: NodeId) -> Rc<dyn NodeFiles> {
        Rc::new(Directory { path: path.to_path_buf(), node })
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

impl NodeFiles for Directory {
    fn node(&self) -> NodeId {
        self.node
    }

    fn list(&self, group: RaftGroupId) -> Result<Listing> {
        list(&self.path, group)
    }

    fn open(&self, group: RaftGroupId, file: GroupFile) -> io::Result<Box<dyn OpenFile>> {
        Ok(Box::new(open(&path_of(&self.path, group, file))?))
    }

    fn vote(&self, group: RaftGroupId) -> VoteFile {
        let file = fs::read(group_dir(&self.path, group).join("vote"));
        VoteFile::decode(&file.unwrap_or_default()).unwrap_or_default()
    }
}

impl OpenFile for File {
    fn identity(&self) -> io::Result<FileIdentity> {
        Ok(identity(&self.metadata()?))
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<usize> {
        loop {
            match FileExt::read_at(self, into, at) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => return read,
            }
        }
    }
}

/// The path of a group's file.
pub(super) fn path_of(data_dir: &Path, group: RaftGroupId, file: GroupFile) -> PathBuf {
    match file {
        GroupFile::Checkpoint => group_dir(data_dir, group).join("checkpoint"),
        GroupFile::Segment(segment) => segment_path(data_dir, group, segment),
        GroupFile::Dense(file) => dense_path(data_dir, group, file),
    }
}

fn identity(file: &Metadata) -> FileIdentity {
    let written = file.mtime().wrapping_mul(1_000_000_000).wrapping_add(file.mtime_nsec());
    [file.ino(), file.len(), written as u64]
}

/// A file's inode and size, without its modification time. These two stay the same when the node
/// overwrites deleted records in a dense file.
pub(super) fn without_time(&[inode, bytes, _]: &FileIdentity) -> [u64; 2] {
    [inode, bytes]
}

/// The segments and the dense files of a group in a directory.
pub(super) fn list(data_dir: &Path, group: RaftGroupId) -> Result<Listing> {
    let mut listing = Listing::new();
    for name in names_in(&group_dir(data_dir, group))? {
        let segment = segment_of_name(&name, "segment-").map(GroupFile::Segment);
        let Some(file) = segment.or(dense_of_name(&name).map(GroupFile::Dense)) else { continue };
        let path = path_of(data_dir, group, file);
        let found = unless_gone(fs::metadata(&path));
        let found = found.with_context(|| format!("can't open {}", path.display()))?;
        if let Some(found) = found {
            listing.insert(file, identity(&found));
        }
    }
    Ok(listing)
}

/// Opens a file for direct reads, which leave the page cache alone.
pub(super) fn open(path: &Path) -> io::Result<File> {
    match OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(path) {
        // The file system has no direct I/O.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => File::open(path),
        opened => opened,
    }
}

/// Answers a backup's request for a list of this node's files, or for a piece of one file. The
/// answer is empty if that file doesn't exist.
///
/// # Errors
/// If a file can't be read.
pub(crate) fn answer(
    data_dir: &Path,
    group: RaftGroupId,
    question: FileQuestion,
    mut claim: DiskShare,
) -> Result<Vec<u8>> {
    let FileQuestion::Read { file, at, bytes } = question else {
        return Ok(encode_listing(&list(data_dir, group)?));
    };
    let path = path_of(data_dir, group, file);
    let mut read = || -> io::Result<Vec<u8>> {
        let file = open(&path)?;
        let mut piece = AlignedMemory::zeroed(FILE_PART_BYTES_MAX);
        let there = file.metadata()?.len().saturating_sub(at).min(bytes.into()) as usize;
        let wanted = align_up(there).min(bytes as usize);
        let mut read = 0;
        claim.in_pieces(wanted, FILE_PART_BYTES_MAX, std::thread::sleep, |part| {
            if read == part.start {
                read += OpenFile::read_at(&file, &mut piece.bytes_mut()[part], at + read as u64)?;
            }
            Ok(())
        })?;
        let mut out = Vec::new();
        put_identity(file.identity()?, &mut out);
        out.extend(&piece.bytes()[..read]);
        Ok(out)
    };
    let found = unless_gone(read()).with_context(|| format!("can't read {}", path.display()))?;
    Ok(found.unwrap_or_default())
}
