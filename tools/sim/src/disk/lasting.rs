//! Disk faults that stay in a journal until the same bytes are written again: unreadable sectors,
//! and stale or misdirected bytes.

use crate::disk::segment::Segment;
use crate::disk::{Disk, Journal};
use hutong_core::journal::buffer::Buffer;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

impl Disk {
    /// The file with a position of a journal, and the byte in it.
    fn locate(&mut self, group: RaftGroupId, position: Position) -> Option<(&mut Segment, u64)> {
        let segment = position.0 / self.segment_bytes;
        let at = position.0 % self.segment_bytes;
        Some((self.groups.get_mut(&group.0)?.segments.get_mut(&segment)?, at))
    }

    /// Makes the sector with this position unreadable. Returns whether its segment exists.
    pub fn ruin_sector(&mut self, group: RaftGroupId, position: Position) -> bool {
        self.locate(group, position).map(|(file, at)| file.ruin(at)).is_some()
    }

    /// Replaces bytes of a journal. Returns whether that has changed any.
    pub fn overwrite(&mut self, group: RaftGroupId, position: Position, bytes: &[u8]) -> bool {
        let Some((file, at)) = self.locate(group, position) else { return false };
        let mut before = vec![0; bytes.len()];
        file.read(at, &mut before);
        file.write(at, &Buffer::copy_of(bytes));
        file.replaced.remove(&at);
        before != bytes
    }

    /// Copies the segment that contains this journal position, and returns the copy with the
    /// segment's start position.
    pub fn segment_at(&self, group: RaftGroupId, at: Position) -> Option<(Position, Vec<u8>)> {
        let segment = at.0 / self.segment_bytes;
        let file = self.groups.get(&group.0)?.segments.get(&segment)?;
        let mut bytes = vec![0; file.bytes()];
        file.read(0, &mut bytes);
        Some((Position(segment * self.segment_bytes), bytes))
    }

    /// Remembers the entries that a write is about to replace.
    pub(super) fn remember_replaced(&mut self, journal: &Journal) {
        let start = journal.segment.0 * self.segment_bytes + journal.at;
        let new = journal.buffer.bytes();
        for skipped in (0..new.len()).step_by(ENTRY_ALIGN_BYTES) {
            let position = Position(start + skipped as u64);
            if let Some((file, at)) = self.locate(journal.group, position)
                && let Some(old) = file.entry(at, position)
                && !new[skipped..].starts_with(&old)
            {
                file.replaced.insert(at, old);
            }
        }
    }

    /// Returns the bytes of journal entries that a later write has replaced, with their group and
    /// position. Of each series of adjacent entries, only the first `count` are returned.
    pub fn replaced_entries(&self, count: usize) -> Vec<(RaftGroupId, Position, Vec<u8>)> {
        let mut found = Vec::new();
        for (group, files) in &self.groups {
            for (segment, file) in &files.segments {
                let entries = Vec::from_iter(&file.replaced);
                for row in entries.chunk_by(|one, next| one.0 + one.1.len() as u64 == *next.0) {
                    let bytes = Vec::from_iter(row.iter().take(count).map(|entry| &entry.1[..]));
                    let position = Position(segment * self.segment_bytes + row[0].0);
                    found.push((RaftGroupId(*group), position, bytes.concat()));
                }
            }
        }
        found
    }
}
