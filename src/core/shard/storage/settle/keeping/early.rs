//! Finds the partitions that must be settled early, before the journal is full. These are
//! partitions that another member needs settled, compacted ones for which Kafka would begin a new
//! segment now, and those whose consumers wait for their compaction after a move.

use std::ops::Range;

use rustc_hash::FxHashMap;

use crate::dense::Manifest;
use crate::metadata::settings::topic_config::Compaction;
use crate::partition::Partition;
use crate::partition::index::Retention;
use crate::shard::log::entry::ControlItem;
use crate::shard::storage::settle::ages::{Ages, prune};
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::pauses::PAUSE;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{LogIndex, Offset};
use hutong_protocol::model::time::{Now, Time};

/// How long the compacted partitions of a group have waited for a settle job.
#[derive(Debug, Default)]
pub(super) struct EarlyJobs {
    waiting: FxHashMap<PartitionKey, UnsettledSince>,
    /// The latest time at which a partition began to wait.
    newest_wait: Option<Time>,
    /// When all partitions were first checked for records to settle early. Unsettled records that
    /// were found by then date from before the node started.
    first_check: Option<Time>,
    /// The age of each partition's first record that isn't settled.
    unsettled: Ages,
    /// The last entry that was appended only so that the one before it can be settled.
    last_filler: LogIndex,
}

/// A partition's records before `end` were committed at the time `since`, and weren't all settled.
#[derive(Clone, Copy, Debug)]
struct UnsettledSince {
    end: Offset,
    since: Time,
}

impl EarlyJobs {
    /// The partitions whose records must be settled now, before the journal is full. `slots` are
    /// the indexes to check in the Raft group's table of partitions.
    pub fn due(&mut self, context: &mut Context<'_>, slots: Range<usize>) -> Vec<PartitionKey> {
        if slots.start == 0 {
            context.group.log.forget_met_urges();
        }
        let log = &context.group.log;
        let now = context.now;
        prune(&mut self.waiting, &log.partitions);
        self.unsettled.prune(&log.partitions);
        // Many partitions are checked over several turns. The first check only counts as done once
        // it has reached the last partition.
        if log.is_current() && slots.end >= log.partitions.slot_count() {
            self.first_check.get_or_insert(now.time);
        }
        let mut due = Vec::new();
        let mut filler = None;
        for partition in log.partitions.within(slots) {
            let key = partition.key;
            let is_unsettled = partition.journal_from() < partition.high_watermark();
            let rules = if is_unsettled { context.compaction(key) } else { None };
            if rules.as_ref().is_some_and(Compaction::has_deadline) {
                filler = Some(ControlItem::filler(partition));
            }
            let manifest = &log.settled.manifest;
            if rules.is_some_and(|rules| self.has_waited_enough(partition, &rules, manifest, now))
                || log.settled.urged.contains_key(&key)
                || log.owed_compaction(partition, context.catalog) > Some(partition.journal_from())
            {
                due.push(key);
            }
        }
        if self.newest_wait == Some(now.time) {
            context.group.log.settled.plan_by(now.time + PAUSE);
        }
        if let Some(filler) = filler {
            self.append_filler(context, filler);
        }
        due
    }

    /// Whether the records that a compacted partition has in the journal must be settled now.
    fn has_waited_enough(
        &mut self,
        partition: &Partition,
        rules: &Compaction,
        manifest: &Manifest,
        now: Now,
    ) -> bool {
        let from = partition.journal_from();
        let end = partition.high_watermark();
        let from_now = UnsettledSince { end, since: now.time };
        let waiting = self.waiting.entry(partition.key).or_insert(from_now);
        if waiting.end <= from {
            *waiting = from_now;
        }
        let since = waiting.since;
        self.newest_wait = self.newest_wait.max(Some(since));
        let waited = now.time.since(since);
        let has_records_older_than = |ms: i64| {
            let timestamp = Some(now.wallclock.0.saturating_sub(ms));
            partition.index.retained_from(&Retention { timestamp, bytes: None }, end) > Some(from)
        };
        // Records are settled `min.compaction.lag.ms` before `max.compaction.lag.ms` is over. The
        // newest record of their block is then old enough to compact when the oldest one is due.
        let lag_ms = rules.max_lag_ms - rules.min_lag_ms;
        let is_late = rules.has_deadline()
            && (self.unsettled.of(partition, from, manifest, now.wallclock) >= Some(lag_ms)
                || has_records_older_than(lag_ms));
        // Producers may send old timestamps. So timestamps only count towards `segment.ms` for
        // records from before the node started, whose waiting time is unknown.
        let is_from_before_start = self.first_check.is_none_or(|first| since <= first);
        // A partition always waits for `PAUSE`. Otherwise a tiny `segment.ms` or `segment.bytes`
        // would make a dense file of each journal entry.
        waited >= PAUSE
            && (is_late
                || waited.as_millis() as i64 >= rules.segment_ms
                || (is_from_before_start && has_records_older_than(rules.segment_ms))
                || partition.journal_bytes_from(Offset(0)) >= rules.segment_bytes)
    }

    /// Appends a no-op entry if this node leads and the journal is quiet, since a journal's last
    /// entry can't be settled.
    fn append_filler(&mut self, context: &mut Context<'_>, filler: ControlItem) {
        let log = &mut context.group.log;
        let is_quiet = log.is_drained() && log.queue.is_empty() && log.control.is_empty();
        let ends_with_filler = log.applied().index <= self.last_filler;
        if log.is_serving() && is_quiet && !ends_with_filler && !log.refuses_records(0) {
            self.last_filler = LogIndex(log.applied().index.0 + 1);
            log.control.push(filler);
        }
    }
}
