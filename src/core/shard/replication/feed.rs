//! Reads the leader's journal for one member, entry after entry. `catch_up` sends the entries as
//! Raft's messages, and `snapshot_transfer` as parts of a snapshot.

use crate::journal::Journal;
use crate::journal::format::EntryHead;
use crate::journal::page::Page;
use crate::journal::reader::{Behind, scan};
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, READ_CHUNK_BYTES};
use hutong_protocol::model::ids::{ReadId, SegmentId};
use hutong_protocol::model::position::{Chain, Position};

/// How many messages with entries may be on their way to a member. So the other members' live tail
/// has the disk and the connection to itself most of the time.
pub const IN_FLIGHT_MAX: usize = 4;

/// Where the journal is read next for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Feed {
    at: Position,
    /// Without this size, one chunk is read.
    bytes: Option<usize>,
    /// The read that is under way.
    read: Option<ReadId>,
    /// The place where the next entry wasn't found. It is the end of a segment, or damage.
    passed: Option<Position>,
    /// Whether a different entry lies there, which was once cut off.
    left_over: bool,
}

/// What a read has brought.
pub(crate) enum Fed {
    /// These entries, which fill the first `bytes` bytes of the page.
    Entries { heads: Vec<EntryHead>, last: Chain, bytes: usize },
    /// Another read is needed.
    Again,
    /// No intact entry follows at this place.
    Missing { at: Position, left_over: bool },
    /// The entry there follows another one than the member's.
    Differs,
}

impl Feed {
    /// Begins at this position.
    pub fn new(at: Position) -> Feed {
        Feed { at, bytes: None, read: None, passed: None, left_over: false }
    }

    /// The read that is under way.
    pub fn reading(&self) -> Option<ReadId> {
        self.read
    }

    /// Begins the next read. Returns its segment, its first byte and its length.
    pub fn read<P: Page>(&mut self, journal: &Journal<P>, read: ReadId) -> (SegmentId, u64, usize) {
        self.read = Some(read);
        let (segment, byte) = journal.locate(self.at);
        // A read ends where an entry is known to begin. Otherwise the last one would be read twice.
        let whole = journal.chunk_end(self.at).map(|end| (end.0 - self.at.0) as usize);
        let bytes = self.bytes.or(whole).unwrap_or(READ_CHUNK_BYTES);
        (segment, byte, bytes.min((journal.segment_bytes() - byte) as usize))
    }

    /// Looks in the page for the entries that follow `sent`, up to `until`.
    pub(crate) fn on_read<P: Page>(
        &mut self,
        journal: &Journal<P>,
        page: &P,
        sent: Option<Chain>,
        until: Position,
    ) -> Fed {
        let Feed { at, passed, left_over, .. } = *self;
        let readable = journal.readable_until(at).min(until);
        let (heads, behind) = following(page.bytes(), at, sent, readable);
        if let Some(last) = heads.last().map(EntryHead::chain) {
            *self = Feed::new(journal.entry_start(last.end));
            // A large entry is read by itself. In whole chunks, most of it would be read twice.
            if let Behind::More(bytes) = behind {
                self.bytes = (bytes > READ_CHUNK_BYTES / 2).then_some(with_next_head(bytes));
            }
            return Fed::Entries { heads, last, bytes: (last.end.0 - at.0) as usize };
        }
        let (next, is_first) = (journal.next_segment_start(at), journal.is_segment_start(at));
        let differs = matches!(behind, Behind::Refused(_));
        if let Behind::More(bytes) = behind {
            (self.read, self.bytes) = (None, Some(with_next_head(bytes)));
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
/// `last`, the first entry is taken as it is. None of them ends behind `until`.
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
        heads.extend(follows.then_some(*head));
        follows
    });
    (heads, behind)
}
