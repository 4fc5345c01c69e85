//! The partitions of a running mirror. It audits those without a stream, and gives them one.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use uuid::Uuid;

use super::audit::{Sound, Trouble, audit};
use super::notes::Notes;
use super::reader::{self, Lane};
use super::stream::{Flow, Load, Stream};
use super::survey::{DatedEnd, Ends, Pair, Part};
use super::writer;
use crate::cluster::{Cluster, Dialer, Key};
use crate::connection::Endpoint;

/// The backoff doubles from the first of these to the second.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// A stream that has lasted this long ends a row of failures.
const STEADY: Duration = Duration::from_secs(20);
/// Fewer failures in a row, as in an election, aren't worth a line.
const SILENT_FAILURES: u32 = 4;

enum State {
    /// It is audited at this time.
    Waits(Instant),
    /// It has had this stream since then.
    Flows(Arc<Stream>, Instant),
    Stopped,
}

/// The result of a partition's last audit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Unknown,
    /// Its stream may have lost against another mirror since.
    Sound,
    /// It stops if a second audit agrees. A deposed leader may have misled the first.
    Suspect,
}

/// The state of a partition in a running mirror.
pub(super) struct Slot {
    copy_id: Option<Uuid>,
    state: State,
    failures: u32,
    verdict: Verdict,
    /// An end of the source that the copy hasn't reached.
    goal: Option<DatedEnd>,
    /// The last one that it has reached. The time is 0 until there is one.
    pub reached: DatedEnd,
    /// How many offsets were left to copy at the last look.
    pub lag: i64,
}

pub(super) struct Partitions {
    pub slots: BTreeMap<Key, Slot>,
    pub flow: Arc<Flow>,
    readers: Threads<Lane>,
    writers: Threads<Load>,
}

/// A thread for each broker.
struct Threads<T> {
    queues: BTreeMap<i32, (Endpoint, Sender<T>)>,
    work: fn(&Dialer, &Receiver<T>, &Arc<Flow>),
}

impl<T: Send + 'static> Threads<T> {
    fn of(&mut self, cluster: &Cluster, broker: i32, flow: &Arc<Flow>) -> Result<&Sender<T>> {
        let dialer = cluster.dialer(broker)?;
        if self.queues.get(&broker).is_none_or(|(at, _)| *at != dialer.at) {
            let ((sender, queue), at) = (channel(), dialer.at.clone());
            let (work, flow) = (self.work, flow.clone());
            let thread = std::thread::Builder::new().spawn(move || work(&dialer, &queue, &flow));
            thread.context("can't start a thread")?;
            self.queues.insert(broker, (at, sender));
        }
        Ok(&self.queues[&broker].1)
    }
}

impl Partitions {
    pub(super) fn new(flow: Flow) -> Partitions {
        let readers = Threads { queues: BTreeMap::new(), work: reader::run };
        let writers = Threads { queues: BTreeMap::new(), work: writer::run };
        Partitions { slots: BTreeMap::new(), flow: flow.into(), readers, writers }
    }

    /// Notes the streams that have ended. Returns whether an audit is due.
    pub(super) fn collect(&mut self, notes: &mut Notes) -> bool {
        let (now, mut is_due) = (Instant::now(), false);
        for slot in self.slots.values_mut() {
            if let State::Flows(stream, since) = &slot.state
                && let Some(why) = stream.ended.get().cloned()
            {
                slot.failures *= u32::from(now - *since < STEADY);
                slot.fail(&stream.part.clone(), why, notes);
            }
            is_due |= slot.is_due(now);
        }
        is_due
    }

    /// Makes these its partitions. Returns whether it has dropped any.
    pub(super) fn follow(&mut self, parts: &[&Part]) -> bool {
        let (mut old, mut has_dropped) = (std::mem::take(&mut self.slots), false);
        self.slots = BTreeMap::from_iter(parts.iter().map(|part| {
            let (copy_id, mut slot) = (part.copy.map(|it| it.topic_id), old.remove(&part.key));
            has_dropped |= slot.take_if(|it| it.copy_id != copy_id).is_some();
            (part.key.clone(), slot.unwrap_or_else(|| Slot::new(copy_id)))
        }));
        has_dropped || !old.is_empty()
    }

    /// Audits those of its partitions that are due.
    pub(super) fn start(
        &mut self,
        pair: &mut Pair,
        parts: &[&Part],
        skips_lost: bool,
        notes: &mut Notes,
    ) {
        let now = Instant::now();
        let due = Vec::from_iter(parts.iter().filter_map(|&part| {
            let slot = self.slots.get(&part.key).filter(|it| it.is_due(now))?;
            Some(Part { reached: slot.reached, ..part.clone() })
        }));
        for (part, finding) in due.iter().zip(audit(pair, &Vec::from_iter(&due), skips_lost)) {
            let begun = finding.and_then(|sound| {
                sound.lost.iter().for_each(|lost| notes.tell(format!("{part}: {lost}")));
                self.begin(pair, part, &sound).map_err(|why| Trouble::Waits(format!("{why:#}")))
            });
            let Some(slot) = self.slots.get_mut(&part.key) else { continue };
            match begun {
                Ok(stream) => {
                    (slot.state, slot.verdict) = (State::Flows(stream, now), Verdict::Sound)
                }
                Err(Trouble::Stopped(why)) if slot.verdict == Verdict::Suspect => {
                    notes.tell(format!("{part} has stopped: {why}"));
                    slot.state = State::Stopped;
                }
                Err(Trouble::Stopped(_)) => {
                    let again = State::Waits(Instant::now() + Duration::from_secs(1));
                    (slot.state, slot.verdict) = (again, Verdict::Suspect);
                }
                Err(Trouble::Waits(why)) => {
                    slot.verdict = Verdict::Unknown;
                    slot.fail(part, why, notes);
                }
            }
        }
    }

    fn begin(&mut self, pair: &Pair, part: &Part, sound: &Sound) -> Result<Arc<Stream>> {
        let leader = part.copy.context("it has no copy")?.leader;
        let writer = self.writers.of(&pair.target, leader, &self.flow)?.clone();
        let reader = self.readers.of(&pair.source, part.source.leader, &self.flow)?;
        let (part, written, ended) = (part.clone(), sound.ends.end.into(), OnceLock::new());
        let stream = Arc::new(Stream { part, written, complete_at_ms: 0.into(), ended });
        let lane = Lane { stream: stream.clone(), cursor: sound.cursor, writer };
        ensure!(reader.send(lane).is_ok(), "its reader has ended");
        Ok(stream)
    }
}

impl Slot {
    fn new(copy_id: Option<Uuid>) -> Slot {
        let state = State::Waits(Instant::now());
        Slot {
            copy_id,
            state,
            failures: 0,
            verdict: Verdict::Unknown,
            goal: None,
            reached: DatedEnd::default(),
            lag: 0,
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        matches!(self.state, State::Waits(until) if until <= now)
    }

    pub(super) fn is_stopped(&self) -> bool {
        matches!(self.state, State::Stopped)
    }

    pub(super) fn flows(&self) -> bool {
        matches!(&self.state, State::Flows(stream, _) if stream.goes_on())
    }

    fn fail(&mut self, part: &Part, why: String, notes: &mut Notes) {
        let backoff = BACKOFF.0.saturating_mul(1 << self.failures.min(16)).min(BACKOFF.1);
        self.state = State::Waits(Instant::now() + backoff);
        self.failures = self.failures.saturating_add(1);
        if self.failures > SILENT_FAILURES {
            notes.tell_as(why.clone(), || format!("{part} waits, and others may: {why}"));
        }
    }

    /// The end of the copy as its stream knows it.
    pub(super) fn written(&self) -> i64 {
        let State::Flows(stream, _) = &self.state else { return 0 };
        stream.written.load(Ordering::Relaxed)
    }

    /// Takes the ends. They were asked for after this time, and after `written`. Returns them if
    /// the copy is sound.
    pub(super) fn measure(&mut self, ends: Ends, written: i64, asked_ms: i64) -> Option<Ends> {
        (self.lag, self.reached) = (ends.lag(), self.reached.within(ends));
        if self.verdict != Verdict::Sound {
            return None;
        }
        let newest = DatedEnd { end: ends.source_end, at_ms: asked_ms };
        let goal = self.goal.take_if(|it| it.end <= ends.end);
        self.reached = if self.lag == 0 { newest } else { goal.unwrap_or(self.reached) };
        self.goal.get_or_insert(newest);
        if let State::Flows(stream, _) = &self.state {
            stream.complete_at_ms.store(self.reached.at_ms, Ordering::Relaxed);
            // A restored target has lost records, and a quiet stream would never notice.
            if ends.end < written {
                stream.end("the copy has gone back");
            }
        }
        Some(ends)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let State::Flows(stream, _) = &self.state {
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
        slot.verdict = Verdict::Sound;
        let rounds = [(0, 10, 0), (10, 20, 1), (20, 20, 3), (20, 30, 3), (5, 30, 0), (30, 40, 4)];
        for ((end, source_end, fresh), now_ms) in rounds.into_iter().zip(1..) {
            slot.measure(Ends { source_start: 0, start: 0, end, source_end }, 0, now_ms);
            assert_eq!(slot.reached.at_ms, fresh, "in round {now_ms}");
        }
    }
}
