//! Finds out which entry is lost when the disk fails to read a chunk of a journal.

use super::look::{Look, Looked};
use super::{FoundBy, Reading, Repair, Repairs, limit};
use crate::journal::page::Page;
use crate::shard::peers::repair_wire::JournalPlace;
use hutong_protocol::limits::{DAMAGED_PLACES_MAX, READ_CHUNK_BYTES, SCRUB_READ_BYTES};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

/// How far a failed read may have reached. A consumer's chunk goes on to the start of an entry.
const SEARCH_BYTES: u64 = 2 * READ_CHUNK_BYTES as u64;

impl Repairs {
    /// The disk could not read the chunk that begins with the entry at `from`. If other nodes may
    /// have the lost entry, it is searched for. Until then, whoever reads the chunk gets an error.
    pub fn unreadable(&mut self, group: RaftGroupId, from: Position) {
        if self.has_others && self.unreadable.len() < DAMAGED_PLACES_MAX {
            self.unreadable.entry((group, from)).or_insert(false);
            self.due = Some(Time(0));
        }
    }
}

impl<P: Page> Repair<'_, P> {
    /// Begins to search the chunks that were reported since the last call.
    pub(super) fn look_into_unreadable(&mut self) {
        let places = self.repairs.unreadable.iter_mut();
        let new =
            places.filter_map(|(place, begun)| (!std::mem::replace(begun, true)).then_some(*place));
        let new: Vec<_> = new.collect();
        for (group, from) in new {
            let place = JournalPlace { group, at: from, previous_crc: None };
            self.look_on(place, from);
        }
    }

    fn look_on(&mut self, place: JournalPlace, from: Position) {
        let Some(own) = self.groups.get(place.group) else { return };
        let mut look = Look::new(place, SCRUB_READ_BYTES);
        let looked = look.begin(&own.log.journal, limit(own));
        self.looked_into_unreadable(look, looked, from);
    }

    /// A read within such a chunk is done.
    pub(super) fn on_unreadable_read(&mut self, mut look: Look, page: Option<P>, from: Position) {
        let Some(own) = self.groups.get(look.place.group) else { return };
        let looked = look.on_judged_read(own, limit(own), page);
        self.looked_into_unreadable(look, looked, from);
    }

    fn looked_into_unreadable(&mut self, look: Look, looked: Looked<P>, from: Position) {
        let (place, group) = (look.place, look.place.group);
        let Some(own) = self.groups.get(group) else { return };
        match looked {
            Looked::Read { position, bytes } => {
                let reading = Reading::Unreadable { look, from };
                return self.outputs.push_back(self.repairs.read(own, position, bytes, reading));
            }
            Looked::Entries { heads, end, .. } if end.0 < from.0 + SEARCH_BYTES => {
                let previous_crc = heads.last().map(|head| head.crc);
                return self.look_on(JournalPlace { at: end, previous_crc, ..place }, from);
            }
            Looked::Bad { .. } => {
                let (crc, outputs) = (place.previous_crc, &mut *self.outputs);
                self.repairs.damaged(own, place.at, crc, FoundBy::Disk, outputs);
            }
            Looked::Entries { .. } | Looked::End => {}
        }
        self.repairs.unreadable.remove(&(group, from));
    }
}
