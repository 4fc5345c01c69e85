//! The *survey* periodically samples each queue for the metrics and the log: the age of its oldest
//! record, how many records are due, and whether a warning is needed. A queue only stores offsets,
//! so this needs reads of batches, which are done one at a time. A *round* samples each queue once.

use std::collections::{BTreeMap, BTreeSet};

use super::Sharing;
use super::spot::Spot;
use crate::queues::{Bound, CountingRead, KeyBacklog, Oldest, QueueId};
use crate::shard::api::fetch::{Read, ReadFor, ReadResult};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share_offsets::QueueState;
use hutong_protocol::limits::QueueBounds;
use hutong_protocol::model::time::Time;

/// How many queues or reads the survey of queues handles in one turn of the shard.
const STEPS_PER_TURN: usize = 64;
/// The survey of queues ends its turn after it has examined this many bytes.
const TURN_BYTES: usize = 256 << 10;

/// How many bytes of a queue's new records are counted each time that the queue is sampled for the
/// metrics.
const QUEUE_BYTES_MAX: usize = 8 << 20;

/// The time between two samples of the queues without consumers. It grows by a millisecond for each
/// such queue.
const IDLE_ROUND_MS: u32 = 1_000;

/// How soon a warning about a queue is repeated.
const WARNING_MS: u32 = 300_000;
/// How many warnings about queues may be logged between two periodic checks of all queues against
/// the catalog.
const WARNINGS_MAX: usize = 20;

/// The kinds of warnings about a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum QueueWarning {
    Lost,
    Stalled,
    Backlog,
    Held,
}

/// A read of a queue's records that is planned in order to count them, or to find the oldest one's
/// age.
#[derive(Debug)]
struct PlannedRead {
    queue: QueueId,
    read: Read,
    /// The records that the read is to count. `None` if it samples the queue's oldest record.
    count: Option<CountingRead>,
}

#[derive(Debug, Default)]
pub(super) struct QueueSurvey {
    /// The queues that are still to be sampled in this round.
    round: BTreeSet<QueueId>,
    /// The reads that are left for the current queue. The last one is done first.
    reads: Vec<PlannedRead>,
    /// Whether the last of `reads` waits for the disk.
    is_reading: bool,
    bytes: usize,
    /// The queue that was sampled last.
    last: Option<QueueId>,
    /// The queues that need counting but have no consumer. They are sampled again at `idle_at`.
    idle: BTreeSet<QueueId>,
    idle_at: Time,
    /// When each warning may be repeated.
    warned: BTreeMap<(QueueId, QueueWarning), Time>,
    warnings: usize,
}

impl QueueSurvey {
    pub fn add(&mut self, id: QueueId) {
        self.round.insert(id);
    }

    /// Lets warnings about queues be logged again. It is called at each periodic check of all
    /// queues against the catalog.
    pub fn on_sweep(&mut self, now: Time) {
        self.warned.retain(|_, again| *again > now);
        self.warnings = 0;
    }

    pub fn next_deadline(&self) -> Option<Time> {
        (!self.idle.is_empty()).then_some(self.idle_at)
    }

    /// Takes the next queue to sample, in round-robin order of their ids. So each queue is reached,
    /// however long the sampling of all takes.
    fn next_queue(&mut self) -> Option<QueueId> {
        let later = self.last.and_then(|last| self.round.range(last..).find(|id| **id != last));
        self.last = later.or(self.round.first()).copied();
        self.round.take(&self.last?)
    }
}

impl Sharing<'_> {
    /// Goes on sampling the queues. Returns whether more work could follow at once.
    pub(super) fn survey(&mut self) -> bool {
        let survey = &mut self.state.survey;
        let now = self.now.time;
        let mut bytes = 0;
        if survey.idle_at <= now {
            survey.idle_at = now.after_ms(IDLE_ROUND_MS + survey.idle.len() as u32);
            survey.round.append(&mut survey.idle);
        }
        for _ in 0..STEPS_PER_TURN {
            let survey = &mut self.state.survey;
            if survey.is_reading || bytes >= TURN_BYTES {
                return !survey.is_reading;
            }
            let Some(read) = survey.reads.last().map(|planned| planned.read.clone()) else {
                let Some(id) = survey.next_queue() else { return false };
                self.sample(id);
                continue;
            };
            let (fetches, mut context) = self.fetching();
            match fetches.read_for_broker(now, ReadFor::Survey, read, &mut context) {
                Some(found) => bytes += self.on_surveyed(found).unwrap_or(0),
                None => self.state.survey.is_reading = true,
            }
        }
        true
    }

    /// Logs the warnings about a queue, and plans the reads that update its counts and its age.
    fn sample(&mut self, id: QueueId) -> Option<()> {
        let spot = Spot::of_queue(self.catalog, id)?;
        let state = spot.state(&self.groups.get(spot.place.group)?.log, self.now);
        self.log_warnings(&spot, state.unwrap_or_default());
        let start = state.filter(|state| state.lag > 0).map(|state| state.start);
        let is_idle = self.state.lines.get_mut(spot.named(), spot.group).is_none();
        let survey = &mut self.state.survey;
        let place = spot.place;
        let read = |offsets, bytes_max, committed_only| Read {
            place,
            offsets,
            bytes_max,
            committed_only,
            since: None,
        };
        survey.bytes = 0;
        spot.with(self.groups, self.now, |live, env| {
            if is_idle && live.needs_tallies(env) {
                survey.idle.insert(id);
            }
            for count in live.survey(env) {
                let read = read(count.offsets.clone(), count.bytes_max, spot.config.committed_only);
                survey.reads.push(PlannedRead { queue: id, read, count: Some(count) });
            }
            match (start, &mut live.oldest) {
                (Some(start), Some(oldest)) if oldest.offset == start => {
                    oldest.seen_at = env.now.wallclock.0
                }
                (Some(start), _) => {
                    let read = read(start..i64::MAX, Some(1), false);
                    survey.reads.push(PlannedRead { queue: id, read, count: None });
                }
                (None, oldest) => *oldest = None,
            }
        })
    }

    /// Handles the result of the survey's current read. Returns how many bytes were examined.
    pub(super) fn on_surveyed(&mut self, found: Result<ReadResult, ErrorCode>) -> Option<usize> {
        let survey = &mut self.state.survey;
        survey.is_reading = false;
        let PlannedRead { queue: id, read, count } = survey.reads.pop()?;
        let spot = Spot::of_queue(self.catalog, id)?;
        let found = found.ok()?;
        spot.with(self.groups, self.now, |live, env| {
            let Some(count) = count else {
                let offset = found.covered.start;
                let seen_at = env.now.wallclock.0;
                let timestamp = found.batches().next().map(|(_, batch)| batch.max_timestamp);
                let timestamp = timestamp.filter(|timestamp| *timestamp >= 0);
                live.oldest = timestamp.map(|timestamp| Oldest { offset, timestamp, seen_at });
                return 0;
            };
            let (bytes, rest) = live.count(env, count, found.covered.end, found.batches());
            survey.bytes += bytes.max(env.bounds.delayed_range_bytes);
            if let Some(rest) = rest
                && survey.bytes < QUEUE_BYTES_MAX
            {
                let read = Read { offsets: rest.offsets.clone(), ..read };
                survey.reads.push(PlannedRead { queue: id, read, count: Some(rest) });
            }
            bytes
        })
    }

    fn log_warnings(&mut self, spot: &Spot<'_>, state: QueueState) {
        let survey = &mut self.state.survey;
        let again = self.now.time.after_ms(WARNING_MS);
        let mut warn = |kind, what: String| {
            let key = (spot.id, kind);
            let may = survey.warnings < WARNINGS_MAX && !survey.warned.contains_key(&key);
            if may {
                survey.warnings += 1;
                survey.warned.insert(key, again);
                self.outputs.push_back(spot.warning(&what));
            }
            may
        };
        spot.with(self.groups, self.now, |live, env| {
            let lost = live.counts.lost - live.lost_in_log;
            if lost > 0 && warn(QueueWarning::Lost, of_loss(lost, env.log_start)) {
                live.lost_in_log += lost;
            }
            if let Some(bound) = live.stalled(env) {
                warn(QueueWarning::Stalled, of_bound(bound, env.bounds));
            }
            if let Some(backlog) = live.longest_backlog() {
                warn(QueueWarning::Backlog, of_backlog(&backlog, env.bounds));
            }
            if state.held > 0 {
                warn(QueueWarning::Held, of_hold(state));
            }
        });
    }
}

fn of_loss(lost: u64, log_start: i64) -> String {
    format!(
        "has lost {lost} unfinished records, because all before offset {log_start} were deleted: \
         with the topic's hutong.retention.queues=wait, retention keeps such records"
    )
}

fn of_hold(QueueState { held, start, .. }: QueueState) -> String {
    format!(
        "keeps {held} records beyond their retention, because it hasn't finished offset {start}: \
         start a consumer, or delete the group if nobody needs it"
    )
}

fn of_bound(bound: Bound, bounds: QueueBounds) -> String {
    let QueueBounds { unfinished, delayed_ranges, places, .. } = bounds;
    let why = match bound {
        Bound::Unfinished => format!(
            "{unfinished} records wait for a retry, their time, their key or a dead letter: mend \
             what fails, or add partitions"
        ),
        Bound::DelayedRanges => format!(
            "its delayed records lie in {delayed_ranges} separate ranges of offsets: give long \
             delays their own topic"
        ),
        Bound::Shared => format!(
            "the queues of its Raft group keep track of {places} waiting records or ranges: mend \
             what fails, or delete share groups that aren't used"
        ),
    };
    format!("is stalled and takes no new records, because {why}")
}

fn of_backlog(KeyBacklog { records, first, key }: &KeyBacklog, bounds: QueueBounds) -> String {
    format!(
        "has a backlog of {records} records with the key \"{key}\", and at {} all other keys wait \
         too: see why the record at offset {first} takes long, or use more keys",
        bounds.unfinished
    )
}
