//! Fetches from an offset beyond the end of the leader's log.
//!
//! A consumer resets its position when it hears that its offset is out of range. But a leader that
//! was replaced, and doesn't know it yet, lacks offsets that exist at the new leader. So such a
//! fetch waits as a long poll until a majority has confirmed that this node still leads. This is
//! Raft's read index check.

use std::time::Duration;

use crate::replica::read_index::ReadIndexCheck;
use crate::shard::api::fetch::Fetches;
use crate::shard::api::fetch::job::Purpose;
use crate::shard::read::ids::JobId;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Time;

/// How long a fetch may wait for a read index check, even if its own wait is shorter. A leader
/// without a majority resigns within this time.
const READ_INDEX_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// A read index check that a fetch waits for.
#[derive(Debug)]
pub(super) struct PendingCheck {
    job: JobId,
    group: RaftGroupId,
    check: ReadIndexCheck,
}

impl Fetches {
    /// Whether a fetch must wait for a read index check before it may report an offset beyond the
    /// log's end as out of range. If the check hasn't passed by the fetch's deadline, the consumer
    /// gets NOT_LEADER_OR_FOLLOWER instead.
    #[cold]
    pub(super) fn needs_read_index_check(
        &mut self,
        id: JobId,
        now: Time,
        groups: &RaftGroups,
    ) -> bool {
        let job = &mut self.jobs[id];
        let Purpose::Fetch(fetch) = &mut job.purpose else { return false };
        let mut waits = false;
        for part in &mut job.progress.parts {
            let is_beyond = part.error == ErrorCode::OFFSET_OUT_OF_RANGE
                && part.partition_in(groups).is_some_and(|known| known.log_end() < part.from());
            let Some(group) = part.group_id.and_then(|id| groups.get(id)) else { continue };
            let replica = &group.log.replica;
            if !is_beyond || !group.log.is_serving() || replica.is_alone() {
                continue;
            }
            let group = group.log.id;
            match job.read_index_checks.iter().find(|(of, _)| *of == group) {
                Some((_, check)) if replica.has_passed(*check) => {}
                Some(_) if now < fetch.deadline => waits = true,
                Some(_) => part.error = ErrorCode::NOT_LEADER_OR_FOLLOWER,
                None => {
                    let check = replica.next_read_index_check();
                    job.read_index_checks.push((group, check));
                    self.pending_checks.push(PendingCheck { job: id, group, check });
                    fetch.deadline = fetch.deadline.max(now + READ_INDEX_CHECK_TIMEOUT);
                    // New records don't end this wait.
                    fetch.missing = i64::MAX;
                    waits = true;
                }
            }
        }
        waits
    }

    /// Begins the read index checks that fetches wait for. Wakes a fetch once its check has passed
    /// or the leader has resigned. Returns whether the shard needs another turn.
    #[inline]
    pub(crate) fn poll_read_index_checks(&mut self, groups: &mut RaftGroups) -> bool {
        !self.pending_checks.is_empty() && self.step_read_index_checks(groups)
    }

    #[cold]
    fn step_read_index_checks(&mut self, groups: &mut RaftGroups) -> bool {
        let mut again = false;
        self.pending_checks.retain(|&PendingCheck { job, group, check }| {
            if let Some(group) = groups.get_mut(group)
                && group.log.is_serving()
                && !group.log.replica.has_passed(check)
            {
                again |= group.log.replica.begin_read_index_check(check);
                return true;
            }
            // The job's id may have been reused for another long poll. Waking that one is harmless,
            // since it goes back to waiting.
            self.ready.push(job);
            again = true;
            false
        });
        again
    }
}
