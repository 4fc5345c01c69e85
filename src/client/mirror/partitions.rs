//! The partitions of a running mirror. A partition that isn't being copied is checked, and then
//! gets a *stream*, which carries its records from a reader thread to a writer thread.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use uuid::Uuid;

use super::notes::Notes;
use super::prefix_check::{Obstacle, Verified, check_prefixes};
use super::reader::{self, Feed};
use super::stream::{Flow, Load, PartitionStream};
use super::survey::{DatedEnd, Ends, Pair, PartitionPair};
use super::writer;
use crate::cluster::{Cluster, Dialer, Key};
use crate::connection::Endpoint;

/// The wait after a partition's first failure. It doubles with each further failure in a row.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The longest wait between two attempts to copy a partition.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// If a partition was copied for this long without a failure, its count of failures starts again at
/// 0.
const STEADY: Duration = Duration::from_secs(20);
/// Up to this many failures of a partition in a row print no warning, since a leader election
/// causes a few.
const SILENT_FAILURES: u32 = 4;

enum SlotState {
    /// The partition isn't being copied, and is checked again at this time.
    Waits(Instant),
    /// The partition is being copied by this stream.
    Flows {
        stream: Arc<PartitionStream>,
        since: Instant,
    },
    Stopped,
}

/// The result of a partition's last prefix check.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastPrefixCheck {
    Unknown,
    /// The last check has found the target's copy to be a prefix of the source's partition. Copying
    /// may have failed since, for example because a second mirror has written the same records
    /// first.
    Passed,
    /// The prefix check has found a permanent obstacle. The partition only stops if a second prefix
    /// check agrees, since a deposed leader may have misled the first.
    Suspect,
}

/// The state of a partition in a running mirror.
pub(super) struct Slot {
    copy_id: Option<Uuid>,
    state: SlotState,
    failures: u32,
    last_prefix_check: LastPrefixCheck,
    /// An end offset of the source that the copy hasn't reached yet, with the time at which it was
    /// read.
    goal: Option<DatedEnd>,
    /// The latest end offset of the source's partition that the copy has reached, with the time at
    /// which that offset was read. The time is 0 until the copy has reached one.
    pub reached: DatedEnd,
    /// How many offsets were left to copy when the end offsets were last read.
    pub lag: i64,
}

pub(super) struct MirroredPartitions {
    pub slots: BTreeMap<Key, Slot>,
    pub flow: Arc<Flow>,
    readers: Threads<Feed>,
    writers: Threads<Load>,
}

/// The reader threads or the writer threads of a mirror, one for each broker.
struct Threads<T> {
    by_broker: BTreeMap<i32, BrokerThread<T>>,
    work: fn(&Dialer, &Receiver<T>, &Arc<Flow>),
}

/// A thread that talks to one broker, and the queue through which it gets its work.
struct BrokerThread<T> {
    broker_at: Endpoint,
    queue: Sender<T>,
}

impl<T: Send + 'static> Threads<T> {
    fn of(&mut self, cluster: &Cluster, broker: i32, flow: &Arc<Flow>) -> Result<&Sender<T>> {
        let dialer = cluster.dialer(broker)?;
        if self.by_broker.get(&broker).is_none_or(|worker| worker.broker_at != dialer.at) {
            let (sender, queue) = channel();
            let broker_at = dialer.at.clone();
            let work = self.work;
            let flow = flow.clone();
            let thread = std::thread::Builder::new().spawn(move || work(&dialer, &queue, &flow));
            thread.context("can't start a thread")?;
            self.by_broker.insert(broker, BrokerThread { broker_at, queue: sender });
        }
        Ok(&self.by_broker[&broker].queue)
    }
}

impl MirroredPartitions {
    pub(super) fn new(flow: Flow) -> MirroredPartitions {
        let readers = Threads { by_broker: BTreeMap::new(), work: reader::run };
        let writers = Threads { by_broker: BTreeMap::new(), work: writer::run };
        MirroredPartitions { slots: BTreeMap::new(), flow: flow.into(), readers, writers }
    }

    /// Schedules a new prefix check for each partition whose stream has ended. Returns whether any
    /// prefix check is due now.
    pub(super) fn collect(&mut self, notes: &mut Notes) -> bool {
        let now = Instant::now();
        let mut is_due = false;
        for slot in self.slots.values_mut() {
            if let SlotState::Flows { stream, since } = &slot.state
                && let Some(why) = stream.ended.get().cloned()
            {
                if now - *since >= STEADY {
                    slot.failures = 0;
                }
                slot.fail(&stream.part.clone(), why, notes);
            }
            is_due |= slot.is_due(now);
        }
        is_due
    }

    /// Replaces the set of mirrored partitions, and keeps the state of those that stay. Returns
    /// whether any partition was dropped, or belongs to a topic that was created again.
    pub(super) fn follow(&mut self, parts: &[&PartitionPair]) -> bool {
        let mut old = std::mem::take(&mut self.slots);
        let mut has_dropped = false;
        self.slots = BTreeMap::from_iter(parts.iter().map(|part| {
            let copy_id = part.copy.map(|location| location.topic_id);
            let mut slot = old.remove(&part.key);
            has_dropped |= slot.take_if(|slot| slot.copy_id != copy_id).is_some();
            (part.key.clone(), slot.unwrap_or_else(|| Slot::new(copy_id)))
        }));
        has_dropped || !old.is_empty()
    }

    /// Ends all streams. Their partitions wait for a new prefix check.
    pub(super) fn pause(&self, why: &str) {
        for slot in self.slots.values() {
            if let SlotState::Flows { stream, .. } = &slot.state {
                stream.end(why);
            }
        }
    }

    /// Checks the partitions whose prefix check is due, and starts a stream for each one that
    /// passes.
    pub(super) fn start(
        &mut self,
        pair: &mut Pair,
        parts: &[&PartitionPair],
        skips_lost: bool,
        notes: &mut Notes,
    ) {
        let now = Instant::now();
        let due = Vec::from_iter(parts.iter().filter_map(|&part| {
            let slot = self.slots.get(&part.key).filter(|slot| slot.is_due(now))?;
            Some(PartitionPair { reached: slot.reached, ..part.clone() })
        }));
        for (part, finding) in
            due.iter().zip(check_prefixes(pair, &Vec::from_iter(&due), skips_lost))
        {
            let begun = finding.and_then(|verified| {
                if let Some(lost) = &verified.lost {
                    notes.tell(format!("{part}: {lost}"));
                }
                self.begin(pair, part, &verified).map_err(|why| Obstacle::Waits(format!("{why:#}")))
            });
            let Some(slot) = self.slots.get_mut(&part.key) else { continue };
            match begun {
                Ok(stream) => {
                    slot.state = SlotState::Flows { stream, since: now };
                    slot.last_prefix_check = LastPrefixCheck::Passed;
                }
                Err(Obstacle::Stopped(why))
                    if slot.last_prefix_check == LastPrefixCheck::Suspect =>
                {
                    notes.tell(format!("{part} has stopped: {why}"));
                    slot.state = SlotState::Stopped;
                }
                Err(Obstacle::Stopped(_)) => {
                    slot.state = SlotState::Waits(Instant::now() + Duration::from_secs(1));
                    slot.last_prefix_check = LastPrefixCheck::Suspect;
                }
                Err(Obstacle::Waits(why)) => {
                    slot.last_prefix_check = LastPrefixCheck::Unknown;
                    slot.fail(part, why, notes);
                }
            }
        }
    }

    fn begin(
        &mut self,
        pair: &Pair,
        part: &PartitionPair,
        verified: &Verified,
    ) -> Result<Arc<PartitionStream>> {
        let leader = part.copy.context("it has no copy")?.leader;
        let writer = self.writers.of(&pair.target, leader, &self.flow)?.clone();
        let reader = self.readers.of(&pair.source, part.source.leader, &self.flow)?;
        let stream = Arc::new(PartitionStream {
            part: part.clone(),
            written: verified.ends.end.into(),
            complete_at_ms: 0.into(),
            ended: OnceLock::new(),
        });
        let feed = Feed { stream: stream.clone(), cursor: verified.cursor, writer, open_until: 0 };
        ensure!(reader.send(feed).is_ok(), "its reader has ended");
        Ok(stream)
    }
}

impl Slot {
    fn new(copy_id: Option<Uuid>) -> Slot {
        Slot {
            copy_id,
            state: SlotState::Waits(Instant::now()),
            failures: 0,
            last_prefix_check: LastPrefixCheck::Unknown,
            goal: None,
            reached: DatedEnd::default(),
            lag: 0,
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        matches!(self.state, SlotState::Waits(until) if until <= now)
    }

    pub(super) fn is_stopped(&self) -> bool {
        matches!(self.state, SlotState::Stopped)
    }

    pub(super) fn flows(&self) -> bool {
        matches!(&self.state, SlotState::Flows { stream, .. } if stream.goes_on())
    }

    fn fail(&mut self, part: &PartitionPair, why: String, notes: &mut Notes) {
        let backoff = BACKOFF_MIN.saturating_mul(1 << self.failures.min(16)).min(BACKOFF_MAX);
        self.state = SlotState::Waits(Instant::now() + backoff);
        self.failures = self.failures.saturating_add(1);
        if self.failures > SILENT_FAILURES {
            notes.tell_as(why.clone(), || format!("{part} waits, and others may: {why}"));
        }
    }

    /// The end offset up to which the partition's stream has written to the target, or 0 without a
    /// stream.
    pub(super) fn written(&self) -> i64 {
        let SlotState::Flows { stream, .. } = &self.state else { return 0 };
        stream.written.load(Ordering::Relaxed)
    }

    /// Updates a mirrored partition's lag from `ends`, its start and end offsets in both clusters.
    /// `ends` must have been requested after the time `asked_ms`, and after reading `written`, the
    /// offset up to which the mirror has written. Returns `ends` if the last comparison of the copy
    /// with its source has passed.
    pub(super) fn measure(&mut self, ends: Ends, written: i64, asked_ms: i64) -> Option<Ends> {
        self.lag = ends.lag();
        self.reached = self.reached.within(ends);
        if self.last_prefix_check != LastPrefixCheck::Passed {
            return None;
        }
        let newest = DatedEnd { end: ends.source_end, at_ms: asked_ms };
        let goal = self.goal.take_if(|goal| goal.end <= ends.end);
        self.reached = if self.lag == 0 { newest } else { goal.unwrap_or(self.reached) };
        self.goal.get_or_insert(newest);
        if let SlotState::Flows { stream, .. } = &self.state {
            stream.complete_at_ms.store(self.reached.at_ms, Ordering::Relaxed);
            // A target that was restored from a backup may have lost records that the mirror wrote.
            // While there is nothing new to write, only its end offset shows that.
            if ends.end < written {
                stream.end("the copy has gone back");
            }
        }
        Some(ends)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let SlotState::Flows { stream, .. } = &self.state {
            stream.end("it isn't mirrored any more");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_only_as_fresh_as_the_last_end_that_it_still_has() {
        let mut slot = Slot::new(None);
        slot.last_prefix_check = LastPrefixCheck::Passed;
        let rounds = [(0, 10, 0), (10, 20, 1), (20, 20, 3), (20, 30, 3), (5, 30, 0), (30, 40, 4)];
        for ((end, source_end, fresh), now_ms) in rounds.into_iter().zip(1..) {
            slot.measure(Ends { source_start: 0, start: 0, end, source_end }, 0, now_ms);
            assert_eq!(slot.reached.at_ms, fresh, "in round {now_ms}");
        }
    }
}
