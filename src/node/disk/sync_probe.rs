//! Measures at the start which of the two durable ways to write is faster on this disk.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::libc;

use super::journal_files::Durability;
use crate::config::JournalSync;
use crate::os::aligned::{AlignedMemory, open_direct};

/// The size of the test file. It is written once before the test, as segments are.
const SCRATCH_BYTES: usize = 1 << 20;
/// The size of a small entry.
const WRITE_BYTES: usize = 16 << 10;
/// How long each way is tried. `TRIES_MAX` limits how often.
const TRY_FOR: Duration = Duration::from_millis(35);
const TRIES_MAX: usize = 200;

/// The way that the configuration demands, or else the faster one, with a line for the log.
pub fn choose(asked: JournalSync, data_dir: &Path) -> (Durability, String) {
    let (durability, why) = match asked {
        JournalSync::Dsync => (Durability::Dsync, "as --journal-sync asks".into()),
        JournalSync::Fdatasync => (Durability::Fdatasync, "as --journal-sync asks".into()),
        JournalSync::Auto => {
            let path = data_dir.join("probe.tmp");
            let probed = probe(&path);
            let _ = fs::remove_file(&path);
            let took = |one: Duration| format!("which takes {one:.0?} on this disk");
            match probed {
                // An fdatasync takes a kernel thread on the shard's own CPU, so it must be clearly
                // faster.
                Ok((dsync, fdatasync)) if fdatasync * 5 < dsync * 4 => {
                    (Durability::Fdatasync, took(fdatasync))
                }
                Ok((dsync, _)) => (Durability::Dsync, took(dsync)),
                Err(error) => (Durability::Dsync, format!("which could not be timed: {error}")),
            }
        }
    };
    let way = match durability {
        Durability::Dsync => "as part of each write (dsync)",
        Durability::Fdatasync => "after each write (fdatasync)",
    };
    (durability, format!("{way}, {why}"))
}

/// The median durations of a durable write, with O_DSYNC and with an fdatasync.
fn probe(path: &Path) -> io::Result<(Duration, Duration)> {
    let plain = open_direct(path, true, 0)?;
    plain.write_all_at(AlignedMemory::zeroed(SCRATCH_BYTES).bytes(), 0)?;
    plain.sync_all()?;
    let synced = open_direct(path, false, libc::O_DSYNC)?;
    let dsync = median(&synced, |_| Ok(()))?;
    let fdatasync = median(&plain, File::sync_data)?;
    Ok((dsync, fdatasync))
}

fn median(file: &File, then: impl Fn(&File) -> io::Result<()>) -> io::Result<Duration> {
    let memory = AlignedMemory::zeroed(WRITE_BYTES);
    let began = Instant::now();
    let mut took = Vec::with_capacity(TRIES_MAX);
    while took.len() < TRIES_MAX && (took.is_empty() || began.elapsed() < TRY_FOR) {
        let at = (took.len() * WRITE_BYTES) % SCRATCH_BYTES;
        let one = Instant::now();
        file.write_all_at(memory.bytes(), at as u64)?;
        then(file)?;
        took.push(one.elapsed());
    }
    took.sort_unstable();
    Ok(took[took.len() / 2])
}
