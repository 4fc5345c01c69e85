//! Recycles segment files. The file of a removed segment is kept and used again, so
//! that a steady load needs no zeros and frees no blocks.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::disk_room::{self, GroupFileNames, count};
use super::in_place::copies_on_write;
use super::removed::remove_later;
use super::ring::Ring;
use crate::data_dir::{group_dir, names_in, segment_of_name, segment_path};
use crate::os::aligned::{open_direct, sync_dir};
use hutong_core::journal::format::{SEGMENT_HEADER_BYTES, SegmentHeader};
use hutong_protocol::limits::SEGMENTS_AHEAD;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};

/// At least this many files of removed segments are kept for reuse in each group.
pub(crate) const RECYCLED_SEGMENTS_MIN: u64 = 2;
/// A Raft group keeps one recycled segment for this many segments of its journal, if that is more
/// than `RECYCLED_SEGMENTS_MIN`. Retention frees many segments at once, which are then needed again
/// one by one.
const SEGMENTS_PER_RECYCLED: u64 = 8;

impl Ring {
    /// Whether these Raft groups have more segments and recycled segments than `--journal-bytes`
    /// allows.
    fn is_exceeded(self, groups: &[GroupFileNames]) -> bool {
        let files = groups
            .iter()
            .map(|GroupFileNames { names, .. }| count(names, "segment-") + count(names, "spare-"));
        let shared =
            files.map(|files| files.saturating_sub(1 + SEGMENTS_AHEAD + RECYCLED_SEGMENTS_MIN));
        shared.sum::<u64>() * self.segment_bytes > self.journal_bytes
    }
}

/// The Raft groups whose removed files are deleted at once, because deleted records must leave the
/// disk. Only helper threads use this set.
#[derive(Clone, Default)]
pub struct Erasing(Arc<Mutex<BTreeSet<RaftGroupId>>>);

impl Erasing {
    fn groups(&self) -> MutexGuard<'_, BTreeSet<RaftGroupId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Turns the immediate deletion of removed files on or off for a Raft group.
    pub fn set(&self, group: RaftGroupId, is_on: bool) {
        if is_on {
            self.groups().insert(group);
        } else {
            self.groups().remove(&group);
        }
    }

    /// Deletes the recycled segments and the removed files of a Raft group, if erasing is on for
    /// that group.
    pub(crate) fn erase(&self, data_dir: &Path, group: RaftGroupId) {
        if self.groups().contains(&group) {
            let names = names_in(&group_dir(data_dir, group)).unwrap_or_default();
            let listed = GroupFileNames { group, names };
            disk_room::remove_listed(data_dir, &listed, disk_room::is_unused);
        }
    }
}

/// Finds the file of a removed segment for reuse, and renames it to `half_made`. Its old bytes
/// remain. An entry states its position, so an old one can't be taken for a new one.
///
/// A recycled segment with the new segment's number, or a higher one, isn't used. Such files exist
/// after a journal was discarded for a snapshot, and their entries may have the same positions as
/// new ones.
pub(crate) fn take_recycled(
    path: &Path,
    half_made: &Path,
    segment_bytes: u64,
) -> io::Result<Option<File>> {
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let number = |path: &Path, prefix: &str| {
        path.file_name()
            .and_then(|name| name.to_str())
            .and_then(|name| segment_of_name(name, prefix))
    };
    let new = number(path, "segment-");
    for recycled in recycled_segments(dir)? {
        if number(&recycled, "spare-") >= new {
            continue;
        }
        match fs::rename(&recycled, half_made) {
            // The recycled segment was taken or deleted meanwhile, to make room for a dense file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            renamed => renamed?,
        }
        if fs::metadata(half_made)?.len() == segment_bytes {
            let file = open_direct(half_made, false, 0)?;
            // A segment that was restored from a backup, or never became whole, has holes.
            if !copies_on_write(&file) && disk_room::fill_holes(half_made).is_ok() {
                return Ok(Some(file));
            }
        }
        fs::remove_file(half_made)?;
    }
    Ok(None)
}

/// Renames a recycled segment to `to`, if the Raft group has more files than it will need again, as
/// after a burst. Overwriting a recycled segment is faster than freeing its blocks and allocating
/// new ones.
pub(crate) fn take_surplus(data_dir: &Path, ring: Ring, group: RaftGroupId, to: &Path) -> bool {
    let recycled_segments = recycled_segments(&group_dir(data_dir, group)).unwrap_or_default();
    // A journal that still grows has fewer recycled segments, and needs them itself.
    recycled_segments.len() as u64 >= RECYCLED_SEGMENTS_MIN
        && ring.is_exceeded(&disk_room::groups(data_dir))
        && recycled_segments.iter().max().is_some_and(|recycled| fs::rename(recycled, to).is_ok())
}

/// Recycles a segment. If the node then has too many files, the Raft groups with the most
/// surplus recycled segments lose some. So disk space moves from groups that were busy to groups
/// that are busy now.
pub fn remove_segment(
    data_dir: &Path,
    ring: Ring,
    group: RaftGroupId,
    segment: SegmentId,
) -> io::Result<()> {
    let dir = group_dir(data_dir, group);
    let path = segment_path(data_dir, group, segment);
    let recycled = recycled_path(&dir, segment);
    if let Some(kept) =
        fs::metadata(&path).ok().filter(|metadata| metadata.len() > ring.segment_bytes)
    {
        // The segment is also a dense file under another name, or it was one and may still be read.
        let removed = if kept.nlink() > 1 { fs::remove_file(&path) } else { remove_later(&path) };
        return removed.and_then(|()| sync_dir(&dir));
    }
    if !reuses_files(&dir, &names_in(&dir).unwrap_or_default()) {
        remove_later(&path)?;
        sync_dir(&dir)?;
        return discard_recycled(&dir);
    }
    if disk_room::allocated(&path).is_some() {
        // A file that is kept for reuse must have the space of a whole segment.
        return remove_later(&path).and_then(|()| sync_dir(&dir));
    }
    // On a full disk there may be no room for another name.
    fs::rename(&path, recycled).or_else(|_| fs::remove_file(&path))?;
    let surplus = |names: &[String]| {
        let share = RECYCLED_SEGMENTS_MIN.max(count(names, "segment-") / SEGMENTS_PER_RECYCLED);
        count(names, "spare-").saturating_sub(share)
    };
    sync_dir(&dir)?;
    let mut groups = disk_room::groups(data_dir);
    while ring.is_exceeded(&groups) {
        let richest = groups.iter_mut().max_by_key(|listed| surplus(&listed.names));
        let Some(GroupFileNames { group, names }) =
            richest.filter(|listed| surplus(&listed.names) > 0)
        else {
            break;
        };
        // Delete the recycled segment with the highest number, since it is the last that can be
        // used again.
        let last = (0..names.len()).max_by_key(|at| segment_of_name(&names[*at], "spare-"));
        let name = names.swap_remove(last.expect("it has a spare"));
        remove_later(&group_dir(data_dir, *group).join(name))?;
    }
    Ok(())
}

/// Whether the journal in `dir`, whose files have these `names`, has a use for recycled segments.
/// One that takes its space in parts has none.
pub(crate) fn reuses_files(dir: &Path, names: &[String]) -> bool {
    let last = names.iter().max_by_key(|name| segment_of_name(name, "segment-"));
    let last = last.filter(|name| segment_of_name(name, "segment-").is_some());
    last.is_none_or(|name| disk_room::allocated(&dir.join(name)).is_none())
}

/// Removes the recycled segments of the journal in `dir`. Their space is freed later.
pub(crate) fn discard_recycled(dir: &Path) -> io::Result<()> {
    recycled_segments(dir)?.iter().try_for_each(|recycled| remove_later(recycled))
}

/// Turns a removed dense file back into a recycled segment, if it once was a segment. The file must
/// have no other name and no reader.
pub(crate) fn revive(path: &Path, file: &File, segment_bytes: u64) -> bool {
    let dir = path.parent().unwrap_or(path);
    let mut block = [0; SEGMENT_HEADER_BYTES as usize];
    let is_whole = file.metadata().is_ok_and(|metadata| metadata.len() > segment_bytes)
        && file.read_exact_at(&mut block, 0).is_ok();
    SegmentHeader::decode(&block).is_ok_and(|header| {
        let recycled = recycled_path(dir, header.segment);
        is_whole && file.set_len(segment_bytes).and_then(|()| fs::rename(path, recycled)).is_ok()
    })
}

fn recycled_path(dir: &Path, segment: SegmentId) -> PathBuf {
    dir.join(format!("spare-{:020}.journal", segment.0))
}

pub fn recycled_segments(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let names = names_in(dir).map_err(io::Error::other)?;
    let recycled_segments = names.iter().filter(|name| segment_of_name(name, "spare-").is_some());
    Ok(recycled_segments.map(|name| dir.join(name)).collect())
}
