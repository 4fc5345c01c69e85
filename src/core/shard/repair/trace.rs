//! Follows the chain of checksums from entries that are unproven (`replication/lineage`) to one
//! that is genuine.
//!
//! If the chain breaks before that, either the next entry is damaged, or the last ones are stale.
//! The other nodes tell which. They have the same entries up to the first stale one, another entry
//! in its place, and none that follows it. So a binary search finds it.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::look::{Look, Looked};
use super::replace::check;
use super::{Came, FoundBy, Outcome, PATIENCE, PAUSE_MIN, Reading, Repair, Repairs, limit};
use crate::journal::format::EntryHead;
use crate::journal::page::Page;
use crate::shard::peers::repair_wire::JournalPlace;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::lineage::Lineage;
use hutong_protocol::limits::READ_CHUNK_BYTES;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::position::{Chain, Position};
use hutong_protocol::model::time::Time;

/// How many traces a shard runs at a time, and how many it remembers.
const RUNNING_MAX: usize = 4;
const TRACES_MAX: usize = 1024;
/// How many stale entries in a row can be found. That is more than a leader leaves uncommitted.
const SUSPECTS_MAX: usize = 1 << 16;

/// The group of a trace, and the position at which it begins.
pub(super) type TraceId = (RaftGroupId, Position);

/// One walk through a journal.
#[derive(Debug)]
pub(super) struct Trace {
    /// It ends with the first genuine entry that ends behind this position.
    past: Position,
    found_by: FoundBy,
    /// Where it goes on.
    place: JournalPlace,
    /// The entries since the last genuine one. `earlier` has the terms of those without room here.
    suspects: VecDeque<(JournalPlace, Chain)>,
    earlier: Lineage,
    /// The last place at which the chain broke, and the last one that was repaired.
    broken: Option<JournalPlace>,
    repaired: Option<JournalPlace>,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Due,
    Reading,
    Asking(Search),
    /// It waits for the repair of its place.
    Waiting,
    /// It is over, and isn't repeated before this time.
    Over(Time),
}

/// The search for the first stale entry. All nodes are asked for one suspect after the other.
#[derive(Debug, Default)]
struct Search {
    among: Range<usize>,
    suspect: usize,
    /// The nodes that were asked for it, and until when the last one may answer.
    asked: Vec<NodeId>,
    until: Time,
    /// The checksums of the entries that they have in its place.
    answers: Vec<u32>,
}

impl Trace {
    /// When it needs attention.
    pub fn due(&self) -> Option<Time> {
        match self.stage {
            Stage::Due => Some(Time(0)),
            Stage::Asking(Search { until, .. }) | Stage::Over(until) => Some(until),
            Stage::Reading | Stage::Waiting => None,
        }
    }

    fn is_over(&self) -> bool {
        matches!(self.stage, Stage::Over(_))
    }

    /// Moves behind these entries. Returns whether it has come to its end.
    fn follow(&mut self, own: &mut RaftGroup, heads: &[EntryHead], page: &Page) -> bool {
        let proven = own.judge().proven(heads, page.bytes());
        for (count, head) in (1..).zip(heads) {
            self.suspects.push_back((self.place, head.chain()));
            self.place.at = own.log.journal.entry_start(head.end());
            self.place.previous_crc = Some(head.crc);
            let kept = if count == proven { 0 } else { SUSPECTS_MAX - 1 };
            for (_, entry) in self.suspects.drain(..self.suspects.len().saturating_sub(kept)) {
                self.earlier.note(entry.term, entry.index);
            }
            if count == proven {
                own.lineage.adopt(std::mem::take(&mut self.earlier));
                if head.end() > self.past {
                    return true;
                }
            }
        }
        false
    }
}

impl Repairs {
    /// Has the entries from a place on proven or repaired, up to the one at `past`. Returns false
    /// if that was just tried, or too much else is under way.
    pub(crate) fn trace(&mut self, place: JournalPlace, past: Position, found_by: FoundBy) -> bool {
        let id = (place.group, place.at);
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
        let (stage, (suspects, earlier, broken, repaired)) = (Stage::Due, Default::default());
        let trace = Trace { past, found_by, place, suspects, earlier, broken, repaired, stage };
        self.traces.insert(id, trace);
        self.due = Some(Time(0));
        true
    }

    /// The same for a fault at or before a position at which no entry need begin.
    pub(crate) fn trace_up_to(&mut self, own: &RaftGroup, past: Position, by: FoundBy) -> bool {
        let journal = &own.log.journal;
        // Stale entries in a row may begin in the segment before.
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
            match (self.groups.get(id.0), &trace.stage) {
                (None, _) => self.end_trace(id, false, now),
                (_, Stage::Asking(_)) => self.ask_for_suspect(id, now),
                (Some(own), _) => {
                    let mut look = Look::new(trace.place, READ_CHUNK_BYTES);
                    let looked = look.begin(&own.log.journal, limit(own));
                    self.traced(id, look, looked, now);
                }
            }
        }
    }

    /// A read of a trace is done.
    pub(super) fn on_trace_read(
        &mut self,
        id: TraceId,
        mut look: Look,
        page: Option<Page>,
        now: Time,
    ) {
        // The journal may have been given up meanwhile.
        if let Some((own, trace)) = self.groups.get(id.0).zip(self.repairs.traces.get(&id))
            && matches!(trace.stage, Stage::Reading)
            && trace.place == look.place
        {
            let looked = look.on_judged_read(own, limit(own), page);
            self.repairs.due = Some(Time(0));
            self.traced(id, look, looked, now);
        }
    }

    fn traced(&mut self, id: TraceId, look: Look, looked: Looked, now: Time) {
        let found = self.groups.get_mut(id.0).zip(self.repairs.traces.get_mut(&id));
        let Some((own, trace)) = found else { return };
        match looked {
            _ if trace.place.at < own.log.journal.start() => self.end_trace(id, false, now),
            Looked::End => self.end_trace(id, false, now),
            Looked::Read { position, bytes } => {
                trace.stage = Stage::Reading;
                let reading = Reading::Trace { look, id };
                self.outputs.push_back(self.repairs.read(own, position, bytes, reading));
            }
            Looked::Entries { page, heads, .. } => match trace.follow(own, &heads, &page) {
                true => self.end_trace(id, true, now),
                false => trace.stage = Stage::Due,
            },
            Looked::Bad { .. } => {
                let is_new = trace.broken.replace(trace.place) != Some(trace.place);
                let among = 0..if is_new { trace.suspects.len() } else { 0 };
                // Mostly no entry is stale, which the last one shows.
                let suspect = among.end.saturating_sub(1);
                trace.stage = Stage::Asking(Search { among, suspect, ..Search::default() });
            }
        }
    }

    /// Asks the next node. If no suspect is left, the entry behind them is the damaged one.
    fn ask_for_suspect(&mut self, id: TraceId, now: Time) {
        let Some(trace) = self.repairs.traces.get_mut(&id) else { return };
        let Stage::Asking(search) = &mut trace.stage else { return };
        while !search.among.is_empty() {
            let (place, entry) = trace.suspects[search.suspect];
            let next =
                self.peers.nodes_reached().into_iter().find(|node| !search.asked.contains(node));
            if let Some(node) = next {
                search.asked.push(node);
                search.until = now + PATIENCE;
                if self.peers.ask_entry(node, place) {
                    return;
                }
                continue;
            }
            let among = match search.answers.contains(&entry.crc) {
                true => search.suspect + 1..search.among.end,
                false => search.among.start..search.suspect,
            };
            *search = Search { suspect: among.start + among.len() / 2, among, ..Search::default() };
        }
        trace.stage = Stage::Waiting;
        let (place, by) = (trace.place, trace.found_by);
        let own = self.groups.get(id.0).filter(|_| trace.repaired != Some(place));
        let JournalPlace { at, previous_crc, .. } = place;
        if !own.is_some_and(|own| self.repairs.damaged(own, at, previous_crc, by, self.outputs)) {
            self.end_trace(id, false, now);
        }
    }

    /// A node has sent its entry behind `at`, or has none. Traces may have asked for it.
    pub(super) fn on_suspect(
        &mut self,
        node: NodeId,
        group: RaftGroupId,
        at: Position,
        bytes: Option<&Bytes>,
    ) {
        let (Some(own), mut stale) = (self.groups.get(group), None) else { return };
        for trace in self.repairs.traces.values_mut() {
            let Stage::Asking(search) = &mut trace.stage else { continue };
            let Some(&(place, suspect)) = trace.suspects.get(search.suspect) else { continue };
            let is_awaited = search.asked.last() == Some(&node) && search.until > Time(0);
            if (place.group, place.at) != (group, at) || !is_awaited {
                continue;
            }
            (search.until, self.repairs.due) = (Time(0), Some(Time(0)));
            let Some(bytes) = bytes else { continue };
            let Ok(head) = check(own, at, place.previous_crc, bytes) else { continue };
            // The other node's entry may be the stale one.
            let wins = own.judge().proven(&[head], bytes) == 1
                || head.header.term > suspect.term
                || search.answers.contains(&head.crc);
            search.answers.push(head.crc);
            if wins && head.crc != suspect.crc {
                trace.suspects.truncate(search.suspect);
                (trace.place, trace.stage) = (place, Stage::Waiting);
                let position = head.header.position;
                let came = Came { position, bytes: bytes.clone(), node, unproven: None };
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

    /// A repair has ended, for which traces may wait.
    pub(super) fn trace_after(&mut self, outcome: &Outcome, now: Time) {
        let (Outcome { group, at, repaired }, mut failed) = (*outcome, Vec::new());
        self.repairs.traces.retain(|id, trace| !(id.0 == group && repaired && trace.is_over()));
        for (id, trace) in &mut self.repairs.traces {
            if matches!(trace.stage, Stage::Waiting) && (id.0, trace.place.at) == (group, at) {
                (trace.stage, trace.repaired) = (Stage::Due, Some(trace.place));
                failed.extend((!repaired).then_some(*id));
            }
        }
        failed.into_iter().for_each(|id| self.end_trace(id, false, now));
    }

    fn end_trace(&mut self, id: TraceId, is_proven: bool, now: Time) {
        let Some(trace) = self.repairs.traces.get_mut(&id) else { return };
        (trace.suspects, trace.earlier) = Default::default();
        trace.stage = Stage::Over(now + PAUSE_MIN);
        self.wake_readers(&Outcome { group: id.0, at: id.1, repaired: is_proven });
    }
}
