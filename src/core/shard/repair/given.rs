//! Repairs damaged entries from copies whose sender doesn't know whether they are committed. Such
//! copies come in two ways. A node that waits for a repair at its own start (`at_start`) asks what
//! is damaged here, and sends the entries that it has. And a node that has just started, or waits
//! for a snapshot, is asked for them.
//!
//! The sender may have an old leader's entry that was later replaced. So a copy is only accepted if
//! this node knows its term to be the right one, or if it has the checksum that the damaged entry's
//! own header or the next entry names.

use bytes::Bytes;

use super::entry_scan::{EntryScan, Scanned};
use super::replace::check;
use super::{FetchedEntry, Repair, RepairRead, RepairStage, Repairs, limit};
use crate::journal::buffer::Buffer;
use crate::journal::format::{Entry, EntryHead};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::wire::repair::{JournalPlace, put_damaged};
use crate::shard::replication::checksum_chain::Authenticity;
use crate::shard::replication::groups::{GroupIndex, RaftGroups};
use hutong_protocol::limits::{DAMAGED_PLACES_TOLD_MAX, ENTRY_ALIGN_BYTES, REPAIRS_IN_FLIGHT_MAX};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::position::Position;

impl FetchedEntry {
    /// Whether this entry may replace the damaged one: it is known to be committed, or the bytes
    /// read from its place (`there`) name its checksum.
    pub(super) fn is_proven_by(&self, there: Option<&[u8]>) -> bool {
        let crc = Entry::of_buffer(&self.bytes, self.position).crc;
        let head = there.and_then(|bytes| EntryHead::read(bytes, self.position));
        self.unproven.is_none() || head.is_some_and(|head| head.crc == crc)
    }
}

impl Repairs {
    /// The places of a group where a committed entry is damaged that no other running node has. At
    /// most [`DAMAGED_PLACES_TOLD_MAX`] of them.
    pub fn damaged_everywhere(&self, groups: &RaftGroups, group: RaftGroupId) -> Vec<JournalPlace> {
        let Some(own) = groups.get(group) else { return Vec::new() };
        let places = self.places.range((group, Position(0))..=(group, Position(u64::MAX)));
        let told = places.filter_map(|(&(group, at), damage)| {
            let is_given_up = matches!(damage.state, RepairStage::Hopeless { .. });
            let is_needed = at >= own.log.journal.start() && at < limit(own);
            let previous_crc = damage.previous_crc;
            (is_given_up && is_needed).then_some(JournalPlace { group, at, previous_crc })
        });
        told.take(DAMAGED_PLACES_TOLD_MAX).collect()
    }
}

impl Repair<'_> {
    /// Answers a node that asks where entries of a group are damaged.
    pub(crate) fn tell_damaged(&mut self, group: RaftGroupId, reply: ReplyTo) {
        let places = self.repairs.damaged_everywhere(self.groups, group);
        self.peers.answer(reply, |out| put_damaged(&places, out));
    }

    /// Asks a node that has just come back for the damaged entries of which no other node had a
    /// copy. It is asked at once, without a backoff.
    pub(crate) fn ask_returned(&mut self, node: NodeId) {
        for group in self.groups.iter() {
            for place in self.repairs.damaged_everywhere(self.groups, group.log.id) {
                self.peers.ask_held(node, place);
            }
        }
    }

    /// Takes the entry that another node has at a place that is damaged here. The entry need not be
    /// the right one.
    pub fn take_given(&mut self, from: NodeId, place: JournalPlace, entry: Bytes) {
        let JournalPlace { group, at, .. } = place;
        let Some(own) = self.groups.get(group) else { return };
        let Some(damage) = self.repairs.places.get(&(group, at)) else { return };
        let RepairStage::Hopeless { until } = damage.state else { return };
        if self.repairs.under_way().get(&group).is_some_and(|out| *out >= REPAIRS_IN_FLIGHT_MAX) {
            // Too many repairs are under way, so the received copy of the damaged entry is dropped.
            // Its sender offers it again later, or this node asks for it again.
            return;
        }
        if let Ok(head) = check(own, at, damage.previous_crc, &entry) {
            let position = head.header.position;
            let is_known = own.judge().verdict(&head, &entry, position) == Authenticity::Verified;
            let came = FetchedEntry {
                position,
                bytes: entry,
                node: from,
                unproven: (!is_known).then_some(until),
            };
            self.compare(group, at, came);
        }
    }

    /// Reads the entry after a fetched one, to see whether it names the fetched entry's checksum.
    /// That is needed if the damaged bytes don't prove that the fetched entry lay there.
    pub(super) fn scan_behind(&mut self, index: GroupIndex, at: Position, came: FetchedEntry) {
        let own = self.groups.at_mut(index);
        let group = own.log.id;
        let Some(damage) = self.repairs.places.get_mut(&(group, at)) else { return };
        let entry = Entry::of_buffer(&came.bytes, came.position);
        let place = JournalPlace { group, at: entry.end(), previous_crc: Some(entry.crc) };
        damage.state = RepairStage::Proving { came };
        let mut scan = EntryScan::new(place, ENTRY_ALIGN_BYTES);
        let scanned = scan.begin(&own.log.journal, limit(own));
        self.on_scanned_behind(index, at, scan, scanned);
    }

    pub(super) fn on_behind_read(
        &mut self,
        mut scan: EntryScan,
        at: Position,
        buffer: Option<Buffer>,
    ) {
        let Some(index) = self.groups.index(scan.place.group) else { return };
        let own = self.groups.at_mut(index);
        let scanned = scan.on_judged_read(own, limit(own), buffer);
        self.on_scanned_behind(index, at, scan, scanned);
    }

    fn on_scanned_behind(
        &mut self,
        index: GroupIndex,
        at: Position,
        scan: EntryScan,
        scanned: Scanned,
    ) {
        let own = self.groups.at_mut(index);
        let group = own.log.id;
        let Some(damage) = self.repairs.places.get_mut(&(group, at)) else { return };
        let RepairStage::Proving { came } = &damage.state else { return };
        let last = own.log.applied();
        let is_proven = match scanned {
            Scanned::Read { position, bytes } => {
                let reading = RepairRead::Behind { scan, at };
                return self.outputs.push_back(self.repairs.read(own, position, bytes, reading));
            }
            Scanned::Entries { .. } => true,
            Scanned::End => (last.end, Some(last.crc)) == (scan.place.at, scan.place.previous_crc),
            Scanned::Bad { .. } => false,
        };
        let came = came.clone();
        if is_proven {
            return self.put_back(index, at, came);
        }
        damage.state = RepairStage::Hopeless { until: came.unproven.unwrap_or_default() };
        self.repairs.end(group, at, false);
    }
}
