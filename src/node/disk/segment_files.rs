//! Makes, recycles and replaces files in ordinary threads, so that shards don't have to wait.
//!
//! A segment gets its name once its space is allocated and synced. `zeros` decides how much of
//! it is filled with zeros first. A journal that is new, has rested, or lies on a small disk gets
//! the space of its segments in parts.

use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};

use super::budget::spare_time::SpareTime;
use super::budget::{DiskBudget, DiskUser};
use super::dense_files::DenseFiles;
use super::dense_worker::DenseWorker;
use super::disk_room;
use super::failure::{failure, is_full};
use super::recycled::{Erasing, discard_recycled, remove_segment, take_recycled};
use super::removed::remove_later;
use super::ring::Ring;
use super::zeros::{Filling, Zeros, passes_mark};
use crate::config::DiskLimits;
use crate::data_dir::{
    self, group_dir, group_dirs, known_nodes, replace_file, segment_path, vote_copies,
};
use crate::mail::{Mailbox, ShardMail};
use crate::os::aligned::{AlignedMemory, open_direct, sync_dir};
use crate::os::channel;
use crate::os::retry::patiently;
use hutong_core::journal::buffer::align_up;
use hutong_core::replica::vote::VoteFile;
use hutong_core::shard::NodeAddress;
use hutong_core::shard::boundary::ages::AgeNotes;
use hutong_core::shard::input::IoFailure;
use hutong_core::shard::log::in_progress::is_in_progress_file;
use hutong_protocol::limits::{SEGMENT_PART_BYTES_MAX, SMALL_JOURNAL_STEP_BYTES_MAX};
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::release::FeatureLevel;

/// A larger part of a segment gets no zeros, since its journal may wait for it.
const ZEROED_PART_BYTES_MAX: u64 = SMALL_JOURNAL_STEP_BYTES_MAX + SEGMENT_PART_BYTES_MAX;

/// A job for a helper thread. The answer goes to the mailbox that was sent with it.
#[derive(Debug)]
pub enum FileJob {
    /// Make a segment's file.
    Create { group: RaftGroupId, segment: SegmentId, header: Bytes },
    /// Allocate disk space for these bytes of a segment. If they begin at 0, make its file.
    Grow { group: RaftGroupId, segment: SegmentId, bytes: Range<u64>, header: Bytes },
    /// Free the disk space behind this many bytes of a segment. With 0 bytes, delete its file.
    Shrink { group: RaftGroupId, segment: SegmentId, bytes: u64 },
    /// Keep a segment's file for reuse, or delete it. Has no answer.
    Remove { group: RaftGroupId, segment: SegmentId },
    /// Set whether a Raft group's removed files are deleted at once instead of reused. Has no
    /// answer.
    SetErasing { group: RaftGroupId, is_on: bool },
    /// Replace a group's checkpoint.
    Checkpoint { group: RaftGroupId, position: Position, bytes: Bytes },
    /// Make a group's directory.
    CreateGroup { group: RaftGroupId, checkpoint: Bytes },
    /// Delete everything of a group except its vote. `checkpoint` replaces its checkpoint. Has no
    /// answer.
    RemoveGroup { group: RaftGroupId, checkpoint: Bytes },
    /// Save the nodes of the cluster. Has no answer.
    RememberNodes { nodes: Vec<NodeAddress> },
    /// Save the notes on the clock's jumps for the next start. Has no answer.
    RememberAges(Box<AgeNotes>),
    /// Save a second copy of a Raft vote that is already durable. Has no answer.
    CopyVote { group: RaftGroupId, vote: VoteFile },
    /// Record in the data directory that it is used at this feature level.
    Mark { level: FeatureLevel },
    /// Report the size of the disk, and how much of it records can still take.
    MeasureDisk,
}

/// A job for a helper thread, and the mailbox of the shard that gets the answer.
struct SegmentRequest {
    job: FileJob,
    answer_to: Mailbox,
}

/// Sends jobs to the helper threads of a node. They end when the last copy of this is dropped.
#[derive(Clone)]
pub struct FileHelper {
    segments: channel::Sender<SegmentRequest>,
    // Checkpoints have their own thread, so that they needn't wait until a segment is filled with
    // zeros.
    checkpoints: channel::Sender<SegmentRequest>,
    // The growth of a segment has its own thread, since its journal has little space ahead.
    parts: channel::Sender<SegmentRequest>,
    filling: mpsc::Sender<Filling>,
    segment_bytes: u64,
    pub budget: Arc<DiskBudget>,
    pub dense: DenseWorker,
}

impl FileHelper {
    /// Starts the helper threads. Call this before the calling thread is pinned, so that the
    /// helpers can run on any CPU.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(data_dir: &Path, ring: Ring, limits: DiskLimits) -> io::Result<FileHelper> {
        let (filling, heard) = mpsc::channel();
        let budget = DiskBudget::new(limits);
        let spare = SpareTime::new(budget.clone());
        let files = DenseFiles::new(data_dir, ring);
        let erasing = files.erasing.clone();
        let dense = DenseWorker::start(files, spare.clone())?;
        let start = |name, heard| {
            let zeros = Zeros::new(data_dir, spare.clone(), heard);
            start_thread(name, data_dir, ring, zeros, erasing.clone(), dense.clone())
        };
        Ok(FileHelper {
            segments: start("segment-files", heard)?,
            checkpoints: start("checkpoints", mpsc::channel().1)?,
            parts: start("segment-parts", mpsc::channel().1)?,
            filling,
            segment_bytes: ring.segment_bytes,
            budget,
            dense,
        })
    }

    /// Notes a journal write of `bytes` bytes at byte `at` of a segment. Journal writes set the
    /// pace of the helpers.
    pub(crate) fn note_write(&self, group: RaftGroupId, segment: SegmentId, at: u64, bytes: usize) {
        self.budget.count(DiskUser::Journals, bytes);
        if passes_mark(segment, self.segment_bytes, at..at + bytes as u64) {
            // Sending can't fail, since the thread only ends when all senders are gone.
            let _ = self.filling.send(Filling { group, segment });
        }
    }

    /// Records the latency of a journal write, by which the disk's other work is paced.
    pub(crate) fn note_written(&self, took: Duration) {
        self.budget.note_done(DiskUser::Journals, took);
    }

    /// Sends a job to its thread.
    pub fn send(&self, job: FileJob, answer_to: Mailbox) {
        let thread = match &job {
            FileJob::Checkpoint { .. }
            | FileJob::CopyVote { .. }
            | FileJob::RememberAges(_)
            | FileJob::Mark { .. }
            | FileJob::MeasureDisk => &self.checkpoints,
            // More space for an existing segment can be allocated on a separate thread. The order
            // of jobs doesn't matter, since the shard doesn't remove the file before the answer.
            FileJob::Grow { bytes, .. } if bytes.start > 0 => &self.parts,
            // The jobs that make or remove segments and Raft groups share one thread and so stay in
            // order, since a Raft group may be deleted and made again.
            FileJob::Create { .. }
            | FileJob::Grow { .. }
            | FileJob::Shrink { .. }
            | FileJob::Remove { .. }
            | FileJob::SetErasing { .. }
            | FileJob::CreateGroup { .. }
            | FileJob::RemoveGroup { .. }
            | FileJob::RememberNodes { .. } => &self.segments,
        };
        // Sending can't fail, since the thread only ends when all senders are gone.
        let _ = thread.unbounded_send(SegmentRequest { job, answer_to });
    }
}

fn start_thread(
    name: &str,
    data_dir: &Path,
    ring: Ring,
    mut zeros: Zeros,
    erasing: Erasing,
    dense: DenseWorker,
) -> io::Result<channel::Sender<SegmentRequest>> {
    let (sender, mut jobs) = channel::blocking::<SegmentRequest>()?;
    let data_dir = data_dir.to_path_buf();
    std::thread::Builder::new().name(name.to_string()).spawn(move || {
        while let Ok(SegmentRequest { job, answer_to }) = jobs.wait(None) {
            let may_remove_recycled =
                matches!(job, FileJob::Remove { .. } | FileJob::Shrink { .. });
            if let Some(answer) = run(&data_dir, ring, &mut zeros, &erasing, job) {
                // A shard that has stopped needs no answers.
                let _ = answer_to.unbounded_send(answer);
            }
            if may_remove_recycled {
                dense.note_removed_recycled();
            }
        }
    })?;
    Ok(sender)
}

fn run(
    data_dir: &Path,
    ring: Ring,
    zeros: &mut Zeros,
    erasing: &Erasing,
    job: FileJob,
) -> Option<ShardMail> {
    let segment_bytes = ring.segment_bytes;
    match job {
        FileJob::Create { group, segment, header } => {
            zeros.listen();
            make_segment(data_dir, group, segment, |path| {
                create_segment(path, ring, &header, group, zeros)
            })
        }
        FileJob::Grow { group, segment, bytes, header } => {
            make_segment(data_dir, group, segment, |path| {
                let length = bytes.end - bytes.start;
                disk_room::check(data_dir, ring, group, length)?;
                let zeros = (length <= ZEROED_PART_BYTES_MAX).then_some(&mut *zeros);
                grow_segment(path, segment_bytes, &bytes, &header, zeros)
            })
        }
        FileJob::Shrink { group, segment, bytes } => {
            let path = segment_path(data_dir, group, segment);
            // Any failure ends the node. A file that stays could leave a gap behind the journal.
            let result = shrink_segment(&path, bytes).map_err(|error| {
                IoFailure::Failed(format!("can't remove {}: {error}", path.display()))
            });
            erasing.erase(data_dir, group);
            Some(ShardMail::SegmentShrunk { group, segment, result })
        }
        FileJob::Remove { group, segment } => {
            let path = segment_path(data_dir, group, segment);
            let removed = remove_segment(data_dir, ring, group, segment);
            erasing.erase(data_dir, group);
            warn_if_failed(format_args!("remove {}", path.display()), removed)
        }
        FileJob::SetErasing { group, is_on } => {
            erasing.set(group, is_on);
            erasing.erase(data_dir, group);
            None
        }
        FileJob::Checkpoint { group, position, bytes } => {
            let result = write_checkpoint(data_dir, group, &bytes);
            Some(ShardMail::CheckpointWritten { group, position, result })
        }
        FileJob::CreateGroup { group, checkpoint } => {
            let result = group_dirs::create(data_dir, group, &checkpoint);
            Some(ShardMail::GroupCreated { group, result })
        }
        FileJob::RemoveGroup { group, checkpoint } => {
            erasing.set(group, false);
            let removed = group_dirs::remove(data_dir, group, &checkpoint);
            warn_if_failed(format_args!("delete Raft group {group}"), removed)
        }
        FileJob::RememberNodes { nodes } => {
            warn_if_failed("keep the nodes of the cluster", known_nodes::write(data_dir, &nodes))
        }
        FileJob::RememberAges(notes) => {
            // Older notes only keep records longer, and a full disk is reported elsewhere.
            if let Err(error) = data_dir::ages::write(data_dir, &notes) {
                tracing::debug!("can't store the notes on the clock: {error}");
            }
            None
        }
        FileJob::CopyVote { group, vote } => {
            // An older copy does no harm, and a full disk is reported elsewhere.
            if let Err(error) = vote_copies::write(data_dir, &[(group, vote)]) {
                tracing::debug!("can't copy the vote of Raft group {group}: {error}");
            }
            None
        }
        FileJob::Mark { level } => {
            let result = data_dir::mark(data_dir, level)
                .map_err(|error| failure("write", &data_dir.join("hutong.json"), &error));
            Some(ShardMail::DirectoryMarked { level, result })
        }
        FileJob::MeasureDisk => {
            Some(ShardMail::DiskMeasured { space: disk_room::measure(data_dir, ring) })
        }
    }
}

/// Makes a segment or a part of it. Returns the answer for its shard.
fn make_segment(
    data_dir: &Path,
    group: RaftGroupId,
    segment: SegmentId,
    mut make: impl FnMut(&Path) -> io::Result<()>,
) -> Option<ShardMail> {
    let path = segment_path(data_dir, group, segment);
    let made = with_room_of_recycled(data_dir, || make(&path));
    let result = made.map_err(|error| failure("make", &path, &error));
    Some(ShardMail::SegmentCreated { group, segment, result })
}

/// Ends a job that has no answer for its shard, with a warning if the job has failed.
fn warn_if_failed(job: impl Display, result: Result<(), impl Display>) -> Option<ShardMail> {
    if let Err(error) = result {
        tracing::warn!("can't {job}: {error:#}");
    }
    None
}

/// Calls `make`. If the disk is full, deletes the recycled segments and calls `make` once more.
fn with_room_of_recycled(
    data_dir: &Path,
    mut make: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    match patiently(&mut make) {
        Err(error) if is_full(&error) && disk_room::remove_recycled(data_dir) => patiently(make),
        made => made,
    }
}

fn write_checkpoint(data_dir: &Path, group: RaftGroupId, bytes: &[u8]) -> Result<(), IoFailure> {
    let dir = group_dir(data_dir, group);
    let path = dir.join("checkpoint");
    let written = match with_room_of_recycled(data_dir, || replace_file(&dir, "checkpoint", bytes))
    {
        Err(full) if is_full(&full) && is_in_progress_file(bytes) => {
            overwrite(&path, bytes).or(Err(full))
        }
        written => written,
    };
    written.map_err(|error| failure("write", &path, &error))
}

/// Writes a marker over a checkpoint, which needs no disk space. The marker lies in one sector, so
/// a crash leaves either of the two. A file with another name may be a backup's, and isn't changed.
fn overwrite(path: &Path, in_progress_file: &[u8]) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    if file.metadata()?.nlink() > 1 {
        return Err(Errno::EMLINK.into());
    }
    file.write_all_at(in_progress_file, 0)?;
    file.sync_data()?;
    file.set_len(in_progress_file.len() as u64)
}

/// Makes a file of the full size at `path`. It has the header, and then zeros or the old content of
/// a recycled segment.
fn create_segment(
    path: &Path,
    ring: Ring,
    header: &[u8],
    group: RaftGroupId,
    zeros: &mut Zeros,
) -> io::Result<()> {
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let half_made = path.with_extension("tmp");
    let data_dir = dir.parent().unwrap_or(dir);
    let segment_bytes = ring.segment_bytes;
    let spare = match disk_room::may_reuse(data_dir, ring) {
        true => take_recycled(path, &half_made, segment_bytes)?,
        false => None,
    };
    let made = match spare {
        Some(file) => Ok(file),
        None => disk_room::check(data_dir, ring, group, segment_bytes)
            .and_then(|()| zeroed_file(&half_made, segment_bytes, zeros)),
    };
    finish(made, header, &half_made, path)
}

/// Writes the header to a half-made file, and gives the file its name.
fn finish(made: io::Result<File>, header: &[u8], half_made: &Path, path: &Path) -> io::Result<()> {
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let made = made.and_then(|file| write_header(&file, header));
    let named = made.and_then(|()| fs::rename(half_made, path)).and_then(|()| sync_dir(dir));
    if named.is_err() {
        let _ = fs::remove_file(half_made);
    }
    named
}

/// Reserves disk space for a part of a segment, which has no entries. A new file still gets its
/// full length, so that it can be read like any other.
fn grow_segment(
    path: &Path,
    segment_bytes: u64,
    part: &Range<u64>,
    header: &[u8],
    mut zeros: Option<&mut Zeros>,
) -> io::Result<()> {
    let mut grow = |path: &Path, file: &File| {
        disk_room::allocate(path, file, part.end)?;
        if let Some(zeros) = &mut zeros {
            zeros.write(file, part.clone(), true)?;
        }
        file.sync_data()
    };
    if part.start > 0 {
        return grow(path, &open_direct(path, false, 0)?);
    }
    let half_made = path.with_extension("tmp");
    let made = open_direct(&half_made, true, 0).and_then(|file| {
        file.set_len(segment_bytes)?;
        grow(&half_made, &file).map(|()| file)
    });
    finish(made, header, &half_made, path)
}

/// Frees the disk space behind the first `bytes` bytes of a segment, or removes it with 0 bytes.
/// The recycled segments of its journal go, too.
fn shrink_segment(path: &Path, bytes: u64) -> io::Result<()> {
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    if bytes == 0 {
        remove_later(path)?;
        sync_dir(dir)?;
    }
    // Space that stays does no harm to the journal.
    let freed = if bytes > 0 { disk_room::deallocate(path, bytes) } else { Ok(()) };
    let freed = freed.and(discard_recycled(dir));
    warn_if_failed(format_args!("free unused space in {}", dir.display()), freed);
    Ok(())
}

/// Makes a file with all its space allocated. As much of it as there is time for is filled with
/// zeros.
fn zeroed_file(path: &Path, segment_bytes: u64, zeros: &mut Zeros) -> io::Result<File> {
    let file = open_direct(path, true, 0)?;
    // Allocate everything now, so that it has few extents. A full disk is noticed before anything
    // is written.
    fallocate(&file, FallocateFlags::empty(), 0, segment_bytes as i64)?;
    let written = zeros.write(&file, 0..segment_bytes, false)?;
    if written < segment_bytes {
        tracing::debug!("{} is handed over with {written} bytes written", path.display());
    }
    file.sync_data()?;
    Ok(file)
}

fn write_header(file: &File, header: &[u8]) -> io::Result<()> {
    let mut block = AlignedMemory::zeroed(align_up(header.len()));
    block.bytes_mut()[..header.len()].copy_from_slice(header);
    file.write_all_at(block.bytes(), 0)?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::{is_removed, names_in};
    use crate::disk::recycled::{RECYCLED_SEGMENTS_MIN, recycled_segments};
    use hutong_testkit::TempDir;

    const GROUP: RaftGroupId = RaftGroupId(0);
    const BYTES: u64 = 3 << 20;
    const RING: Ring = Ring { segment_bytes: BYTES, journal_bytes: 0, disk_bytes: u64::MAX };

    fn new_dir() -> TempDir {
        let dir = TempDir::default();
        fs::create_dir_all(group_dir(&dir, GROUP)).unwrap();
        dir
    }

    fn create(dir: &Path, number: u64, header: &[u8], zeros: &mut Zeros) {
        let path = segment_path(dir, GROUP, SegmentId(number));
        create_segment(&path, RING, header, GROUP, zeros).unwrap();
    }

    fn remove(dir: &Path, number: u64) {
        remove_segment(dir, RING, GROUP, SegmentId(number)).unwrap();
    }

    #[test]
    fn a_file_is_made_again_after_an_interruption_but_not_after_a_failure() {
        let mut errors = [Errno::EINTR, Errno::EAGAIN, Errno::EIO].into_iter();
        let made =
            with_room_of_recycled(Path::new("/dev/null"), || Err(errors.next().unwrap().into()));
        assert_eq!(made.unwrap_err().raw_os_error(), Some(Errno::EIO as i32));
    }

    #[test]
    fn an_in_progress_file_takes_the_place_of_a_checkpoint_unless_that_has_another_name() {
        let dir = new_dir();
        let path = dir.join("checkpoint");
        let link = dir.join("backup");
        let in_progress_file = hutong_core::shard::log::in_progress::in_progress_file(GROUP, None);
        fs::write(&path, [7; 9000]).unwrap();
        fs::hard_link(&path, &link).unwrap();
        assert!(overwrite(&path, &in_progress_file).is_err());
        assert_eq!(fs::read(&link).unwrap(), [7; 9000]);
        fs::remove_file(&link).unwrap();
        overwrite(&path, &in_progress_file).unwrap();
        assert_eq!(fs::read(&path).unwrap(), in_progress_file);
    }

    fn calm() -> Zeros {
        Zeros::new(Path::new(""), SpareTime::new(Default::default()), mpsc::channel().1)
    }

    #[test]
    fn segments_are_made_recycled_and_bounded() {
        let dir = new_dir();
        let path = |number| segment_path(&dir, GROUP, SegmentId(number));
        for n in 0..6 {
            create(&dir, n, b"header", &mut calm());
        }
        let content = fs::read(path(2)).unwrap();
        assert_eq!(content.len() as u64, BYTES);
        assert!(content.starts_with(b"header") && content[6..].iter().all(|byte| *byte == 0));
        for n in 0..3 {
            remove(&dir, n);
        }
        // Recycled segments with the same or a higher number may hold entries with the same
        // positions.
        create(&dir, 0, b"first", &mut calm());
        assert!(fs::read(path(0)).unwrap()[5..].iter().all(|byte| *byte == 0));
        assert_eq!(
            recycled_segments(&group_dir(&dir, GROUP)).unwrap().len() as u64,
            RECYCLED_SEGMENTS_MIN
        );
        create(&dir, 9, b"again", &mut calm());
        assert!(fs::read(path(9)).unwrap().starts_with(b"again"));
        assert_eq!(recycled_segments(&group_dir(&dir, GROUP)).unwrap().len(), 1);
    }

    #[test]
    fn zeros_go_into_the_new_part_only_and_a_small_segment_is_not_recycled() {
        let dir = new_dir();
        let path = segment_path(&dir, GROUP, SegmentId(0));
        let third = BYTES / 3;
        grow_segment(&path, BYTES, &(0..third), b"header", Some(&mut calm())).unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(b"keptgone", third - 4).unwrap();
        grow_segment(&path, BYTES, &(third..2 * third), b"header", Some(&mut calm())).unwrap();
        let content = fs::read(&path).unwrap();
        assert!(content.starts_with(b"header") && content.len() as u64 == BYTES);
        assert!(content[third as usize - 4..].starts_with(b"kept\0\0\0\0"));
        remove(&dir, 0);
        assert!(names_in(&group_dir(&dir, GROUP)).unwrap().iter().all(|name| is_removed(name)));
    }

    #[test]
    fn a_journal_that_shrinks_keeps_its_entries_and_no_recycled_segments() {
        let dir = new_dir();
        let path = |number| segment_path(&dir, GROUP, SegmentId(number));
        (0..4).for_each(|number| create(&dir, number, b"header", &mut calm()));
        remove(&dir, 0);
        shrink_segment(&path(3), 0).unwrap();
        shrink_segment(&path(2), BYTES / 3).unwrap();
        remove(&dir, 1);
        let mut names = names_in(&group_dir(&dir, GROUP)).unwrap();
        names.retain(|name| !is_removed(name));
        assert_eq!(names, [path(2).file_name().unwrap().to_str().unwrap()]);
        assert!(disk_room::allocated(&path(2)).is_some_and(|bytes| bytes <= BYTES / 3));
        let content = fs::read(path(2)).unwrap();
        assert!(content.starts_with(b"header") && content.len() as u64 == BYTES);
    }

    #[test]
    fn a_long_journal_keeps_more_recycled_segments() {
        let dir = new_dir();
        for n in 0..32 {
            fs::write(segment_path(&dir, GROUP, SegmentId(n)), []).unwrap();
        }
        for n in 0..5 {
            remove(&dir, n);
        }
        // The journal has 27 segments left, and keeps one recycled segment for every eight.
        assert_eq!(recycled_segments(&group_dir(&dir, GROUP)).unwrap().len(), 3);
    }

    #[test]
    fn a_journal_that_is_trimmed_all_at_once_gets_all_its_files_again() {
        let dir = new_dir();
        let ring = Ring { journal_bytes: 4 * BYTES, ..RING };
        let fill_and_trim = |group, segments: u64| {
            fs::create_dir_all(group_dir(&dir, group)).unwrap();
            for n in (0..segments).map(SegmentId) {
                let file = File::create(segment_path(&dir, group, n)).unwrap();
                file.write_all_at(b"old", BYTES - 3).unwrap();
                disk_room::fill_holes(&segment_path(&dir, group, n)).unwrap();
            }
            for n in (0..segments - 3).map(SegmentId) {
                remove_segment(&dir, ring, group, n).unwrap();
            }
        };
        let kept = |group| recycled_segments(&group_dir(&dir, group)).unwrap().len();
        fill_and_trim(RaftGroupId(1), 12);
        assert_eq!(kept(RaftGroupId(1)), 6);
        fill_and_trim(GROUP, 9);
        assert_eq!((kept(RaftGroupId(1)), kept(GROUP)), (2, 6));
        for n in 9..15 {
            create(&dir, n, b"header", &mut calm());
            assert!(fs::read(segment_path(&dir, GROUP, SegmentId(n))).unwrap().ends_with(b"old"));
            assert_eq!(disk_room::allocated(&segment_path(&dir, GROUP, SegmentId(n))), None);
        }
    }

    #[test]
    fn a_segment_that_is_needed_is_handed_over_as_it_is() {
        let dir = new_dir();
        let (writer, heard) = mpsc::channel();
        let mut zeros = Zeros::new(&dir, SpareTime::new(Default::default()), heard);
        create(&dir, 4, b"header", &mut zeros);
        assert!(passes_mark(SegmentId(4), BYTES, 0..BYTES / 2));
        writer.send(Filling { group: GROUP, segment: SegmentId(4) }).unwrap();
        create(&dir, 5, b"header", &mut zeros);
        let content = fs::read(segment_path(&dir, GROUP, SegmentId(5))).unwrap();
        assert_eq!(content.len() as u64, BYTES);
        assert!(content.starts_with(b"header") && content[6..].iter().all(|byte| *byte == 0));
    }

    #[test]
    fn a_full_disk_is_told_from_a_broken_one() {
        let full = io::Error::from_raw_os_error(nix::libc::ENOSPC);
        assert_eq!(failure("make", Path::new("x"), &full), IoFailure::NoSpace);
        let broken = io::Error::from_raw_os_error(nix::libc::EIO);
        assert!(matches!(failure("make", Path::new("x"), &broken), IoFailure::Failed(_)));
    }
}
