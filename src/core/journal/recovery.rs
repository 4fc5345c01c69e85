//! Crash recovery: finds the valid end of a journal. It only reads, and changes nothing.
//!
//! The entries are read in order from a known place. Each must state its own position, have the
//! right checksum, and follow the index and checksum of the entry before it. Its term must not be
//! older. The first place where this fails is the *bad place*. The bytes after it decide the
//! outcome:
//!
//! - If there are no intact entries, or only some that may have been written at the same time as
//!   the lost one, the journal ends here. `tail` tells whether the rest is torn or damaged.
//! - If an intact entry was made after the bad place was on disk, the journal is damaged in the
//!   middle. Recovery stops and names the place.
//!
//! There are three proofs that the bad place was on disk. The vote file says so. Or this node made
//! the later entry itself, and had flushed past the bad place by then (`flushed`). Or the later
//! entry is further away than writes under way can be.

use thiserror::Error;

use crate::journal::JournalTail;
use crate::journal::format::{Entry, EntryHead, SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::journal::reader::{Unreadable, Window};
use crate::journal::segments::Segments;
use crate::journal::source::SegmentSource;
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, ENTRY_BYTES_MAX, JOURNAL_ENTRIES_IN_FLIGHT_MAX};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{LogIndex, Position, Term};

/// The journal to recover.
#[derive(Clone, Debug)]
pub struct JournalFiles<'a> {
    pub group: RaftGroupId,
    pub node: NodeId,
    pub segment_bytes: u64,
    /// The existing segments, in ascending order.
    pub segments: &'a [SegmentId],
    /// The last truncation of this journal that a leader has caused, if any.
    pub truncation: Option<Truncation>,
    /// The flush position that the vote file has recorded. Everything before it was on disk once.
    pub flushed: Position,
}

/// Where a follower's journal was truncated because its leader had different entries there.
///
/// Entries after that position with an earlier term than the leader's may be left over. They prove
/// nothing about the entries before them. The truncation is recorded in the vote file before any
/// new entry is written from that position on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Truncation {
    pub position: Position,
    /// The term of the leader that caused the truncation.
    pub term: Term,
}

impl Truncation {
    /// Whether an entry may be left over from before the truncation.
    pub(crate) fn may_have_cut(&self, head: &EntryHead) -> bool {
        head.header.position >= self.position && head.header.term < self.term
    }
}

/// The last entry before the place where reading begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Chain {
    pub index: LogIndex,
    pub term: Term,
    pub crc: u32,
}

/// The result of a recovery.
#[derive(Clone, Debug)]
pub struct Recovered {
    pub segments: Segments,
    pub tail: JournalTail,
    /// The last entry of the journal that is intact and continues the chain of checksums.
    pub last: Chain,
    /// For each segment that was read, the end of its last valid entry.
    pub ends: Vec<Position>,
    /// The torn tail that recovery has dropped, if any.
    pub cut: Option<TornTail>,
}

/// The torn tail of a journal: the entries after its last intact one, which a crash has left
/// unfinished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TornTail {
    pub position: Position,
    /// How many entries in the torn tail have a readable header.
    pub entries: u64,
    /// The size in bytes of the unfinished entries that recovery drops from the journal's end.
    pub bytes: u64,
    /// The first intact entry in the torn tail.
    pub first_intact: Option<Later>,
}

/// An intact entry after the place where the journal's chain of checksums breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Later {
    pub position: Position,
    pub index: LogIndex,
    pub term: Term,
}

/// Why a journal can't be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RecoverError {
    #[error(
        "Raft group {group}: damaged entry in segment {segment} at position {position}: a whole \
         entry with index {later_index} follows at position {later}, so this one was on disk once. \
         Nothing was changed. If the node has others in its cluster, start it with this directory \
         as it is: they give it what is damaged. If it is alone, restore the segment file from a \
         copy"
    )]
    Damaged {
        group: RaftGroupId,
        segment: SegmentId,
        position: Position,
        later: Position,
        later_index: LogIndex,
        later_term: Term,
    },
    #[error("Raft group {group}: segment {segment} is missing, though later segments are there")]
    Missing { group: RaftGroupId, segment: SegmentId },
    #[error("Raft group {group}: segment {segment} can't be used: {problem}")]
    Segment { group: RaftGroupId, segment: SegmentId, problem: String },
    #[error(
        "Raft group {group}: the checkpoint is missing or damaged ({problem}), and the journal's \
         beginning has been trimmed, so what came before segment {first} is unknown"
    )]
    Checkpoint { group: RaftGroupId, first: SegmentId, problem: String },
}

impl RecoverError {
    /// The segment at fault and, if known, the position.
    pub fn place(&self) -> (SegmentId, Option<Position>) {
        match self {
            RecoverError::Damaged { segment, position, .. } => (*segment, Some(*position)),
            RecoverError::Missing { segment, .. } | RecoverError::Segment { segment, .. } => {
                (*segment, None)
            }
            RecoverError::Checkpoint { first, .. } => (*first, None),
        }
    }
}

/// Reads the journal from `from` on, where the entry `chain` ends. Hands each valid entry to
/// `visit`, in order. If `chain` is `None`, the first intact entry is accepted without a check of
/// its predecessor.
///
/// # Errors
/// Why the journal can't be used. Nothing was changed on disk.
pub fn recover(
    files: &JournalFiles<'_>,
    from: Position,
    chain: Option<Chain>,
    source: &mut dyn SegmentSource,
    mut visit: impl FnMut(&Entry<'_>),
) -> Result<Recovered, RecoverError> {
    let segments = check_segments(files, from, source)?;
    let end = files.segments.last().map_or(0, |last| (last.0 + 1) * files.segment_bytes);
    let window = Window::new(files.group, files.segment_bytes, Position(end));
    let mut walk = RecoveryWalk { window, source, segments, at: from, chain };
    let mut ends = vec![from];
    while let Some(entry) = walk.next_entry()? {
        // `ends` has one position for each segment, so an entry in the same segment replaces the
        // last one.
        ends.pop_if(|end| *end == entry.header.position);
        ends.push(entry.end());
        visit(&entry);
    }
    let cut = walk.judge_tail(files)?;
    let last = walk.chain.unwrap_or_default();
    let tail = JournalTail { append: walk.at, last_crc: last.crc };
    Ok(Recovered { segments: walk.segments, tail, last, ends, cut })
}

/// Checks that the segments have no gap and include `from`, and that each segment to be read has a
/// matching header.
fn check_segments(
    files: &JournalFiles<'_>,
    from: Position,
    source: &mut dyn SegmentSource,
) -> Result<Segments, RecoverError> {
    let start = SegmentId(from.0 / files.segment_bytes);
    let Some((&first, &last)) = files.segments.first().zip(files.segments.last()) else {
        return Ok(Segments::new(files.segment_bytes, start, start));
    };
    for (expected, found) in (first.0..).zip(files.segments) {
        if found.0 != expected {
            return Err(RecoverError::Missing { group: files.group, segment: SegmentId(expected) });
        }
    }
    if start < first || start.0 > last.0 + 1 {
        return Err(RecoverError::Missing { group: files.group, segment: start });
    }
    for &segment in files.segments.iter().filter(|segment| **segment >= start) {
        check_header(files, segment, source).map_err(|problem| RecoverError::Segment {
            group: files.group,
            segment,
            problem,
        })?;
    }
    Ok(Segments::new(files.segment_bytes, first, SegmentId(last.0 + 1)))
}

fn check_header(
    files: &JournalFiles<'_>,
    segment: SegmentId,
    source: &mut dyn SegmentSource,
) -> Result<(), String> {
    let mut block = vec![0; SEGMENT_HEADER_BYTES as usize];
    source.read(files.group, segment, 0, &mut block)?;
    let header = SegmentHeader::decode(&block)?;
    if header.group != files.group || header.segment != segment {
        return Err(format!(
            "its header says group {}, segment {}: was the file renamed?",
            header.group, header.segment
        ));
    }
    if header.segment_bytes != files.segment_bytes {
        return Err(format!(
            "its header says {} bytes for each segment, and this data directory has {}",
            header.segment_bytes, files.segment_bytes
        ));
    }
    Ok(())
}

struct RecoveryWalk<'a> {
    window: Window,
    source: &'a mut dyn SegmentSource,
    segments: Segments,
    at: Position,
    chain: Option<Chain>,
}

impl RecoveryWalk<'_> {
    /// The next entry that continues the chain. It is at the current place, or at the start of the
    /// next segment.
    fn next_entry(&mut self) -> Result<Option<Entry<'_>>, RecoverError> {
        let follows = |head: &EntryHead| self.chain.is_none_or(|chain| continues(&chain, head));
        let Some(entry) = self.window.entry_behind(self.source, self.at, follows)? else {
            return Ok(None);
        };
        self.at = entry.end();
        self.chain =
            Some(Chain { index: entry.header.index, term: entry.header.term, crc: entry.crc });
        Ok(Some(entry))
    }

    /// Searches the bytes after the last valid entry. Returns the torn tail if there is one, or an
    /// error if a later entry proves that the journal is damaged in the middle.
    fn judge_tail(&mut self, files: &JournalFiles<'_>) -> Result<Option<TornTail>, RecoverError> {
        let last = self.chain.unwrap_or_default();
        let mut cut = None;
        let mut position = self.segments.entry_start(self.at);
        while let Some(next) = self.next_head(position)? {
            position = Position(next.0 + ENTRY_ALIGN_BYTES as u64);
            let Some(head) = self.window.head(self.source, next)? else { continue };
            if head.header.term < last.term || head.header.index <= last.index {
                continue;
            }
            if files.truncation.is_some_and(|truncation| truncation.may_have_cut(&head)) {
                continue;
            }
            let whole = self.window.is_intact(self.source, next)?;
            if whole && proves_damage(files, self.at, &last, &head) {
                let (segment, _) = self.segments.locate(self.at);
                return Err(RecoverError::Damaged {
                    group: files.group,
                    segment,
                    position: self.at,
                    later: next,
                    later_index: head.header.index,
                    later_term: head.header.term,
                });
            }
            let cut = cut.get_or_insert(TornTail {
                position: self.at,
                entries: 0,
                bytes: 0,
                first_intact: None,
            });
            let later = Later { position: next, index: head.header.index, term: head.header.term };
            cut.first_intact = cut.first_intact.or(whole.then_some(later));
            cut.entries += 1;
            cut.bytes = cut.bytes.max(head.end().0 - self.at.0);
        }
        Ok(cut)
    }
}

pub(super) fn continues(chain: &Chain, entry: &EntryHead) -> bool {
    entry.header.index.0 == chain.index.0 + 1
        && entry.header.term >= chain.term
        && entry.header.previous_crc == chain.crc
}

fn proves_damage(files: &JournalFiles<'_>, bad: Position, last: &Chain, later: &EntryHead) -> bool {
    if files.flushed > bad {
        return true;
    }
    if later.header.leader == files.node {
        return later.header.flushed > bad;
    }
    later.header.index.0 > last.index.0 + JOURNAL_ENTRIES_IN_FLIGHT_MAX as u64
}

impl From<Unreadable> for RecoverError {
    fn from(Unreadable { group, segment, problem }: Unreadable) -> RecoverError {
        RecoverError::Segment { group, segment, problem }
    }
}

/// The search for further entries stops after this many bytes without one, apart from the
/// beginnings of segments. A journal that continues has entries much closer together. So a start
/// doesn't read all the space that was prepared ahead.
const QUIET_BYTES_MAX: u64 = 3 * ENTRY_BYTES_MAX as u64;
/// How many bytes are searched at the beginning of each segment, once the search for entries has
/// gone far without finding one.
const SEGMENT_SEARCH_BYTES: u64 = 8 << 20;

impl RecoveryWalk<'_> {
    /// The first place at or after `position` where something looks like an entry.
    ///
    /// After `QUIET_BYTES_MAX` without one, only the beginnings of segments are searched. If the
    /// journal continues, each segment begins with an entry.
    fn next_head(&mut self, mut position: Position) -> Result<Option<Position>, RecoverError> {
        let quiet_end = position.0 + QUIET_BYTES_MAX;
        while position < self.window.end {
            if self.window.head(self.source, position)?.is_some() {
                return Ok(Some(position));
            }
            position = Position(position.0 + ENTRY_ALIGN_BYTES as u64);
            let at = position.0 % self.segments.segment_bytes();
            if position.0 >= quiet_end && at >= SEGMENT_SEARCH_BYTES {
                position = Position(position.0 - at + self.segments.segment_bytes());
            }
        }
        Ok(None)
    }
}
