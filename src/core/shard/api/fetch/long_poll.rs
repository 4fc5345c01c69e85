//! Long polls. A fetch that found too few records waits until one of its partitions has enough new
//! ones, is led by another node or is deleted, or until the fetch's deadline.
//!
//! Each commit is subtracted from the bytes that a waiting fetch still lacks. If an open
//! transaction holds back a partition's records, the fetch only wakes once the stable offset has
//! moved as well.

use std::time::Duration;

use crate::shard::api::fetch::job::Purpose;
use crate::shard::api::fetch::{FetchContext, Fetches};
use crate::shard::read::ids::{JobId, PartId};
use crate::shard::read::progress::FetchPartition;
use hutong_protocol::kafka::control_batch::MARKER_BYTES;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::{ConnectionId, PartitionKey, RaftGroupId};
use hutong_protocol::model::time::Time;

/// Adds a job to the sorted list of those that wait for a partition, unless it is listed already.
fn join(parked: &mut Vec<PartId>, id: PartId) {
    if let Err(at) = parked.binary_search_by_key(&id.job, |waiter| waiter.job) {
        parked.insert(at, id);
    }
}

/// How many bytes must still be committed before a fetch can have `wanted` more. The bytes after a
/// stable offset count towards this, since they are committed already, and one transaction marker
/// may make them all readable.
pub fn missing(wanted: usize, parts: &[FetchPartition], context: &FetchContext<'_>) -> i64 {
    let mut missing = wanted as u64;
    for part in parts {
        if missing <= MARKER_BYTES as u64 {
            break;
        }
        if let Some(stable) = part.held_at
            && let Some(partition) = part.partition_in(context.groups)
        {
            missing -= partition.index.bytes_at_most(stable, missing);
        }
    }
    missing as i64
}

/// The time until the first batch in these partitions becomes readable that its topic's delay has
/// held back. `None` if no batch is held back.
pub fn due_in(parts: &[FetchPartition]) -> Option<Duration> {
    let readers = parts.iter().filter_map(|part| part.reader.as_ref());
    readers
        .filter_map(|reader| Some(reader.young?.abs_diff(reader.latest)))
        .min()
        .map(Duration::from_millis)
}

impl Fetches {
    /// Lets a job wait for more records.
    pub(super) fn park(&mut self, id: JobId, now: Time) {
        let job = &mut self.jobs[id];
        job.parked = true;
        self.parked_parts += job.progress.parts.len();
        for (number, part) in job.progress.parts.iter_mut().enumerate() {
            part.reader = None;
            part.lacks = None;
            part.is_cold = false;
            let parked = self.parked_on.entry(part.asked.key).or_default();
            join(parked, PartId { job: id, part: number });
        }
        if let Purpose::Fetch(fetch) = &job.purpose {
            self.deadlines.insert((fetch.deadline, id));
            self.parked_of.insert(fetch.request_context.connection(), id);
        }
        if self.parked_parts > self.parked_parts_max {
            self.end_largest(now);
        }
    }

    /// Makes a waiting long poll also wait for the partition that was just added to it.
    pub(super) fn park_last_part(&mut self, id: JobId) {
        let job = &self.jobs[id];
        if job.parked
            && let Some(part) = job.progress.parts.last()
        {
            self.parked_parts += 1;
            let parked = self.parked_on.entry(part.asked.key).or_default();
            join(parked, PartId { job: id, part: job.progress.parts.len() - 1 });
        }
    }

    /// Ends the long poll with the most partitions, as if its deadline had come. That way, clients
    /// that ask for few partitions can always wait as long as they want, however many the others
    /// ask for.
    fn end_largest(&mut self, now: Time) {
        let waiting = self.deadlines.iter().filter(|(deadline, _)| *deadline > now);
        let largest = waiting.max_by_key(|(_, id)| self.jobs[*id].progress.parts.len()).copied();
        if let Some((_, id)) = largest {
            self.end_by(id, now);
        }
    }

    /// Moves the deadline of a long poll to `by`, if it is later.
    pub(super) fn end_by(&mut self, id: JobId, by: Time) {
        if let Purpose::Fetch(fetch) = &mut self.jobs[id].purpose
            && fetch.deadline > by
        {
            self.deadlines.remove(&(fetch.deadline, id));
            fetch.deadline = by;
            self.deadlines.insert((by, id));
        }
    }

    /// Ends a long poll's wait, and resets it so that it reads all its partitions again.
    pub(super) fn unpark(&mut self, id: JobId) {
        let job = &mut self.jobs[id];
        job.parked = false;
        self.parked_parts -= job.progress.parts.len();
        job.progress.rewind();
        for part in &job.progress.parts {
            if let Some(parked) = self.parked_on.get_mut(&part.asked.key)
                && let Ok(at) = parked.binary_search_by_key(&id, |waiter| waiter.job)
            {
                parked.remove(at);
                if parked.is_empty() {
                    self.parked_on.remove(&part.asked.key);
                }
            }
        }
        if let Purpose::Fetch(fetch) = &job.purpose {
            self.deadlines.remove(&(fetch.deadline, id));
            self.parked_of.remove(&fetch.request_context.connection());
        }
    }

    /// Notes that a partition has new records.
    pub(crate) fn on_committed(&mut self, key: PartitionKey, bytes: u32) {
        self.rouse(key);
        let Some(parked) = self.parked_on.get(&key) else { return };
        for waiter in parked {
            let job = &mut self.jobs[waiter.job];
            let Purpose::Fetch(fetch) = &mut job.purpose else { continue };
            fetch.missing -= i64::from(bytes);
            if fetch.missing > 0 {
                continue;
            }
            if job.progress.parts[waiter.part].held_at.is_some() {
                self.maybe_moved.push(*waiter);
            } else {
                // Further records must not wake the fetch a second time.
                fetch.missing = i64::MAX;
                self.ready.push(waiter.job);
            }
        }
    }

    /// Notes that a partition's log start has moved. It may now lie beyond the offset of a fetch
    /// that waits at the stable offset, and such a fetch must get an error.
    pub(crate) fn on_log_start(&mut self, key: PartitionKey) {
        self.rouse(key);
        self.maybe_moved.extend(self.parked_on.get(&key).into_iter().flatten());
    }

    /// Whether a partition of a long poll is worth reading again: its stable offset has moved, or
    /// its log start has passed the requested offset.
    fn has_moved(&self, waiter: PartId, context: &FetchContext<'_>) -> bool {
        // The job may have been answered, and its id may have been reused for another job.
        let job = self.jobs.get(waiter.job).filter(|job| job.parked);
        let Some(part) = job.and_then(|job| job.progress.parts.get(waiter.part)) else {
            return false;
        };
        part.partition_in(context.groups).is_some_and(|partition| {
            part.from() < partition.log_start()
                || part.held_at.is_some_and(|held| held < partition.stable_offset())
        })
    }

    /// Notes that a partition was deleted. The long polls that wait for it get an answer.
    pub(crate) fn on_deleted(&mut self, key: PartitionKey) {
        self.rouse(key);
        self.ready.extend(self.parked_on.get(&key).into_iter().flatten().map(|waiter| waiter.job));
    }

    /// Notes that another node leads a group. The clients that wait here for its records are sent
    /// to that node.
    pub(crate) fn on_led_elsewhere(&mut self, group_id: RaftGroupId) {
        let moved = self.refuse(group_id);
        self.ready.extend(moved);
    }

    /// Notes that this node no longer leads a group, but doesn't know who does. The clients that
    /// wait for its records get an answer as soon as that is known, and at `by` at the latest.
    pub(crate) fn on_resigned(&mut self, group_id: RaftGroupId, by: Time) {
        for id in self.refuse(group_id) {
            self.end_by(id, by);
        }
    }

    /// Sets an error for a group's partitions in all long polls. Returns these long polls.
    fn refuse(&mut self, group_id: RaftGroupId) -> Vec<JobId> {
        self.rouse_group(group_id);
        let mut refused = Vec::new();
        for (_, id) in &self.deadlines {
            let parts = self.jobs[*id].progress.parts.iter_mut();
            let mut moved = parts.filter(|part| part.group_id == Some(group_id)).peekable();
            if moved.peek().is_some() {
                refused.push(*id);
            }
            moved.for_each(|part| part.error = ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        refused
    }

    /// Continues the long polls that may have enough records now, and those whose deadline has
    /// passed.
    pub fn advance(&mut self, now: Time, context: &mut FetchContext<'_>) {
        if self.cold.next_check.is_some_and(|due| due <= now) {
            self.check_cold_jobs(now, context);
        }
        let mut ready = std::mem::take(&mut self.ready);
        while let Some((deadline, id)) = self.deadlines.first().copied()
            && deadline <= now
        {
            self.unpark(id);
            self.run(id, now, context);
        }
        for id in ready.drain(..) {
            if self.jobs.get(id).is_some_and(|job| job.parked) {
                self.unpark(id);
                self.run(id, now, context);
            }
        }
        self.ready = ready;
        while let Some(waiter) = self.maybe_moved.pop() {
            if self.has_moved(waiter, context) {
                self.unpark(waiter.job);
                self.run(waiter.job, now, context);
            }
        }
    }

    /// Drops the long poll of a client that is gone, if it had one.
    pub(crate) fn on_connection_closed(&mut self, connection: ConnectionId) {
        if let Some(id) = self.parked_of.get(&connection).copied() {
            self.unpark(id);
            let job = self.jobs.remove(id);
            self.abandon(id, &job);
        }
    }

    /// The next deadline of a long poll, or of a job that waits for the bucket.
    pub fn next_deadline(&self) -> Option<Time> {
        let first = self.deadlines.first().map(|(deadline, _)| *deadline);
        self.cold.next_check.map_or(first, |check| Some(check.min(first.unwrap_or(check))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::api::fetch::job::{Fetch, Job};
    use crate::shard::boundary::request_ids::{RequestContext, RequestId};
    use crate::shard::read::progress::{ByteBudget, ReadProgress, RecordsWanted};
    use hutong_protocol::kafka::header::RequestHeader;
    use hutong_protocol::limits::{LONG_POLL_PARTITIONS_MAX, MemorySizes};
    use hutong_protocol::model::position::Offset;

    /// A long poll of `count` partitions with a deadline.
    fn wait(fetches: &mut Fetches, count: usize, deadline: Time) {
        let asked = RecordsWanted::all(PartitionKey(7), Offset(0));
        let part = |_| FetchPartition::new(0, None, ErrorCode::NONE, asked);
        let topics = Vec::new();
        let session_id = 0;
        let opens_session = false;
        let missing = 1;
        let request_id = RequestId { connection: ConnectionId(1), sequence: 0 };
        let header =
            RequestHeader::decode(&[0, 1, 0, 4, 0, 0, 0, 0, 0xff, 0xff]).expect("a header");
        let budget = ByteBudget { bytes_max: 1, bytes_min: 1 };
        let progress = ReadProgress::new((0..count).map(part).collect(), Some(budget));
        let request_context = RequestContext { id: request_id, header };
        let fetch = Fetch {
            request_context,
            topics,
            session_id,
            opens_session,
            stays_at_follower: false,
            catalog_version: 0,
            began: Time(0),
            deadline,
            missing,
        };
        let id = fetches.jobs.insert(Job::new(Purpose::Fetch(fetch), progress));
        fetches.park(id, Time(0));
    }

    #[test]
    fn of_too_much_that_is_waited_for_the_largest_request_is_answered_early() {
        let mut fetches = Fetches::new(&MemorySizes::DEFAULT, 0);
        let half = LONG_POLL_PARTITIONS_MAX / 2;
        for (count, deadline) in [(1, 10), (half, 30), (half - 1, 20)] {
            wait(&mut fetches, count, Time(deadline));
            assert_eq!(fetches.next_deadline(), Some(Time(10)), "there is room for all");
        }
        wait(&mut fetches, 1, Time(40));
        assert_eq!(fetches.next_deadline(), Some(Time(0)));
        fetches.unpark(1);
        assert_eq!(fetches.next_deadline(), Some(Time(10)), "it was the largest, and the only one");
        assert_eq!(fetches.parked_parts, half + 1);
    }
}
