//! Deletes records that their topics no longer want to keep, and forgets silent producers.
//!
//! At regular intervals, each partition is compared with its topic's `retention.ms` and
//! `retention.bytes`. If records can be deleted, the partition's log start moves, and an entry in
//! the journal says so. Whole segments are deleted once no partition needs them and the last
//! checkpoint covers them.
//!
//! Every deletion is judged as of the last moment at which the shard's catalog was confirmed to be
//! current (`proof`). While `hutong.retention.hold` is set, only dead letters with a deadline
//! are deleted.
//!
//! A record's age counts from its timestamp or its arrival, whichever is later (`arrival_times`).
//! For a day after a restore, nothing in the restored partitions is deleted for its age.

use std::ops::Range;
use std::time::Duration;

use crate::metadata::settings::retention_rules::{Limit, QueueProtection, RetentionRules};
use crate::metadata::{Catalog, Topic};
use crate::partition::Partition;
use crate::partition::index::Retention;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::log::Log;
use crate::shard::log::arrival_times::ArrivalTimes;
use crate::shard::log::clocks::Clocks;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::partitions::PartitionSlot;
use crate::shard::log::read_barrier::{BarrierProof, PROOF_OVERDUE};
use crate::shard::log::settled::Settled;
use crate::shard::log::states::Stores;
use crate::shard::log::unfinished::{Expiries, finished_until, spared_from};
use hutong_protocol::limits::CLOCKS_APART_MS_MAX;
use hutong_protocol::model::ids::FirstKey;
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::{Now, Time, Wallclock};

/// The warning that is logged while `hutong.retention.hold` is set.
pub const HELD: &str = "retention is held, so old records and offsets stay: 'hutong cluster config \
                        unset hutong.retention.hold' lets them go";

/// The advice for an operator during the day after a restore, in which restored records don't
/// expire.
pub const HOLD_LONGER: &str = "to keep them longer, run 'hutong cluster config set \
                               hutong.retention.hold=true'";

/// The shortest time between two log lines about deleted records.
const REPORT_INTERVAL: Duration = Duration::from_secs(600);

/// A checkpoint is taken if one check of retention has forgotten this many producers. They take
/// about 50 kB in a checkpoint.
const FORGOTTEN_FOR_CHECKPOINT: usize = 1000;

/// The timer of a shard's retention checks, and the state of their log lines.
#[derive(Debug, Default)]
pub(crate) struct Maintenance {
    interval: Duration,
    next: Time,
    /// Whether a check of retention is due, and waits until a majority has confirmed the shard's
    /// catalog.
    pub needs_proof: bool,
    /// Whether a warning was logged that no majority confirms the shard's catalog and clock.
    is_overdue: bool,
    /// Whether this node's clock was far from the other nodes' at the last check of retention.
    astray: bool,
    /// Whether the group whose retention is being checked has yet to append the new log starts that
    /// the previous check decided on.
    is_behind: bool,
    /// How many producers of the current group this check of retention has forgotten.
    forgotten: usize,
    removed: Removed,
    next_report: Time,
    next_reminder: Time,
    /// Whether a warning was logged that tiered topics have no bucket.
    lacks_bucket: bool,
}

/// The records that were deleted since the last log line.
#[derive(Debug, Default)]
pub struct Removed {
    records: i64,
    partitions: usize,
    /// One of the partitions that have lost records, which the log line names.
    example: Option<MovedStart>,
}

/// A partition whose log start retention has moved.
#[derive(Debug)]
struct MovedStart {
    topic: String,
    number: i32,
    log_start: Offset,
}

impl Maintenance {
    /// The timer of a shard that has just started. The first check of retention comes one interval
    /// later.
    pub fn new(now: Time, interval: Duration) -> Maintenance {
        Maintenance { interval, next: now + interval, next_report: now, ..Maintenance::default() }
    }

    /// Whether a check is due. If so, the next one is due an interval later.
    pub fn is_due(&mut self, now: Time) -> bool {
        let due = self.next <= now;
        if due {
            self.next = now + self.interval;
        }
        due
    }

    /// Makes the next check of retention due now.
    pub fn hurry(&mut self, now: Time) {
        self.next = now;
    }

    /// When the next check is due.
    pub fn next(&self) -> Time {
        self.next
    }

    /// Moves the log starts of a group's partitions, according to their topics' settings.
    pub(crate) fn apply_retention(
        &mut self,
        log: &mut Log,
        slots: Range<usize>,
        catalog: &Catalog,
        proof: BarrierProof<'_>,
    ) {
        let is_move =
            |item: &ControlItem| matches!(item, ControlItem::LogStart { request: None, .. });
        if slots.start == 0 {
            self.is_behind = log.control.iter().any(is_move);
        }
        if !self.is_behind {
            let moves = moves(log, slots, catalog, proof, &mut self.removed);
            log.control.extend(moves);
        }
    }

    /// Forgets a group's silent producers. Each member does that for itself, as in Kafka.
    pub(crate) fn expire_producers(
        &mut self,
        log: &mut Log,
        slots: Range<usize>,
        catalog: &Catalog,
        proof: BarrierProof<'_>,
        now: Time,
    ) {
        let ms = catalog.broker_config().producer_expiration_ms();
        let old = Retention { timestamp: proof.ago(Some(ms)), bytes: None };
        let is_first = old.timestamp.is_some() && !log.partitions.has_checked_producers;
        let is_last_step = slots.end == log.partitions.slot_count();
        log.partitions.has_checked_producers |= is_first && is_last_step;
        for slot in slots {
            let partition = log.partitions.get_mut(PartitionSlot(slot as u32));
            let Some(partition) = partition.filter(|partition| !partition.producers.is_empty())
            else {
                continue;
            };
            if is_first {
                let end = retained_from(partition, &log.settled, &log.stores.arrival_times, &old);
                partition.note_old_producers(end, now);
            }
            self.forgotten +=
                partition.expire_producers(Duration::from_millis(ms as u64), proof.at(), now);
        }
        if is_last_step && std::mem::take(&mut self.forgotten) >= FORGOTTEN_FOR_CHECKPOINT {
            log.checkpoint.hurry(log.applied().end);
        }
    }

    /// Forgets the arrival times of a group's deleted records, and corrects those that lie in the
    /// future.
    pub(crate) fn tidy_arrival_times(log: &mut Log, proof: BarrierProof<'_>, now: Now) {
        // An old barrier proof says nothing about whether the clock is right now.
        let is_near = |agreed: Wallclock| agreed.0.abs_diff(now.wallclock.0) <= CLOCKS_APART_MS_MAX;
        if proof.wallclock().is_some_and(is_near) {
            log.stores.arrival_times.tidy(&log.partitions, now.wallclock);
        }
    }

    /// Checks whether this node's clock can be right. Returns a log line if that has changed.
    pub(crate) fn check_clock(&mut self, clocks: &Clocks) -> Option<Output> {
        let ahead = clocks.astray();
        if ahead.is_some() == self.astray {
            return None;
        }
        self.astray = ahead.is_some();
        let Some(ahead_ms) = ahead else {
            let line = "this node's clock agrees with the other nodes' again: records and offsets \
                        are deleted by their age";
            return Some(Output::Log { level: LogLevel::Info, line: line.into() });
        };
        let seconds = ahead_ms.unsigned_abs() / 1000;
        let way = if ahead_ms > 0 { "ahead of" } else { "behind" };
        let line = format!(
            "this node's clock is {seconds} s {way} the other nodes': it deletes no records and \
             offsets by their age until the clocks agree; set the wrong one right"
        );
        Some(Output::Log { level: LogLevel::Warn, line })
    }

    /// Returns a log line when the shard has `waited` too long for a majority to confirm its
    /// catalog and clock, and another when that ends.
    pub(crate) fn check_proof(&mut self, waited: Duration) -> Option<Output> {
        let is_overdue = waited >= PROOF_OVERDUE;
        let (level, line) = match (std::mem::replace(&mut self.is_overdue, is_overdue), is_overdue)
        {
            (false, true) => (
                LogLevel::Warn,
                "retention and compaction wait, because no majority of the nodes confirms this \
                 node's settings and its clock: check the other nodes, the network and the clocks",
            ),
            (true, false) => (LogLevel::Info, "retention and compaction go on"),
            _ => return None,
        };
        Some(Output::Log { level, line: line.into() })
    }

    /// Returns a warning now and then while retention is held, since the disks fill up meanwhile.
    pub(crate) fn remind_of_hold(&mut self, catalog: &Catalog, now: Time) -> Option<Output> {
        if !catalog.broker_config().holds_retention || now < self.next_reminder {
            return None;
        }
        self.next_reminder = now + REPORT_INTERVAL;
        Some(Output::Log { level: LogLevel::Warn, line: HELD.into() })
    }

    /// On a node without a bucket: returns a warning when the first topic becomes a tiered one.
    pub(crate) fn warn_of_tiering(&mut self, catalog: &Catalog) -> Option<Output> {
        let tiered = catalog.stored_topics().find(|topic| topic.config.tiering.packs());
        let was_told = std::mem::replace(&mut self.lacks_bucket, tiered.is_some());
        if was_told {
            return None;
        }
        let line = format!(
            "topic {} has remote.storage.enable, but this node has no bucket, so all its records \
             stay on the disks: start the nodes with --bucket",
            tiered?.name
        );
        Some(Output::Log { level: LogLevel::Warn, line })
    }

    /// Returns a log line about deleted records. The first ones are logged at once. Later ones are
    /// added up until the next line.
    pub fn report(&mut self, now: Time) -> Option<Output> {
        if now < self.next_report {
            return None;
        }
        let MovedStart { topic, number, log_start: offset } = self.removed.example.take()?;
        self.next_report = now + REPORT_INTERVAL;
        let Removed { records, partitions, .. } = std::mem::take(&mut self.removed);
        let line = format!(
            "deleted {records} old records as retention.ms and retention.bytes say, {partitions} \
             times the first of a partition; partition {number} of topic {topic} begins at offset \
             {offset} now"
        );
        Some(Output::Log { level: LogLevel::Info, line })
    }
}

/// The control items that move the log starts of the partitions in these slots, as far as retention
/// asks for it.
fn moves(
    log: &mut Log,
    slots: Range<usize>,
    catalog: &Catalog,
    proof: BarrierProof<'_>,
    removed: &mut Removed,
) -> Vec<ControlItem> {
    let mut moves = Vec::new();
    let mut expiries = Expiries::default();
    let is_held = catalog.broker_config().holds_retention;
    for partition in log.partitions.within(slots) {
        let Some(stored) = Retained::of(log, partition, catalog) else { continue };
        let Retained { topic, number, .. } = stored;
        // A fenced partition's log start may already be in the state snapshot that is sent to its
        // copy. If it advanced here, clients would see it go back after the move.
        if log.is_closed(partition.key, catalog.version) {
            continue;
        }
        let rules = catalog.retention_rules(topic);
        if is_held && !rules.has_deadline {
            continue;
        }
        let RetentionCut { expired, start } =
            stored.cut(rules, |limit| proof.retention(log, &stored, rules, limit));
        expiries.note(log, partition.key, expired);
        let offset = start.min(proof.end(log, partition));
        if offset <= partition.log_start() {
            continue;
        }
        moves.push(ControlItem::LogStart { partition: partition.key, offset, request: None });
        if !rules.drops_finished {
            removed.records += offset.0 - partition.log_start().0;
            removed.partitions += 1;
            removed.example.get_or_insert_with(|| MovedStart {
                topic: topic.name.to_string(),
                number,
                log_start: offset,
            });
        }
    }
    expiries.tell_queues(log);
    moves
}

/// A partition, with the settings and state that retention needs to judge it.
#[derive(Clone, Copy)]
pub(crate) struct Retained<'a> {
    pub catalog: &'a Catalog,
    pub topic: &'a Topic,
    pub number: i32,
    pub partition: &'a Partition,
    pub settled: &'a Settled,
    pub stores: &'a Stores,
    /// The offset before which the partition's records are in the bucket.
    pub packed_end: Offset,
}

/// The offsets up to which retention expires and deletes a partition's records.
pub(crate) struct RetentionCut {
    /// The offset before which records exceed the topic's limits, even if a queue still needs them.
    pub expired: Offset,
    /// The new log start.
    pub start: Offset,
}

impl<'a> Retained<'a> {
    /// A partition of a log. `None` if the catalog doesn't know it.
    pub fn of(
        log: &'a Log,
        partition: &'a Partition,
        catalog: &'a Catalog,
    ) -> Option<Retained<'a>> {
        let (topic, number) = catalog.stored_partition(partition.key)?;
        let settled = &log.settled;
        let stores = &log.stores;
        let packed_end = log.packed_end(partition);
        Some(Retained { catalog, topic, number, partition, settled, stores, packed_end })
    }

    pub fn first_key(&self) -> FirstKey {
        self.topic.partitions[self.number as usize].first_key
    }

    /// Computes how much of the partition retention deletes under these rules. Both the deletions
    /// and their previews use this function. `measure` turns a limit of age and size into what must
    /// be kept at the caller's time.
    pub fn cut(&self, rules: RetentionRules, measure: impl Fn(Limit) -> Retention) -> RetentionCut {
        let kept_from = |limit| {
            retained_from(self.partition, self.settled, &self.stores.arrival_times, &measure(limit))
        };
        let expired = kept_from(rules.limit);
        let mut start = expired;
        if rules.waiting == QueueProtection::Age {
            let spared = spared_from(self);
            if spared < start {
                start = spared.max(kept_from(Limit { ms: None, ..rules.limit }));
            }
        }
        if rules.packed != Limit::NONE {
            start = start.max(kept_from(rules.packed).min(self.packed_end));
        }
        if rules.waiting == QueueProtection::All {
            let finished = finished_until(self);
            start = if rules.drops_finished { finished } else { start.min(finished) };
        }
        RetentionCut { expired, start }
    }
}

/// Where a partition would begin under `retention`.
fn retained_from(
    partition: &Partition,
    settled: &Settled,
    arrival_times: &ArrivalTimes,
    retention: &Retention,
) -> Offset {
    let by_timestamps = |retention: &Retention| {
        let in_journal = partition.index.retained_from(retention, partition.high_watermark());
        let offset = in_journal.max(settled.retained_from(partition, retention));
        offset.unwrap_or_default().max(partition.log_start())
    };
    let offset = by_timestamps(retention);
    let young =
        retention.timestamp.and_then(|since| arrival_times.first_since(partition.key, since));
    match young.filter(|young| *young < offset) {
        Some(young) => young.max(by_timestamps(&Retention { timestamp: None, ..*retention })),
        None => offset,
    }
}

/// The oldest journal position that this node's partitions and jobs need.
fn needed(log: &Log) -> Position {
    let oldest = log.partitions.iter().filter_map(Partition::oldest_position);
    oldest.chain(log.settled.pin()).min().unwrap_or(Position(u64::MAX))
}

/// Where the journal could begin once a checkpoint up to `until` is on disk.
pub(crate) fn start_after(log: &Log, until: Position) -> Position {
    let segment = log.journal.locate(needed(log).min(until)).0;
    let start = log.journal.entry_start(Position(segment.0 * log.journal.segment_bytes()));
    start.max(log.journal.start())
}

/// Frees the segments that no partition needs. Other members need everything from `pinned` on.
/// Returns how many segments were freed.
pub fn trim(log: &mut Log, pinned: Option<Position>) -> usize {
    let needed = log.partitions.planned_oldest.unwrap_or_else(|| needed(log));
    let needed = pinned.into_iter().chain(log.settled.pin()).fold(needed, Position::min);
    let freed = log.journal.trim(needed.min(log.checkpoint.position));
    log.settled.outlines.trim(log.journal.locate(log.journal.start()).0);
    freed
}
