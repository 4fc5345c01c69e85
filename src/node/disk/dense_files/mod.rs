//! The real files behind [`Storage`], for the thread that runs jobs.
//!
//! A dense file grows by direct writes and is synced once (`kernel-notes/011-*`). No segment stays
//! open from one job to the next, so a job never reads a recycled file in place of the old segment.

mod erase;
mod read_ahead;
mod write_behind;

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::libc;
use rustc_hash::FxHashMap;

use super::budget::spare_time::{BackgroundPace, PIECE_BYTES_MAX as PIECE_BYTES};
use super::budget::{DiskBudget, DiskShare, DiskUser};
use super::disk_room;
use super::failure::{failure, is_bad_sector};
use super::recycled::{Erasing, take_surplus};
use super::removed::{Removed, remove_later};
use super::ring::Ring;
use super::segment_source::read_all;
use crate::data_dir::{dense_path, group_dir, remove_if_there, segment_path};
use crate::os::aligned::{AlignedMemory, open_direct, sync_dir};
use hutong_core::dense::Storage;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, RaftGroupId, SegmentId};
use read_ahead::ReadAhead;
use write_behind::{BEHIND_BYTES, WriteBehind};

/// A disk reads about this many times as fast as it writes, so paced reads may be that much larger.
const READ_TIMES: usize = 4;
/// A disk frees the blocks of a removed file about this many times as fast as it writes.
const FREE_TIMES: usize = 8;
/// Each step of a job on dense files first frees a bounded part of a removed file, this many times.
/// That frees more space than the step fills.
const FREED_PIECES: usize = 4;
/// Removed files are freed at once, unless the disk has room for this many segments on top of
/// `--journal-bytes`.
const AMPLE_SEGMENTS: u64 = 8;

/// The segments and dense files of a data directory.
pub struct DenseFiles {
    data_dir: PathBuf,
    ring: Ring,
    /// The dense files that are being written, at most one for each job slot.
    begun: FxHashMap<(RaftGroupId, DenseId), Begun>,
    /// Direct reads and writes need aligned memory.
    piece: AlignedMemory,
    /// The share of the disk's budget that the job's current step has. Between steps, the field
    /// holds a placeholder that takes nothing from the real budget.
    share: DiskShare,
    /// The pace of the current step, if it is background work that must yield to journal writes.
    pace: Option<BackgroundPace>,
    removed: Removed,
    pub erasing: Erasing,
    /// One read-ahead for dense files and one for segments, since jobs read both kinds in turn.
    ahead: [ReadAhead; 2],
    sort_memory: Vec<u8>,
}

struct Begun {
    file: File,
    bytes: u64,
    frees_space: bool,
    /// How many bytes of the disk must stay free while this file is written.
    leaves: u64,
    behind: Option<WriteBehind>,
}

impl Begun {
    fn await_writes(&mut self) -> io::Result<()> {
        self.behind.take().map_or(Ok(()), WriteBehind::finish)
    }
}

impl DenseFiles {
    /// Opens the storage in `data_dir`. The directories of the Raft groups must exist there.
    pub fn new(data_dir: &Path, ring: Ring) -> DenseFiles {
        DenseFiles {
            data_dir: data_dir.to_path_buf(),
            ring,
            begun: FxHashMap::default(),
            piece: AlignedMemory::huge(PIECE_BYTES),
            share: DiskShare::new(&DiskBudget::new(Default::default()), DiskUser::Copies),
            pace: None,
            removed: Removed::new(data_dir, ring.segment_bytes),
            erasing: Erasing::default(),
            ahead: Default::default(),
            sort_memory: Vec::new(),
        }
    }

    /// Forgets what was read ahead for a job that is over.
    pub(crate) fn end_job(&mut self) {
        self.ahead = Default::default();
    }

    /// Frees the memory that was kept for the next job.
    pub(crate) fn free_memory(&mut self) {
        self.sort_memory = Vec::new();
    }

    /// Does one step of a job within `share`, and at `pace` if there is one. Returns how long
    /// background work must pause afterwards.
    pub(crate) fn at_pace(
        &mut self,
        share: DiskShare,
        pace: Option<BackgroundPace>,
        step: impl FnOnce(&mut Self),
    ) -> Duration {
        self.pace = pace;
        let idle = std::mem::replace(&mut self.share, share);
        step(self);
        self.share = idle;
        self.pace.take().map_or(Duration::ZERO, |mut pace| pace.owed())
    }

    /// Removes the name of a finished dense file. A backup that has the file open can read on.
    /// `DenseFiles::free_removed` frees its space later.
    pub fn remove(&mut self, group: RaftGroupId, file: DenseId) {
        remove_or_warn(&dense_path(&self.data_dir, group, file), remove_later);
        self.erasing.erase(&self.data_dir, group);
        self.note_removed();
    }

    /// Notes that a file may have been removed, also by another thread.
    pub(crate) fn note_removed(&mut self) {
        self.removed.note_more();
    }

    /// Whether removed files still take space.
    pub(crate) fn has_removed(&self) -> bool {
        !self.removed.is_empty()
    }

    /// Frees some of the space of removed files, or all of it if the disk is short of room.
    pub(crate) fn free_removed(&mut self) {
        if !self.has_removed() {
            return;
        }
        self.free_if_short_of(0);
        for _ in 0..FREED_PIECES {
            self.removed.free((FREE_TIMES * self.piece_bytes()) as u64);
            self.give_way();
        }
    }

    /// Frees all removed files at once if the disk is short of room for `bytes` more. A new file
    /// must never be refused because removed files still hold space.
    fn free_if_short_of(&mut self, bytes: u64) {
        let ample = AMPLE_SEGMENTS * self.ring.segment_bytes;
        let wanted = self.ring.journal_bytes.saturating_add(bytes + ample);
        if disk_room::free_bytes(&self.data_dir) < wanted {
            self.removed.free_all();
        }
    }

    fn piece_bytes(&self) -> usize {
        self.pace.as_ref().map_or(PIECE_BYTES, BackgroundPace::piece_bytes)
    }

    /// Whether the disk's budget is large enough for the threads that read ahead and write behind.
    fn may_stream(&self) -> bool {
        self.pace.is_none() && self.share.allows(BEHIND_BYTES as usize / 2)
    }

    fn half_made(&self, group: RaftGroupId, file: DenseId) -> PathBuf {
        dense_path(&self.data_dir, group, file).with_extension("tmp")
    }

    fn read_file(&mut self, path: &Path, at: u64, into: &mut [u8]) -> Result<(), IoFailure> {
        let is_segment = path.extension().is_some_and(|extension| extension == "journal");
        if self.may_stream() && self.ahead[usize::from(is_segment)].read(path, at, into) {
            self.share.count(into.len());
            return Ok(());
        }
        let piece_bytes = (READ_TIMES * self.piece_bytes()).min(PIECE_BYTES);
        let fail = |error| failure("read", path, &error);
        let file = open_direct(path, false, 0).map_err(fail)?;
        let read = self.share.in_pieces(into.len(), piece_bytes, rest(&mut self.pace), |part| {
            let piece = &mut self.piece.bytes_mut()[..part.len()];
            read_all(&file, at + part.start as u64, piece)?;
            into[part].copy_from_slice(piece);
            Ok(())
        });
        read.map_err(|error| match is_bad_sector(&error) {
            true => IoFailure::BadSector(fail(error).to_string()),
            false => fail(error),
        })
    }

    fn write(&mut self, group: RaftGroupId, file: DenseId, bytes: &[u8]) -> io::Result<()> {
        let piece_bytes = self.piece_bytes();
        let may_stream = self.may_stream();
        let begun = self.begun.get_mut(&(group, file)).ok_or(io::ErrorKind::NotFound)?;
        let dir = &self.data_dir;
        let more = bytes.len() as u64;
        let has_room = |bytes| disk_room::free_bytes(dir) >= begun.leaves + bytes;
        // A small file isn't worth a thread that writes behind.
        if may_stream && begun.bytes >= PIECE_BYTES as u64 && has_room(more + BEHIND_BYTES) {
            let start = || WriteBehind::start(&begun.file, begun.bytes).ok();
            if let Some(behind) = begun.behind.take().or_else(start) {
                begun.behind = Some(behind.append(bytes)?);
                begun.bytes += more;
                self.share.count(bytes.len());
                return Ok(());
            }
        }
        begun.await_writes()?;
        // Journals may have used up the disk's free space since this dense file was begun.
        if disk_room::free_bytes(dir) < begun.leaves + more {
            disk_room::make_for_dense(dir, self.ring, more, begun.frees_space)?;
        }
        self.share.in_pieces(bytes.len(), piece_bytes, rest(&mut self.pace), |part| {
            let piece = &mut self.piece.bytes_mut()[..part.len()];
            piece.copy_from_slice(&bytes[part]);
            begun.file.write_all_at(piece, begun.bytes)?;
            begun.bytes += piece.len() as u64;
            Ok(())
        })
    }

    fn name(&mut self, group: RaftGroupId, file: DenseId) -> io::Result<()> {
        let mut begun = self.begun.remove(&(group, file)).ok_or(io::ErrorKind::NotFound)?;
        begun.await_writes()?;
        // If the dense file was written over a recycled segment, the rest of that segment is cut
        // off.
        begun.file.set_len(begun.bytes)?;
        begun.file.sync_data()?;
        fs::rename(self.half_made(group, file), dense_path(&self.data_dir, group, file))?;
        // After a failure the shard doesn't know of the file, and would never remove it.
        sync_dir(&group_dir(&self.data_dir, group)).inspect_err(|_| self.remove(group, file))
    }

    /// Turns a segment into a dense file: appends `end`, and gives the file a second name. The
    /// greater length marks the segment as kept, so it isn't recycled when the journal drops it.
    fn link(
        &mut self,
        path: &Path,
        group: RaftGroupId,
        file: DenseId,
        end: &[u8],
    ) -> io::Result<()> {
        let segment = open_direct(path, false, 0)?;
        let length = self.ring.segment_bytes;
        let found = segment.metadata()?;
        // After a crash, a segment that is to be kept as a dense file may be one already. The list
        // of blocks at its end must then not be overwritten.
        if found.len() != length || found.nlink() != 1 {
            return Err(io::Error::other("it was kept before, or has a second name"));
        }
        disk_room::make_for_dense(&self.data_dir, self.ring, end.len() as u64, true)?;
        let written = self.share.in_pieces(end.len(), PIECE_BYTES, rest(&mut self.pace), |part| {
            let piece = &mut self.piece.bytes_mut()[..part.len()];
            piece.copy_from_slice(&end[part.clone()]);
            segment.write_all_at(piece, length + part.start as u64)
        });
        let name = dense_path(&self.data_dir, group, file);
        let linked = written.and_then(|()| segment.sync_data());
        if let Err(error) = linked.and_then(|()| fs::hard_link(path, name)) {
            return segment.set_len(length).and(Err(error));
        }
        // The link count is stored with the file, and the new name with the directory. Sync both.
        let synced = segment.sync_all().and_then(|()| sync_dir(&group_dir(&self.data_dir, group)));
        synced.inspect_err(|_| self.remove(group, file))
    }
}

impl Storage for DenseFiles {
    fn read_journal(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), IoFailure> {
        self.read_file(&segment_path(&self.data_dir, group, segment), at, into)
    }

    fn read(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), IoFailure> {
        self.read_file(&dense_path(&self.data_dir, group, file), at, into)
    }

    fn create(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        bytes: u64,
        frees_space: bool,
    ) -> Result<(), IoFailure> {
        let path = self.half_made(group, file);
        let fail = |error| failure("make", &path, &error);
        self.free_if_short_of(bytes);
        let room = disk_room::make_for_dense(&self.data_dir, self.ring, bytes, frees_space);
        let leaves = room.map_err(fail)?;
        // On a nearly full disk, recycled segments are left alone, so that their space stays
        // available to journals.
        let may_take_recycled = bytes >= self.ring.segment_bytes / 2
            && disk_room::free_bytes(&self.data_dir) > 2 * self.ring.segment_bytes
            && take_surplus(&self.data_dir, self.ring, group, &path);
        let opened = open_direct(&path, true, if may_take_recycled { 0 } else { libc::O_TRUNC })
            .map_err(fail)?;
        let begun = Begun { file: opened, bytes: 0, frees_space, leaves, behind: None };
        self.begun.insert((group, file), begun);
        Ok(())
    }

    fn append(&mut self, group: RaftGroupId, file: DenseId, bytes: &[u8]) -> Result<(), IoFailure> {
        let written = self.write(group, file, bytes);
        written.map_err(|error| failure("write", &self.half_made(group, file), &error))
    }

    fn finish(&mut self, group: RaftGroupId, file: DenseId) -> Result<(), IoFailure> {
        let named = self.name(group, file);
        named.map_err(|error| failure("finish", &self.half_made(group, file), &error))
    }

    fn keep(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        file: DenseId,
        end: &[u8],
    ) -> Result<(), IoFailure> {
        let path = segment_path(&self.data_dir, group, segment);
        self.link(&path, group, file, end).map_err(|error| failure("keep", &path, &error))
    }

    fn erase(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        file: DenseId,
        extents: &[Range<u64>],
    ) -> Result<bool, IoFailure> {
        let segment = segment_path(&self.data_dir, group, segment);
        let path = dense_path(&self.data_dir, group, file);
        self.erase_file(&segment, &path, extents).map_err(|error| failure("erase", &path, &error))
    }

    fn discard(&mut self, group: RaftGroupId, file: DenseId) {
        self.begun.remove(&(group, file));
        remove_or_warn(&self.half_made(group, file), remove_if_there);
    }

    fn give_way(&mut self) {
        if let Some(pace) = &mut self.pace {
            pace.give_way();
        }
    }

    fn swap_memory(&mut self, memory: &mut Vec<u8>) {
        std::mem::swap(&mut self.sort_memory, memory);
    }
}

/// Returns the function that sleeps after each read or write of a job.
fn rest(pace: &mut Option<BackgroundPace>) -> impl FnMut(Duration) {
    move |time| match pace {
        Some(pace) => pace.after_piece(time),
        None => std::thread::sleep(time),
    }
}

fn remove_or_warn(path: &Path, remove: fn(&Path) -> io::Result<()>) {
    if let Err(error) = remove(path) {
        tracing::warn!("can't remove {}: {error}", path.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::{group_files, names_in, prepare_group};
    use crate::disk::budget::spare_time::SpareTime;
    use crate::disk::recycled::remove_segment;
    use crate::disk::segment_source::DirSource;
    use hutong_core::journal::format::SegmentHeader;
    use hutong_core::journal::source::SegmentSource;
    use hutong_protocol::model::ids::NodeId;
    use hutong_testkit::TempDir;

    const GROUP: RaftGroupId = RaftGroupId(2);
    const FILE: DenseId = DenseId(7);

    fn new_files() -> (TempDir, DenseFiles) {
        let dir = TempDir::default();
        prepare_group(&dir, GROUP).unwrap();
        let files = DenseFiles::new(
            &dir,
            Ring { segment_bytes: 1 << 20, journal_bytes: 0, disk_bytes: u64::MAX },
        );
        (dir, files)
    }

    fn pace() -> BackgroundPace {
        let spare = SpareTime::new(Default::default());
        spare.budget.count(DiskUser::Journals, 4096);
        BackgroundPace::begin(&spare, std::sync::Arc::new(true.into()))
    }

    #[test]
    fn a_kept_segment_is_only_used_again_when_it_has_no_name_and_no_reader() {
        for is_read in [false, true] {
            let (dir, mut files) = new_files();
            let segment = SegmentId(5);
            let segment_bytes = 1 << 20;
            let ring = files.ring;
            let header = SegmentHeader { group: GROUP, segment, segment_bytes, node: NodeId(0) };
            let mut content = header.encode().to_vec();
            content.resize(1 << 20, 1);
            fs::write(segment_path(&dir, GROUP, segment), &content).unwrap();
            files.keep(GROUP, segment, FILE, &[2; 8192]).unwrap();
            assert!(files.keep(GROUP, segment, DenseId(8), &[3; 4096]).is_err());
            remove_segment(&dir, ring, GROUP, segment).unwrap();
            let mut names_left = |remove: bool| {
                if remove {
                    files.remove(GROUP, FILE);
                }
                files.note_removed();
                while files.has_removed() {
                    files.free_removed();
                }
                let mut names = names_in(&group_dir(&dir, GROUP)).unwrap();
                names.retain(|name| name != "vote");
                names
            };
            assert_eq!(names_left(false), [format!("dense-{:020}.records", 7)]);
            let path = dense_path(&dir, GROUP, FILE);
            assert!(fs::read(&path).unwrap() == [&content[..], &[2; 8192]].concat());
            let reader = is_read.then(|| File::open(&path).unwrap());
            let spare = (!is_read).then(|| format!("spare-{:020}.journal", 5));
            assert_eq!(names_left(true), Vec::from_iter(spare.clone()));
            assert!(
                spare.is_none_or(|name| fs::read(path.with_file_name(name)).unwrap() == content)
            );
            assert!(
                reader.is_none_or(|file| file.metadata().unwrap().len() == segment_bytes + 8192)
            );
        }
    }

    #[test]
    fn a_kept_segment_is_only_erased_while_it_has_one_name() {
        let (dir, mut files) = new_files();
        let segment = SegmentId(5);
        let path = dense_path(&dir, GROUP, FILE);
        let mut content = vec![1; 2 << 20];
        let first_name = segment_path(&dir, GROUP, segment);
        let elsewhere = dir.join("link");
        fs::write(&path, &content).unwrap();
        fs::hard_link(&path, &first_name).unwrap();
        let extents = [4096..12288, 16384..3 << 19];
        assert_eq!(files.erase(GROUP, segment, FILE, &extents), Ok(false));
        fs::rename(first_name, &elsewhere).unwrap();
        assert!(files.erase(GROUP, segment, FILE, &extents).is_err());
        assert!(fs::read(&path).unwrap() == content);
        fs::remove_file(elsewhere).unwrap();
        assert_eq!(files.erase(GROUP, segment, FILE, &extents), Ok(true));
        for extent in &extents {
            content[extent.start as usize..extent.end as usize].fill(0);
        }
        assert!(fs::read(&path).unwrap() == content);
    }

    #[test]
    fn a_large_file_takes_a_recycled_segment_that_the_ring_does_not_need_and_keeps_nothing_of_it() {
        for (segments, recycled_segments, kib, left) in
            [(9, 2, 900, 1), (9, 2, 1100, 1), (9, 2, 100, 2), (9, 1, 900, 1), (3, 2, 900, 2)]
        {
            let (dir, mut files) = new_files();
            let group = group_dir(&dir, GROUP);
            for number in 0..recycled_segments + segments {
                let kind = if number < recycled_segments { "spare" } else { "segment" };
                fs::write(group.join(format!("{kind}-{number:020}.journal")), vec![1; 1 << 20])
                    .unwrap();
            }
            let bytes = vec![2; kib << 10];
            files.create(GROUP, FILE, bytes.len() as u64, true).unwrap();
            files.append(GROUP, FILE, &bytes).unwrap();
            files.finish(GROUP, FILE).unwrap();
            assert!(fs::read(dense_path(&dir, GROUP, FILE)).unwrap() == bytes);
            assert_eq!(disk_room::count(&names_in(&group).unwrap(), "spare-"), left);
        }
    }

    #[test]
    fn a_file_is_live_from_when_it_is_finished_until_it_is_removed() {
        let (dir, mut files) = new_files();
        let listed = || group_files(&dir, GROUP).unwrap().dense;
        let bytes: Vec<u8> = (0..24 * PIECE_BYTES + 8192).map(|at| (at % 251) as u8).collect();
        files.create(GROUP, FILE, 100, false).unwrap();
        for (number, part) in bytes.chunks(3 * PIECE_BYTES - 4096).enumerate() {
            files.pace = (number == 5).then(pace);
            files.append(GROUP, FILE, part).unwrap();
        }
        assert_eq!(listed(), []);
        files.finish(GROUP, FILE).unwrap();
        assert_eq!(listed(), [(FILE, bytes.len() as u64)]);
        let expected = [&bytes[4096..], &[0; 4096]].concat();
        let mut by_job = vec![1; bytes.len()];
        let mut by_start = vec![1; bytes.len()];
        files.pace = Some(pace());
        files.read(GROUP, FILE, 4096, &mut by_job).unwrap();
        DirSource::new(&dir).read_dense(GROUP, FILE, 4096, &mut by_start).unwrap();
        assert!(by_job == expected && by_start == expected);
        files.remove(GROUP, FILE);
        assert!(files.read(GROUP, FILE, 0, &mut by_job).is_err());
        files.free_removed();
        assert!(files.has_removed());
        files.pace = None;
        files.free_removed();
        assert!(!files.has_removed());
    }

    #[test]
    fn nothing_stays_of_a_file_that_is_refused_discarded_or_interrupted() {
        let (dir, mut files) = new_files();
        let names = || names_in(&group_dir(&dir, GROUP)).unwrap();
        assert_eq!(files.create(GROUP, FILE, 1 << 60, true), Err(IoFailure::NoSpace));
        assert_eq!(names(), ["vote"]);
        files.create(GROUP, FILE, 100, true).unwrap();
        files.discard(GROUP, FILE);
        assert_eq!(names(), ["vote"]);
        files.create(GROUP, FILE, 100, true).unwrap();
        assert_eq!(names().len(), 2);
        prepare_group(&dir, GROUP).unwrap();
        assert_eq!(names(), ["vote"]);
    }
}
