//! Where consumers are: the next offset of each partition. All consumers that read the topic
//! together share it, so that partitions can move between them during a run.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use hutong_client::topic::offsets::{EARLIEST, LATEST};

/// The position of a partition while its offset is being requested.
const UNKNOWN: i64 = -1;

/// Which end of a partition, as ListOffsets calls it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum End {
    /// The first record there is
    Start = EARLIEST as isize,
    /// What comes from now on
    End = LATEST as isize,
}

/// The next offset of each partition.
#[derive(Debug)]
pub struct Positions(Vec<AtomicI64>);

impl Positions {
    /// Positions with the given offset for each partition.
    pub fn new(offsets: &[i64]) -> Arc<Positions> {
        Arc::new(Positions(offsets.iter().map(|&offset| AtomicI64::new(offset)).collect()))
    }

    /// The next offset to read. `None` while it isn't known.
    pub fn next(&self, partition: u32) -> Option<i64> {
        let next = self.0[partition as usize].load(Ordering::Relaxed);
        (next != UNKNOWN).then_some(next)
    }

    /// Moves a partition's position from `from` to `to`. Returns false if another consumer has
    /// already moved it, because that one has counted the records.
    pub fn advance(&self, partition: u32, from: i64, to: i64) -> bool {
        let position = &self.0[partition as usize];
        position.compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// Forgets a partition's position, because the partition doesn't have that offset. Returns true
    /// only for the first consumer that says so.
    pub fn forget(&self, partition: u32, from: i64) -> bool {
        self.advance(partition, from, UNKNOWN)
    }

    /// Gives a partition whose position was forgotten a new one.
    pub fn resume(&self, partition: u32, at: i64) {
        self.advance(partition, UNKNOWN, at);
    }
}
