//! Writes the segment files of a copy. The files are sparse: they have the full size of a segment,
//! but take only as much space as their entries.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;

use super::target::CopyRoom;
use crate::data_dir::{names_in, segment_of_name, segment_path};
use crate::os::aligned::{AlignedMemory, open_direct};
use hutong_core::journal::buffer::align_up;
use hutong_core::journal::cluster_tag::ClusterTag;
use hutong_core::journal::format::SegmentHeader;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;

/// The size of one write. Writes are direct. Otherwise the kernel would collect dirty pages and
/// write them all at once, which slows down the node's own writes.
const BUFFER_BYTES: usize = 1 << 20;

/// Writes one group's entries, in order.
pub(crate) struct SegmentWriter {
    room: CopyRoom,
    group: RaftGroupId,
    node: NodeId,
    cluster: ClusterTag,
    segment_bytes: u64,
    /// The segment that was written last, and the number of bytes written to it.
    segment: Option<SegmentId>,
    at: u64,
    /// Whether the last segment's file is a hard link into an earlier backup.
    is_shared: bool,
    /// The open file and its buffer. They are released while other journals are copied, since a
    /// node may have many groups, each with a writer.
    open: Option<OpenSegment>,
}

struct OpenSegment {
    file: File,
    buffer: AlignedMemory,
    filled: usize,
}

impl SegmentWriter {
    /// Creates a writer that has written nothing yet.
    pub fn new(
        room: CopyRoom,
        group: RaftGroupId,
        node: NodeId,
        cluster: ClusterTag,
        segment_bytes: u64,
    ) -> SegmentWriter {
        SegmentWriter {
            room,
            group,
            node,
            cluster,
            segment_bytes,
            segment: None,
            at: 0,
            is_shared: false,
            open: None,
        }
    }

    /// Appends an entry. `entry` is without the padding.
    ///
    /// # Errors
    /// If the file system reports an error.
    pub fn put(&mut self, position: Position, entry: &[u8]) -> io::Result<()> {
        let segment = SegmentId(position.0 / self.segment_bytes);
        if self.segment != Some(segment) {
            self.finish()?;
            self.room.check(self.segment_bytes)?;
            self.segment = Some(segment);
            self.at = 0;
            self.is_shared = false;
            let SegmentWriter { group, segment_bytes, node, .. } = *self;
            self.open(segment)?.file.set_len(segment_bytes)?;
            let header = SegmentHeader { group, segment, segment_bytes, node };
            self.append(&header.encode_tagged(self.cluster))?;
        } else if self.open.is_none() {
            if std::mem::take(&mut self.is_shared) {
                self.unshare(segment)?;
            }
            self.open(segment)?;
        }
        let filled = self.open.as_ref().map_or(0, |open| open.filled);
        let next = self.at + filled as u64;
        assert!(next == position.0 % self.segment_bytes, "entries of a segment have no gaps");
        self.append(entry)
    }

    /// Replaces the link to an earlier backup's segment by a copy. Entries that were added to that
    /// file would change its checksum, and would keep their space if this backup fails.
    fn unshare(&self, segment: SegmentId) -> io::Result<()> {
        let path = segment_path(self.room.path(), self.group, segment);
        let shared = File::open(&path)?;
        fs::remove_file(&path)?;
        let mut own = File::create_new(&path)?;
        io::copy(&mut shared.take(self.at), &mut own)?;
        own.set_len(self.segment_bytes).and_then(|()| own.sync_all())
    }

    fn open(&mut self, segment: SegmentId) -> io::Result<&mut OpenSegment> {
        let file = open_direct(&segment_path(self.room.path(), self.group, segment), true, 0)?;
        let buffer = AlignedMemory::zeroed(BUFFER_BYTES);
        Ok(self.open.insert(OpenSegment { file, buffer, filled: 0 }))
    }

    /// Appends bytes, and pads them with zeros to a whole block.
    fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let Some(open) = &mut self.open else { return Ok(()) };
            let taken = bytes.len().min(BUFFER_BYTES - open.filled);
            let (now, later) = bytes.split_at(taken);
            let padded = align_up(open.filled + taken);
            let free = &mut open.buffer.bytes_mut()[open.filled..padded];
            free[..taken].copy_from_slice(now);
            free[taken..].fill(0);
            open.filled = padded;
            bytes = later;
            if padded == BUFFER_BYTES {
                self.flush()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let Some(open) = &mut self.open else { return Ok(()) };
        open.file.write_all_at(&open.buffer.bytes()[..open.filled], self.at)?;
        self.at += open.filled as u64;
        open.filled = 0;
        Ok(())
    }

    /// Syncs all entries to the disk. More entries may follow.
    ///
    /// # Errors
    /// If the file system reports an error.
    pub fn finish(&mut self) -> io::Result<()> {
        self.flush()?;
        self.open.take().map_or(Ok(()), |open| open.file.sync_all())
    }

    /// Prepares to append to the journal of an earlier backup, whose last entry begins at `last`
    /// and ends at `end`.
    pub fn resume(&mut self, last: Position, end: Position) {
        let segment = last.0 / self.segment_bytes;
        self.is_shared = true;
        self.segment = Some(SegmentId(segment));
        self.at = end.0 - segment * self.segment_bytes;
    }

    /// Deletes all segments that were written.
    ///
    /// # Errors
    /// If the file system reports an error.
    pub fn begin_anew(&mut self) -> io::Result<()> {
        self.segment = None;
        self.open = None;
        self.remove_before(SegmentId(u64::MAX))
    }

    /// Deletes the copied segments before `first`, but never the segment that was written last.
    ///
    /// # Errors
    /// If the file system reports an error.
    pub fn remove_before(&self, first: SegmentId) -> io::Result<()> {
        let dir = self.room.group(self.group);
        let first = first.min(self.segment.unwrap_or(first));
        for name in names_in(&dir).map_err(io::Error::other)? {
            if segment_of_name(&name, "segment-").is_some_and(|segment| segment < first) {
                fs::remove_file(dir.join(name))?;
            }
        }
        Ok(())
    }
}
