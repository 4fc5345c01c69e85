//! Tells whether a bad entry at a journal's end is damaged or a torn write, in the cases where
//! `recovery` finds no later entry that proves damage.
//!
//! A disk writes each sector whole or not at all. So a torn entry has a sector that still holds its
//! previous content, and neither this entry nor any later one was acknowledged. A bad entry without
//! such a sector is damaged, and may have been acknowledged. Only the first bad entry matters.
//!
//! The previous content is unknown in a recycled segment, and after a truncation. A cluster must
//! recover from a loss of power there, too. So an entry counts as unfinished unless it has a
//! [`Sign`] of damage.
//!
//! A torn entry looks like a flipped bit by chance, once in 500 times for each MiB of its size. The
//! node then waits for the other voters, and loses nothing.

use std::fmt;

use crate::journal::format::{
    ENTRY_HEADER_BYTES, Entry, EntryHead, RUN_BYTES, SEGMENT_HEADER_BYTES, checksum, u32_at,
};
use crate::journal::recovery::{JournalFiles, RecoverError, Recovered, continues};
use crate::journal::salvage::Salvage;
use crate::journal::source::SegmentSource;
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, ENTRY_BYTES_MAX};
use hutong_protocol::model::position::Position;

/// The smallest unit that any disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// This many bytes of zeros after a journal's last entry show that its segment file is new, and not
/// a reused one with old entries.
const FRESH_BYTES: u64 = 4 << 20;

/// In a bad entry of up to this size, a change of any one byte that makes the checksum right proves
/// damage. In larger entries only a single bit does, since some byte would explain the checksum of
/// over one in a thousand unfinished writes by chance.
const BYTE_SEARCH_BYTES_MAX: usize = 16 << 10;

/// The polynomial of CRC-32C, with its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// The evidence that a bad entry is damaged, and not an unfinished write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sign {
    Unreadable,
    /// The entry's header is wrong, although the disk sector that holds it was written.
    Header,
    /// The entry's checksum is right again after a change of one bit or byte.
    Flipped,
    /// The entry is bad although all its disk sectors were written: it has only one, or it was
    /// written over zeros and none of its sectors is all zeros.
    AllWritten,
}

impl fmt::Display for Sign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Sign::Unreadable => "the disk can't read it",
            Sign::Header => "its header has changed",
            Sign::Flipped => "one of its bytes has changed",
            Sign::AllWritten => "its checksum is wrong, though all of it was written",
        })
    }
}

/// A damaged entry right after the last intact one of a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamagedTail {
    pub position: Position,
    pub sign: Sign,
    /// The checksum in the entry's header, if it has a header. The checksum may be damaged, too.
    pub crc: Option<u32>,
}

/// Looks for damage at the end of a journal that was recovered.
///
/// # Errors
/// If a segment can't be read at all.
pub fn damaged_tail(
    files: &JournalFiles<'_>,
    recovered: &Recovered,
    source: &mut Salvage<'_>,
) -> Result<Option<DamagedTail>, RecoverError> {
    let segments = &recovered.segments;
    let mut tail = Tail { files, recovered, source };
    let mut position = segments.entry_start(recovered.tail.append);
    let mut block = tail.read(position, ENTRY_ALIGN_BYTES)?;
    // A disk block of zeros after the last intact entry may mean that the journal continues in the
    // next segment. An entry there only counts as flushed once these zeros are on disk.
    let may_be_closed = is_zeros(&block) && !tail.source.has_failed(position, block.len());
    if may_be_closed && segments.locate(position).1 > SEGMENT_HEADER_BYTES {
        position = segments.next_segment_start(position);
        block = tail.read(position, ENTRY_ALIGN_BYTES)?;
    }
    let crc = EntryHead::read(&block, position).map(|head| head.crc);
    Ok(tail.sign(position, &block)?.map(|sign| DamagedTail { position, sign, crc }))
}

struct Tail<'a, 'b> {
    files: &'a JournalFiles<'a>,
    recovered: &'a Recovered,
    source: &'a mut Salvage<'b>,
}

impl Tail<'_, '_> {
    /// Looks for a sign of damage at `position`, where the entry after the last intact one would
    /// begin. `block` is the disk block at that position.
    fn sign(&mut self, position: Position, block: &[u8]) -> Result<Option<Sign>, RecoverError> {
        if self.source.has_failed(position, block.len()) {
            return Ok(Some(Sign::Unreadable));
        }
        if is_zeros(&block[..SECTOR_BYTES]) {
            return Ok(None);
        }
        let Some(head) = EntryHead::read(block, position) else {
            if self.names_its_place(position, block) {
                return Ok(Some(Sign::Header));
            }
            return Ok(self.was_zeros(position)?.then_some(Sign::AllWritten));
        };
        let bytes = self.read(position, head.entry_bytes())?;
        if Entry::read(&bytes, position).is_some() {
            return Ok(None);
        }
        let used = ENTRY_HEADER_BYTES + head.header.body_bytes as usize;
        if is_flipped(&bytes, used) {
            return Ok(Some(Sign::Flipped));
        }
        if used <= SECTOR_BYTES {
            return Ok(Some(Sign::AllWritten));
        }
        if !continues(&self.recovered.last, &head) {
            // The header doesn't continue the journal. If it still has the checksum of the last
            // intact entry, it is the damaged next entry: an old, leftover one would name another.
            let is_next = head.header.previous_crc == self.recovered.last.crc;
            return Ok(is_next.then_some(Sign::Header));
        }
        if self.source.has_failed(position, bytes.len()) {
            return Ok(Some(Sign::Unreadable));
        }
        if self.has_wrong_length(&head)? {
            return Ok(Some(Sign::Header));
        }
        let has_hole = bytes.chunks(SECTOR_BYTES).take(used.div_ceil(SECTOR_BYTES)).any(is_zeros);
        Ok((!has_hole && self.was_zeros(position)?).then_some(Sign::AllWritten))
    }

    /// Whether a disk block looks like the header of the entry after the last intact one: at least
    /// two of its position, its index and its predecessor's checksum are right.
    fn names_its_place(&self, position: Position, block: &[u8]) -> bool {
        let last = &self.recovered.last;
        let fields = [
            block[16..24] == position.0.to_le_bytes(),
            block[24..32] == (last.index.0 + 1).to_le_bytes(),
            block[56..60] == last.crc.to_le_bytes(),
        ];
        fields.into_iter().filter(|is_right| *is_right).count() >= 2
    }

    /// Whether only the length in an entry's header is damaged: the entry is intact if its length
    /// is computed from the sizes of its runs.
    fn has_wrong_length(&mut self, head: &EntryHead) -> Result<bool, RecoverError> {
        let position = head.header.position;
        let data_at = ENTRY_HEADER_BYTES + head.header.run_count as usize * RUN_BYTES;
        let front = self.read(position, data_at)?;
        let lines = front[ENTRY_HEADER_BYTES..data_at].chunks_exact(RUN_BYTES);
        let used = data_at + lines.map(|line| u32_at(line, 8) as usize).sum::<usize>();
        if used > ENTRY_BYTES_MAX {
            return Ok(false);
        }
        let mut bytes = self.read(position, used)?;
        bytes[8..12].copy_from_slice(&((used - ENTRY_HEADER_BYTES) as u32).to_le_bytes());
        Ok(Entry::read(&bytes, position).is_some())
    }

    /// Whether the entries from `position` on were written over zeros, and not over old entries of
    /// a reused segment. The bytes that follow them tell.
    fn was_zeros(&mut self, position: Position) -> Result<bool, RecoverError> {
        // If no entry header follows the journal's end, nothing is proven: the bytes may be the
        // middle of an entry that was truncated long ago.
        let Some(cut) = self.recovered.cut else { return Ok(false) };
        let size = self.files.segment_bytes;
        let end = cut.position.0 + cut.bytes;
        let bytes = FRESH_BYTES.min(size / 4);
        let truncation = self.files.truncation;
        let has_leftovers = truncation.is_some_and(|cut| cut.position.0 + size > position.0);
        let is_within = end > position.0 && end + bytes <= position.0.next_multiple_of(size);
        Ok(!has_leftovers && is_within && is_zeros(&self.read(Position(end), bytes as usize)?))
    }

    /// Reads at least this many bytes from a position. Bytes beyond the position's segment are
    /// zeros.
    fn read(&mut self, position: Position, bytes: usize) -> Result<Vec<u8>, RecoverError> {
        let group = self.files.group;
        let (segment, at) = self.recovered.segments.locate(position);
        let mut found = vec![0; bytes.next_multiple_of(ENTRY_ALIGN_BYTES)];
        if self.files.segments.contains(&segment) {
            let within = found.len().min((self.files.segment_bytes - at) as usize);
            let read = self.source.read(group, segment, at, &mut found[..within]);
            read.map_err(|problem| RecoverError::Segment { group, segment, problem })?;
        }
        Ok(found)
    }
}

/// Whether one wrong byte, in a sector that was written, explains the wrong checksum of an entry.
///
/// A CRC is linear: the difference of two checksums is the checksum of the difference. Undoing its
/// steps byte by byte leaves only the flipped bits when their byte is reached.
fn is_flipped(entry: &[u8], used: usize) -> bool {
    let mut difference = checksum(&entry[8..used]) ^ u32_at(entry, 4);
    let is_in_checksum = difference.to_le_bytes().iter().filter(|byte| **byte != 0).count() == 1;
    is_in_checksum
        || (8..used).rev().any(|at| {
            for _ in 0..8 {
                let carry = difference >> 31;
                difference = ((difference ^ (carry * POLYNOMIAL)) << 1) | carry;
            }
            let start = at - at % SECTOR_BYTES;
            let end = start + SECTOR_BYTES;
            difference <= 0xff
                && (difference.is_power_of_two() || used <= BYTE_SEARCH_BYTES_MAX)
                && !is_zeros(&entry[start..end])
                && is_zeros(&entry[used.min(end)..end])
        })
}

fn is_zeros(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
