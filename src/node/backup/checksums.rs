//! The file that lists all other files of a backup, each with its length and a checksum.
//!
//! Journal entries and blocks have checksums of their own. This list also covers the bytes between
//! them and the JSON files, and shows when a file is missing.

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

/// The length and the checksum of each file of a backup, by the file's path within the backup.
pub(super) struct Checksums(BTreeMap<String, Sum>);

#[derive(Clone, Copy)]
struct Sum {
    crc: u32,
    bytes: u64,
}

impl Checksums {
    /// Writes the file of checksums for a complete backup. A file that is a hard link into the
    /// `earlier` backup isn't read, since that backup's list has its checksum.
    pub fn write(target: &Target, earlier: Option<(&Path, &Checksums)>) -> Result<()> {
        let dir = target.path();
        let mut names = Vec::new();
        for name in names_in(dir)?.into_iter().filter(|name| name != "lost+found") {
            match name.starts_with("group-") {
                true => names.extend(names_below(dir, &name)?),
                false => names.push(name),
            }
        }
        names.sort();
        let mut text = String::new();
        for name in names {
            let inode = |dir: &Path| {
                fs::metadata(dir.join(&name)).map(|file| (file.dev(), file.ino())).ok()
            };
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

    /// Reads a backup's file of checksums, if it has one. An error says what is wrong with the
    /// file.
    pub fn read(dir: &Path) -> Result<Option<Checksums>, String> {
        let Some(bytes) = unless_gone(fs::read(dir.join(CHECKSUMS))).map_err(unreadable)? else {
            return Ok(None);
        };
        let (lines, last) = bytes.split_at(bytes.len().saturating_sub(last_line(&[]).len()));
        if last != last_line(lines).as_bytes() {
            return Err(CHANGED.into());
        }
        let files = str::from_utf8(lines).or(Err(CHANGED))?.lines().map(|line| {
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

    /// Verifies the backup's files that are directly in `folder`, or at the top of the backup if
    /// `folder` is empty. Returns what is wrong with each damaged file.
    pub fn check(&self, dir: &Path, folder: &str, pace: &mut Pace<'_>) -> BTreeMap<String, String> {
        let is_within = |name: &str| name.rsplit_once('/').map_or("", |(above, _)| above) == folder;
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

/// Computes a file's length and checksum. The checksum is taken over the checksums of the file's
/// pieces. The reads use direct I/O, so they see the disk and not the page cache.
fn sum_of(path: &Path, pace: &mut Pace<'_>) -> io::Result<Sum> {
    let file = source::open(path)?;
    let bytes = file.metadata()?.len();
    let mut piece = AlignedMemory::zeroed(PIECE_BYTES);
    let mut pieces = Vec::new();
    for at in (0..bytes).step_by(PIECE_BYTES) {
        let read = file.read_at(piece.bytes_mut(), at)?;
        pace.count(read as u64);
        pieces.extend(checksum(&piece.bytes()[..read]).to_le_bytes());
    }
    Ok(Sum { crc: checksum(&pieces), bytes })
}

/// Checks that a file exists, and has this length. An error is a phrase that completes a sentence
/// about the file, such as "is missing".
pub(super) fn check_length(path: &Path, wanted: u64) -> Result<(), String> {
    match fs::metadata(path).map_err(unreadable)?.len() {
        bytes if bytes == wanted => Ok(()),
        bytes => Err(format!("has {bytes} bytes instead of {wanted}")),
    }
}

/// Turns a failed read into a phrase that completes a sentence about the file, such as "is
/// missing".
pub(super) fn unreadable(error: io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "is missing".into(),
        _ => format!("can't be read ({error})"),
    }
}
