//! The write of a group's vote file that is under way, and the one that waits for it.
//!
//! Only one write is under way at a time, since a crash during two could tear both of the file's
//! alternating slots. Later votes wait, and only the last of them is written.

use crate::replica::Vote;

/// The state of the writes of a group's vote file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Votes {
    /// Set while a write of the vote file is under way: how many of Raft's requests to store its
    /// term and vote that write fulfils.
    pub out: Option<u64>,
    /// The next vote to write.
    pub waiting: Option<WaitingVote>,
    /// Set if the journal was truncated, and the vote file on disk doesn't say so yet.
    pub cut: Option<TruncationNote>,
    /// How many writes of the vote file are done.
    pub done: u64,
}

/// A vote that waits until the current write of the vote file is done.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingVote {
    pub vote: Vote,
    /// How many of Raft's requests to store its term and vote are fulfilled once this vote is on
    /// disk.
    pub raft_votes: u64,
}

/// The progress of writing a truncation of the journal to the vote file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TruncationNote {
    /// No write with the truncation has begun yet.
    Unwritten,
    /// The write of the vote file that is under way records the truncation.
    BeingWritten,
}

impl Votes {
    /// Queues a write that Raft doesn't wait for, unless another write is queued already.
    pub fn write_unless_waiting(&mut self, vote: Vote) {
        self.waiting.get_or_insert(WaitingVote { vote, raft_votes: 0 });
    }
}
