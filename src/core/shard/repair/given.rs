//! Takes entries of which no other node knows that they are committed. A node that waits at its own
//! start for a repair (`at_start`) asks what is damaged here, and gives what it has of that. A node
//! that has just started, or waits for a snapshot, is asked.
//!
//! The giver can't know what is committed. It may have an entry of an old leader that was replaced
//! by another. So an entry is only taken if this node knows its term to be the right one, or if it
//! has the checksum that the damaged entry's own header or the next entry names.

use bytes::Bytes;

use super::look::{Look, Looked};
use super::replace::check;
use super::{Came, Reading, Repair, Repairs, State, limit};
use crate::journal::format::{Entry, EntryHead};
use crate::journal::page::Page;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::repair_wire::{JournalPlace, put_damaged};
use crate::shard::replication::groups::{GroupIndex, RaftGroups};
use crate::shard::replication::lineage::Verdict;
use hutong_protocol::limits::{DAMAGED_PLACES_TOLD_MAX, ENTRY_ALIGN_BYTES, REPAIRS_IN_FLIGHT_MAX};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::position::Position;

impl Came {
    /// Whether the bytes read from that place prove that this is the entry that lay there.
    pub(super) fn is_proven_by(&self, there: Option<&[u8]>) -> bool {
        let crc = Entry::of_page(&self.bytes, self.position).crc;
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
            let is_given_up = matches!(damage.state, State::Hopeless { .. });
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

    /// A node is back. It may have what no other one had, so it is asked without a backoff.
    pub(crate) fn ask_returned(&mut self, node: NodeId) {
        for group in self.groups.iter() {
            for place in self.repairs.damaged_everywhere(self.groups, group.log.id) {
                self.peers.ask_held(node, place);
            }
        }
    }

    /// A node gives what it has behind such a place. It need not be the right entry.
    pub fn take_given(&mut self, from: NodeId, place: JournalPlace, entry: Bytes) {
        let JournalPlace { group, at, .. } = place;
        let Some(own) = self.groups.get(group) else { return };
        let Some(damage) = self.repairs.places.get(&(group, at)) else { return };
        let State::Hopeless { until } = damage.state else { return };
        if self.repairs.under_way().get(&group).is_some_and(|out| *out >= REPAIRS_IN_FLIGHT_MAX) {
            // It is given again, or asked for in the next round.
            return;
        }
        if let Ok(head) = check(own, at, damage.previous_crc, &entry) {
            let position = head.header.position;
            let is_known = own.judge().verdict(&head, &entry, position) == Verdict::Genuine;
            let came =
                Came { position, bytes: entry, node: from, unproven: (!is_known).then_some(until) };
            self.compare(group, at, came);
        }
    }

    /// The damaged place itself doesn't prove that this entry lay there, so the entry behind it is
    /// read.
    pub(super) fn look_behind(&mut self, index: GroupIndex, at: Position, came: Came) {
        let own = self.groups.at_mut(index);
        let group = own.log.id;
        let Some(damage) = self.repairs.places.get_mut(&(group, at)) else { return };
        let entry = Entry::of_page(&came.bytes, came.position);
        let place = JournalPlace { group, at: entry.end(), previous_crc: Some(entry.crc) };
        damage.state = State::Proving { came };
        let mut look = Look::new(place, ENTRY_ALIGN_BYTES);
        let looked = look.begin(&own.log.journal, limit(own));
        self.on_looked_behind(index, at, look, looked);
    }

    pub(super) fn on_behind_read(&mut self, mut look: Look, at: Position, page: Option<Page>) {
        let Some(index) = self.groups.index(look.place.group) else { return };
        let own = self.groups.at_mut(index);
        let looked = look.on_judged_read(own, limit(own), page);
        self.on_looked_behind(index, at, look, looked);
    }

    fn on_looked_behind(&mut self, index: GroupIndex, at: Position, look: Look, looked: Looked) {
        let own = self.groups.at_mut(index);
        let group = own.log.id;
        let Some(damage) = self.repairs.places.get_mut(&(group, at)) else { return };
        let State::Proving { came } = &damage.state else { return };
        let last = own.log.applied();
        let is_proven = match looked {
            Looked::Read { position, bytes } => {
                let reading = Reading::Behind { look, at };
                return self.outputs.push_back(self.repairs.read(own, position, bytes, reading));
            }
            Looked::Entries { .. } => true,
            Looked::End => (last.end, Some(last.crc)) == (look.place.at, look.place.previous_crc),
            Looked::Bad { .. } => false,
        };
        let came = came.clone();
        if is_proven {
            return self.put_back(index, at, came);
        }
        damage.state = State::Hopeless { until: came.unproven.unwrap_or_default() };
        self.repairs.end(group, at, false);
    }
}
