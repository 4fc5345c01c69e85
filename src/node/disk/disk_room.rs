//! Decides whether the disk has room for another file, and makes room when there is none.
//!
//! A journal only gets space if there is still room for a checkpoint besides it. Without new
//! checkpoints, no journal could ever be trimmed. A Raft group also has to wait while another group
//! has no segment at all. Recycled segments, the files that one group keeps for reuse, are room for
//! all others.
//!
//! Journals also leave a reserve for settling, which must write before it can free a segment. Other
//! dense files leave that reserve and room for a segment.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Result, bail};
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;
use nix::unistd::Uid;

use super::ring::Ring;
use crate::config::ByteSize;
use crate::data_dir::facts::DirFacts;
use crate::data_dir::files::{
    GONE, dense_of_name, group_dir, is_removed, names_in, segment_of_name,
};
use crate::os::process::disk;
use crate::os::retry::patiently;
use hutong_core::metadata::placement::REPLICAS_DEFAULT;
use hutong_core::shard::input::DiskSpace;
use hutong_protocol::limits::{
    JOURNAL_DISK_BYTES_MIN, SEGMENT_PART_BYTES_MAX, SEGMENTS_AHEAD, SMALL_JOURNAL_AHEAD_BYTES,
    SMALL_JOURNAL_STEP_BYTES,
};
use hutong_protocol::model::ids::RaftGroupId;

/// How much to keep free besides a copy of the largest checkpoint, since the next one may be
/// larger.
const CHECKPOINT_GROWTH_BYTES: u64 = 8 << 20;

/// The space with which a journal begins.
const FIRST_PART_BYTES: u64 = SMALL_JOURNAL_AHEAD_BYTES.next_multiple_of(SMALL_JOURNAL_STEP_BYTES);

/// How many bytes stay free even when a segment grows by its smallest part. A Raft group must be
/// able to write a marker over its checkpoint before a snapshot can free its space.
const IN_PROGRESS_ROOM_BYTES: u64 = 64 << 10;

/// ext4 counts a fiftieth of its blocks as free, up to this many, and gives them not even to root.
const WITHHELD_BLOCKS_MAX: u64 = 4096;

/// The unit in which the system counts a file's blocks.
const BLOCK_UNIT: u64 = 512;
/// How many of the bytes that a file occupies may be the file system's own metadata.
const MAP_BYTES_MAX: u64 = 64 << 10;

/// How many bytes this process can still use on a directory's disk, as far as the system tells.
pub(crate) fn free_bytes(dir: &Path) -> u64 {
    let Some(stats) = statvfs(dir).ok().filter(|stats| stats.blocks() > 0) else { return u64::MAX };
    let blocks = match Uid::effective().is_root() {
        true => {
            let withheld = WITHHELD_BLOCKS_MAX.min(stats.blocks() / 50);
            stats.blocks_free().saturating_sub(withheld).max(stats.blocks_available())
        }
        false => stats.blocks_available(),
    };
    blocks * stats.fragment_size()
}

/// A Raft group, and the names of the files in its directory.
pub struct GroupFileNames {
    pub group: RaftGroupId,
    pub names: Vec<String>,
}

impl GroupFileNames {
    /// Whether other nodes have taken the group over.
    fn is_gone(&self) -> bool {
        self.names.iter().any(|name| name == GONE)
    }
}

fn group_ids(data_dir: &Path) -> Vec<RaftGroupId> {
    let names = names_in(data_dir).unwrap_or_default();
    let numbers = names.iter().filter_map(|name| name.strip_prefix("group-")?.parse().ok());
    numbers.map(RaftGroupId).collect()
}

/// Lists the Raft groups that have a directory in `data_dir`, with their files.
pub fn groups(data_dir: &Path) -> Vec<GroupFileNames> {
    let list =
        |group| Some(GroupFileNames { group, names: names_in(&group_dir(data_dir, group)).ok()? });
    group_ids(data_dir).into_iter().filter_map(list).collect()
}

/// How many of these files are segments in use, or recycled ones, as the prefix says.
pub fn count(names: &[String], prefix: &str) -> u64 {
    names.iter().filter(|name| segment_of_name(name, prefix).is_some()).count() as u64
}

fn file_bytes(data_dir: &Path, group: RaftGroupId, name: &str) -> u64 {
    fs::metadata(group_dir(data_dir, group).join(name)).map_or(0, |metadata| metadata.len())
}

/// How much space a data directory has, or could get: its files, and the free space of its disk.
pub(crate) fn capacity(data_dir: &Path) -> u64 {
    let files = groups(data_dir).into_iter().flat_map(|GroupFileNames { group, names }| {
        names.into_iter().map(move |name| group_dir(data_dir, group).join(name))
    });
    let found = files.filter_map(|path| fs::metadata(path).ok());
    // A segment that is kept as a dense file has two names for a while.
    let used: u64 = found.map(|file| file.blocks() * BLOCK_UNIT / file.nlink().max(1)).sum();
    free_bytes(data_dir).saturating_add(used)
}

/// The size of a data directory's disk, and how much of it records can still take.
pub(crate) fn measure(data_dir: &Path, ring: Ring) -> Option<DiskSpace> {
    let (free, total) = disk(data_dir)?;
    let journals = group_ids(data_dir).len();
    // Journals get no space from a rest that is smaller than what they ask for.
    let step = match ring.sizes(journals).ahead_max {
        Some(_) => SMALL_JOURNAL_STEP_BYTES,
        None => ring.segment_bytes,
    };
    let kept = CHECKPOINT_GROWTH_BYTES + ring.used_segment_bytes(journals) + step;
    Some(DiskSpace { total, free: free.saturating_sub(kept) })
}

/// The free space of a disk, and the reservations on it, in bytes.
#[derive(Clone, Copy, Debug)]
struct FreeSpace {
    free: u64,
    recycled_segments: u64,
    /// How much of a segment is used before the journal goes on in the next one.
    segment: u64,
    checkpoint: u64,
    /// The bytes reserved for settling: one segment, but no more than the node stores beyond the
    /// first segments of each Raft group. So a disk that only holds those segments can use all of
    /// them.
    reserve: u64,
}

impl FreeSpace {
    fn of(data_dir: &Path, groups: &[GroupFileNames], ring: Ring) -> FreeSpace {
        let journals = groups.iter().filter(|listed| !listed.is_gone()).count();
        let mut segment = ring.used_segment_bytes(journals);
        // If few journals have partitions, they may use whole segments beyond their equal shares.
        if segment < ring.segment_bytes
            && ring.sizes(1).ahead_max.is_none()
            && groups.iter().any(|listed| begins_with_whole_segment(data_dir, listed))
        {
            segment = ring.segment_bytes;
        }
        let mut recycled_segments = 0;
        let mut checkpoint = 0;
        let mut beyond = 0;
        for GroupFileNames { group, names } in groups {
            recycled_segments += count(names, "spare-") * ring.segment_bytes;
            checkpoint = file_bytes(data_dir, *group, "checkpoint").max(checkpoint);
            beyond += count(names, "segment-").saturating_sub(SEGMENTS_AHEAD + 1) * segment;
            for name in names {
                if beyond < segment && dense_of_name(name).is_some() {
                    beyond += file_bytes(data_dir, *group, name);
                }
            }
        }
        let checkpoint = checkpoint + CHECKPOINT_GROWTH_BYTES;
        let reserve = beyond.min(segment);
        FreeSpace { free: free_bytes(data_dir), recycled_segments, segment, checkpoint, reserve }
    }

    fn with_recycled(&self) -> u64 {
        self.free.saturating_add(self.recycled_segments)
    }

    /// How many bytes a new dense file must leave free on the disk.
    fn left_by_dense(&self, frees_space: bool) -> u64 {
        match frees_space {
            // The file may be a little larger than the segment whose records it takes.
            true => self.checkpoint - CHECKPOINT_GROWTH_BYTES / 2,
            false => self.checkpoint + self.reserve + self.segment,
        }
    }
}

/// Whether the oldest segment of a journal, which is settled next, has all of its disk space.
fn begins_with_whole_segment(
    data_dir: &Path,
    GroupFileNames { group, names }: &GroupFileNames,
) -> bool {
    let oldest = names.iter().filter(|name| segment_of_name(name, "segment-").is_some()).min();
    oldest.is_some_and(|name| allocated(&group_dir(data_dir, *group).join(name)).is_none())
}

fn require(room: u64, needed: u64) -> io::Result<()> {
    if room < needed { Err(Errno::ENOSPC.into()) } else { Ok(()) }
}

/// Makes room for `bytes` bytes of a dense file. Returns how much the file must leave to others.
///
/// # Errors
/// The system's error for a full disk.
pub(crate) fn make_for_dense(
    data_dir: &Path,
    ring: Ring,
    bytes: u64,
    frees_space: bool,
) -> io::Result<u64> {
    let room = FreeSpace::of(data_dir, &groups(data_dir), ring);
    let leaves = room.left_by_dense(frees_space);
    require(room.with_recycled(), bytes + leaves)?;
    if room.free < bytes + room.checkpoint {
        remove_recycled(data_dir);
    }
    Ok(leaves)
}

/// Whether the file of a removed segment may be reused as a new segment. If settling
/// has used up its reserve of disk space, the file must stay to replace that reserve.
pub(crate) fn may_reuse(data_dir: &Path, ring: Ring) -> bool {
    let room = FreeSpace::of(data_dir, &groups(data_dir), ring);
    let segment_bytes = ring.segment_bytes;
    room.free / 2 >= segment_bytes
        || room.reserve == 0
        || room.with_recycled() >= segment_bytes + room.reserve + room.checkpoint
}

/// Checks whether a group's journal may take `bytes` more bytes of the disk. Only the small part
/// that a journal can't continue without may take the room of a checkpoint.
///
/// # Errors
/// The system's error for a full disk, if it may not.
pub fn check(data_dir: &Path, ring: Ring, group: RaftGroupId, bytes: u64) -> io::Result<()> {
    if bytes <= SEGMENT_PART_BYTES_MAX {
        return check_copy(data_dir, bytes);
    }
    let groups = groups(data_dir);
    let lacks_all = |listed: &&GroupFileNames| count(&listed.names, "segment-") == 0;
    let is_first = groups.iter().filter(lacks_all).any(|listed| listed.group == group);
    let others = groups.iter().filter(lacks_all).filter(|listed| !listed.is_gone());
    let room = FreeSpace::of(data_dir, &groups, ring);
    let kept = if is_first { 0 } else { others.count() as u64 * FIRST_PART_BYTES + room.reserve };
    require(room.free, bytes + kept + room.checkpoint)
}

/// Checks whether a file of this many bytes may be copied.
///
/// # Errors
/// The system's error for a full disk, if it may not.
pub(crate) fn check_copy(data_dir: &Path, bytes: u64) -> io::Result<()> {
    let kept = if bytes > SEGMENT_PART_BYTES_MAX {
        CHECKPOINT_GROWTH_BYTES
    } else {
        IN_PROGRESS_ROOM_BYTES
    };
    require(free_bytes(data_dir), bytes + kept)
}

/// How many bytes of a file have space on the disk. `None` if all have, or if the file is missing.
pub(crate) fn allocated(path: &Path) -> Option<u64> {
    let metadata = fs::metadata(path).ok()?;
    let bytes = metadata.blocks() * BLOCK_UNIT;
    (bytes < metadata.len()).then(|| bytes.saturating_sub(MAP_BYTES_MAX))
}

/// Reserves disk space for the first `bytes` bytes of a file, and keeps its content. The caller
/// must sync the file.
///
/// # Errors
/// The system's error. If there isn't enough space, nothing is reserved, and the rest is left to
/// others.
pub(crate) fn allocate(path: &Path, file: &File, bytes: u64) -> io::Result<()> {
    let missing = bytes.saturating_sub(allocated(path).unwrap_or(bytes));
    require(free_bytes(path), missing)?;
    // The file has its length already, and NFS knows no FALLOC_FL_KEEP_SIZE.
    patiently(|| Ok(fallocate(file, FallocateFlags::empty(), 0, bytes as i64)?))
}

/// Frees the disk space behind the first `bytes` bytes of a file, and keeps its length.
///
/// # Errors
/// The system's error.
pub(crate) fn deallocate(path: &Path, bytes: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let rest = file.metadata()?.len().saturating_sub(bytes);
    let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    patiently(|| Ok(fallocate(&file, flags, bytes as i64, rest as i64)?))?;
    file.sync_all()
}

/// Reserves disk space for all of a file that lacks some.
///
/// # Errors
/// The system's error.
pub(crate) fn fill_holes(path: &Path) -> io::Result<()> {
    if allocated(path).is_none() {
        return Ok(());
    }
    let file = File::options().write(true).open(path)?;
    allocate(path, &file, file.metadata()?.len())?;
    file.sync_data()
}

/// Deletes the files that all groups keep for reuse, and those whose space is still to be freed.
/// Returns whether there were any.
pub(crate) fn remove_recycled(data_dir: &Path) -> bool {
    remove_where(data_dir, is_unused)
}

/// Whether this is the name of a recycled segment, or of a file whose space is still to be freed.
pub(crate) fn is_unused(name: &str) -> bool {
    is_removed(name) || segment_of_name(name, "spare-").is_some()
}

/// Deletes the files of all groups whose names are `chosen`. Returns whether there were any.
pub(crate) fn remove_where(data_dir: &Path, chosen: fn(&str) -> bool) -> bool {
    groups(data_dir).iter().filter(|group| remove_listed(data_dir, group, chosen)).count() > 0
}

/// Deletes the files of one Raft group whose names are `chosen`. Returns whether there were any.
pub(crate) fn remove_listed(
    data_dir: &Path,
    GroupFileNames { group, names }: &GroupFileNames,
    chosen: fn(&str) -> bool,
) -> bool {
    let mut any = false;
    for name in names.iter().filter(|name| chosen(name)) {
        let path = group_dir(data_dir, *group).join(name);
        match fs::remove_file(&path) {
            Ok(()) => any = true,
            // Another thread has deleted the file already.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!("can't remove {}: {error}", path.display()),
        }
    }
    any
}

/// Checks that a new data directory has room for the journal of each group.
///
/// # Errors
/// A message that says how much space there is, how much is needed, and what to do.
pub(crate) fn check_first(data_dir: &Path, facts: &DirFacts, can_choose: bool) -> Result<()> {
    let is_new =
        |names: &[String]| names.iter().all(|name| name == "vote" || name.ends_with(".tmp"));
    if !groups(data_dir).iter().all(|listed| is_new(&listed.names)) {
        return Ok(());
    }
    // A node that joins gets its groups later. It expects the share of one more node.
    let shared = u64::from(facts.groups) * REPLICAS_DEFAULT as u64 / (facts.nodes.len() as u64 + 1);
    let count = match facts.nodes.contains(&facts.node_id) {
        true => facts.first_groups().count() as u64,
        false => (1 + shared).min(facts.groups.into()),
    };
    let free = free_bytes(data_dir);
    let needed = count * JOURNAL_DISK_BYTES_MIN + CHECKPOINT_GROWTH_BYTES;
    if free >= needed {
        return Ok(());
    }
    let otherwise = if can_choose { "take fewer --shards or --groups, " } else { "" };
    bail!(
        "the disk of {} has {} left, and a new data directory there takes {}, with {} for each of \
         {count} Raft groups: free some space, {otherwise}or choose another disk with --data-dir",
        data_dir.display(),
        ByteSize(free >> 20 << 20),
        ByteSize(needed),
        ByteSize(JOURNAL_DISK_BYTES_MIN)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::files::{dense_path, segment_path};
    use hutong_protocol::model::ids::{DenseId, SegmentId};
    use hutong_testkit::TempDir;

    const BYTES: u64 = 3 << 20;

    fn new_dir(groups: u32) -> TempDir {
        let dir = TempDir::default();
        for group in 0..groups {
            fs::create_dir_all(group_dir(&dir, RaftGroupId(group))).unwrap();
        }
        dir
    }

    fn ring(segment_bytes: u64) -> Ring {
        Ring { segment_bytes, journal_bytes: 0, disk_bytes: u64::MAX }
    }

    fn check(dir: &Path, group: RaftGroupId, bytes: u64) -> io::Result<()> {
        super::check(dir, ring(bytes), group, bytes)
    }

    #[test]
    fn a_segment_leaves_room_for_a_checkpoint_and_none_for_the_rest_of_small_journals() {
        let dir = new_dir(2);
        let segment = |group| segment_path(&dir, RaftGroupId(group), SegmentId(0));
        // One segment of this size fits on the disk, but not two.
        let large = free_bytes(&dir) / 8 * 5;
        fs::write(segment(0), []).unwrap();
        File::create(segment(1)).unwrap().set_len(large).unwrap();
        assert!(check(&dir, RaftGroupId(0), large).is_ok());
        let checkpoint = File::create(group_dir(&dir, RaftGroupId(1)).join("checkpoint")).unwrap();
        checkpoint.set_len(large).unwrap();
        let full = check(&dir, RaftGroupId(0), large).unwrap_err();
        assert_eq!(full.raw_os_error(), Some(Errno::ENOSPC as i32));
    }

    #[test]
    fn only_a_file_that_frees_space_gets_the_reserve_and_recycled_segments_count_as_room() {
        let dir = new_dir(1);
        let group = RaftGroupId(0);
        let large = free_bytes(&dir) / 3 * 2;
        fs::write(segment_path(&dir, group, SegmentId(1)), []).unwrap();
        let dense = File::create(dense_path(&dir, group, DenseId(1))).unwrap();
        assert!(check(&dir, group, large).is_ok(), "a small disk needs no reserve");
        assert!(make_for_dense(&dir, ring(large), BYTES, false).is_ok());
        dense.set_len(large).unwrap();
        assert!(check(&dir, group, large).is_err());
        assert!(make_for_dense(&dir, ring(large), BYTES, false).is_err());
        assert!(make_for_dense(&dir, ring(large), large, true).is_ok());
        assert!(make_for_dense(&dir, ring(large), 2 * large, true).is_err());
        let spare = group_dir(&dir, group).join(format!("spare-{:020}.journal", 0));
        fs::write(&spare, []).unwrap();
        assert!(make_for_dense(&dir, ring(large), BYTES, false).is_ok() && spare.exists());
        dense.set_len(2 * large).unwrap();
        assert!(may_reuse(&dir, ring(large)) && !may_reuse(&dir, ring(2 * large)));
        assert!(make_for_dense(&dir, ring(large), 2 * large, true).is_ok() && !spare.exists());
    }

    #[test]
    fn the_reserve_is_a_whole_segment_once_a_journal_has_one() {
        let dir = new_dir(48);
        let ring = Ring { disk_bytes: 48 << 25, ..ring(32 << 20) };
        let path = segment_path(&dir, RaftGroupId(7), SegmentId(4));
        File::create(&path).unwrap().set_len(BYTES).unwrap();
        let segment = || FreeSpace::of(&dir, &groups(&dir), ring).segment;
        assert_eq!(segment(), 13 << 20);
        fill_holes(&path).unwrap();
        assert_eq!(segment(), 32 << 20);
    }

    #[test]
    fn what_is_kept_for_reuse_goes_when_others_need_the_room() {
        let dir = new_dir(2);
        assert!(!remove_recycled(&dir));
        for group in 0..2 {
            let dir = group_dir(&dir, RaftGroupId(group));
            fs::write(dir.join(format!("spare-{:020}.journal", 3)), []).unwrap();
            fs::write(dir.join("vote"), []).unwrap();
        }
        assert!(remove_recycled(&dir));
        for GroupFileNames { names, .. } in groups(&dir) {
            assert_eq!(names, ["vote"]);
        }
    }

    #[test]
    fn a_file_with_holes_is_told_from_one_that_has_its_space() {
        let dir = new_dir(1);
        let path = dir.join("segment");
        let file = File::create(&path).unwrap();
        file.set_len(BYTES).unwrap();
        assert_eq!(allocated(&path), Some(0));
        allocate(&path, &file, BYTES / 2).unwrap();
        let half = allocated(&path).unwrap();
        assert!(half <= BYTES / 2 && half + MAP_BYTES_MAX >= BYTES / 2, "{half}");
        allocate(&path, &file, BYTES).unwrap();
        assert_eq!(allocated(&path), None);
        deallocate(&path, BYTES / 2).unwrap();
        assert!(allocated(&path).is_some_and(|bytes| bytes.abs_diff(half) <= MAP_BYTES_MAX));
    }
}
