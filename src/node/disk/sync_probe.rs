//! Checks at the start that the disk takes direct writes, and measures which of the two durable
//! ways to write is faster on it.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::libc;

use super::journal_files::Durability;
use crate::config::JournalSync;
use crate::os::aligned::{AlignedMemory, open_direct};
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;

const SCRATCH_NAME: &str = "probe.tmp";
/// The size of the test file. It is written once before the test, as segments are.
const SCRATCH_BYTES: usize = 1 << 20;
/// The size of a small entry.
const WRITE_BYTES: usize = 16 << 10;
/// How long both ways are tried in turn. `ROUNDS_MAX` limits how often.
const TRY_FOR: Duration = Duration::from_millis(70);
const ROUNDS_MAX: usize = 200;
/// Fewer rounds than this can't show that a way is faster.
const ROUNDS_MIN: usize = 8;

/// How long one durable write took in each way.
#[derive(Clone, Copy)]
struct ProbeRound {
    dsync: Duration,
    fdatasync: Duration,
}

/// The advice for a disk on which direct writes fail.
pub const BLOCKS_ADVICE: &str = "Hutong writes past the page cache in units of 4096 bytes: use \
                                 ext4 or XFS on a disk whose blocks are not larger";

/// Tries a direct write of the smallest size.
///
/// # Errors
/// If the disk refuses that size. Other failures are left to the code that knows their cure.
pub fn check_block_size(data_dir: &Path) -> anyhow::Result<()> {
    let path = data_dir.join(SCRATCH_NAME);
    let block = AlignedMemory::zeroed(ENTRY_ALIGN_BYTES);
    let written = open_direct(&path, true, 0).and_then(|file| file.write_all_at(block.bytes(), 0));
    let _ = fs::remove_file(&path);
    match written {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            anyhow::bail!("can't write to {}: {error}. {BLOCKS_ADVICE}", data_dir.display())
        }
        _ => Ok(()),
    }
}

/// The way that the configuration demands, or else the faster one, with a line for the log.
pub fn choose(asked: JournalSync, data_dir: &Path) -> (Durability, String) {
    let (durability, why) = match asked {
        JournalSync::Dsync => (Durability::Dsync, "as --journal-sync asks".into()),
        JournalSync::Fdatasync => (Durability::Fdatasync, "as --journal-sync asks".into()),
        JournalSync::Auto => {
            let path = data_dir.join(SCRATCH_NAME);
            let probed = probe(&path);
            let _ = fs::remove_file(&path);
            match probed {
                Ok(rounds) => {
                    let (durability, took) = faster_way(&rounds);
                    (durability, format!("which takes {took:.0?} on this disk"))
                }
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

/// The way to use, and the median of its durations. An fdatasync takes a kernel thread on the
/// shard's own CPU, so it must be faster by a fifth in three quarters of the rounds.
fn faster_way(rounds: &[ProbeRound]) -> (Durability, Duration) {
    let wins = rounds.iter().filter(|round| round.fdatasync * 5 < round.dsync * 4).count();
    let (durability, mut took): (_, Vec<_>) = match 4 * wins >= 3 * rounds.len().max(ROUNDS_MIN) {
        true => (Durability::Fdatasync, rounds.iter().map(|round| round.fdatasync).collect()),
        false => (Durability::Dsync, rounds.iter().map(|round| round.dsync).collect()),
    };
    took.sort_unstable();
    (durability, took[took.len() / 2])
}

/// Writes in both ways in turn, so that other work on the disk slows both alike.
fn probe(path: &Path) -> io::Result<Vec<ProbeRound>> {
    let plain = open_direct(path, true, 0)?;
    plain.write_all_at(AlignedMemory::zeroed(SCRATCH_BYTES).bytes(), 0)?;
    plain.sync_all()?;
    let synced = open_direct(path, false, libc::O_DSYNC)?;
    let memory = AlignedMemory::zeroed(WRITE_BYTES);
    let began = Instant::now();
    let mut rounds = Vec::with_capacity(ROUNDS_MAX);
    while rounds.len() < ROUNDS_MAX && (rounds.is_empty() || began.elapsed() < TRY_FOR) {
        let at = (rounds.len() * 2 * WRITE_BYTES % SCRATCH_BYTES) as u64;
        let first = Instant::now();
        synced.write_all_at(memory.bytes(), at)?;
        let second = Instant::now();
        plain.write_all_at(memory.bytes(), at + WRITE_BYTES as u64)?;
        plain.sync_data()?;
        rounds.push(ProbeRound { dsync: second - first, fdatasync: second.elapsed() });
    }
    Ok(rounds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fdatasync_is_only_taken_if_it_wins_clearly_and_in_most_rounds() {
        let chosen = |won: usize, by_micros: u64, lost: usize| {
            let round = |micros| ProbeRound {
                dsync: Duration::from_millis(1),
                fdatasync: Duration::from_micros(micros),
            };
            faster_way(&[vec![round(1000 - by_micros); won], vec![round(1000); lost]].concat())
        };
        assert_eq!(chosen(30, 300, 10), (Durability::Fdatasync, Duration::from_micros(700)));
        for (won, by_micros, lost) in [(29, 300, 11), (40, 150, 0), (2, 900, 0)] {
            assert_eq!(chosen(won, by_micros, lost), (Durability::Dsync, Duration::from_millis(1)));
        }
    }
}
