//! Reads and copies the files of a node, and damages them as a bad disk would.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use hutong_core::journal::format::Entry;
use hutong_protocol::model::position::Position;

use crate::broker::Broker;
use crate::program::system;

/// The size of the segments that these functions read.
pub const SEGMENT_BYTES: u64 = 32 << 20;

/// The numbers of a group's files whose names begin and end like this, in order.
pub fn numbered_files(data_dir: &Path, group: u32, begin: &str, end: &str) -> Vec<u32> {
    let number = |name: &str| name.strip_prefix(begin)?.strip_suffix(end)?.parse().ok();
    let files = fs::read_dir(data_dir.join(format!("group-{group}"))).unwrap();
    let mut all = Vec::from_iter(files.filter_map(|it| number(it.unwrap().file_name().to_str()?)));
    all.sort_unstable();
    all
}

/// The numbers of a group's segments, in order.
pub fn segments(data_dir: &Path, group: u32) -> Vec<u32> {
    numbered_files(data_dir, group, "segment-", ".journal")
}

pub fn segment_path(data_dir: &Path, group: u32, segment: u32) -> PathBuf {
    data_dir.join(format!("group-{group}/segment-{segment:020}.journal"))
}

/// The position and the checksum of each entry in these segments of a group.
pub fn journal_entries(data_dir: &Path, group: u32, segments: &[u32]) -> BTreeMap<u64, u32> {
    let mut entries = BTreeMap::new();
    for &segment in segments {
        let Ok(bytes) = fs::read(segment_path(data_dir, group, segment)) else { continue };
        let base = u64::from(segment) * SEGMENT_BYTES;
        let mut at = 4096;
        while at < bytes.len()
            && let Some(entry) = Entry::read(&bytes[at..], Position(base + at as u64))
        {
            entries.insert(base + at as u64, entry.crc);
            at = (entry.end().0 - base) as usize;
        }
    }
    entries
}

/// Whether a group's journals are equal on all nodes, from the first segment on that all nodes
/// have.
pub fn has_equal_journals(nodes: &[Broker], group: u32) -> bool {
    let dirs = || nodes.iter().map(Broker::data_dir);
    let first = dirs().filter_map(|dir| segments(&dir, group).first().copied()).max();
    let journals = Vec::from_iter(dirs().map(|dir| {
        let mut there = segments(&dir, group);
        there.retain(|segment| Some(*segment) >= first);
        journal_entries(&dir, group, &there)
    }));
    journals.iter().all(|it| *it == journals[0] && it.len() > 5)
}

/// The position of a byte in a file.
pub struct FilePosition {
    pub path: PathBuf,
    pub at: u64,
}

impl FilePosition {
    /// Finds a text in the first segment of one of a node's first three groups.
    pub fn find(data_dir: &Path, text: &str) -> FilePosition {
        let found = FilePosition::look_for(data_dir, text);
        found.unwrap_or_else(|| panic!("none of the first segments has {text:.20}"))
    }

    pub fn look_for(data_dir: &Path, text: &str) -> Option<FilePosition> {
        (0..3).map(|group| segment_path(data_dir, group, 0)).find_map(|path| {
            let held = fs::read(&path).ok()?;
            // The tests write less than this, and a search of whole segments is slow.
            let at = held.windows(text.len()).take(4 << 20).position(|it| it == text.as_bytes())?;
            Some(FilePosition { path, at: at as u64 })
        })
    }

    /// Changes one bit.
    pub fn flip(&self) {
        let file = File::options().read(true).write(true).open(&self.path).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, self.at).unwrap();
        file.write_all_at(&[byte[0] ^ 1], self.at).unwrap();
    }
}

/// Removes a file or a folder, if it exists.
pub fn remove(path: &Path) {
    let _ = fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
    assert!(!path.exists());
}

/// Puts a copy of a file or a folder in the place of `to`.
pub fn copy(from: &Path, to: &Path) {
    remove(to);
    system("cp", &["-a", from.to_str().unwrap(), to.to_str().unwrap()]).unwrap();
}

/// All files and folders below a directory. A folder follows its files.
pub fn paths_below(dir: &Path) -> Vec<PathBuf> {
    let found = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    found.flat_map(|path| [paths_below(&path), vec![path]].concat()).collect()
}
