//! Finds out whether a shard's producers form a *closed loop*: each waits for its answer, and then
//! sends its next request at once.
//!
//! Group commit splits such producers into two halves that take turns. One half is in the entry
//! under way, and the other waits in the queue. So each request waits for two writes, and each
//! entry is half full. If the next entry waits a moment for the producers that were just answered,
//! all of them share one write. They are answered sooner, and cost half as many entries.
//!
//! Any other load would only be delayed by that wait. So the shard watches first, and only waits
//! while the producers keep returning in time. Linux's jbd2 sizes the wait for its synchronous
//! writers in a similar way, by the time that a commit takes.

use std::time::Duration;

use crate::shard::log::entry::EntryTimes;
use hutong_protocol::model::time::Time;

/// Fewer answers than this say little, since as many requests may arrive by chance.
const ANSWERS_MIN: u64 = 4;

/// The longest wait for producers, however long the last write took.
const WAIT_MAX: Duration = Duration::from_millis(2);

/// The score rises by 1 when all producers return in time, and falls by `MISS` when over a quarter
/// of them don't. Entries wait from `SCORE_TO_WAIT` on.
const SCORE_TO_WAIT: u8 = 8;
const SCORE_MAX: u8 = 16;
const MISS: u8 = 2;

/// A shard's score of how reliably its producers send again right after their answers.
#[derive(Debug, Default)]
pub(super) struct ClosedLoop {
    score: u8,
    expected: Option<ExpectedProducers>,
}

/// The producers that were just answered, from which as many new batches are expected.
#[derive(Clone, Copy, Debug)]
struct ExpectedProducers {
    answered: u64,
    /// How many batches the shard had taken when the first answer left.
    taken_before: u64,
    until: Time,
}

impl ClosedLoop {
    /// Whether entries should wait for the producers that are being answered.
    pub(super) fn is_closed(&self) -> bool {
        self.score >= SCORE_TO_WAIT
    }

    /// Notes the answers to `answered` batches, whose entry took `times`. The shard has `taken`
    /// this many batches since its start. Returns until when their producers are expected.
    pub(super) fn on_answered(
        &mut self,
        answered: u64,
        times: EntryTimes,
        taken: u64,
        now: Time,
    ) -> Time {
        // An open loop needs a whole cycle to send as many batches as were answered, so the wait
        // is half a cycle at most. A cycle lasts until the commit if entries wait, and otherwise
        // until this node's write is done.
        let wait = WAIT_MAX.min(match self.is_closed() {
            true => (times.commit / 2).min(2 * times.flush),
            false => times.flush / 2,
        });
        let until = now + wait;
        let expected = self.expected.get_or_insert(ExpectedProducers {
            answered: 0,
            taken_before: taken,
            until,
        });
        expected.answered += answered;
        expected.until = until;
        until
    }

    /// Until when the next entry should wait for producers, if it should.
    #[inline]
    pub(super) fn poll(&mut self, taken: impl FnOnce() -> u64, now: Time) -> Option<Time> {
        let ExpectedProducers { answered, taken_before, until } = self.expected?;
        let returned = taken().saturating_sub(taken_before);
        if returned < answered && now < until {
            return self.is_closed().then_some(until);
        }
        self.expected = None;
        if 4 * returned < 3 * answered {
            self.score = self.score.saturating_sub(MISS);
        } else if answered < ANSWERS_MIN {
            self.score = self.score.saturating_sub(1);
        } else if returned >= answered && now <= until {
            // A later turn can't tell whether the batches have come early enough.
            self.score = SCORE_MAX.min(self.score + 1);
        }
        None
    }
}
