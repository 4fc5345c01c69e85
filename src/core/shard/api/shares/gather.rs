//! A share request (a *call*) goes through its partitions, and acquires records at each queue. Only
//! the records that it may take are read, so its cost depends neither on the backlog nor on the
//! bytes that it allows.

use std::rc::Rc;
use std::time::Duration;

use super::Sharing;
use super::calls::{Call, Phase};
use super::opened::Opener;
use super::spot::{NamedPartition, Spot, Start};
use super::taken::{Batch, Delivery};
use crate::queues::{Env, Kind, Live, NextRead, Want};
use crate::replicated::Caller;
use crate::shard::api::fetch::{Read, ReadFor, ReadResult, Worker};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::kafka::slice::OpenBatch;
use hutong_protocol::limits::TURN_DECOMPRESSED_BYTES;

/// How often a share request that already has records waits for the disk to get more.
const DISK_WAITS_MAX: u32 = 8;

/// The fixed cost of each read for a queue, in bytes. It is added to the examined bytes, which
/// limit how much a request may do in one turn.
const STEP_BYTES: u64 = 4096;

/// The purpose of a share request's read.
#[derive(Clone, Debug)]
pub(super) enum ShareReadPurpose {
    /// A search by timestamp for the first record that is recent enough for the queue to begin at.
    Start,
    Step(NextRead),
}

impl Call {
    /// The index of the partition that the request is reading.
    fn at(&self) -> usize {
        (self.first + self.visited) % self.parts.len()
    }

    fn has_room(&self) -> bool {
        self.records_left > 0 && self.bytes_left > 0 && self.disk_waits < DISK_WAITS_MAX
    }
}

impl Sharing<'_> {
    /// Lets a request take all records that it can. Returns the event that it must wait for, or
    /// `None` once it has been through all its partitions or is full.
    pub(super) fn gather(&mut self, caller: Caller, call: &mut Call) -> Option<Phase> {
        if !self.connections.is_open(call.request_context.connection()) {
            call.records_left = 0;
        }
        let mut spent = 0;
        while call.visited < call.parts.len() && call.has_room() {
            if spent >= TURN_DECOMPRESSED_BYTES {
                let goes_on = !call.has_records && self.now.time < call.deadline;
                return goes_on.then_some(Phase::Running);
            }
            let goes_on = match self.next_read(caller, call) {
                None => None,
                Some((reading, read)) => match self.opened_for(&reading, &read) {
                    Some((step, batches)) => self.take_opened(call, step, &batches),
                    None => {
                        let now = self.now.time;
                        let worker = Worker::new(call.request_context.connection(), &call.group);
                        let purpose = ReadFor::Call(caller, worker);
                        let (fetches, mut context) = self.fetching();
                        match fetches.read_for_broker(now, purpose, read, &mut context) {
                            Some(found) => self.take_found(call, reading, found),
                            None => return Some(Phase::Reading(reading)),
                        }
                    }
                },
            };
            match goes_on {
                Some(bytes) => spent += STEP_BYTES + bytes,
                None if call.want.is_some_and(|want| want.is_alone) => call.records_left = 0,
                None => {
                    call.visited += 1;
                    call.want = None;
                }
            }
        }
        None
    }

    /// The next read for a request at its current partition, if there is anything to read.
    fn next_read(&mut self, caller: Caller, call: &mut Call) -> Option<(ShareReadPurpose, Read)> {
        let at = call.at();
        let group = call.group.clone();
        let part = &mut call.parts[at];
        if !part.is_read || !part.error.is_none() {
            return None;
        }
        let (topic_id, _) = part.named;
        if self.catalog.topic_by_id(&topic_id).is_none() {
            part.error = ErrorCode::UNKNOWN_TOPIC_ID;
        }
        let spot = Spot::find(self.catalog, &group, part.named)?;
        if let Err(code) = self.rights().of(call.request_context.into()).letters(spot.topic) {
            if part.taken.acquired.is_empty() {
                part.error = code;
            }
            return None;
        }
        if part.raft_group != Some(spot.place.group) {
            // The partition has moved while the request waited. If the request has already acquired
            // records from it, they are delivered without an error.
            if part.taken.acquired.is_empty() {
                part.error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            }
            return None;
        }
        let place = spot.place;
        let committed_only = spot.config.committed_only;
        let read =
            |offsets, bytes_max, since| Read { place, offsets, bytes_max, committed_only, since };
        match self.start_of(&spot)? {
            Start::Begun => {}
            Start::Ahead => return None,
            Start::At(offset) if self.begin(&spot, offset) => {}
            Start::At(_) => {
                part.error = ErrorCode::KAFKA_STORAGE_ERROR;
                return None;
            }
            Start::Search { from, timestamp } => {
                let read =
                    Read { committed_only: false, ..read(from..i64::MAX, None, Some(timestamp)) };
                return Some((ShareReadPurpose::Start, read));
            }
        }
        // The response waits until the new queue's start offset is committed. Otherwise a client
        // could rely on a start at `latest`, while a new leader would choose a later offset and
        // skip records.
        if call.want.is_none() && self.leader(place.group)?.is_beginning(spot.id) {
            self.confirm(caller, call, place.group);
        }
        if call.want.is_none() {
            call.want = Some(Want::new(self.share_of(&spot, call.records_left), call.has_records));
        }
        let step = self.step_of(&spot, &group, call.want.as_ref()?)?;
        let delayed_range_bytes = self.config.memory.queues.delayed_range_bytes;
        let bytes_max = match step.kind {
            Kind::Wake => None,
            Kind::Classify | Kind::Keys => Some(delayed_range_bytes),
            _ if step.is_wide => Some(delayed_range_bytes.min(call.bytes_left)),
            _ => Some(call.bytes_left),
        };
        let read = read(step.offsets.clone(), bytes_max, None);
        Some((ShareReadPurpose::Step(step), read))
    }

    /// Where a queue begins. `None` unless this shard leads the queue, and has room to record more
    /// changes.
    fn start_of(&self, spot: &Spot<'_>) -> Option<Start> {
        let log = &self.groups.get(spot.place.group)?.log;
        let has_room =
            !log.refuses_records(0) && !log.leaders.queues.leader.as_ref()?.is_far_ahead();
        if has_room { spot.start(log, self.now) } else { None }
    }

    /// How many records one fetch may take from a queue, so that the other consumers get some.
    fn share_of(&mut self, spot: &Spot<'_>, wanted: usize) -> usize {
        let line = self.state.lines.get_mut(spot.named(), spot.group);
        let (sessions, waiting) = line.map_or((1, 0), |line| (line.sessions, line.waiting.len()));
        let share = wanted.min((spot.config.locks_max as usize).div_ceil(sessions));
        if waiting == 0 {
            return share;
        }
        let ready = spot.with(self.groups, self.now, |live, env| live.offer(env));
        share.min((ready.unwrap_or(0) as usize).div_ceil(waiting + 1).max(1))
    }

    /// The next range of offsets to read for a queue. If there is none, the requests that wait at
    /// the queue are woken when its next delayed record is due.
    fn step_of(&mut self, spot: &Spot<'_>, group: &Rc<str>, want: &Want) -> Option<NextRead> {
        if spot.config.is_paused {
            return None;
        }
        let (step, due) = spot.with(self.groups, self.now, |live, env| {
            let step = live.step(env, want);
            let due = if step.is_none() { live.next_due(env) } else { None };
            (step, due)
        })?;
        if let Some(due) = due {
            let wait = Duration::from_millis(due.abs_diff(self.now.wallclock.0));
            self.state.lines.wake_at(spot.named(), group, self.now.time + wait);
        }
        step
    }

    /// Whether a queue may have records, so that it is worth waking a request that waits for them.
    pub(super) fn has_offer(&mut self, named: NamedPartition, group: &Rc<str>) -> bool {
        let Some(spot) = Spot::find(self.catalog, group, named) else { return false };
        match self.start_of(&spot) {
            None | Some(Start::Ahead) => false,
            Some(Start::Begun) => self.step_of(&spot, group, &Want::new(1, false)).is_some(),
            Some(Start::At(_) | Start::Search { .. }) => true,
        }
    }

    /// The first batches of a read that are already in the cache of decoded batches, if there are
    /// any.
    fn opened_for(
        &self,
        reading: &ShareReadPurpose,
        read: &Read,
    ) -> Option<(NextRead, Vec<Rc<OpenBatch>>)> {
        let step = match reading {
            ShareReadPurpose::Step(step) if step.kind.delivers() => step,
            _ => return None,
        };
        let find = |offset| {
            let wanted = step.offsets.contains(&offset).then_some(offset)?;
            self.state.opened.find(read.place.key, read.committed_only, wanted)
        };
        let all = std::iter::successors(Some(find(step.offsets.start)?), |batch| {
            find(batch.header.last_offset() + 1)
        });
        Some((step.clone(), all.collect()))
    }

    fn take_opened(
        &mut self,
        call: &mut Call,
        step: NextRead,
        batches: &[Rc<OpenBatch>],
    ) -> Option<u64> {
        let covered = step.offsets.start..batches.last()?.header.last_offset() + 1;
        self.take_batches(call, step, covered, batches.iter().cloned().map(Batch::Opened))
    }

    /// Whether the partition that a request has read is in another Raft group by now.
    pub(super) fn has_moved_during_read(&self, call: &Call) -> bool {
        let part = &call.parts[call.at()];
        let spot = Spot::find(self.catalog, &call.group, part.named);
        spot.is_some_and(|spot| part.raft_group != Some(spot.place.group))
    }

    /// Handles the result of a read for a request. Returns how many bytes were examined, or `None`
    /// if the request should leave this queue.
    pub(super) fn take_found(
        &mut self,
        call: &mut Call,
        reading: ShareReadPurpose,
        found: Result<ReadResult, ErrorCode>,
    ) -> Option<u64> {
        let at = call.at();
        let found = match found {
            Ok(found) => found,
            // The log start has moved during the read. The queue follows it at its next use.
            Err(ErrorCode::OFFSET_OUT_OF_RANGE) => return None,
            // The bucket is slow. The read from it goes on, and will serve the next request.
            Err(ErrorCode::REQUEST_TIMED_OUT) => return None,
            Err(code) => {
                // An error is only reported if the partition has no records yet, since the client
                // would drop the records that it has acquired.
                let part = &mut call.parts[at];
                match part.taken.acquired.is_empty() {
                    true => part.error = code,
                    false => call.records_left = 0,
                }
                return None;
            }
        };
        match reading {
            ShareReadPurpose::Step(step) => {
                let batches = found.pieces.iter().flat_map(Batch::all_of);
                self.take_batches(call, step, found.covered.clone(), batches)
            }
            ShareReadPurpose::Start => {
                let spot = Spot::find(self.catalog, &call.group, call.parts[at].named)?;
                if matches!(self.start_of(&spot)?, Start::Search { .. })
                    && !self.begin(&spot, found.covered.end)
                {
                    call.parts[at].error = ErrorCode::KAFKA_STORAGE_ERROR;
                }
                Some(0)
            }
        }
    }

    /// Delivers the records of `batches` to a request, or classifies them for the queue, as `step`
    /// says. They are all batches of the `covered` offsets. Returns how many bytes were examined,
    /// or `None` if the request should leave this queue.
    fn take_batches<'b>(
        &mut self,
        call: &mut Call,
        step: NextRead,
        mut covered: std::ops::Range<i64>,
        batches: impl Iterator<Item = Batch<'b>> + Clone,
    ) -> Option<u64> {
        let at = call.at();
        let group = call.group.clone();
        let spot = Spot::find(self.catalog, &group, call.parts[at].named)?;
        let mut opener = Opener::new(&mut self.state.opened, &spot, &self.config.memory);
        let goes_on = spot.with(self.groups, self.now, |live, env| {
            if !live.knows(&step) || covered.is_empty() || spot.config.is_paused {
                return None;
            }
            let is_delayed =
                env.rules.delay_ms > 0 && matches!(step.kind, Kind::New | Kind::Classify);
            let latest = env.now.wallclock.0.saturating_sub(env.rules.delay_ms);
            let is_young = |header: &BatchHeader| {
                is_delayed && header.max_timestamp > latest && !header.is_control()
            };
            let mut headers = batches.clone().map(|batch| batch.header());
            let young = if is_delayed { headers.find(is_young) } else { None };
            covered.end = young.map_or(covered.end, |young| young.base_offset);
            let batches = batches.take_while(|batch| !is_young(&batch.header()));
            let goes_on = match step.kind {
                Kind::Classify | Kind::Wake | Kind::Keys => {
                    Some(live.classify(env, &step, covered, batches.filter_map(Batch::stored)))
                }
                _ => {
                    let (end, bytes) = screen(live, env, &step, batches.clone());
                    covered.end = covered.end.min(end);
                    let batches = batches.take_while(|batch| batch.header().base_offset < end);
                    let delivery =
                        Delivery { live, env, step: step.clone(), call, at, opener: &mut opener };
                    delivery.run(covered, batches).then_some(bytes + opener.bytes)
                }
            };
            if let Some(young) = young {
                live.hold(&step, young.base_offset, young.max_timestamp);
            }
            goes_on
        });
        if !call.parts[at].taken.acquired.is_empty() {
            if spot.config.is_ordered && !call.ordered.contains(&spot.place.group) {
                call.ordered.push(spot.place.group);
            }
            self.state.sessions.get_mut(call.owner)?.held.insert(spot.id);
        }
        goes_on?
    }
}

/// Checks new records that are about to be delivered without being classified. Any topic may have
/// records with a due time, which must not be delivered before it. Each batch is examined once.
/// Returns the offset before which the records may be delivered, and how many bytes were
/// decompressed.
fn screen<'b>(
    live: &mut Live,
    env: &Env<'_>,
    step: &NextRead,
    batches: impl Iterator<Item = Batch<'b>>,
) -> (i64, u64) {
    let mut bytes = 0;
    if step.kind != Kind::New || !env.rules.has_due_times {
        return (i64::MAX, bytes);
    }
    for batch in batches {
        let header = batch.header();
        if header.is_control() || header.last_offset() < live.screened_until {
            continue;
        }
        if bytes >= TURN_DECOMPRESSED_BYTES {
            return (header.base_offset, bytes);
        }
        if batch.latest_due(&mut bytes) > env.now.wallclock.0 {
            live.has_met_due_times = true;
            return (header.base_offset, bytes);
        }
        live.screened_until = header.last_offset() + 1;
    }
    (i64::MAX, bytes)
}
