//! Divides the disk's window among the threads that read and write. The *window* is the number of
//! bytes that work other than journal writes may have in flight.
//!
//! The disk's users that have work divide the window by weight, and the threads of one user get
//! equal shares. A thread does its I/O in pieces that fit its share. If the share is smaller than
//! the smallest piece, the thread rests after each piece, and so keeps to its share on average.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::{DiskBudget, DiskUser, OPERATION_BYTES, WINDOW_MAX};
use hutong_core::journal::buffer::align_up;

/// A large transfer is split into pieces of about this many bytes or more. Smaller pieces would use
/// up a cloud volume's operations. At 125 MB/s, such a piece takes a millisecond.
pub(super) const PIECE_BYTES: usize = 128 << 10;
/// The longest pause after a read or a write, so that even the smallest share makes progress.
pub(super) const REST_MAX: Duration = Duration::from_millis(100);
/// The weight of disk work that a client, a replica or a deadline waits for. Other work has the
/// weight 1.
const AWAITED: usize = 4;

/// The weight of one kind of disk work when the allowed bytes in flight are divided. `None` for
/// work that is never held back.
fn weight(user: DiskUser) -> Option<usize> {
    match user {
        DiskUser::Journals | DiskUser::Repairs => None,
        DiskUser::Replicas | DiskUser::Readers | DiskUser::Bucket | DiskUser::Urgent => {
            Some(AWAITED)
        }
        DiskUser::Backups | DiskUser::Copies | DiskUser::Scrub => Some(1),
    }
}

/// How many bytes in flight a read or a write of this size counts as.
pub(super) fn cost(bytes: usize) -> usize {
    bytes.max(OPERATION_BYTES)
}

/// One thread's share of the bytes that may be in flight on the disk. The other threads get less
/// until it is dropped.
#[derive(Debug)]
pub struct DiskShare {
    budget: Arc<DiskBudget>,
    user: DiskUser,
    /// The latency of the previous read or write.
    took: Duration,
}

impl DiskShare {
    /// Takes a share of the bytes that may be in flight on the disk, for work that begins now.
    pub fn new(budget: &Arc<DiskBudget>, user: DiskUser) -> DiskShare {
        budget.accounts[user as usize].shares.fetch_add(1, Relaxed);
        DiskShare { budget: budget.clone(), user, took: Duration::MAX }
    }

    /// How many bytes this thread may have in flight.
    fn bytes(&self) -> usize {
        let Some(own_weight) = weight(self.user) else { return WINDOW_MAX };
        let threads = |user: DiskUser| self.budget.accounts[user as usize].shares.load(Relaxed);
        let busy = DiskUser::ALL.iter().filter(|(user, _)| threads(*user) > 0);
        let all_weights: usize = busy.filter_map(|(user, _)| weight(*user)).sum();
        // The sum of the weights of all disk work has a minimum. Otherwise background work would
        // take all allowed bytes in flight in each pause between a consumer's fetches.
        let mut share = self.budget.window.load(Relaxed) * own_weight / all_weights.max(AWAITED);
        if self.user == DiskUser::Urgent {
            share = share.max(self.budget.urgent_window.load(Relaxed));
        }
        (share / threads(self.user)).max(1)
    }

    /// Whether this thread may have this many bytes in flight on the disk. If not, the disk's
    /// controller is asked to allow more.
    pub(crate) fn allows(&self, bytes: usize) -> bool {
        let fits = bytes <= self.bytes();
        if !fits {
            self.budget.was_short.store(true, Relaxed);
        }
        fits
    }

    /// The size of the next read or write of a transfer that has `left` bytes to go. The pieces of
    /// a transfer are about equal.
    pub(crate) fn piece_bytes(&self, left: usize) -> usize {
        if self.allows(cost(left)) {
            return left;
        }
        let pieces = left.div_ceil(self.bytes().max(PIECE_BYTES)).max(1);
        align_up(left / pieces).min(left)
    }

    /// Counts bytes that went to or from the disk without a wait.
    pub(crate) fn count(&self, bytes: usize) {
        self.budget.count(self.user, bytes);
    }

    /// Counts a read or a write that has ended. Returns how long the thread must pause to keep to
    /// its share.
    pub(crate) fn pay(&mut self, bytes: usize, took: Duration) -> Duration {
        self.count(bytes);
        self.budget.note_done(self.user, took);
        // A single slow read or write has mostly waited for a CPU, so the pause is computed from
        // the faster of the last two.
        let took = took.min(std::mem::replace(&mut self.took, took));
        let share = self.bytes();
        took.mul_f64(cost(bytes).saturating_sub(share) as f64 / share as f64).min(REST_MAX)
    }

    /// Reads or writes `bytes` bytes in pieces, on a thread that may sleep. After each piece,
    /// `rest` is called with the pause that is due.
    pub(crate) fn in_pieces(
        &mut self,
        bytes: usize,
        piece_bytes_max: usize,
        mut rest: impl FnMut(Duration),
        mut transfer: impl FnMut(Range<usize>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut at = 0;
        while at < bytes {
            let piece = self.piece_bytes(piece_bytes_max.min(bytes - at));
            let began = Instant::now();
            transfer(at..at + piece)?;
            rest(self.pay(piece, began.elapsed()));
            at += piece;
        }
        Ok(())
    }
}

impl Drop for DiskShare {
    fn drop(&mut self) {
        self.budget.accounts[self.user as usize].shares.fetch_sub(1, Relaxed);
    }
}
