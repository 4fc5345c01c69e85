//! Decides for a new cluster how many journals of a node take partitions, and finds out for how
//! many more a disk has room.
//!
//! Each busy journal keeps a write in flight. So on a disk with few operations a second, each
//! further journal only makes all of them wait longer.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use crate::config::Config;
use crate::data_dir::DataDir;
use crate::disk::disk_room::free_bytes;
use crate::os::aligned::{AlignedMemory, open_direct};
use hutong_core::metadata::placement::{JOURNALS_PER_NODE, LED_MIN, REPLICAS_DEFAULT};
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, GROUPS_MAX, JOURNAL_DISK_BYTES_MIN};

/// The disk operations a second that each busy journal should have. A write then waits for 2 ms at
/// most.
const JOURNAL_OPERATIONS: u32 = 500;

/// The disk's writes are counted in slices of this length. The first slice is ignored, since it
/// uses up the burst that the disk has saved.
const SLICE: Duration = Duration::from_millis(100);
const SLICES: usize = 7;
const WRITERS: usize = 32;
/// The writes that measure the disk are this many bytes apart, because a disk merges adjacent
/// writes into one operation.
const STRIDE_BYTES: usize = 4 * ENTRY_ALIGN_BYTES;

/// Adds `hutong.journals.per.node` to the first settings of a new cluster, if the disk has too few
/// operations a second for all journals.
pub(super) fn decide(config: &mut Config, dir: &DataDir) {
    let facts = dir.facts();
    let least = (LED_MIN * facts.nodes.len().min(REPLICAS_DEFAULT)) as u32;
    // In a cluster, group 0 takes no partitions.
    let journals = facts.first_groups().count() as u32 - u32::from(facts.nodes.len() > 1);
    if journals <= least || config.first_settings.contains_key(JOURNALS_PER_NODE) {
        return;
    }
    let found = match config.disk_limits.operations {
        Some(given) => Ok(given),
        None => measure(dir.path(), journals * JOURNAL_OPERATIONS),
    };
    let used = match found {
        Ok(limit) => journals_for(limit).clamp(least, journals),
        Err(_) => journals,
    };
    let why = match found {
        Ok(limit) => format!("the disk does {limit} operations a second"),
        Err(why) => why,
    };
    tracing::info!(
        "new partitions go to {used} of this node's {journals} journals, since {why}. The \
         cluster's setting {JOURNALS_PER_NODE} changes that"
    );
    if used < journals {
        config.first_settings.insert(JOURNALS_PER_NODE.to_owned(), used.to_string());
    }
}

/// Notes the disk's room for more journals. The disk is only measured if the node has too few
/// journals for its shards, as after it has joined, or has got more shards.
pub(super) fn find_room(config: &mut Config, dir: &DataDir) -> anyhow::Result<()> {
    let shards = u32::from(config.with_shards(dir.facts().shards).shards);
    let is_alone = dir.facts().is_alone(dir.known_nodes());
    let nodes = dir.known_nodes().map_or(dir.facts().nodes.len(), <[_]>::len);
    let wanted = shards * nodes.min(REPLICAS_DEFAULT) as u32;
    let journals = (dir.groups_here()?.len() as u32).saturating_sub(u32::from(!is_alone));
    let lacking = if config.room.is_fixed { 0 } else { wanted.saturating_sub(journals) };
    config.room.lacks_space = free_bytes(dir.path()) < u64::from(lacking) * JOURNAL_DISK_BYTES_MIN;
    let mut operations = config.disk_limits.operations;
    if operations.is_none() && lacking > 0 {
        // Groups can't be removed, so a disk that is only disturbed counts as slow here. The next
        // start measures it again.
        let enough = shards * REPLICAS_DEFAULT as u32 * JOURNAL_OPERATIONS;
        let rates = probe(dir.path(), enough).ok().filter(|rates| rates.len() == SLICES);
        operations = rates.map(|rates| median(&rates[1..]));
    }
    // In a cluster, one share of the disk is that of group 0.
    let shares =
        (config.settling.disk_bytes / JOURNAL_DISK_BYTES_MIN).saturating_sub(u64::from(!is_alone));
    let by_space = (lacking > 0 && shares < wanted.into()).then_some(shares as u32);
    let limits = operations.map(journals_for).into_iter().chain(by_space);
    config.room.by_disk = limits.min().map(|journals| journals.min(GROUPS_MAX) as u16);
    Ok(())
}

/// How many busy journals a disk with so many operations a second serves.
fn journals_for(operations: u32) -> u32 {
    operations.saturating_add(JOURNAL_OPERATIONS / 2) / JOURNAL_OPERATIONS
}

/// Calls `count_writes` with a file that is removed afterwards.
fn probe(data_dir: &Path, enough: u32) -> io::Result<Vec<u32>> {
    let path = data_dir.join("probe.tmp");
    let rates = open_direct(&path, true, 0).and_then(|file| count_writes(&file, enough));
    let _ = fs::remove_file(&path);
    rates
}

/// Measures the disk's limit of small writes a second. The error says why no limit was found.
fn measure(data_dir: &Path, enough: u32) -> Result<u32, String> {
    let rates =
        probe(data_dir, enough).map_err(|error| format!("the disk can't be measured ({error})"))?;
    if rates.len() < SLICES {
        return Err(format!("the disk does over {enough} operations a second"));
    }
    steady(&rates[1..]).ok_or_else(|| "the disk shows no steady limit of operations".to_owned())
}

/// Measures the disk's writes a second in each slice of time. Returns fewer slices if the disk does
/// more than `enough` writes a second.
fn count_writes(file: &File, enough: u32) -> io::Result<Vec<u32>> {
    let mut memory = AlignedMemory::zeroed(WRITERS * STRIDE_BYTES);
    // The test data isn't zeros, which some disks write in no time.
    memory.bytes_mut().fill(0x5a);
    file.write_all_at(memory.bytes(), 0)?;
    file.sync_all()?;
    let all = (f64::from(enough) * SLICE.as_secs_f64()) as u32 * SLICES as u32;
    let count = AtomicU32::new(0);
    let is_over = AtomicBool::new(false);
    let block = &memory.bytes()[..ENTRY_ALIGN_BYTES];
    let write = &|nth: usize| -> io::Result<()> {
        while !is_over.load(Relaxed) && count.fetch_add(1, Relaxed) < all {
            file.write_all_at(block, (nth * STRIDE_BYTES) as u64)?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let start = |nth| std::thread::Builder::new().spawn_scoped(scope, move || write(nth));
        let writers = Vec::from_iter((0..WRITERS).map(start));
        let mut rates = Vec::new();
        while rates.len() < SLICES && count.load(Relaxed) < all {
            let before = count.load(Relaxed);
            let began = Instant::now();
            std::thread::sleep(SLICE);
            let writes = f64::from(count.load(Relaxed) - before);
            rates.push((writes / began.elapsed().as_secs_f64()) as u32);
        }
        is_over.store(true, Relaxed);
        for writer in writers {
            writer?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        Ok(rates)
    })
}

/// The median of the disk's measured rates, if all but two are within 5 % of it. Partitions never
/// move to other journals, so a disk that is only disturbed must not be taken for slow.
fn steady(rates: &[u32]) -> Option<u32> {
    let median = median(rates);
    let far = rates.iter().filter(|rate| rate.abs_diff(median) > median / 20);
    (median > 0 && far.count() <= 2).then_some(median)
}

fn median(rates: &[u32]) -> u32 {
    let mut sorted = rates.to_vec();
    sorted.sort_unstable();
    sorted[sorted.len() / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_steady_rate_is_a_limit() {
        assert_eq!(steady(&[2990, 2100, 3900, 3010, 3000, 3000]), Some(3000));
        assert_eq!(steady(&[2500, 2100, 3900, 5000, 3000, 3000]), None);
        assert_eq!(steady(&[0; 6]), None);
    }
}
