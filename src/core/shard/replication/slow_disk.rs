//! Finds out whether this node's disk is so much slower than the others that it must not lead.
//!
//! A leader can only run a limited way ahead of its own disk. From there on, that disk limits the
//! group's throughput. The disk is to blame if producers wait for it while a majority of other
//! nodes has written everything. That doesn't happen if all disks are equally slow or equally busy,
//! since the followers then need as long for an entry as the leader does.
//!
//! A throttled disk may finish its writes in bursts, and seem to hang in between. Its node then
//! transfers the leadership before producers have waited, so the first rule never fires. So a disk
//! that stays far behind after a hang counts as slow, too.

use std::time::Duration;

use crate::shard::boundary::output::LogLevel;
use crate::shard::log::Log;
use hutong_protocol::limits::JOURNAL_UNWRITTEN_BYTES_MAX;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

/// The score at which a leader's disk counts as slow. The score rises with each tick at which
/// producers wait for that disk alone, and falls with each other tick. Reaching this takes at least
/// 3 s, and followers whose disks are more than twice as fast.
const BLAME_SLOW: u32 = 100;
/// A disk is also slow if it stays behind the majority at this many checks after a hang.
const LATE_CHECKS_SLOW: u32 = 3;
/// How long a slow disk must keep up before its node leads again. Without load any disk keeps up.
/// So this is an exponential backoff: the time doubles whenever the disk turns out to be still
/// slow.
const PROBATION_MIN: Duration = Duration::from_secs(30);
const PROBATION_MAX: Duration = Duration::from_secs(16 * 60);
/// The backoff is reset for a disk that wasn't slow for this long.
const FORGET_AFTER: Duration = Duration::from_secs(3600);

/// The state for detecting that this node's disk is too slow for a leader.
#[derive(Debug, Default)]
pub struct SlowDisk {
    blame: u32,
    is_slow: bool,
    /// When a slow disk last lagged.
    lagged: Time,
    probation: Duration,
    /// Where the journal ended at the last check, and how far it was committed.
    appended: Position,
    committed: Position,
    /// The number of checks since a hang at which the disk finished writes, but was still behind
    /// the majority. `None` if it hasn't hung, or has caught up since.
    late_checks: Option<u32>,
}

impl SlowDisk {
    /// Whether the disk was too slow for a leader, and hasn't kept up for long enough since.
    pub fn is_slow(&self) -> bool {
        self.is_slow
    }

    /// Whether the disk has hung, and is still behind the majority.
    pub(super) fn is_recovering(&self) -> bool {
        self.late_checks.is_some()
    }

    /// Updates the score of how often the group waits for this node's disk alone. Called with each
    /// tick.
    pub(super) fn sample(&mut self, log: &Log) {
        let progress = log.progress();
        let is_to_blame = log.waits_for_room
            && log.replica.is_leader()
            && progress.commit == progress.append
            && progress.flush < progress.commit
            && !log.is_disk_full();
        self.blame = match is_to_blame {
            true => (self.blame + 1).min(2 * BLAME_SLOW),
            false => self.blame.saturating_sub(1),
        };
    }

    /// Checks whether this node's disk is too slow. Returns a line for the log if that has changed.
    pub(super) fn check(
        &mut self,
        log: &Log,
        is_stuck: bool,
        is_blocked: bool,
        now: Time,
    ) -> Option<(LogLevel, String)> {
        let id = log.id;
        let journal = &log.journal;
        let commit = log.progress().commit;
        let flushed = journal.flush_position();
        let appended = journal.append_position();
        let earlier = std::mem::replace(&mut self.appended, appended).min(appended);
        let backlog = appended.0 - flushed.0;
        let is_late = flushed < std::mem::replace(&mut self.committed, commit).min(appended);
        self.late_checks = match is_stuck {
            true => self.late_checks.or(Some(0)),
            false if is_late => self.late_checks.map(|checks| checks.saturating_add(1)),
            false => None,
        };
        if !self.is_slow {
            if self.blame < BLAME_SLOW && self.late_checks < Some(LATE_CHECKS_SLOW) {
                return None;
            }
            self.probation = match now.since(self.lagged) < FORGET_AFTER {
                true => (2 * self.probation).clamp(PROBATION_MIN, PROBATION_MAX),
                false => PROBATION_MIN,
            };
            self.is_slow = true;
            self.lagged = now;
            let line = format!(
                "Raft group {id}: the disk is too slow: it lacks {} KiB that the other nodes have \
                 on disk, and would hold up producers; another node leads the group, if one can, \
                 until the disk has kept up for {} s",
                commit.0.saturating_sub(flushed.0) >> 10,
                self.probation.as_secs()
            );
            return Some((LogLevel::Warn, line));
        }
        if flushed < earlier || backlog >= JOURNAL_UNWRITTEN_BYTES_MAX / 2 || is_blocked {
            self.lagged = now;
        }
        self.is_slow = now.since(self.lagged) < self.probation;
        (!self.is_slow)
            .then(|| (LogLevel::Info, format!("Raft group {id}: the disk keeps up again")))
    }
}
