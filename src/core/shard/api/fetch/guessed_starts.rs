//! Fetches from offset 0 in an added partition whose first records are gone.
//!
//! A coordinator tells a consumer offset 0 if it can't learn the partition's log start, and
//! announces that guess to the partition's leader (`consumer_groups/log_starts`). The leader then
//! serves offset 0 from the log start, as it does at a gap that compaction has left. If it called
//! the offset out of range, most consumers would skip to the end.

use std::time::Duration;

use crate::shard::api::fetch::job::Purpose;
use crate::shard::api::fetch::{FetchContext, Fetches};
use crate::shard::read::ids::JobId;
use crate::shard::read::progress::FetchPartition;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// How long a fetch waits for the announcement of a guess. A consumer may find a leader that has
/// just come back sooner than its coordinator does.
const ANNOUNCEMENT_WAIT: Duration = Duration::from_secs(1);

/// Whether a partition has failed at an offset that may be a guess. A topic's first partition was
/// never added.
fn may_be_guess(part: &FetchPartition) -> bool {
    part.error == ErrorCode::OFFSET_OUT_OF_RANGE && part.from() == Offset(0) && part.partition > 0
}

impl Fetches {
    /// Reads a fetch again if some of its offsets are guesses, or lets it wait while they may turn
    /// out to be. Returns false if it does neither, so that the fetch must be answered.
    #[cold]
    pub(super) fn follow_guesses(
        &mut self,
        id: JobId,
        now: Time,
        context: &mut FetchContext<'_>,
    ) -> bool {
        let job = &mut self.jobs[id];
        let Purpose::Fetch(fetch) = &mut job.purpose else { return false };
        let mut has_moved = false;
        let mut is_in_doubt = false;
        for part in job.progress.parts.iter_mut().filter(|part| may_be_guess(part)) {
            let Some(group) = part.group_id.and_then(|id| context.groups.get(id)) else { continue };
            let partition = part.partition_in(context.groups).filter(|_| group.log.is_serving());
            let Some(start) = partition.map(|partition| partition.log_start()) else { continue };
            let leader = group.log.leaders.consumer_groups.leader.as_ref();
            let is_guess = leader.is_some_and(|own| own.guessed_starts.contains(&part.asked.key));
            if is_guess && start > Offset(0) {
                part.asked.offset = start;
                part.error = ErrorCode::NONE;
                has_moved = true;
            } else {
                is_in_doubt = true;
            }
        }
        if has_moved {
            self.park(id, now);
            self.unpark(id);
            self.run(id, now, context);
            return true;
        }
        let until = fetch.began + ANNOUNCEMENT_WAIT;
        let waits = is_in_doubt && now < until && context.cluster.has_others();
        if waits {
            fetch.deadline = until;
            // New records don't end this wait.
            fetch.missing = i64::MAX;
            self.park(id, now);
        }
        waits
    }
}
