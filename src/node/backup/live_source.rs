//! Reads the segment files of a running node. Direct reads leave the page cache alone, and only one
//! read is in flight at a time, so that the node's own reads and writes hardly wait.

use std::cell::Cell;
use std::io;
use std::time::{Duration, Instant};

use super::source::{NodeFiles, OpenFile};
use super::target::Final;
use crate::os::aligned::AlignedMemory;
use hutong_core::journal::source::SegmentSource;
use hutong_core::shard::boundary::files::GroupFile;
use hutong_protocol::limits::{ENTRY_BYTES_MAX, FILE_PART_BYTES_MAX};
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};

/// The size in bytes of one read from a node's file.
pub const PIECE_BYTES: usize = FILE_PART_BYTES_MAX;

/// By default, a backup may take this many times as long to catch up with the producers as it took
/// to copy all files once. That is enough if they write at up to three quarters of the backup's
/// speed.
const CATCH_UP_FACTOR: u32 = 4;
const CATCH_UP_MIN: Duration = Duration::from_secs(60);

/// The operator's limits on the speed and the duration of a backup.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// How many bytes the backup may read in a second. `None` means no limit.
    pub per_second: Option<u64>,
    /// How long the backup may take to catch up with the producers after it has copied all files
    /// once. `None` selects a default that depends on the duration of the first pass.
    pub catch_up: Option<Duration>,
}

/// The progress of a journal's copy, shared with the reader of the segments so that it avoids
/// needless reads.
#[derive(Debug, Default)]
pub(crate) struct Frontier {
    /// The position after the last copied entry.
    pub end: Cell<u64>,
    /// Set when the copy wants no more entries. All further reads then fail, which ends the scan.
    pub is_done: Cell<bool>,
}

/// The time that a backup has for catching up with the producers, after it has copied all files
/// once.
#[derive(Clone, Copy)]
struct CatchUp {
    since: Instant,
    limit: Duration,
}

/// Limits the speed and the time of a copy, and reports its progress.
pub struct Pace<'a> {
    per_second: Option<u64>,
    began: Instant,
    read: u64,
    /// The backup's time limit for catching up with the producers. It is set once all files have
    /// been copied for the first time.
    catching_up: Option<CatchUp>,
    /// Lets the backup read on even after its time for catching up with the producers has run out.
    pub may_finish: bool,
    /// Tells the operator what the copy waits for.
    pub warn: fn(&str),
    progress: &'a mut dyn FnMut(u64),
}

impl<'a> Pace<'a> {
    /// Starts to pace a copy at `per_second` bytes a second, or without a limit if that is `None`.
    pub fn new(per_second: Option<u64>, progress: &'a mut dyn FnMut(u64)) -> Pace<'a> {
        Pace {
            per_second,
            began: Instant::now(),
            read: 0,
            catching_up: None,
            may_finish: false,
            warn: |_| (),
            progress,
        }
    }

    /// How many bytes were read so far.
    pub fn read(&self) -> u64 {
        self.read
    }

    /// Starts the backup's time limit for catching up with the producers, once all files are
    /// copied. Each further copy takes what was written during the previous one, which never ends
    /// if the producers are faster.
    pub fn begin_catching_up(&mut self, limit: Option<Duration>) {
        let limit = limit.unwrap_or((CATCH_UP_FACTOR * self.began.elapsed()).max(CATCH_UP_MIN));
        self.catching_up.get_or_insert(CatchUp { since: Instant::now(), limit });
    }

    /// Lifts the backup's time limit for catching up with the producers, until `begin_catching_up`
    /// is called again.
    pub fn stop_catching_up(&mut self) {
        self.catching_up = None;
    }

    /// Fails if the backup has taken too long to catch up with the producers.
    pub fn check_time(&self) -> anyhow::Result<()> {
        let Some(CatchUp { since, limit }) = self.catching_up else { return Ok(()) };
        if self.may_finish || since.elapsed() <= limit {
            return Ok(());
        }
        Err(Final(format!(
            "the backup hasn't caught up with the producers in {} s: allow more with \
             --per-second or --catch-up-for, or try again when less is produced",
            limit.as_secs()
        ))
        .into())
    }

    /// Reports more bytes as read.
    pub fn count(&mut self, bytes: u64) {
        self.read += bytes;
        (self.progress)(self.read);
    }

    /// Waits until another `bytes` bytes may be read.
    fn wait(&mut self, bytes: usize) -> io::Result<()> {
        self.count(bytes as u64);
        if let Some(per_second) = self.per_second {
            let due = Duration::from_secs_f64(self.read as f64 / per_second.max(1) as f64);
            std::thread::sleep(due.saturating_sub(self.began.elapsed()));
        }
        self.check_time().map_err(io::Error::other)
    }
}

/// Reads the journal segments of a node that may be running, at a limited speed.
pub(crate) struct LiveSource<'a, 'b> {
    from: &'a dyn NodeFiles,
    open: Option<(SegmentId, Box<dyn OpenFile>)>,
    /// The buffer for reads. Direct I/O needs memory that is aligned to disk blocks.
    piece: AlignedMemory,
    pace: &'a mut Pace<'b>,
    segment_bytes: u64,
    frontier: &'a Frontier,
}

impl<'a, 'b> LiveSource<'a, 'b> {
    /// Reads at the given pace as long as entries are wanted.
    pub fn new(
        from: &'a dyn NodeFiles,
        segment_bytes: u64,
        pace: &'a mut Pace<'b>,
        frontier: &'a Frontier,
    ) -> LiveSource<'a, 'b> {
        let piece = AlignedMemory::zeroed(PIECE_BYTES);
        LiveSource { from, open: None, piece, pace, segment_bytes, frontier }
    }

    /// Whether this position can have the entry after the last copied one, or a later entry which
    /// shows that it is missing. Recovery scans all preallocated space of a segment, and reading
    /// all of that would only slow down the node.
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

/// Reads whole disk blocks of a file through the aligned buffer `piece`. Bytes past the end of the
/// file are zeros.
///
/// # Errors
/// If the read fails, or the backup's time for catching up has run out.
pub(crate) fn read_paced(
    file: &dyn OpenFile,
    mut at: u64,
    into: &mut [u8],
    piece: &mut AlignedMemory,
    pace: &mut Pace<'_>,
) -> io::Result<()> {
    for part in into.chunks_mut(PIECE_BYTES) {
        pace.wait(part.len())?;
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
            format!(
                "can't read segment {} of Raft group {group} of {}: {error}",
                segment.0, self.from
            )
        })
    }

    /// Reads one disk block, and returns false if it lies on a bad sector. A remote node doesn't
    /// report the kind of its I/O error, so a failed read is taken for a bad sector if the header
    /// of the same segment can still be read.
    fn read_block(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<bool, String> {
        match self.read(group, segment, at, into) {
            Ok(()) => Ok(true),
            Err(why) => self.read(group, segment, 0, into).map(|()| false).map_err(|_| why),
        }
    }

    fn window_bytes(&self) -> u64 {
        PIECE_BYTES as u64
    }
}
