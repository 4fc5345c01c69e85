//! Reads the leader's journal for one member, entry after entry. `catch_up` sends the entries as
//! Raft's messages, and `snapshot_transfer` as parts of a snapshot. The member will apply them, so
//! only entries that are verified to belong to the log are passed on (`checksum_chain`).

use crate::journal::Journal;
use crate::journal::buffer::Buffer;
use crate::journal::format::EntryHead;
use crate::journal::reader::{Behind, scan};
use crate::shard::peers::wire::repair::JournalPlace;
use crate::shard::replication::checksum_chain::Judge;
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, READ_CHUNK_BYTES};
use hutong_protocol::model::ids::{ReadId, SegmentId};
use hutong_protocol::model::position::{Chain, Position};

/// The most messages with entries that may be in flight to a lagging member. The limit leaves the
/// disk and the connection to the replication of new entries most of the time.
pub const IN_FLIGHT_MAX: usize = 4;

/// Where the journal is read next for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Feed {
    at: Position,
    /// The size in bytes of the next entry to read from the journal. If it is unknown, a read of
    /// the default size is made.
    bytes: Option<usize>,
    /// The read that is under way.
    read: Option<ReadId>,
    /// The position where the next entry wasn't found, before the search went on in the next
    /// segment. It is the unused end of a segment, or damage.
    passed: Option<Position>,
    /// Whether the journal position in `passed`, where the next entry was looked for in vain, holds
    /// an entry that was once truncated.
    left_over: bool,
    /// A read up to this position has failed, so each entry before it is read alone.
    careful_until: Position,
}

/// The bytes of a segment's file that a read covers.
pub(crate) struct SegmentRange {
    pub segment: SegmentId,
    /// The first byte, counted from the beginning of the file.
    pub at: u64,
    pub bytes: usize,
}

/// The result of a read of the journal for a member.
pub(crate) enum Fed {
    /// The read has brought these entries, which fill the first `bytes` bytes of the buffer.
    Entries { heads: Vec<EntryHead>, last: Chain, bytes: usize },
    /// The read has brought no entry yet, and another read is needed.
    Again,
    /// No intact entry follows at this place.
    Missing { at: Position, left_over: bool },
    /// The entry that was read doesn't chain to the member's last one, so the two journals differ.
    Differs,
    /// Entries follow at this place, but they aren't verified. They may be truncated entries that
    /// are still on disk.
    Unproven(JournalPlace),
}

impl Feed {
    /// Begins at this position.
    pub fn new(at: Position) -> Feed {
        Feed { at, bytes: None, read: None, passed: None, left_over: false, careful_until: at }
    }

    /// The read that is under way.
    pub fn reading(&self) -> Option<ReadId> {
        self.read
    }

    /// Begins the next read, and returns what it must read.
    pub fn read(&mut self, journal: &Journal, read: ReadId) -> SegmentRange {
        self.read = Some(read);
        let (segment, byte) = journal.locate(self.at);
        let bytes = self.read_bytes(journal).min((journal.segment_bytes() - byte) as usize);
        SegmentRange { segment, at: byte, bytes }
    }

    fn is_careful(&self) -> bool {
        self.at < self.careful_until
    }

    fn read_bytes(&self, journal: &Journal) -> usize {
        if self.is_careful() {
            return self.bytes.unwrap_or(ENTRY_ALIGN_BYTES);
        }
        // A read ends where an entry is known to begin. Otherwise the last one would be read twice.
        let whole = journal.chunk_end(self.at).map(|end| (end.0 - self.at.0) as usize);
        self.bytes.map(with_next_head).or(whole).unwrap_or(READ_CHUNK_BYTES)
    }

    /// Finds the entries in `buffer` that follow the last `sent` one, up to `until`. `buffer` is
    /// `None` if the read failed.
    pub(crate) fn on_read(
        &mut self,
        judge: &Judge<'_>,
        buffer: Option<&Buffer>,
        sent: Option<Chain>,
        until: Position,
    ) -> Fed {
        let Feed { at, passed, left_over, careful_until, .. } = *self;
        let journal = &judge.log.journal;
        if buffer.is_none() && !self.is_careful() {
            self.careful_until = Position(at.0 + self.read_bytes(journal) as u64);
            self.read = None;
            self.bytes = None;
            return Fed::Again;
        }
        let bytes = buffer.map_or(&[][..], Buffer::bytes);
        let readable = journal.readable_until(at).min(until);
        let (mut heads, mut behind) = following(bytes, at, sent, readable);
        let proven = judge.proven(&heads, bytes);
        if let Some(last) = heads[..proven].last().map(EntryHead::chain) {
            *self = Feed { careful_until, ..Feed::new(journal.entry_start(last.end)) };
            // A large entry is read by itself. In whole chunks, most of it would be read twice.
            if let Behind::More(bytes) = behind {
                self.bytes =
                    (bytes > READ_CHUNK_BYTES / 2 && proven == heads.len()).then_some(bytes);
            }
            heads.truncate(proven);
            return Fed::Entries { heads, last, bytes: (last.end.0 - at.0) as usize };
        }
        let refused = if let Behind::Refused(head) = behind { Some(head) } else { None };
        let first = heads.first().copied().or(refused);
        if buffer.is_none() || first.is_some_and(|head| judge.is_stale(&head, bytes, at)) {
            behind = Behind::Nothing;
        } else if !heads.is_empty() {
            let at = passed.unwrap_or(at);
            let previous_crc = sent.map(|sent| sent.crc);
            return Fed::Unproven(JournalPlace { group: judge.log.id, at, previous_crc });
        }
        let next = journal.next_segment_start(at);
        let is_first = journal.is_segment_start(at);
        let differs = matches!(behind, Behind::Refused(_));
        if let Behind::More(bytes) = behind {
            self.read = None;
            self.bytes = Some(bytes);
        } else if differs && is_first && (passed.is_none() || left_over) {
            return Fed::Differs;
        } else if is_first || next >= until {
            return Fed::Missing { at: passed.unwrap_or(at), left_over };
        } else {
            *self = Feed { passed: Some(at), left_over: differs, ..Feed::new(next) };
        }
        Fed::Again
    }
}

/// How much to read for an entry of this size. That includes the head of the next entry, which
/// states that entry's size.
fn with_next_head(entry_bytes: usize) -> usize {
    entry_bytes + ENTRY_ALIGN_BYTES
}

/// The intact entries at the front of `bytes`, which lie at `position` and follow `last`. Without
/// `last`, the first entry is taken as it is. None of them ends after `until`.
pub(crate) fn following(
    bytes: &[u8],
    position: Position,
    mut last: Option<Chain>,
    until: Position,
) -> (Vec<EntryHead>, Behind) {
    let mut heads = Vec::new();
    let (_, behind) = scan(bytes, position, until, |head| {
        let follows = last.replace(head.chain()).is_none_or(|last| {
            head.header.previous_crc == last.crc && head.header.index.0 == last.index.0 + 1
        });
        if follows {
            heads.push(*head);
        }
        follows
    });
    (heads, behind)
}
