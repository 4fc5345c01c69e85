//! The file that lists all other files of a backup, each with its length and a checksum.
//!
//! Entries and blocks have checksums of their own. This list also covers the bytes between them and
//! the files of JSON, and knows which file is missing.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use anyhow::{Context, Result};

use super::live_source::{PIECE_BYTES, Pace};
use super::source::{self, OpenFile};
use super::target::Target;
use crate::data_dir::{names_in, unless_gone};
use crate::os::aligned::AlignedMemory;
use hutong_core::journal::format::checksum;

pub(super) const CHECKSUMS: &str = "checksums";
pub(super) const CHANGED: &str = "has a wrong checksum";

/// The files by their paths within the backup.
pub(super) struct Checksums(BTreeMap<String, Sum>);

#[derive(Clone, Copy)]
struct Sum {
    crc: u32,
    bytes: u64,
}

impl Checksums {
    /// Lists the files of a complete backup. Those that it shares with an earlier one aren't read.
    pub fn write(target: &Target, earlier: Option<(&Path, &Checksums)>) -> Result<()> {
        let (dir, mut names, mut text) = (target.path(), Vec::new(), String::new());
        for name in names_in(dir)?.into_iter().filter(|name| name != "lost+found") {
            match name.starts_with("group-") {
                true => names.extend(names_below(dir, &name)?),
                false => names.push(name),
            }
        }
        names.sort();
        for name in names {
            let inode =
                |dir: &Path| fs::metadata(dir.join(&name)).map(|it| (it.dev(), it.ino())).ok();
            let shared = earlier.filter(|(other, _)| inode(other) == inode(dir));
            let Sum { crc, bytes } = match shared.and_then(|(_, sums)| sums.0.get(&name)) {
                Some(sum) => *sum,
                None => sum_of(&dir.join(&name), &mut Pace::new(None, &mut |_| ()))
                    .with_context(|| format!("can't read {name} in {}", dir.display()))?,
            };
            text += &format!("{crc:08x} {bytes} {name}\n");
        }
        text += &last_line(text.as_bytes());
        target.write(dir, CHECKSUMS, text.as_bytes())
    }

    /// Reads the list of a backup, if it has one. An error says what is wrong with the file.
    pub fn read(dir: &Path) -> Result<Option<Checksums>, String> {
        let Some(bytes) = unless_gone(fs::read(dir.join(CHECKSUMS))).map_err(unreadable)? else {
            return Ok(None);
        };
        let (lines, last) = bytes.split_at(bytes.len().saturating_sub(last_line(&[]).len()));
        let lines = str::from_utf8(lines).ok().filter(|_| last == last_line(lines).as_bytes());
        let files = lines.ok_or(CHANGED)?.lines().map(|line| {
            let (crc, rest) = line.split_once(' ')?;
            let (bytes, name) = rest.split_once(' ')?;
            let sum = Sum { crc: u32::from_str_radix(crc, 16).ok()?, bytes: bytes.parse().ok()? };
            Some((name.to_owned(), sum))
        });
        Ok(Some(Checksums(files.collect::<Option<_>>().ok_or("is no list of files")?)))
    }

    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Reads the files of one folder, or of the top if that is empty. Returns the damaged ones.
    pub fn check(&self, dir: &Path, folder: &str, pace: &mut Pace<'_>) -> BTreeMap<String, String> {
        let is_within = |name: &str| name.rsplit_once('/').map_or("", |it| it.0) == folder;
        let faults = self.0.iter().filter(|(name, _)| is_within(name)).filter_map(|(name, sum)| {
            let path = dir.join(name);
            let found = check_length(&path, sum.bytes)
                .and_then(|()| sum_of(&path, pace).map_err(unreadable));
            let why =
                found.map_or_else(Some, |found| (found.crc != sum.crc).then(|| CHANGED.into()));
            Some((name.clone(), why?))
        });
        faults.collect()
    }
}

fn names_below(dir: &Path, folder: &str) -> Result<Vec<String>> {
    Ok(names_in(&dir.join(folder))?.iter().map(|name| format!("{folder}/{name}")).collect())
}

fn last_line(before: &[u8]) -> String {
    format!("{:08x}\n", checksum(before))
}

/// The checksum is that of the checksums of the file's pieces. The reads are direct, so they see
/// the disk and not the page cache.
fn sum_of(path: &Path, pace: &mut Pace<'_>) -> io::Result<Sum> {
    let (file, mut piece) = (source::open(path)?, AlignedMemory::zeroed(PIECE_BYTES));
    let (bytes, mut pieces) = (file.metadata()?.len(), Vec::new());
    for at in (0..bytes).step_by(PIECE_BYTES) {
        let read = file.read_at(piece.bytes_mut(), at)?;
        pace.count(read as u64);
        pieces.extend(checksum(&piece.bytes()[..read]).to_le_bytes());
    }
    Ok(Sum { crc: checksum(&pieces), bytes })
}

/// Checks that a file is there with this length. An error is the end of a sentence about it.
pub(super) fn check_length(path: &Path, wanted: u64) -> Result<(), String> {
    match fs::metadata(path).map_err(unreadable)?.len() {
        bytes if bytes == wanted => Ok(()),
        bytes => Err(format!("has {bytes} bytes instead of {wanted}")),
    }
}

/// The end of a sentence about a file.
pub(super) fn unreadable(error: io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "is missing".into(),
        _ => format!("can't be read ({error})"),
    }
}
