//! Notices files that lie in the folder of another Raft group, or of another cluster.
//!
//! An entry names neither its group nor its cluster, and recovery only follows the checksum chain
//! from the checkpoint on. So the owner in each file's header is checked. A file whose owner can't
//! be read is damaged, and is left to the code that handles damage.

use crate::dense::Directory;
use crate::journal::cluster_tag::ClusterTag;
use crate::journal::format::{SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::journal::source::{GroupFiles, SegmentSource};
use crate::shard::log::checkpoint::{self, Owner};
use crate::shard::log::in_progress;

/// Checks that a group's checkpoint and segments belong to `expected`. If that names no cluster,
/// the files must agree on one.
///
/// # Errors
/// An error message that names the first file of another owner.
pub(crate) fn check_journal(
    mut expected: Owner,
    files: &GroupFiles,
    source: &mut dyn SegmentSource,
) -> Result<(), String> {
    let mut block = [0; SEGMENT_HEADER_BYTES as usize];
    for &segment in &files.segments {
        if source.read(files.group, segment, 0, &mut block).is_ok()
            && let Ok(SegmentHeader { group, .. }) = SegmentHeader::decode(&block)
        {
            let found = Owner { group, cluster_tag: SegmentHeader::cluster_tag(&block) };
            check(&mut expected, found, &format!("segment {segment}"))?;
        }
    }
    let bytes = files.checkpoint.as_deref().unwrap_or_default();
    let of_in_progress_file = |group| Owner { group, cluster_tag: ClusterTag::NONE };
    let found =
        checkpoint::owner_of(bytes).or(in_progress::group_of(bytes).map(of_in_progress_file));
    found.map_or(Ok(()), |found| check(&mut expected, found, "the checkpoint"))
}

/// Checks that a dense file belongs to the expected cluster. Its group needs no check, since the
/// directory of another group's file can't be read.
///
/// # Errors
/// An error message that names the file.
pub(crate) fn check_dense(mut expected: Owner, directory: &Directory) -> Result<(), String> {
    let found = Owner { cluster_tag: directory.cluster_tag, ..expected };
    check(&mut expected, found, &format!("dense file {}", directory.file))
}

fn check(expected: &mut Owner, found: Owner, file: &str) -> Result<(), String> {
    if expected.cluster_tag == ClusterTag::NONE {
        expected.cluster_tag = found.cluster_tag;
    }
    let group = expected.group;
    if ![ClusterTag::NONE, expected.cluster_tag].contains(&found.cluster_tag) {
        Err(format!("Raft group {group}: {file} belongs to another cluster"))
    } else if found.group != group {
        Err(format!("Raft group {group}: {file} belongs to group {}", found.group))
    } else {
        Ok(())
    }
}
