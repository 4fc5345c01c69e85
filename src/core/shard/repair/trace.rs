//! A *trace* follows the chain of checksums from entries that may not belong to the group's log to
//! one that is known to.
//!
//! An entry is *verified* if it is known to belong to the log. An entry is *stale* if it was
//! truncated, and the disk has lost the write that replaced it (`replication/checksum_chain`). The
//! *suspects* of a trace are the entries since the last verified one.
//!
//! If the chain breaks before it reaches a verified entry, either the next entry is damaged, or the
//! last suspects are stale. The other nodes' journals tell which. They have the same entries up to
//! the first stale one, a different entry in its place, and no entry that chains to it. So a binary
//! search finds the first stale entry.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::entry_scan::{EntryScan, Scanned};
use super::replace::check;
use super::{
    ANSWER_TIMEOUT, FetchedEntry, FoundBy, PAUSE_MIN, Repair, RepairOutcome, RepairRead, Repairs,
    limit,
};
use crate::journal::buffer::Buffer;
use crate::journal::format::EntryHead;
use crate::shard::peers::wire::repair::JournalPlace;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::checksum_chain::ChecksumChain;
use hutong_protocol::limits::READ_CHUNK_BYTES;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::position::{Chain, Position};
use hutong_protocol::model::time::Time;

/// How many traces a shard runs at a time, and how many it remembers.
const RUNNING_MAX: usize = 4;
const TRACES_MAX: usize = 1024;
/// How many stale entries in a row can be found. That is more than a leader leaves uncommitted.
const SUSPECTS_MAX: usize = 1 << 16;

/// Identifies a trace, which is a check of a journal's chain of checksums, by its group and the
/// position at which it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TraceId {
    pub group: RaftGroupId,
    pub start: Position,
}

/// One walk along the chain of checksums in a journal, which proves that entries belong to the log.
#[derive(Debug)]
pub(super) struct Trace {
    /// The trace ends with the first entry that is known to belong to the log and ends after this
    /// position.
    past: Position,
    found_by: FoundBy,
    /// The place of the next entry that the trace reads.
    place: JournalPlace,
    /// The entries that were read since the last one that is known to belong to the log. If they
    /// are too many, the oldest are dropped, and `earlier` keeps their terms.
    suspects: VecDeque<Suspect>,
    earlier: ChecksumChain,
    /// The last place at which the chain broke, and the last one that was repaired.
    broken: Option<JournalPlace>,
    repaired: Option<JournalPlace>,
    stage: TraceStage,
}

#[derive(Debug)]
enum TraceStage {
    Due,
    Reading,
    Asking(BinarySearch),
    /// The trace waits for the repair of the entry at its place.
    Waiting,
    /// The trace is over, and isn't repeated before this time.
    Over(Time),
}

/// The binary search for the first entry that doesn't belong to the log. For each candidate, all
/// nodes are asked what they have in its place.
#[derive(Debug, Default)]
struct BinarySearch {
    among: Range<usize>,
    suspect: usize,
    /// The nodes that were asked for the current candidate. The last of them may answer until
    /// `until`.
    asked: Vec<NodeId>,
    until: Time,
    /// The checksums of the entries that other nodes have at the position of the doubted entry.
    answers: Vec<u32>,
}

/// An intact entry that isn't known yet to belong to the group's log.
#[derive(Clone, Copy, Debug)]
struct Suspect {
    /// The journal place that this node names when it asks other nodes for their version of the
    /// entry.
    place: JournalPlace,
    entry: Chain,
}

impl Trace {
    /// When the trace must be continued.
    pub fn due(&self) -> Option<Time> {
        match self.stage {
            TraceStage::Due => Some(Time(0)),
            TraceStage::Asking(BinarySearch { until, .. }) | TraceStage::Over(until) => Some(until),
            TraceStage::Reading | TraceStage::Waiting => None,
        }
    }

    fn is_over(&self) -> bool {
        matches!(self.stage, TraceStage::Over(_))
    }

    /// Moves the check of the chain of checksums past the entries that were just read. Returns
    /// whether the check is complete.
    fn follow(&mut self, own: &mut RaftGroup, heads: &[EntryHead], buffer: &Buffer) -> bool {
        let proven = own.judge().proven(heads, buffer.bytes());
        for (count, head) in (1..).zip(heads) {
            self.suspects.push_back(Suspect { place: self.place, entry: head.chain() });
            self.place.at = own.log.journal.entry_start(head.end());
            self.place.previous_crc = Some(head.crc);
            let kept = if count == proven { 0 } else { SUSPECTS_MAX - 1 };
            let dropped = self.suspects.len().saturating_sub(kept);
            for Suspect { entry, .. } in self.suspects.drain(..dropped) {
                self.earlier.note(entry.term, entry.index);
            }
            if count == proven {
                own.checksum_chain.adopt(std::mem::take(&mut self.earlier));
                if head.end() > self.past {
                    return true;
                }
            }
        }
        false
    }
}

impl Repairs {
    /// Starts a trace that proves or repairs the entries from a place up to the one at `past`.
    /// Returns false if that was just tried, or too many traces are under way.
    pub(crate) fn trace(&mut self, place: JournalPlace, past: Position, found_by: FoundBy) -> bool {
        let id = TraceId { group: place.group, start: place.at };
        match self.traces.get_mut(&id) {
            Some(trace) if !trace.is_over() => {
                trace.past = trace.past.max(past);
                return true;
            }
            Some(trace) if past <= trace.past => return false,
            _ => {}
        }
        let running = self.traces.values().filter(|trace| !trace.is_over()).count();
        if running >= RUNNING_MAX || self.traces.len() >= TRACES_MAX {
            return false;
        }
        let trace = Trace {
            past,
            found_by,
            place,
            suspects: VecDeque::new(),
            earlier: ChecksumChain::default(),
            broken: None,
            repaired: None,
            stage: TraceStage::Due,
        };
        self.traces.insert(id, trace);
        self.due = Some(Time(0));
        true
    }

    /// Starts a trace for a fault at or before the position `past`, which need not be the beginning
    /// of an entry.
    pub(crate) fn trace_up_to(&mut self, own: &RaftGroup, past: Position, by: FoundBy) -> bool {
        let journal = &own.log.journal;
        // The check begins one segment earlier, since a series of entries that don't belong to the
        // log may begin there.
        let first = journal.locate(past).0.0.saturating_sub(1) * journal.segment_bytes();
        let at = journal.entry_start(Position(first)).max(journal.start());
        self.trace(JournalPlace { group: own.log.id, at, previous_crc: None }, past, by)
    }
}

impl Repair<'_> {
    /// Continues the traces that are due.
    pub(super) fn trace_on(&mut self, now: Time) {
        let is_due = |trace: &Trace| trace.due().is_some_and(|due| due <= now);
        self.repairs.traces.retain(|_, trace| !(trace.is_over() && is_due(trace)));
        let due = self.repairs.traces.iter().filter(|(_, trace)| is_due(trace));
        for id in Vec::from_iter(due.map(|(id, _)| *id)) {
            let trace = &self.repairs.traces[&id];
            match (self.groups.get(id.group), &trace.stage) {
                (None, _) => self.end_trace(id, false, now),
                (_, TraceStage::Asking(_)) => self.ask_for_suspect(id, now),
                (Some(own), _) => {
                    let mut scan = EntryScan::new(trace.place, READ_CHUNK_BYTES);
                    let scanned = scan.begin(&own.log.journal, limit(own));
                    self.traced(id, scan, scanned, now);
                }
            }
        }
    }

    /// Handles a finished read of a trace.
    pub(super) fn on_trace_read(
        &mut self,
        id: TraceId,
        mut scan: EntryScan,
        buffer: Option<Buffer>,
        now: Time,
    ) {
        // The result of the read is ignored if the journal was discarded for a snapshot meanwhile.
        if let Some((own, trace)) = self.groups.get(id.group).zip(self.repairs.traces.get(&id))
            && matches!(trace.stage, TraceStage::Reading)
            && trace.place == scan.place
        {
            let scanned = scan.on_judged_read(own, limit(own), buffer);
            self.repairs.due = Some(Time(0));
            self.traced(id, scan, scanned, now);
        }
    }

    fn traced(&mut self, id: TraceId, scan: EntryScan, scanned: Scanned, now: Time) {
        let found = self.groups.get_mut(id.group).zip(self.repairs.traces.get_mut(&id));
        let Some((own, trace)) = found else { return };
        match scanned {
            _ if trace.place.at < own.log.journal.start() => self.end_trace(id, false, now),
            Scanned::End => self.end_trace(id, false, now),
            Scanned::Read { position, bytes } => {
                trace.stage = TraceStage::Reading;
                let reading = RepairRead::Trace { scan, id };
                self.outputs.push_back(self.repairs.read(own, position, bytes, reading));
            }
            Scanned::Entries { buffer, heads, .. } => match trace.follow(own, &heads, &buffer) {
                true => self.end_trace(id, true, now),
                false => trace.stage = TraceStage::Due,
            },
            Scanned::Bad { .. } => {
                let is_new = trace.broken.replace(trace.place) != Some(trace.place);
                let among = 0..if is_new { trace.suspects.len() } else { 0 };
                // The chain of checksums breaks here. Usually all entries before the break belong
                // to the log, so other nodes are first asked for the last of them, which shows that
                // at once.
                let suspect = among.end.saturating_sub(1);
                trace.stage =
                    TraceStage::Asking(BinarySearch { among, suspect, ..BinarySearch::default() });
            }
        }
    }

    /// Asks the next node for the entry that the search is checking. If no candidate is left, all
    /// of them belong to the log, and the entry after them is the damaged one.
    fn ask_for_suspect(&mut self, id: TraceId, now: Time) {
        let Some(trace) = self.repairs.traces.get_mut(&id) else { return };
        let TraceStage::Asking(search) = &mut trace.stage else { return };
        while !search.among.is_empty() {
            let Suspect { place, entry } = trace.suspects[search.suspect];
            let next =
                self.peers.nodes_reached().into_iter().find(|node| !search.asked.contains(node));
            if let Some(node) = next {
                search.asked.push(node);
                search.until = now + ANSWER_TIMEOUT;
                if self.peers.ask_entry(node, place) {
                    return;
                }
                continue;
            }
            let among = match search.answers.contains(&entry.crc) {
                true => search.suspect + 1..search.among.end,
                false => search.among.start..search.suspect,
            };
            *search = BinarySearch {
                suspect: among.start + among.len() / 2,
                among,
                ..BinarySearch::default()
            };
        }
        trace.stage = TraceStage::Waiting;
        let place = trace.place;
        let by = trace.found_by;
        let own = if trace.repaired == Some(place) { None } else { self.groups.get(id.group) };
        let JournalPlace { at, previous_crc, .. } = place;
        if !own.is_some_and(|own| self.repairs.damaged(own, at, previous_crc, by, self.outputs)) {
            self.end_trace(id, false, now);
        }
    }

    /// Passes a node's answer to the traces that have asked for it. `bytes` is that node's entry
    /// after `at`, or `None` if it has none.
    pub(super) fn on_suspect(
        &mut self,
        node: NodeId,
        group: RaftGroupId,
        at: Position,
        bytes: Option<&Bytes>,
    ) {
        let Some(own) = self.groups.get(group) else { return };
        let mut stale = None;
        for trace in self.repairs.traces.values_mut() {
            let TraceStage::Asking(search) = &mut trace.stage else { continue };
            let Some(&Suspect { place, entry: suspect }) = trace.suspects.get(search.suspect)
            else {
                continue;
            };
            let is_awaited = search.asked.last() == Some(&node) && search.until > Time(0);
            if (place.group, place.at) != (group, at) || !is_awaited {
                continue;
            }
            search.until = Time(0);
            self.repairs.due = Some(Time(0));
            let Some(bytes) = bytes else { continue };
            let Ok(head) = check(own, at, place.previous_crc, bytes) else { continue };
            // If another node's entry differs from this node's, either may be one that was
            // truncated. The other node's only wins if it is known to belong to the log, has a
            // later term, or a second node has it, too.
            let wins = own.judge().proven(&[head], bytes) == 1
                || head.header.term > suspect.term
                || search.answers.contains(&head.crc);
            search.answers.push(head.crc);
            if wins && head.crc != suspect.crc {
                trace.suspects.truncate(search.suspect);
                trace.place = place;
                trace.stage = TraceStage::Waiting;
                let position = head.header.position;
                let came = FetchedEntry { position, bytes: bytes.clone(), node, unproven: None };
                stale = Some((place.previous_crc, came));
            }
        }
        let Some((previous_crc, came)) = stale else { return };
        let is_known = self.repairs.places.contains_key(&(group, at));
        if !self.repairs.damaged(own, at, previous_crc, FoundBy::Trace, self.outputs) {
            self.repairs.end(group, at, false);
        } else if !is_known {
            self.compare(group, at, came);
        }
    }

    /// Resumes or ends the checks of the chain of checksums that have waited for an entry's repair.
    pub(super) fn trace_after(&mut self, outcome: &RepairOutcome, now: Time) {
        let RepairOutcome { group, at, repaired } = *outcome;
        let mut failed = Vec::new();
        self.repairs.traces.retain(|id, trace| !(id.group == group && repaired && trace.is_over()));
        for (id, trace) in &mut self.repairs.traces {
            if matches!(trace.stage, TraceStage::Waiting)
                && (id.group, trace.place.at) == (group, at)
            {
                trace.stage = TraceStage::Due;
                trace.repaired = Some(trace.place);
                if !repaired {
                    failed.push(*id);
                }
            }
        }
        failed.into_iter().for_each(|id| self.end_trace(id, false, now));
    }

    fn end_trace(&mut self, id: TraceId, is_proven: bool, now: Time) {
        let Some(trace) = self.repairs.traces.get_mut(&id) else { return };
        trace.suspects = VecDeque::new();
        trace.earlier = ChecksumChain::default();
        trace.stage = TraceStage::Over(now + PAUSE_MIN);
        self.wake_readers(&RepairOutcome { group: id.group, at: id.start, repaired: is_proven });
    }
}
