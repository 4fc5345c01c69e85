//! Reads the segment files of a running node. Direct reads leave the page cache alone, and only one
//! read is in flight at a time, so that the node's own reads and writes hardly wait.

use std::cell::Cell;
use std::io;
use std::time::{Duration, Instant};

use super::source::{OpenFile, Source};
use crate::os::aligned::AlignedMemory;
use hutong_core::journal::source::SegmentSource;
use hutong_core::shard::boundary::files::GroupFile;
use hutong_protocol::limits::{ENTRY_BYTES_MAX, FILE_PART_BYTES_MAX};
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};

/// The size of one read.
pub const PIECE_BYTES: usize = FILE_PART_BYTES_MAX;

/// How far a copy is, as its source must know.
#[derive(Debug, Default)]
pub(crate) struct Frontier {
    /// The position after the last copied entry.
    pub end: Cell<u64>,
    /// No more entries are wanted. All further reads fail.
    pub is_done: Cell<bool>,
}

/// Limits the speed of a copy, and reports its progress.
pub struct Pace<'a> {
    per_second: Option<u64>,
    began: Instant,
    read: u64,
    progress: &'a mut dyn FnMut(u64),
}

impl<'a> Pace<'a> {
    /// Allows `per_second` bytes a second, or any number.
    pub fn new(per_second: Option<u64>, progress: &'a mut dyn FnMut(u64)) -> Pace<'a> {
        Pace { per_second, began: Instant::now(), read: 0, progress }
    }

    /// How many bytes were read so far.
    pub fn read(&self) -> u64 {
        self.read
    }

    /// Waits until another `bytes` bytes may be read.
    fn wait(&mut self, bytes: usize) {
        self.read += bytes as u64;
        (self.progress)(self.read);
        let Some(per_second) = self.per_second else { return };
        let due = Duration::from_secs_f64(self.read as f64 / per_second.max(1) as f64);
        std::thread::sleep(due.saturating_sub(self.began.elapsed()));
    }
}

/// The segment files of a node that may run.
pub(crate) struct LiveSource<'a, 'b> {
    from: &'a dyn Source,
    open: Option<(SegmentId, Box<dyn OpenFile>)>,
    /// Direct reads need aligned memory.
    piece: AlignedMemory,
    pace: &'a mut Pace<'b>,
    segment_bytes: u64,
    frontier: &'a Frontier,
}

impl<'a, 'b> LiveSource<'a, 'b> {
    /// Reads at the given pace as long as entries are wanted.
    pub fn new(
        from: &'a dyn Source,
        segment_bytes: u64,
        pace: &'a mut Pace<'b>,
        frontier: &'a Frontier,
    ) -> LiveSource<'a, 'b> {
        let piece = AlignedMemory::zeroed(PIECE_BYTES);
        LiveSource { from, open: None, piece, pace, segment_bytes, frontier }
    }

    /// Whether an entry that follows the last copied one, or shows that it is missing, can be here.
    /// Recovery looks through all the space that was reserved. Reading it would only slow down the
    /// node.
    fn may_have_entries(&self, segment: SegmentId, at: u64) -> bool {
        let position = segment.0 * self.segment_bytes + at;
        at < PIECE_BYTES as u64 || position <= self.frontier.end.get() + ENTRY_BYTES_MAX as u64
    }

    /// Reads whole blocks. Bytes past the end of the file are zeros.
    fn fill(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> io::Result<()> {
        if self.open.as_ref().is_none_or(|(open, _)| *open != segment) {
            self.open = Some((segment, self.from.open(group, GroupFile::Segment(segment))?));
        }
        let (_, file) = self.open.as_ref().expect("it was just opened");
        read_paced(&**file, at, into, &mut self.piece, self.pace)
    }
}

/// Reads whole blocks through the aligned memory `piece`. Bytes past the end of the file are zeros.
///
/// # Errors
/// The system's.
pub(crate) fn read_paced(
    file: &dyn OpenFile,
    mut at: u64,
    into: &mut [u8],
    piece: &mut AlignedMemory,
    pace: &mut Pace<'_>,
) -> io::Result<()> {
    for part in into.chunks_mut(PIECE_BYTES) {
        pace.wait(part.len());
        let piece = &mut piece.bytes_mut()[..part.len()];
        let read = file.read_at(piece, at)?;
        part[..read].copy_from_slice(&piece[..read]);
        part[read..].fill(0);
        at += part.len() as u64;
    }
    Ok(())
}

impl SegmentSource for LiveSource<'_, '_> {
    fn read(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        if self.frontier.is_done.get() {
            return Err("nothing more is wanted".into());
        }
        if !self.may_have_entries(segment, at) {
            into.fill(0);
            return Ok(());
        }
        self.fill(group, segment, at, into).map_err(|error| {
            format!("can't read segment {} of group {group} of {}: {error}", segment.0, self.from)
        })
    }

    fn window_bytes(&self) -> u64 {
        PIECE_BYTES as u64
    }
}
