//! The *older* entries of the journal cache: those that have left the recent ones, and stay in
//! memory while somebody wants them and the node has memory to spare. They are all committed and on
//! disk, and stay even when their segment is removed.
//!
//! An entry takes at least 4 KiB, however little it holds. So entries with much padding are packed:
//! several of them are copied into one buffer, without their padding.

use std::collections::VecDeque;

use crate::journal::buffer::{Buffer, align_up};
use crate::journal::cache::EntriesToKeep;
use crate::journal::format::Entry;
use crate::journal::recent::RecentEntry;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

/// An entry is packed if its padding is larger than its content divided by this number.
const PADDING_DIVISOR: usize = 8;
/// Entries are packed once this many wait for it, or once they have this many bytes.
const PACKED_ENTRIES: usize = 64;
const PACKED_BYTES: usize = 64 << 10;
/// The memory that an entry takes beside its buffer. Lists may be twice as large as their content.
const ENTRY_COST: usize = 2 * size_of::<OlderEntry>() + 64;
/// The memory that each run of an entry takes in the index of its partition.
const RUN_COST: usize = 48;

/// An entry, and where it lies in a buffer.
#[derive(Clone, Debug)]
pub(super) struct OlderEntry {
    pub position: Position,
    /// When the entry came into the cache.
    pub time: Time,
    pub buffer: Buffer,
    /// The entry's first byte in the buffer.
    pub at: u32,
    /// The size of the entry without its padding.
    pub bytes: u32,
    pub runs: u32,
    /// The size of the buffer that is freed with this entry. If entries share a buffer, it is 0 in
    /// all but the last one.
    buffer_bytes: u32,
}

impl OlderEntry {
    /// The journal position right after the entry's padding.
    pub fn end(&self) -> Position {
        Position(self.position.0 + align_up(self.bytes as usize) as u64)
    }

    fn content(&self) -> &[u8] {
        &self.buffer.bytes()[self.at as usize..][..self.bytes as usize]
    }

    fn cost(&self) -> usize {
        self.buffer_bytes as usize + ENTRY_COST + self.runs as usize * RUN_COST
    }

    fn has_much_padding(&self) -> bool {
        let bytes = self.bytes as usize;
        align_up(bytes) - bytes > bytes / PADDING_DIVISOR
    }
}

/// Entries in the order of their positions. Gaps exist only at the ends of segments.
#[derive(Debug, Default)]
pub(super) struct OlderEntries {
    entries: VecDeque<OlderEntry>,
    /// The memory that the entries take.
    bytes: usize,
    /// How many of the newest entries have come since entries were last packed.
    unpacked: usize,
    /// The total size of those `unpacked` entries that have much padding.
    bytes_to_pack: usize,
    pub wanted: EntriesToKeep,
    /// The size of all entries that the journal has appended while older ones were wanted.
    pub wanted_bytes: u64,
}

impl OlderEntries {
    /// The memory that the entries take, with their share of the partitions' indexes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The oldest entry.
    #[inline]
    pub fn first(&self) -> Option<&OlderEntry> {
        self.entries.front()
    }

    /// Adds the newest entry.
    pub fn push(&mut self, RecentEntry { position, buffer, time, .. }: RecentEntry) {
        let read = Entry::of_buffer(buffer.bytes(), position);
        let bytes = read.used_bytes() as u32;
        let runs = read.header.run_count;
        let buffer_bytes = buffer.bytes().len() as u32;
        let entry = OlderEntry { position, time, buffer, at: 0, bytes, runs, buffer_bytes };
        self.bytes += entry.cost();
        self.unpacked += 1;
        self.bytes_to_pack += if entry.has_much_padding() { bytes as usize } else { 0 };
        self.entries.push_back(entry);
        if self.unpacked >= PACKED_ENTRIES || self.bytes_to_pack >= PACKED_BYTES {
            self.pack();
        }
    }

    /// Copies the new entries that have much padding into one buffer.
    fn pack(&mut self) {
        let first = self.entries.len().saturating_sub(std::mem::take(&mut self.unpacked));
        self.bytes_to_pack = 0;
        let padded = || self.entries.range(first..).filter(|entry| entry.has_much_padding());
        let mut left = padded().count();
        if left < 2 {
            return;
        }
        let buffer = Buffer::build(padded().map(|entry| entry.bytes as usize).sum(), |mut into| {
            for content in padded().map(OlderEntry::content) {
                let this = into.split_off_mut(..content.len()).expect("it has room for all");
                this.copy_from_slice(content);
            }
        });
        let mut at = 0;
        for entry in self.entries.range_mut(first..).filter(|entry| entry.has_much_padding()) {
            left -= 1;
            self.bytes -= entry.cost();
            entry.buffer = buffer.clone();
            entry.at = at;
            entry.buffer_bytes = if left == 0 { align_up(buffer.bytes().len()) as u32 } else { 0 };
            self.bytes += entry.cost();
            at += entry.bytes;
        }
    }

    /// Removes the oldest entry.
    pub fn pop(&mut self) -> Option<OlderEntry> {
        let entry = self.entries.pop_front()?;
        self.bytes -= entry.cost();
        if self.entries.capacity() > 4 * self.entries.len() + 64 {
            self.entries.shrink_to(2 * self.entries.len());
        }
        Some(entry)
    }

    /// Copies the entries that end after `from` out of arenas that the shard must give back. Stops
    /// after about `budget` bytes, and then returns the position at which to continue.
    pub fn leave_draining(&mut self, from: Position, mut budget: usize) -> Option<Position> {
        // Packed entries share a buffer, and must share its copy, too. So the loop never stops
        // between them.
        let mut is_within_pack = false;
        let mut packed = None::<Buffer>;
        let first = self.find(from, 0);
        for entry in self.entries.range_mut(first..) {
            if budget == 0 && !is_within_pack {
                return Some(entry.position);
            }
            budget = budget.saturating_sub(align_up(entry.bytes as usize));
            let is_packed = entry.at > 0 || entry.buffer_bytes == 0;
            if entry.buffer.is_draining() {
                let copy = || Buffer::copy_of(entry.buffer.bytes());
                entry.buffer =
                    if is_packed { packed.get_or_insert_with(copy).clone() } else { copy() };
            }
            if is_packed {
                is_within_pack = entry.buffer_bytes == 0;
                packed.take_if(|_| !is_within_pack);
            }
        }
        None
    }

    /// The first entry that came into the cache at `time` or later.
    pub fn first_since(&self, time: Time) -> Option<&OlderEntry> {
        self.entries.get(self.entries.partition_point(|entry| entry.time < time))
    }

    /// The index of the first entry that ends after `position`. This is an exponential search from
    /// the index `from`, so it is fast if the entry is near.
    pub fn find(&self, position: Position, mut from: usize) -> usize {
        let is_before =
            |at: usize| self.entries.get(at).is_some_and(|entry| entry.end() <= position);
        let mut step = 1;
        while is_before(from + step - 1) {
            from += step;
            step *= 2;
        }
        while step > 1 {
            step /= 2;
            from += if is_before(from + step - 1) { step } else { 0 };
        }
        from
    }

    /// The entry with this index.
    pub fn get(&self, at: usize) -> Option<&OlderEntry> {
        self.entries.get(at)
    }

    /// The entries that end after `position`.
    pub fn ending_behind(&self, position: Position) -> impl Iterator<Item = &OlderEntry> {
        self.entries.range(self.find(position, 0)..)
    }
}
