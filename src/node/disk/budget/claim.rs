//! One thread's share of the window, as pieces and rests.
//!
//! The users that have work divide the window by weight, and the threads of a user get equal parts.
//! A share that is smaller than a piece is kept on average, by a rest after each piece.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::{DiskBudget, DiskUser, OPERATION_BYTES, WINDOW_MAX};
use hutong_core::journal::page::align_up;

/// Smaller pieces would use up a rented disk's operations. This one takes it a millisecond.
pub(super) const PIECE_BYTES: usize = 128 << 10;
/// The longest rest. So the smallest share still gets somewhere.
pub(super) const REST_MAX: Duration = Duration::from_millis(100);
/// The weight of work that somebody waits for. Other work has the weight 1.
const AWAITED: usize = 4;

/// `None` for the users that never wait.
fn weight(user: DiskUser) -> Option<usize> {
    match user {
        DiskUser::Journals | DiskUser::Repairs => None,
        DiskUser::Replicas | DiskUser::Readers | DiskUser::Bucket | DiskUser::Urgent => {
            Some(AWAITED)
        }
        DiskUser::Backups | DiskUser::Copies | DiskUser::Scrub => Some(1),
    }
}

/// How much of the window a read or a write of this size takes.
pub(super) fn cost(bytes: usize) -> usize {
    bytes.max(OPERATION_BYTES)
}

/// A thread has work of a user, until this is dropped.
#[derive(Debug)]
pub struct Claim {
    budget: Arc<DiskBudget>,
    user: DiskUser,
    /// The time of the last piece.
    took: Duration,
}

impl Claim {
    /// For work that begins now.
    pub fn new(budget: &Arc<DiskBudget>, user: DiskUser) -> Claim {
        budget.accounts[user as usize].claims.fetch_add(1, Relaxed);
        Claim { budget: budget.clone(), user, took: Duration::MAX }
    }

    /// How many bytes it may have in flight.
    fn share(&self) -> usize {
        let Some(own) = weight(self.user) else { return WINDOW_MAX };
        let claims = |user: DiskUser| self.budget.accounts[user as usize].claims.load(Relaxed);
        let busy = DiskUser::ALL.iter().filter(|(user, _)| claims(*user) > 0);
        let all: usize = busy.filter_map(|(user, _)| weight(*user)).sum();
        // Light work doesn't take over in each pause between a consumer's fetches.
        let mut share = self.budget.window.load(Relaxed) * own / all.max(AWAITED);
        if self.user == DiskUser::Urgent {
            share = share.max(self.budget.urgent_window.load(Relaxed));
        }
        (share / claims(self.user)).max(1)
    }

    /// Whether this many bytes may be in flight. If not, the window is asked to grow.
    pub(crate) fn allows(&self, bytes: usize) -> bool {
        let fits = bytes <= self.share();
        if !fits {
            self.budget.was_short.store(true, Relaxed);
        }
        fits
    }

    /// The size of the next piece, if this many bytes are left. The pieces are about equal.
    pub(crate) fn piece_bytes(&self, left: usize) -> usize {
        if self.allows(cost(left)) {
            return left;
        }
        let pieces = left.div_ceil(self.share().max(PIECE_BYTES)).max(1);
        align_up(left / pieces).min(left)
    }

    /// Counts bytes that went to or from the disk without a wait.
    pub(crate) fn count(&self, bytes: usize) {
        self.budget.count(self.user, bytes);
    }

    /// Counts a piece that has ended. Returns the rest that is due after it.
    pub(crate) fn pay(&mut self, bytes: usize, took: Duration) -> Duration {
        self.count(bytes);
        self.budget.note_done(self.user, took);
        // A single slow piece has mostly waited for a CPU.
        let took = took.min(std::mem::replace(&mut self.took, took));
        let share = self.share();
        took.mul_f64(cost(bytes).saturating_sub(share) as f64 / share as f64).min(REST_MAX)
    }

    /// Reads or writes this many bytes piece by piece, on a thread that may sleep. `rest` gets the
    /// time that is due after each piece.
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

impl Drop for Claim {
    fn drop(&mut self) {
        self.budget.accounts[self.user as usize].claims.fetch_sub(1, Relaxed);
    }
}
