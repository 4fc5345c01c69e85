//! Group commit: decides which entries go to disk in one write, and when.
//!
//! Normally one write is under way at a time, and entries that arrive meanwhile share the next one.
//! If a lot arrives, the disk's time depends on the number of bytes, and not on the number of
//! writes. Then several writes are under way at once.
//!
//! An entry that didn't have to wait is written from its own buffer. Entries that waited are copied
//! into one buffer and written together. Otherwise a node whose disk does fewer writes a second
//! than its leader's would fall further behind with each entry, and never catch up.

use crate::journal::buffer::Buffer;
use crate::journal::{Journal, JournalOutput};
use hutong_protocol::limits::{
    ENTRY_ALIGN_BYTES, JOURNAL_ENTRIES_IN_FLIGHT_MAX, JOURNAL_ENTRIES_PER_WRITE_MAX,
    JOURNAL_JOINT_WRITE_BYTES_MAX, JOURNAL_WRITE_BYTES_ENOUGH, JOURNAL_WRITES_IN_FLIGHT_MAX,
};
use hutong_protocol::model::position::Position;

/// Adjacent entries in the cache that are written together.
struct Joint {
    position: Position,
    /// The buffer of the first entry.
    buffer: Buffer,
    end: Position,
    entries: usize,
    /// Whether the next entry could be added, too.
    grows: bool,
}

impl Journal {
    /// Requests writes for the entries that wait in the cache, as far as the limits allow.
    pub(super) fn write_waiting(&mut self) {
        while self.written < self.append
            && let Some(joint) = self.next_write()
        {
            if let Some(unused) = self.segments.unused_before(self.written, joint.position) {
                self.clear(unused);
            }
            let position = joint.position;
            let entries = joint.entries;
            let buffer = if entries == 1 { joint.buffer } else { self.joint_buffer(&joint) };
            self.write(position, buffer, entries);
        }
    }

    fn joint_buffer(&self, joint: &Joint) -> Buffer {
        let entries = self.recent.from(joint.position).take(joint.entries);
        Buffer::build((joint.end.0 - joint.position.0) as usize, |mut into| {
            for entry in entries {
                let (this, rest) = into.split_at_mut(entry.buffer.bytes().len());
                this.copy_from_slice(entry.buffer.bytes());
                into = rest;
            }
        })
    }

    /// Requests one write of this many entries.
    pub(super) fn write(&mut self, position: Position, buffer: Buffer, entries: usize) {
        let end = Position(position.0 + buffer.bytes().len() as u64);
        let write = self.flush.begin(end, entries);
        let (segment, at) = self.segments.locate(position);
        self.outputs.push_back(JournalOutput::Write { write, segment, at, buffer });
        self.written = end;
    }

    /// The entries of the next write, if it may begin now.
    fn next_write(&self) -> Option<Joint> {
        let joint = self.next_joint()?;
        let out = self.flush.in_flight();
        let closes = self.segments.unused_before(self.written, joint.position).is_some();
        let fits = out + usize::from(closes) < JOURNAL_WRITES_IN_FLIGHT_MAX
            && self.flush.entries_in_flight() + joint.entries <= JOURNAL_ENTRIES_IN_FLIGHT_MAX;
        let bytes = (joint.end.0 - joint.position.0) as usize;
        let had_better_grow = joint.grows && out > 0 && bytes < JOURNAL_WRITE_BYTES_ENOUGH;
        (fits && !had_better_grow).then_some(joint)
    }

    fn next_joint(&self) -> Option<Joint> {
        let mut waiting = self.recent.from(self.written);
        let first = waiting.next()?;
        let position = first.position;
        let end = first.end;
        let mut joint =
            Joint { position, buffer: first.buffer.clone(), end, entries: 1, grows: true };
        for next in waiting {
            let bytes = (next.end.0 - position.0) as usize;
            joint.grows = next.position == joint.end
                && bytes <= JOURNAL_JOINT_WRITE_BYTES_MAX
                && joint.entries < JOURNAL_ENTRIES_PER_WRITE_MAX;
            if !joint.grows {
                break;
            }
            joint.end = next.end;
            joint.entries += 1;
        }
        Some(joint)
    }

    /// Writes zeros to the beginning of a segment's unused rest.
    ///
    /// A truncated entry may still lie there, and continue the checksum chain just like the new
    /// entry in the next segment. It may even be of a later term, so recovery couldn't tell which
    /// came last. The new entry only counts as flushed once these zeros are on disk as well.
    fn clear(&mut self, unused: Position) {
        let write = self.flush.begin(unused, 0);
        let (segment, at) = self.segments.locate(unused);
        let buffer = Buffer::build(ENTRY_ALIGN_BYTES, |into| into.fill(0));
        self.outputs.push_back(JournalOutput::Write { write, segment, at, buffer });
    }
}
