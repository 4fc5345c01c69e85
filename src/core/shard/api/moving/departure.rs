//! The steps of one move at the leader of its source.
//!
//! The source makes one offer at a time, and waits for the answer. After a copied range, it pauses
//! for as long as the target took to answer. So a move takes at most half of the time of the
//! target's journal, and slows down when producers make that journal slow.

use std::time::Duration;

use super::Moving;
use super::coordinators::Questions;
use super::copied_ranges::RangeReading;
use crate::journal::format::checksum;
use crate::metadata::{Handover, Move, MoveChange, PartitionPlacement};
use crate::moves::{Body, Envelope, Fence, Header, Holding, Offer, SourceEnds, StateSnapshotPart};
use crate::partition::Partition;
use crate::shard::api::fetch::ReadResult;
use crate::shard::boundary::output::LogLevel;
use crate::shard::log::Log;
use crate::shard::log::moves::sizes;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::MOVE_PART_BYTES;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::moves::{Cancellation, Obstacle};
use hutong_protocol::model::position::{Offset, Term};
use hutong_protocol::model::time::Time;

/// After this long without an answer, the source asks the target or the catalog again.
const REPEAT_MS: u32 = 250;
/// Replaces `REPEAT_MS` after a copied range, which may have to wait for the target's disks.
const COPIED_RANGE_REPEAT_MS: u32 = 1000;
/// If the target is silent for this long, that is reported as the reason why the move waits.
const SILENCE: Duration = Duration::from_secs(3);
/// A fenced partition is reopened if its move makes no progress for this long.
const FENCE_PATIENCE: Duration = Duration::from_secs(2);
/// The longest pause after a copied range. A target that took longer to answer was probably down.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The pause after an offer of which the target has taken nothing.
const IDLE_MS: u32 = 5;
/// A copy isn't compacted. So a move that waits for longer than its topic's `max.compaction.lag.ms`
/// is cancelled, but only after it has waited at least this long.
const DEADLINE_PATIENCE: Duration = Duration::from_secs(60);
/// The pause after a fenced partition had to be reopened, in which its clients catch up. It doubles
/// with each failed attempt, up to `CLOSING_PAUSE_MAX` (exponential backoff).
const CLOSING_PAUSE: Duration = Duration::from_secs(5);
const CLOSING_PAUSE_MAX: Duration = Duration::from_secs(60);
/// If the target takes no tiered records for this long, it is assumed to wait for its uploads.
const UPLOAD_PATIENCE: Duration = Duration::from_secs(10);
/// The move is cancelled if the partition's records can't be read for this long.
const READ_PATIENCE: Duration = Duration::from_secs(60);
/// How often the source checks that the copy is catching up with the producers, and logs why a move
/// waits.
const WATCH_MS: u32 = 30_000;

/// The state of a move at the leader of its source. It lasts for one term.
#[derive(Debug)]
pub(super) struct Departure {
    /// The partition in words, for the log.
    pub name: String,
    pub placement: PartitionPlacement,
    pub term: Term,
    /// Where the copy ended at the target's last answer.
    pub end: Offset,
    pub obstacle: Option<Obstacle>,
    /// The target's answer to the last offer. `None` while an offer is unanswered.
    holding: Option<Holding>,
    /// The number of the last offer.
    serial: u64,
    /// When a copied range or a part of the state snapshot was offered, until the target answers.
    /// The empty offers that are sent meanwhile as retries don't change it.
    offered_at: Option<Time>,
    answered_at: Time,
    /// When the next step is taken.
    due: Time,
    reading: RangeReading,
    /// Whether the last copied range reached the partition's end at the time of the read.
    is_near: bool,
    unreadable_since: Option<Time>,
    /// Since when the move has had an obstacle.
    waiting_since: Option<Time>,
    /// Since when tiered records have been offered without the target taking any.
    held_since: Option<Time>,
    /// How far the partition was compacted when the copy got its first records. It is 0 if an
    /// earlier leader has sent those, and `None` until this leader reads any.
    compacted_at_first: Option<Offset>,
    questions: Questions,
    may_close_at: Time,
    /// The pause that follows if the next attempt to fence the partition fails.
    closing_pause: Duration,
    fenced: Option<Fenced>,
    /// The catalog command that finishes or cancels the move, or reopens the partition. It is
    /// proposed again and again until the catalog shows its effect.
    decided: Option<MoveChange>,
    /// When the progress is next checked. `lacked` is how many offsets the copy lacked at the last
    /// check.
    next_watch: Time,
    lacked: i64,
}

/// The state of a move at its source while the partition is fenced.
#[derive(Debug)]
struct Fenced {
    attempt: u32,
    /// When the target last got more records, or more of the state snapshot.
    progress_at: Time,
    /// The end of the fenced partition. Only transaction markers can still move it.
    end: Offset,
    /// The encoded state snapshot with its checksum. It is made when it is first needed.
    state_snapshot: Option<(Vec<u8>, u32)>,
    /// How many bytes of the state snapshot the target has.
    delivered: usize,
}

impl Departure {
    pub fn new(name: String, placement: PartitionPlacement, term: Term, now: Time) -> Departure {
        Departure {
            name,
            placement,
            term,
            end: Offset(0),
            obstacle: None,
            holding: None,
            serial: 0,
            offered_at: None,
            answered_at: now,
            due: now,
            reading: RangeReading::default(),
            is_near: false,
            unreadable_since: None,
            waiting_since: None,
            held_since: None,
            compacted_at_first: None,
            questions: Questions::default(),
            may_close_at: now,
            closing_pause: CLOSING_PAUSE,
            fenced: None,
            decided: None,
            next_watch: now.after_ms(WATCH_MS),
            lacked: i64::MAX,
        }
    }

    /// When the next step is due. A disk read needs no timer, since its completion causes a turn.
    pub fn deadline(&self) -> Time {
        if self.reading.is_under_way { Time::NEVER } else { self.due }
    }

    /// Whether the move is using the disks, and so counts towards the limit of concurrent copies.
    pub fn is_copying(&self) -> bool {
        matches!(self.obstacle, None | Some(Obstacle::Outrun | Obstacle::Backup))
    }

    /// Updates this state from the partition's applied fence. The fence of an attempt that is over
    /// is ignored, since it is about to be lifted.
    fn follow_fence(&mut self, log: &Log, moving: &Move, now: Time) {
        let fence = log.stores.moves.fences().get(&moving.from);
        let fence =
            fence.filter(|fence| fence.copy == moving.copy && fence.attempt >= moving.attempt);
        let attempt = fence.map(|fence| fence.attempt);
        let end = log.partitions.by_key(moving.from).map_or(Offset(0), Partition::high_watermark);
        let fenced = attempt.map(|attempt| Fenced {
            attempt,
            progress_at: now,
            end,
            state_snapshot: None,
            delivered: 0,
        });
        if self.fenced.as_ref().map(|fenced| fenced.attempt) == attempt {
            // A marker has ended a transaction in the fenced partition. Start over with a new state
            // snapshot, since the target may be waiting to join that transaction.
            if self.fenced.as_ref().is_some_and(|fenced| fenced.end != end) {
                (self.fenced, self.due) = (fenced, now);
            }
            return;
        }
        if std::mem::replace(&mut self.fenced, fenced).is_some() {
            self.may_close_at = now + self.closing_pause;
            self.closing_pause = (2 * self.closing_pause).min(CLOSING_PAUSE_MAX);
        }
        self.decided.take_if(|decided| !matches!(decided, MoveChange::Cancel { .. }));
        if self.holding.is_some() {
            self.due = now;
        }
    }

    /// Whether the partition can be fenced now: the copy has nearly all records, and nothing else
    /// is in the way. If something is, it is noted in `obstacle`.
    fn may_fence(&mut self, log: &Log, moving: &Move, now: Time, held_until: Time) -> bool {
        let Some(partition) = log.partitions.by_key(moving.from) else { return false };
        let is_near = self.is_near || self.end >= partition.high_watermark();
        let Some(holding) = self.holding.filter(|_| is_near && self.may_close_at <= now) else {
            return false;
        };
        // Two kinds of open transactions can't move, and must end first. One whose first records
        // were deleted wouldn't appear as open in the copy. And the target can't join one whose
        // coordinator this group doesn't know.
        let must_end = |(producer_id, first)| {
            first < partition.log_start() || log.stores.transactions.opened(producer_id).is_none()
        };
        self.obstacle = match () {
            _ if !holding.is_in_sync => Some(Obstacle::Replicas),
            _ if now < held_until => Some(Obstacle::Backup),
            _ if partition.open_transactions().any(must_end) => Some(Obstacle::Transactions),
            _ => None,
        };
        self.obstacle.is_none() && !log.has_closed(u64::MAX) && !log.has_unapplied_moves()
    }

    /// The offset before which the copy may have values that compaction has since removed from the
    /// partition, or 0.
    fn outdated_until(&self, log: &Log, partition: &Partition) -> Offset {
        let reached = log.compaction_reach(partition);
        let is_outdated = self.end > Offset(0)
            && reached > self.compacted_at_first.unwrap_or_default().max(partition.log_start());
        if is_outdated { reached } else { Offset(0) }
    }

    /// Decides the outcome for a fenced partition: the move finishes once the target has adopted
    /// the copy, and the partition is reopened if there is no progress.
    fn decide(&mut self, partition: &Partition, copy: PartitionKey, now: Time) {
        let Some(Fenced { attempt, progress_at, .. }) = self.fenced else { return };
        let adoption = self.holding.and_then(|holding| holding.adoption);
        self.decided = match adoption.filter(|adoption| adoption.attempt == attempt) {
            Some(adoption) => {
                let target_term = adoption.term;
                let arrived = adoption.index;
                let handover = Handover { source_term: self.term, target_term, arrived };
                Some(MoveChange::Finish { copy, attempt, handover })
            }
            None if now.since(progress_at) >= FENCE_PATIENCE => {
                if partition.open_transactions().next().is_some() {
                    self.obstacle.get_or_insert(Obstacle::Transactions);
                }
                Some(MoveChange::Reopen { copy, attempt })
            }
            None => return,
        };
        self.due = now;
    }

    /// Cancels the move if it has been blocked for longer than the topic's compaction `deadline`,
    /// since the copy keeps old values meanwhile.
    fn keep_deadline(&mut self, copy: PartitionKey, deadline: Option<Duration>, now: Time) {
        self.waiting_since = self.obstacle.map(|_| self.waiting_since.unwrap_or(now));
        let waited = self.waiting_since.map(|since| now.since(since));
        let is_late = deadline.is_some_and(|lag| waited >= Some(lag.max(DEADLINE_PATIENCE)));
        if is_late && self.fenced.is_none() {
            self.decided.get_or_insert(MoveChange::Cancel { copy, why: Cancellation::Deadline });
        }
    }

    /// The next part of a fenced partition's state snapshot.
    fn state_snapshot_part(
        &mut self,
        log: &Log,
        moving: &Move,
        holding: &Holding,
    ) -> Option<StateSnapshotPart> {
        let fenced = self.fenced.as_mut()?;
        let partition = log.partitions.by_key(moving.from)?;
        let (state_snapshot, sum) = fenced.state_snapshot.get_or_insert_with(|| {
            let state_snapshot =
                log.state_snapshot(partition, self.placement, moving.copy).encode();
            let sum = checksum(&state_snapshot);
            (state_snapshot, sum)
        });
        let has =
            holding.draft.filter(|(other, at)| other == sum && *at < state_snapshot.len() as u64);
        let at = has.map_or(0, |(_, at)| at as usize);
        let end = state_snapshot.len().min(at + MOVE_PART_BYTES);
        Some(StateSnapshotPart {
            attempt: fenced.attempt,
            sum: *sum,
            at: at as u64,
            bytes: state_snapshot[at..end].to_vec(),
            is_last: end == state_snapshot.len(),
        })
    }

    /// Updates the reason why the move waits, and checks every `WATCH_MS` whether the copy is
    /// catching up. At each such check, returns a warning for the log if the move waits.
    fn watch(&mut self, partition: &Partition, now: Time) -> Option<String> {
        if now.since(self.answered_at) >= SILENCE && self.holding.is_none() {
            (self.obstacle, self.held_since) = (Some(Obstacle::NoAnswer), None);
        }
        if self.held_since.is_some_and(|since| now.since(since) >= UPLOAD_PATIENCE) {
            self.obstacle.take_if(|obstacle| *obstacle == Obstacle::Outrun);
            self.obstacle.get_or_insert(Obstacle::Uploads);
        }
        if now < self.next_watch {
            return None;
        }
        self.next_watch = now.after_ms(WATCH_MS);
        let lacks = partition.high_watermark().0 - self.end.0;
        let has_gained = lacks < std::mem::replace(&mut self.lacked, lacks);
        if matches!(self.obstacle, None | Some(Obstacle::Outrun)) {
            self.obstacle = (!has_gained && !self.is_near && lacks > 0).then_some(Obstacle::Outrun);
        }
        Some(format!("the move of {} waits, because {}", self.name, self.obstacle?))
    }
}

impl Moving<'_> {
    /// Runs the steps that are due, for all moves whose source this shard leads.
    pub(super) fn drive_departures(&mut self) {
        let mut found = self.fetches.take_found_for_moves();
        for (copy, mut departure) in std::mem::take(&mut self.state.departures) {
            if !self.leads(&departure) {
                continue;
            }
            let read = found.extract_if(.., |(of, _)| *of == copy).last();
            let moving = self.catalog.move_to(copy).expect("the others were just ended");
            if let Some((_, read)) = read.filter(|_| departure.reading.is_under_way) {
                departure.reading.is_under_way = false;
                self.on_read(&mut departure, moving, read);
            }
            self.drive(&mut departure, moving);
            self.state.departures.insert(copy, departure);
        }
    }

    /// Takes the target's answer to an offer.
    pub(super) fn on_answer(&mut self, Envelope { copy, serial, body, .. }: Envelope) {
        let departure = self.state.departures.get_mut(&copy);
        let now = self.now.time;
        let Some(departure) = departure.filter(|own| own.serial == serial && own.holding.is_none())
        else {
            return;
        };
        departure.due = now;
        departure.answered_at = now;
        departure.obstacle.take_if(|obstacle| *obstacle == Obstacle::NoAnswer);
        match body {
            Body::Holds(holding) => {
                let has_grown = std::mem::replace(&mut departure.end, holding.end) < holding.end;
                let delivered = holding.draft.map_or(0, |(_, bytes)| bytes as usize);
                let took = departure.offered_at.take().map(|at| now.since(at));
                departure.holding = Some(holding);
                if has_grown {
                    departure.held_since = None;
                    departure.obstacle.take_if(|obstacle| *obstacle == Obstacle::Uploads);
                }
                match &mut departure.fenced {
                    Some(fenced) if has_grown || delivered > fenced.delivered => {
                        (fenced.progress_at, fenced.delivered) = (now, delivered);
                    }
                    None if has_grown => {
                        departure.due = now + took.unwrap_or_default().min(PAUSE_MAX)
                    }
                    _ if took.is_some() => departure.due = now.after_ms(IDLE_MS),
                    _ => {}
                }
            }
            Body::Refuses(why) => departure.decided = Some(MoveChange::Cancel { copy, why }),
            Body::Offers { .. } => {}
        }
    }

    fn drive(&mut self, departure: &mut Departure, moving: &Move) {
        let now = self.now.time;
        let deadline = self.deadline_of(moving);
        let log = &mut self.groups.get_mut(departure.placement.group).expect("it is led").log;
        departure.follow_fence(log, moving, now);
        departure.keep_deadline(moving.copy, deadline, now);
        if departure.fenced.is_none() && departure.decided.is_none() {
            self.fence_if_ready(departure, moving);
        }
        let log = &self.groups.get(departure.placement.group).expect("it is led").log;
        let Some(partition) = log.partitions.by_key(moving.from) else {
            departure.due = now.after_ms(REPEAT_MS);
            return;
        };
        if departure.decided.is_none() {
            departure.decide(partition, moving.copy, now);
        }
        let end = partition.high_watermark();
        let compacted = log.compacted_until(partition);
        let is_readable = log.owed_compaction(partition, self.catalog).is_none();
        if is_readable {
            departure.obstacle.take_if(|obstacle| *obstacle == Obstacle::Compaction);
        }
        if let Some(line) = departure.watch(partition, now) {
            self.log(LogLevel::Warn, line);
        }
        if now < departure.due {
            return;
        }
        if let Some(change) = departure.decided.clone() {
            departure.due = now.after_ms(REPEAT_MS);
            return self.propose(change);
        }
        match departure.holding {
            _ if departure.reading.is_under_way => {}
            None => self.offer(departure, moving, Offer::Nothing),
            Some(holding) if holding.end < end && !is_readable => {
                departure.obstacle = Some(Obstacle::Compaction);
                departure.due = now.after_ms(REPEAT_MS);
            }
            Some(holding) if holding.end < end => {
                let is_empty = holding.end == Offset(0);
                let compacted = if is_empty { compacted } else { Offset(0) };
                departure.compacted_at_first.get_or_insert(compacted);
                if let Some(read) =
                    self.read(departure.placement, moving, &mut departure.reading, holding.end)
                {
                    self.on_read(departure, moving, read);
                }
            }
            Some(holding) if holding.end == end && departure.fenced.is_some() => {
                let log = self.led(departure.placement.group).expect("it is led");
                let part = departure.state_snapshot_part(log, moving, &holding);
                self.offer(departure, moving, part.map_or(Offer::Nothing, Offer::StateSnapshot));
            }
            // The copy has all records, but the partition isn't fenced yet. The target is asked
            // again after a while, since its replicas may have caught up or fallen behind.
            Some(_) if now < departure.answered_at.after_ms(REPEAT_MS) => {
                departure.due = departure.answered_at.after_ms(REPEAT_MS);
            }
            Some(_) => self.offer(departure, moving, Offer::Nothing),
        }
    }

    /// Fences the partition, unless something is known that would keep the target from adopting it.
    fn fence_if_ready(&mut self, departure: &mut Departure, moving: &Move) {
        let source = departure.placement.group;
        let now = self.now.time;
        let log = self.led(source).expect("it is led");
        if !departure.may_fence(log, moving, now, self.state.held_until) {
            return;
        }
        if self.coordinators_answer(source, moving, &mut departure.questions) {
            let has_deadline = self.deadline_of(moving).is_some();
            let fence = Fence { copy: moving.copy, attempt: moving.attempt };
            let log = &mut self.groups.get_mut(source).expect("it is led").log;
            log.fence(moving.from, fence, has_deadline);
        } else if departure.questions.are_overdue(now) {
            departure.obstacle = Some(Obstacle::Transactions);
        }
    }

    /// Offers the batches that were read to the target. If the read has failed, schedules a retry.
    fn on_read(
        &mut self,
        departure: &mut Departure,
        moving: &Move,
        read: Result<ReadResult, ErrorCode>,
    ) {
        let now = self.now.time;
        let Ok(found) = read else {
            departure.due = now.after_ms(REPEAT_MS);
            // The log start has moved during the read, which is no fault.
            if read.is_err_and(|code| code == ErrorCode::OFFSET_OUT_OF_RANGE) {
                return;
            }
            departure.obstacle = Some(Obstacle::Unreadable);
            if now.since(*departure.unreadable_since.get_or_insert(now)) >= READ_PATIENCE {
                let why = Cancellation::Unreadable;
                departure.decided.get_or_insert(MoveChange::Cancel { copy: moving.copy, why });
            }
            return;
        };
        departure.unreadable_since = None;
        departure.obstacle.take_if(|obstacle| *obstacle == Obstacle::Unreadable);
        match departure.reading.copied_range(&found, departure.end) {
            Some((copied_range, is_all)) => {
                departure.is_near = is_all;
                self.offer(departure, moving, Offer::CopiedRange(copied_range));
            }
            None if found.covered.is_empty() => departure.due = now.after_ms(REPEAT_MS),
            None => departure.due = now.after_ms(1),
        }
    }

    fn offer(&mut self, departure: &mut Departure, moving: &Move, offer: Offer) {
        let from = departure.placement.group;
        let now = self.now.time;
        let log = self.led(from).expect("it is led");
        let Some(partition) = log.partitions.by_key(moving.from) else { return };
        let header = self.header(departure, log, partition, &offer);
        let is_large = matches!(offer, Offer::CopiedRange(_)) && departure.fenced.is_none();
        let topic = self.catalog.stored_partition(moving.from).map(|(topic, _)| &topic.config);
        let upload_end = topic.map(|topic| topic.upload_end(log.packed_end(partition)));
        if is_large && Some(departure.end) < upload_end {
            departure.held_since.get_or_insert(now);
        }
        departure.offered_at = (offer != Offer::Nothing).then_some(now).or(departure.offered_at);
        let body = Body::Offers { header, offer };
        self.state.last_serial += 1;
        departure.serial = self.state.last_serial;
        departure.holding = None;
        departure.due = now.after_ms(if is_large { COPIED_RANGE_REPEAT_MS } else { REPEAT_MS });
        let envelope = Envelope { from, copy: moving.copy, serial: departure.serial, body };
        self.send(moving.target, &envelope);
    }

    /// The facts about a partition that the target needs for this offer.
    fn header(
        &self,
        departure: &Departure,
        log: &Log,
        partition: &Partition,
        offer: &Offer,
    ) -> Header {
        let mut header = Header { log_start: partition.log_start(), ..Header::default() };
        let is_copied_range = matches!(offer, Offer::CopiedRange(_));
        // Until the first answer, the source doesn't know how much the copy lacks.
        if is_copied_range {
            (_, header.bytes_left) = sizes(log, partition, Some(departure.end));
        }
        let found = self.catalog.stored_partition(partition.key);
        let Some((topic, _)) = found.filter(|_| *offer != Offer::Nothing) else {
            return header;
        };
        let has_deadline = topic.config.compaction.is_some_and(|rules| rules.has_deadline());
        // The state snapshot is sent after the fence, so no client can have seen the effects of a
        // later round of compaction than this value shows.
        let compacted = match has_deadline && !is_copied_range {
            true => departure.outdated_until(log, partition),
            false => Offset(0),
        };
        header.ends = SourceEnds { packed: log.packed_end(partition), compacted };
        if is_copied_range && header.ends.packed > Offset(0) && !topic.config.tiering.packs() {
            let unpacked_bytes = log.bytes_from(partition, header.ends.packed);
            header.packed_bytes_left = header.bytes_left.saturating_sub(unpacked_bytes);
        }
        header
    }
}
