//! Repairs a damaged entry, from the report to the write.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::trace::TraceId;
use super::{
    ANSWER_TIMEOUT, Damage, FetchedEntry, FoundBy, PAUSE_MAX, PAUSE_MIN, Repair, RepairOutcome,
    RepairRead, RepairStage, Repairs, WHOLE_PAUSE, limit,
};
use crate::journal::buffer::Buffer;
use crate::journal::format::{Entry, EntryHead};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::peers::wire::repair::JournalPlace;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::GroupIndex;
use hutong_protocol::limits::{DAMAGED_PLACES_MAX, REPAIRS_IN_FLIGHT_MAX};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ReadId, WriteId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::{Now, Time};

impl Repairs {
    /// Reports that no intact entry follows the one that ends at `at`. Returns whether a repair may
    /// succeed. If so, readers should wait until they are told its outcome.
    pub fn damaged(
        &mut self,
        group: &RaftGroup,
        at: Position,
        previous_crc: Option<u32>,
        found_by: FoundBy,
        outputs: &mut VecDeque<Output>,
    ) -> bool {
        let at = group.log.journal.entry_start(at);
        if let Some(damage) = self.places.get_mut(&(group.log.id, at)) {
            if let RepairStage::Whole { node, until } = damage.state {
                // A reader reports an entry as damaged that was just found equal to another node's
                // copy. No repair can help, so the reader gets an error instead of waiting forever.
                damage.state = RepairStage::Hopeless { until };
                self.metrics.damaged += 1;
                let line = format!(
                    "Raft group {}: the entry at position {at} is as node {node} has it, so it \
                     isn't damage of the disk that keeps readers from what they want; compare the \
                     nodes with 'hutong journal verify --against'",
                    group.log.id
                );
                outputs.push_back(Output::Log { level: LogLevel::Error, line });
                return false;
            }
            if damage.previous_crc.is_none() && previous_crc.is_some() {
                // Other nodes identify a damaged entry by the checksum of the entry before it. That
                // checksum is known now, so a repair that has failed may succeed.
                damage.previous_crc = previous_crc;
                if matches!(damage.state, RepairStage::Hopeless { until } if until < Time::NEVER) {
                    *damage = Damage::new(previous_crc, RepairStage::New);
                    self.due = Some(Time(0));
                }
            }
            return !matches!(damage.state, RepairStage::Hopeless { .. });
        }
        // A reader may report damage that was repaired after its read. No new repair is needed
        // then, since the reader is told of the finished one in this turn.
        if self
            .outcomes
            .iter()
            .any(|outcome| outcome.repaired && outcome.group == group.log.id && outcome.at == at)
        {
            return true;
        }
        if self.places.len() >= DAMAGED_PLACES_MAX {
            return false;
        }
        self.metrics.damaged += 1;
        let is_repairable = self.has_others && at < limit(group);
        let line = told(group, at, found_by, is_repairable);
        outputs.push_back(Output::Log { level: LogLevel::Error, line });
        let state = match is_repairable {
            true => RepairStage::New,
            false => RepairStage::Hopeless { until: Time::NEVER },
        };
        self.places.insert((group.log.id, at), Damage::new(previous_crc, state));
        if is_repairable {
            self.due = Some(Time(0));
        }
        is_repairable
    }

    /// Forgets the damaged places of a group whose journal was discarded.
    pub fn forget(&mut self, group: RaftGroupId) {
        let gone: Vec<_> = self.places.keys().copied().filter(|(of, _)| *of == group).collect();
        for (TraceId { group, start: at }, _) in
            self.traces.extract_if(.., |id, _| id.group == group)
        {
            self.scrub.on_outcome(group, at, true);
        }
        for (group, at) in gone {
            self.places.remove(&(group, at));
            self.end(group, at, true);
        }
    }

    pub(super) fn end(&mut self, group: RaftGroupId, at: Position, repaired: bool) {
        self.outcomes.push(RepairOutcome { group, at, repaired });
        self.due = Some(Time(0));
    }

    /// Forgets the damage that no node could repair after position `at`, where an entry that didn't
    /// belong to the log was just replaced. The later entries may only have looked damaged because
    /// they didn't name that entry's checksum. If they are damaged, they will be reported again.
    fn acquit_behind(&mut self, group: RaftGroupId, at: Position) {
        let behind = (group, at)..=(group, Position(u64::MAX));
        let is_given_up = |damage: &Damage| matches!(damage.state, RepairStage::Hopeless { .. });
        let acquitted = self.places.extract_if(behind, |_, damage| is_given_up(damage));
        for ((group, at), _) in Vec::from_iter(acquitted) {
            self.metrics.repaired += 1;
            self.end(group, at, true);
        }
    }

    /// Notes that no node has a damaged entry now. The nodes are asked again after an exponential
    /// backoff.
    fn give_up(&mut self, group: RaftGroupId, at: Position, now: Time) {
        let Some(damage) = self.places.get_mut(&(group, at)) else { return };
        let pause = PAUSE_MIN.saturating_mul(1 << damage.rounds.min(10)).min(PAUSE_MAX);
        damage.rounds += 1;
        damage.asked.clear();
        damage.state = RepairStage::Hopeless { until: now + pause };
        self.end(group, at, false);
    }

    /// How many repairs are under way in each group.
    pub(super) fn under_way(&self) -> BTreeMap<RaftGroupId, usize> {
        let mut counts = BTreeMap::new();
        for ((group, _), damage) in &self.places {
            if !matches!(
                damage.state,
                RepairStage::New | RepairStage::Whole { .. } | RepairStage::Hopeless { .. }
            ) {
                *counts.entry(*group).or_default() += 1;
            }
        }
        counts
    }

    /// Takes the repairs that ended since the last call.
    pub(crate) fn take_outcomes(&mut self) -> Vec<RepairOutcome> {
        std::mem::take(&mut self.outcomes)
    }

    /// Computes when there is something to do next.
    pub fn plan(&mut self) {
        self.due = self.next_due();
    }

    fn next_due(&self) -> Option<Time> {
        if !self.outcomes.is_empty() {
            return Some(Time(0));
        }
        let under_way = self.under_way();
        let has_room = |group| under_way.get(group).is_none_or(|out| *out < REPAIRS_IN_FLIGHT_MAX);
        let times = self.places.iter().filter_map(|((group, _), damage)| match damage.state {
            RepairStage::New => has_room(group).then_some(Time(0)),
            RepairStage::Asked { until, .. }
            | RepairStage::Whole { until, .. }
            | RepairStage::Hopeless { until } => Some(until),
            RepairStage::Comparing { .. }
            | RepairStage::Proving { .. }
            | RepairStage::Writing { .. } => None,
        });
        times.chain(self.traces.values().filter_map(|trace| trace.due())).min()
    }
}

impl Damage {
    fn new(previous_crc: Option<u32>, state: RepairStage) -> Damage {
        Damage { previous_crc, state, asked: Vec::new(), rounds: 0, is_stale: false }
    }
}

/// The log line that reports new damage.
fn told(group: &RaftGroup, at: Position, found_by: FoundBy, is_repairable: bool) -> String {
    let id = group.log.id;
    let segment = group.log.journal.locate(at).0;
    let by = match found_by {
        FoundBy::Consumer { offset, key } => {
            format!("the first is at offset {offset} of partition key {key}")
        }
        FoundBy::CatchUp => "a member that is behind needs it".to_string(),
        FoundBy::Scrub => "the scrub has found it".to_string(),
        FoundBy::Settling => "the journal is not settled beyond it".to_string(),
        FoundBy::Comparison => "a comparison with another node has found it".to_string(),
        FoundBy::Trace => "the disk has an old entry in its place".to_string(),
        FoundBy::Disk => "the disk can't read it".to_string(),
    };
    let place = format!("Raft group {id}: damaged entry in segment {segment} at position {at}");
    match is_repairable {
        true => format!("{place}: consumers wait while other nodes are asked for it; {by}"),
        false => format!(
            "{place}: consumers that want what is in it, or can't be led around it, get \
             KAFKA_STORAGE_ERROR; {by}. `hutong journal verify` on the stopped node tells what \
             else is damaged"
        ),
    }
}

/// Checks an entry that another node sent, and returns its head if it belongs after `at`.
pub(super) fn check(
    group: &RaftGroup,
    at: Position,
    previous_crc: Option<u32>,
    bytes: &[u8],
) -> Result<EntryHead, String> {
    let journal = &group.log.journal;
    let places = [at, journal.next_segment_start(at)];
    let places = &places[..1 + usize::from(previous_crc.is_some())];
    let entry = places.iter().find_map(|position| Entry::read(bytes, *position));
    let entry = entry.ok_or("what it sent is no whole entry of that place")?;
    let position = entry.header.position;
    let end = entry.end();
    let leaves_segment = journal.locate(position).1 + bytes.len() as u64 > journal.segment_bytes();
    if end.0 - position.0 != bytes.len() as u64 || end > limit(group) || leaves_segment {
        return Err("what it sent doesn't fit there".to_string());
    }
    let head = EntryHead { header: entry.header, crc: entry.crc };
    if group.judge().is_stale(&head, bytes, position) {
        return Err("its disk has an old entry there, which was never committed".to_string());
    }
    match previous_crc.filter(|crc| *crc != entry.header.previous_crc) {
        None => Ok(head),
        Some(crc) => Err(format!(
            "its entry there follows one with checksum {:08x}, and here that has {crc:08x}: the \
             journals differ before that position; compare them with 'hutong journal verify \
             --against'",
            entry.header.previous_crc
        )),
    }
}

impl Repair<'_> {
    /// Continues the traces and repairs that are due, by asking the next node for each damaged
    /// entry.
    pub fn go_on(&mut self, now: Time) {
        self.trace_on(now);
        let keys: Vec<_> = self.repairs.places.keys().copied().collect();
        let mut under_way = self.repairs.under_way();
        for (group, at) in keys {
            let Some(damage) = self.repairs.places.get_mut(&(group, at)) else { continue };
            match damage.state {
                RepairStage::Whole { until, .. } if until <= now => {
                    self.repairs.places.remove(&(group, at));
                    continue;
                }
                RepairStage::Asked { until, .. } | RepairStage::Hopeless { until }
                    if until <= now =>
                {
                    damage.state = RepairStage::New;
                }
                _ => {}
            }
            let out = under_way.entry(group).or_default();
            if matches!(damage.state, RepairStage::New) && *out < REPAIRS_IN_FLIGHT_MAX {
                *out += usize::from(self.ask_next(group, at, now));
            }
        }
    }

    /// Resumes the work that has waited for the repair of an entry: checks of the chain of
    /// checksums (`trace`), the scrub, and reads for followers.
    pub(crate) fn on_outcome(&mut self, outcome: &RepairOutcome, now: Time) {
        self.trace_after(outcome, now);
        self.wake_readers(outcome);
    }

    /// Resumes the scrub and the reads for followers, after a repair or a check of the chain of
    /// checksums (`trace`) has ended.
    pub(super) fn wake_readers(&mut self, outcome: &RepairOutcome) {
        let RepairOutcome { group, at, repaired } = *outcome;
        self.repairs.scrub.on_outcome(group, at, repaired);
        if repaired && let Some(own) = self.groups.get_mut(group) {
            own.catch_ups_repaired();
        }
    }

    /// Asks the next node for an entry. Returns whether there was a node left to ask.
    fn ask_next(&mut self, group: RaftGroupId, at: Position, now: Time) -> bool {
        let Some(own) = self.groups.get(group) else { return false };
        if at < own.log.journal.start() {
            // The damaged entry was trimmed, so nobody needs it.
            self.repairs.places.remove(&(group, at));
            self.repairs.end(group, at, true);
            return false;
        }
        let Some(damage) = self.repairs.places.get_mut(&(group, at)) else { return false };
        let place = JournalPlace { group, at, previous_crc: damage.previous_crc };
        for node in self.peers.nodes_reached() {
            if damage.asked.contains(&node) {
                continue;
            }
            damage.asked.push(node);
            if self.peers.ask_entry(node, place) {
                damage.state = RepairStage::Asked { node, until: now + ANSWER_TIMEOUT };
                return true;
            }
        }
        // A node may have the entry, and not know that it is committed (`given`).
        damage.asked.iter().for_each(|node| self.peers.ask_held(*node, place));
        let is_first = damage.rounds == 0;
        if !damage.asked.is_empty() && damage.previous_crc.is_some() && own.minds_others() {
            // No node has sent a successor of the entry before the damage. That entry may itself be
            // wrong: one that was truncated, and that the disk still returns. A check of the chain
            // of checksums (`trace`) finds that out.
            self.repairs.trace_up_to(own, at, FoundBy::Comparison);
        }
        self.repairs.give_up(group, at, now);
        if is_first {
            let line = format!(
                "Raft group {group}: no other node that can be reached has the damaged entry at \
                 position {at}: consumers get KAFKA_STORAGE_ERROR, and the nodes are asked \
                 again from time to time"
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
        }
        false
    }

    /// Handles another node's answer to the request for an entry. `bytes` is `None` if that node
    /// doesn't have it.
    pub(crate) fn on_entry(
        &mut self,
        from: NodeId,
        group: RaftGroupId,
        at: Position,
        bytes: Option<Bytes>,
    ) {
        self.on_suspect(from, group, at, bytes.as_ref());
        let Some(own) = self.groups.get(group) else { return };
        let Some(damage) = self.repairs.places.get_mut(&(group, at)) else { return };
        if !matches!(damage.state, RepairStage::Asked { node, .. } if node == from) {
            return;
        }
        damage.state = RepairStage::New;
        self.repairs.due = Some(Time(0));
        let Some(bytes) = bytes else { return };
        match check(own, at, damage.previous_crc, &bytes) {
            Ok(head) => {
                let position = head.header.position;
                let came = FetchedEntry { position, bytes, node: from, unproven: None };
                self.compare(group, at, came);
            }
            Err(why) => {
                let line = format!(
                    "Raft group {group}: node {from} was asked for the damaged entry at position \
                     {at}: {why}"
                );
                self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
            }
        }
    }

    /// Reads what the disk has in the place of an entry that another node sent.
    pub(super) fn compare(&mut self, group: RaftGroupId, at: Position, came: FetchedEntry) {
        let Some(own) = self.groups.get(group) else { return };
        let Some(damage) = self.repairs.places.get_mut(&(group, at)) else { return };
        let position = came.position;
        let bytes = came.bytes.len();
        damage.state = RepairStage::Comparing { came };
        let reading = RepairRead::Compare { group, at };
        self.outputs.push_back(self.repairs.read(own, position, bytes, reading));
    }

    /// Compares another node's entry with what the disk has in its place (`there`), and writes the
    /// entry if they differ. `there` is `None` if the disk can't read the place.
    pub(super) fn on_compared(
        &mut self,
        group: RaftGroupId,
        at: Position,
        there: Option<Buffer>,
        now: Now,
    ) {
        let Some(index) = self.groups.index(group) else { return };
        let Some(damage) = self.repairs.places.get_mut(&(group, at)) else { return };
        let RepairStage::Comparing { came } = &damage.state else { return };
        if there.as_ref().is_some_and(|buffer| buffer.bytes() == &came.bytes[..]) {
            // The entry was most likely repaired after the reader had read it. The readers that
            // wait read it again.
            damage.state = RepairStage::Whole { node: came.node, until: now.time + WHOLE_PAUSE };
            self.repairs.metrics.repaired += 1;
            return self.repairs.end(group, at, true);
        }
        let came = came.clone();
        let head = there.as_ref().and_then(|buffer| EntryHead::read(buffer.bytes(), came.position));
        let crc = Entry::of_buffer(&came.bytes, came.position).crc;
        damage.is_stale = head.is_some_and(|head| head.crc != crc);
        match came.is_proven_by(there.as_ref().map(Buffer::bytes)) {
            true => self.put_back(index, at, came),
            false => self.scan_behind(index, at, came),
        }
    }

    /// Writes the other node's entry over the damaged one.
    pub(super) fn put_back(&mut self, index: GroupIndex, at: Position, came: FetchedEntry) {
        let own = self.groups.at_mut(index);
        // A segment's first entry may be reported twice: at its own position, and at the end of the
        // entry before it. If the first repair is already writing it, the second one starts over,
        // and then finds the entry intact.
        let mut places = self.repairs.places.iter();
        let is_being_written = places.any(|((group, _), other)| match other.state {
            RepairStage::Writing { position, .. } => {
                (*group, position) == (own.log.id, came.position)
            }
            _ => false,
        });
        let Some(damage) = self.repairs.places.get_mut(&(own.log.id, at)) else { return };
        if is_being_written || came.position < own.log.journal.start() {
            damage.asked.clear();
            damage.state = RepairStage::New;
            self.repairs.due = Some(Time(0));
            return;
        }
        let FetchedEntry { position, bytes, node, .. } = came;
        let write = own.log.journal.repair(position, buffer_of(position, &bytes));
        damage.state = RepairStage::Writing { write, position, node };
        self.groups.at_mut(index).log.give_out(self.outputs);
    }

    /// Completes a repair once its entry is written.
    pub(crate) fn on_repaired(&mut self, group: RaftGroupId, write: WriteId) {
        let Some(own) = self.groups.get_mut(group) else { return };
        own.log.journal.on_repaired(write);
        let found = self.repairs.places.iter().find_map(|((of, at), damage)| match damage.state {
            RepairStage::Writing { write: out, position, node } if *of == group && out == write => {
                Some((*at, position, node))
            }
            _ => None,
        });
        let Some((at, position, node)) = found else { return };
        let segment = own.log.journal.locate(position).0;
        if self.repairs.places.remove(&(group, at)).is_some_and(|damage| damage.is_stale) {
            self.repairs.acquit_behind(group, at);
        }
        self.repairs.metrics.repaired += 1;
        self.repairs.end(group, at, true);
        let line = format!(
            "Raft group {group}: the damaged entry in segment {segment} at position {position} is \
             whole again: node {node} had it"
        );
        self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
    }

    /// Passes a finished read to the repair, trace, scrub or query that has asked for it.
    pub(crate) fn on_repair_read(&mut self, read: ReadId, buffer: Option<Buffer>, now: Now) {
        match self.repairs.reads.remove(&read) {
            Some(RepairRead::Compare { group, at }) => self.on_compared(group, at, buffer, now),
            Some(RepairRead::Behind { scan, at }) => self.on_behind_read(scan, at, buffer),
            Some(RepairRead::Trace { scan, id }) => self.on_trace_read(id, scan, buffer, now.time),
            Some(RepairRead::Scrub(scan)) => self.on_scrub_read(scan, buffer, now),
            Some(RepairRead::Question { scan, reply, wanted }) => {
                self.on_question_read(scan, buffer, reply, wanted);
            }
            None => {}
        }
    }
}

/// Copies an entry into a buffer for writing. The bytes after it, up to the end of its disk block,
/// are set to zero, whatever the other node sent there.
fn buffer_of(position: Position, bytes: &[u8]) -> Buffer {
    let used = Entry::of_buffer(bytes, position).used_bytes();
    Buffer::build(bytes.len(), |into| {
        into[..used].copy_from_slice(&bytes[..used]);
        into[used..].fill(0);
    })
}
