//! The names of the files in a data directory, and how to list, replace and remove them.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};

use crate::os::aligned::sync_dir;
use hutong_protocol::model::ids::{DenseId, RaftGroupId, SegmentId};

/// The file that marks a backup on which no node was started yet. A node of release 0.1.0 doesn't
/// remove it, so it may also lie in a directory that was used.
pub(crate) const NEW_COPY: &str = "copy";

/// This file marks the directory of a group that other nodes hold now.
pub(crate) const GONE: &str = "gone";

/// The directory of a group.
pub fn group_dir(data_dir: &Path, group: RaftGroupId) -> PathBuf {
    data_dir.join(format!("group-{group}"))
}

/// The file of a segment.
pub fn segment_path(data_dir: &Path, group: RaftGroupId, segment: SegmentId) -> PathBuf {
    group_dir(data_dir, group).join(format!("segment-{:020}.journal", segment.0))
}

/// The segment that belongs to a file name with this prefix.
pub fn segment_of_name(name: &str, prefix: &str) -> Option<SegmentId> {
    let digits = name.strip_prefix(prefix)?.strip_suffix(".journal")?;
    (digits.len() == 20).then(|| digits.parse().ok().map(SegmentId)).flatten()
}

/// The path of a finished dense file.
pub(crate) fn dense_path(data_dir: &Path, group: RaftGroupId, file: DenseId) -> PathBuf {
    group_dir(data_dir, group).join(format!("dense-{:020}.records", file.0))
}

/// The dense file that has this name.
pub(crate) fn dense_of_name(name: &str) -> Option<DenseId> {
    let digits = name.strip_prefix("dense-")?.strip_suffix(".records")?;
    (digits.len() == 20).then(|| digits.parse().ok().map(DenseId)).flatten()
}

/// The name of a removed file while its space is freed.
pub(crate) fn removed_path(path: &Path) -> PathBuf {
    path.with_file_name(format!("removed-{}.tmp", path.file_stem().unwrap_or_default().display()))
}

/// Whether this is the name of a removed file.
pub(crate) fn is_removed(name: &str) -> bool {
    name.starts_with("removed-") && name.ends_with(".tmp")
}

/// Turns the error that a file doesn't exist into `None`.
pub(crate) fn unless_gone<T>(result: std::io::Result<T>) -> std::io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// The content of a file, or `None` if it doesn't exist.
pub(crate) fn read_if_there(path: &Path) -> Result<Option<Vec<u8>>> {
    unless_gone(fs::read(path)).map_err(|error| anyhow!("can't read {}: {error}", path.display()))
}

/// Removes a file, if it exists. Another thread may remove it as well.
pub(crate) fn remove_if_there(path: &Path) -> std::io::Result<()> {
    unless_gone(fs::remove_file(path)).map(drop)
}

/// The names of all files in a directory, without those that aren't valid UTF-8.
pub(crate) fn names_in(dir: &Path) -> Result<Vec<String>> {
    let shown = dir.display();
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("can't list {shown}"))? {
        let entry = entry.with_context(|| format!("can't list {shown}"))?;
        names.extend(entry.file_name().into_string());
    }
    Ok(names)
}

/// Replaces the file `name`. After a crash, it has either the old or the new content, but no
/// mixture.
pub(crate) fn replace_file(dir: &Path, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    let half_made = dir.join(format!("{name}.tmp"));
    let written = File::create(&half_made).and_then(|mut file| {
        file.write_all(bytes)?;
        file.sync_all()
    });
    if written.is_err() {
        // On a full disk, the incomplete file would take up space that is needed.
        let _ = fs::remove_file(&half_made);
    }
    written?;
    fs::rename(&half_made, dir.join(name))?;
    sync_dir(dir)
}
