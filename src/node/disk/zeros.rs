//! Fills new segments with zeros, as long as that pays.
//!
//! Zeros make small writes faster (`kernel-notes/001-*`). Beside busy journals they would take half
//! of the disk, so those get blocks that are only allocated. Zeros also end as soon as a journal is
//! about to need a segment. The rest of the new one is then slower to write, once
//! (`kernel-notes/007-*`).

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, mpsc};
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use super::budget::spare_time::{Pace, SpareTime};
use super::budget::{Claim, DiskUser, Traffic};
use crate::data_dir::segment_path;
use crate::os::aligned::AlignedMemory;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};

/// The size of the largest write of zeros.
const BLOCK_BYTES: usize = 256 << 10;
/// Journals are busy if they write this many bytes a second, in writes of that size on average.
/// Smaller writes into blocks that are only allocated cost more bytes than zeros do.
const BUSY_BYTES_PER_SECOND: u64 = 8 << 20;
const BUSY_WRITE_BYTES: u64 = 16 << 10;
/// How long the journals are watched at least to find that out.
const WATCH: Duration = Duration::from_millis(100);
/// Zeros end after this time, because removals and new groups wait behind them.
const TIME_MAX: Duration = Duration::from_secs(10);

/// One block of zeros for all threads.
static ZEROS: LazyLock<AlignedMemory> = LazyLock::new(|| {
    let mut zeros = AlignedMemory::huge(BLOCK_BYTES);
    // Memory gets its huge page when it is first written.
    zeros.bytes_mut().fill(0);
    zeros
});

/// A journal that is well into this segment, and will need the next one.
pub type Filling = (RaftGroupId, SegmentId);

/// Whether a write of these bytes takes its journal well into a segment.
pub(crate) fn passes_mark(segment: SegmentId, segment_bytes: u64, written: Range<u64>) -> bool {
    // A young journal only asks for its second segment near the middle of the first.
    let eighths = if segment == SegmentId(0) { 5 } else { 2 };
    written.contains(&(segment_bytes / 8 * eighths))
}

/// The zeros of one thread.
pub(crate) struct Zeros {
    data_dir: PathBuf,
    spare: Arc<SpareTime>,
    heard: mpsc::Receiver<Filling>,
    filling: FxHashMap<RaftGroupId, SegmentId>,
    /// The last look at the journals' writes, and whether they were busy before it.
    watched: (Instant, Traffic),
    is_busy: bool,
}

impl Zeros {
    /// The journals' writers send to `heard`.
    pub fn new(data_dir: &Path, spare: Arc<SpareTime>, heard: mpsc::Receiver<Filling>) -> Zeros {
        let (data_dir, filling) = (data_dir.to_path_buf(), FxHashMap::default());
        let watched = (Instant::now(), spare.traffic());
        Zeros { data_dir, spare, heard, filling, watched, is_busy: false }
    }

    /// Takes in the writers' messages, so that they don't pile up.
    pub fn listen(&mut self) {
        self.filling.extend(self.heard.try_iter());
    }

    /// Writes zeros in the disk's spare time, or at once if a journal `waits` for these bytes. The
    /// unwritten part reads as zeros as well. Returns where it has stopped.
    pub fn write(&mut self, file: &File, bytes: Range<u64>, waits: bool) -> io::Result<u64> {
        let (mut at, began) = (bytes.start, Instant::now());
        let mut pace = (!waits).then(|| Pace::begin(&self.spare, Arc::default()));
        let mut claim = Claim::new(&self.spare.budget, DiskUser::Copies);
        while at < bytes.end
            && !self.is_busy(Instant::now())
            && (waits || (began.elapsed() < TIME_MAX && !self.is_any_needed()))
        {
            let piece = pace.as_ref().map_or(BLOCK_BYTES, Pace::piece_bytes).min(BLOCK_BYTES);
            let piece = (bytes.end - at).min(piece as u64) as usize;
            let piece_began = Instant::now();
            file.write_all_at(&ZEROS.bytes()[..piece], at)?;
            at += piece as u64;
            let rest = claim.pay(piece, piece_began.elapsed());
            pace.iter_mut().for_each(|pace| pace.after_piece(rest));
        }
        Ok(at)
    }

    fn is_busy(&mut self, now: Instant) -> bool {
        let (since, before) = self.watched;
        if now - since >= WATCH {
            let traffic = self.spare.traffic();
            let (bytes, writes) = (traffic.bytes - before.bytes, traffic.done - before.done);
            self.is_busy = bytes >= writes * BUSY_WRITE_BYTES
                && bytes as f64 >= BUSY_BYTES_PER_SECOND as f64 * (now - since).as_secs_f64();
            self.watched = (now, traffic);
        }
        self.is_busy
    }

    /// Whether a journal is well into its last segment. Its request may wait behind this one.
    fn is_any_needed(&mut self) -> bool {
        self.listen();
        self.filling.retain(|group, segment| {
            let exists = |number| segment_path(&self.data_dir, *group, SegmentId(number)).exists();
            !exists(segment.0 + 1) && exists(segment.0)
        });
        !self.filling.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::data_dir::group_dir;
    use hutong_testkit::TempDir;

    const GROUP: RaftGroupId = RaftGroupId(3);

    #[test]
    fn zeros_end_while_any_journal_is_well_into_its_last_segment() {
        let dir = TempDir::default();
        fs::create_dir_all(group_dir(&dir, GROUP)).unwrap();
        let path = |number| segment_path(&dir, GROUP, SegmentId(number));
        let (writers, heard) = mpsc::channel();
        let mut zeros = Zeros::new(&dir, SpareTime::new(Default::default()), heard);
        let file = File::create(path(6)).unwrap();
        let mut written = |waits| zeros.write(&file, 0..8192, waits).unwrap();
        assert_eq!(written(false), 8192);
        writers.send((GROUP, SegmentId(6))).unwrap();
        assert_eq!((written(false), written(true)), (0, 8192));
        fs::write(path(7), []).unwrap();
        assert_eq!(written(false), 8192);
        writers.send((GROUP, SegmentId(7))).unwrap();
        assert_eq!(written(false), 0);
        fs::remove_dir_all(&*dir).unwrap();
        assert_eq!(written(false), 8192, "a journal that is gone needs nothing");
    }

    #[test]
    fn only_many_large_writes_go_without_zeros() {
        for (kib, writes, is_busy) in [(4, 10_000, false), (64, 100, false), (64, 1000, true)] {
            let spare = SpareTime::new(Default::default());
            let mut zeros = Zeros::new(Path::new(""), spare.clone(), mpsc::channel().1);
            for _ in 0..writes {
                spare.budget.count(DiskUser::Journals, kib << 10);
                spare.budget.note_done(DiskUser::Journals, Duration::ZERO);
            }
            assert_eq!(zeros.is_busy(zeros.watched.0 + Duration::from_secs(1)), is_busy, "{kib}");
        }
    }
}
