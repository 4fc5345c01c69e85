//! Fills new segments with zeros, as long as that makes journal writes faster.
//!
//! Small writes are faster on blocks that were written before (`kernel-notes/001-*`). For busy
//! journals, zeros would take half of the disk's throughput, so their segments are only allocated.
//! The filling also stops as soon as a journal is about to need a segment. The rest of that segment
//! is then slower to write, once (`kernel-notes/007-*`).

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, mpsc};
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use super::budget::spare_time::{BackgroundPace, SpareTime};
use super::budget::{DiskShare, DiskUser, Traffic};
use crate::data_dir::segment_path;
use crate::os::aligned::AlignedMemory;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};

/// The size of the largest write of zeros.
const BLOCK_BYTES: usize = 256 << 10;
/// Journals that write fewer bytes a second than this always get segments filled with zeros.
const BUSY_BYTES_PER_SECOND: u64 = 8 << 20;
/// Journals whose mean write is smaller than this always get segments filled with zeros. Such small
/// writes into blocks that are only allocated cost the disk more bytes than the zeros do.
const BUSY_WRITE_BYTES: u64 = 16 << 10;
/// The shortest time over which journal writes are measured, to decide whether they are busy.
const WATCH: Duration = Duration::from_millis(100);
/// Filling a segment with zeros stops after this time, because the same thread also has to remove
/// segments and create Raft groups.
const TIME_MAX: Duration = Duration::from_secs(10);

/// One block of zeros for all threads.
static ZEROS: LazyLock<AlignedMemory> = LazyLock::new(|| {
    let mut zeros = AlignedMemory::huge(BLOCK_BYTES);
    // Memory gets its huge page when it is first written.
    zeros.bytes_mut().fill(0);
    zeros
});

/// The notice that a journal has filled a good part of a segment, and will soon need the next one.
pub struct Filling {
    pub group: RaftGroupId,
    pub segment: SegmentId,
}

/// Whether a write passes the point in its segment from which the journal will soon need the next.
pub(crate) fn passes_mark(segment: SegmentId, segment_bytes: u64, written: Range<u64>) -> bool {
    // A small journal only asks for its second segment near the middle of the first.
    let eighths = if segment == SegmentId(0) { 5 } else { 2 };
    written.contains(&(segment_bytes / 8 * eighths))
}

/// The state of one thread that fills segments with zeros.
pub(crate) struct Zeros {
    data_dir: PathBuf,
    spare: Arc<SpareTime>,
    heard: mpsc::Receiver<Filling>,
    filling: FxHashMap<RaftGroupId, SegmentId>,
    /// When the journals' traffic was last sampled.
    sampled_at: Instant,
    sampled: Traffic,
    /// Whether the journals were busy between the last two samples of their traffic.
    is_busy: bool,
}

impl Zeros {
    /// The shards send to `heard` when a journal will soon need its next segment.
    pub fn new(data_dir: &Path, spare: Arc<SpareTime>, heard: mpsc::Receiver<Filling>) -> Zeros {
        Zeros {
            data_dir: data_dir.to_path_buf(),
            sampled_at: Instant::now(),
            sampled: spare.traffic(),
            spare,
            heard,
            filling: FxHashMap::default(),
            is_busy: false,
        }
    }

    /// Receives the shards' notices that a journal will soon need its next segment, so that they
    /// don't pile up.
    pub fn listen(&mut self) {
        self.filling.extend(self.heard.try_iter().map(|notice| (notice.group, notice.segment)));
    }

    /// Writes zeros at the pace of background work, or at once if a journal `waits` for these
    /// bytes. Returns the position where it has stopped. The unwritten part reads as zeros as well.
    pub fn write(&mut self, file: &File, bytes: Range<u64>, waits: bool) -> io::Result<u64> {
        let began = Instant::now();
        let mut at = bytes.start;
        let mut pace = (!waits).then(|| BackgroundPace::begin(&self.spare, Arc::default()));
        let mut share = DiskShare::new(&self.spare.budget, DiskUser::Copies);
        while at < bytes.end
            && !self.is_busy(Instant::now())
            && (waits || (began.elapsed() < TIME_MAX && !self.is_any_needed()))
        {
            let piece =
                pace.as_ref().map_or(BLOCK_BYTES, BackgroundPace::piece_bytes).min(BLOCK_BYTES);
            let piece = (bytes.end - at).min(piece as u64) as usize;
            let piece_began = Instant::now();
            file.write_all_at(&ZEROS.bytes()[..piece], at)?;
            at += piece as u64;
            let rest = share.pay(piece, piece_began.elapsed());
            if let Some(pace) = &mut pace {
                pace.after_piece(rest);
            }
        }
        Ok(at)
    }

    fn is_busy(&mut self, now: Instant) -> bool {
        let elapsed = now - self.sampled_at;
        if elapsed >= WATCH {
            let traffic = self.spare.traffic();
            let bytes = traffic.bytes - self.sampled.bytes;
            let writes = traffic.done - self.sampled.done;
            self.is_busy = bytes >= writes * BUSY_WRITE_BYTES
                && bytes as f64 >= BUSY_BYTES_PER_SECOND as f64 * elapsed.as_secs_f64();
            self.sampled_at = now;
            self.sampled = traffic;
        }
        self.is_busy
    }

    /// Whether any journal will soon need a new segment. Its request may be queued behind the
    /// segment that is being filled with zeros.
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
        writers.send(Filling { group: GROUP, segment: SegmentId(6) }).unwrap();
        assert_eq!((written(false), written(true)), (0, 8192));
        fs::write(path(7), []).unwrap();
        assert_eq!(written(false), 8192);
        writers.send(Filling { group: GROUP, segment: SegmentId(7) }).unwrap();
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
            assert_eq!(zeros.is_busy(zeros.sampled_at + Duration::from_secs(1)), is_busy, "{kib}");
        }
    }
}
