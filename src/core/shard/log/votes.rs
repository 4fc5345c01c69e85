//! Decides when a group's vote file is written. The file holds the group's term and vote, the last
//! truncation of its journal, and how much of the journal is on disk.

use crate::journal::buffer::Buffer;
use crate::journal::recovery::Truncation;
use crate::replica::Vote;
use crate::replica::vote::VoteFile;
use crate::shard::log::Log;
use crate::shard::log::vote_queue::{TruncationNote, WaitingVote};
use hutong_protocol::model::position::Position;

impl Log {
    /// Queues a write of the vote file for a vote that Raft wants on disk.
    pub(crate) fn wants_vote(&mut self, vote: Vote) {
        let earlier = self.votes.waiting.map_or(0, |waiting| waiting.raft_votes);
        self.votes.waiting = Some(WaitingVote { vote, raft_votes: earlier + 1 });
    }

    /// Queues a write of the vote file for a member whose Raft doesn't run, as while it installs a
    /// snapshot. No other vote may be under way.
    pub(crate) fn vote_without_raft(&mut self, vote: Vote) {
        self.replica.step_down(vote.term);
        self.votes.waiting = Some(WaitingVote { vote, raft_votes: 0 });
    }

    /// Whether no write of the vote file waits, or is under way.
    pub(crate) fn is_vote_on_disk(&self) -> bool {
        self.votes.out.is_none() && self.votes.waiting.is_none()
    }

    /// Notes that the journal was truncated at `cut`. No entry is written after that position until
    /// the vote file records the truncation.
    pub(crate) fn note_truncation(&mut self, cut: Position) {
        self.vote_file.truncation = Some(Truncation { position: cut, term: self.replica.term() });
        self.votes.cut = Some(TruncationNote::Unwritten);
        self.votes.write_unless_waiting(self.vote_file.vote);
    }

    /// Writes to the vote file how much of the journal is on disk, here and on all members, if that
    /// has changed. After a crash, recovery can then tell damaged entries from entries that were
    /// never written.
    pub(crate) fn note_flushed(&mut self) {
        let is_new = self.journal.flush_position() != self.vote_file.flushed
            || self.replica.held_by_all() != self.vote_file.held_by_all;
        let last = self.last_entry();
        let mut vote = self.vote_file.vote;
        // Raft never asks to write the term that it was started with. But a repair at the next
        // start relies on the vote file's term, so that must not be below the last entry's.
        let lacks_term = vote.term < last.term;
        if lacks_term {
            vote = Vote { term: last.term, voted_for: None };
        }
        if (is_new || lacks_term) && last.index.0 > 0 {
            self.votes.write_unless_waiting(vote);
        }
    }

    /// Writes the vote file again without a change, so that a disk that hangs is noticed even while
    /// no entry is appended.
    pub(crate) fn probe_disk(&mut self) {
        if self.last_entry().index.0 > 0 && self.votes.out.is_none() {
            self.votes.write_unless_waiting(self.vote_file.vote);
        }
    }

    /// How many writes of the vote file are done.
    pub(crate) fn votes_written(&self) -> u64 {
        self.votes.done
    }

    /// Whether the vote file on disk has the journal's current flush position. If it doesn't, a
    /// write is queued.
    pub(crate) fn note_flushed_first(&mut self) -> bool {
        if self.journal.flush_position() != self.vote_file.flushed {
            self.votes.write_unless_waiting(self.vote_file.vote);
        }
        self.is_vote_on_disk()
    }

    /// The offset and the bytes of the next write of the vote file, if one waits and no other is
    /// under way.
    pub(crate) fn poll_vote(&mut self) -> Option<(u64, Buffer)> {
        if self.votes.out.is_some() {
            return None;
        }
        let WaitingVote { vote, raft_votes } = self.votes.waiting.take()?;
        self.votes.out = Some(raft_votes);
        if self.votes.cut.is_some() {
            self.votes.cut = Some(TruncationNote::BeingWritten);
        }
        self.vote_file.flushed = self.journal.flush_position();
        self.vote_file.held_by_all = self.replica.held_by_all();
        let (at, slot) = self.vote_file.next(vote);
        Some((at, Buffer::copy_of(&slot)))
    }

    /// Notes that the write of the vote file is done. Raft and the journal may have waited for it.
    pub(crate) fn on_vote_written(&mut self) {
        self.votes.done += 1;
        for _ in 0..self.votes.out.take().unwrap_or(0) {
            self.replica.on_vote_written();
        }
        if self.votes.cut == Some(TruncationNote::BeingWritten) {
            self.votes.cut = None;
            self.journal.release_writes();
        }
    }

    /// Term, vote and the last truncation, as they were last written.
    pub fn vote_file(&self) -> VoteFile {
        self.vote_file
    }
}
