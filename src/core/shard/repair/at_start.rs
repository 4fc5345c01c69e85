//! Repairs damage that a starting node finds in a journal after its last checkpoint. The node needs
//! every entry from there on.
//!
//! A node must not take part in a group without entries that it once had on disk. It has
//! acknowledged them, and others may have counted that towards a majority. So the damaged entry is
//! replaced before the group is opened. Other nodes are asked for it by the entry that comes before
//! it.
//!
//! The entries after the damage identify the original ones. The first intact entry names the
//! checksum of the entry before it, and so on back to the damage. So if another node's entries
//! chain up to that intact entry, they are the originals byte for byte, committed or not. Any node
//! that has them may send them, even one that waits for a repair itself (`held`). Several nodes may
//! each send a part (`gather`). An intact entry that continues the checksum chain from the
//! checkpoint is called *believed*.
//!
//! The entries around the damage may never have been committed, if this node led once and no other
//! node got them. Then the other journals diverge from this one after the last entry that they
//! share. A diverging entry is accepted if it is known to be committed. It is also accepted from a
//! leader whose term isn't older than the last term this node knows, since a running follower would
//! truncate its own entries for that leader as well. So the leader needn't commit the entry first,
//! which it may be unable to do until this node has opened the group. The new entries overwrite the
//! old ones. The vote file records that truncation first, so that a shorter journal doesn't look
//! like a loss.
//!
//! The last believed entries may also be truncated ones whose replacement the disk has lost
//! (`stale`).
//!
//! Damage in the very last entries may have no intact entry after it, and no copy (`doubt`).
//!
//! The other nodes may also have trimmed the entry. Then the group is opened without its journal
//! and waits for a snapshot (`snapshot_transfer`). But this happens only once one of the others
//! leads the group, which shows that they can do without this node and without the entries it could
//! still give them.
//!
//! While a node waits for a repair, it answers others that ask for entries (`held`). Running nodes
//! can't ask it, so it asks them which entries are damaged there, and sends those (`give_held`).

use crate::journal::format::{Entry, EntryHead, SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::journal::reader::{Behind, scan};
use crate::journal::recovery::{Later, Truncation};
use crate::journal::segments::Segments;
use crate::journal::source::{GroupFiles, SegmentSource};
use crate::replica::vote::VoteFile;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::peers::wire::repair::{JournalPlace, NotHeld};
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, ENTRY_BYTES_MAX};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{LogIndex, Position, Term};

mod doubt;
mod gather;
mod stale;

pub use doubt::Doubt;
use gather::EntrySequence;
pub use gather::Gathered;

/// An intact entry that continues the checksum chain from the checkpoint. It has the fields that
/// are needed to check the next entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Believed {
    /// The first position after the entry.
    pub end: Position,
    pub term: Term,
    pub crc: u32,
}

/// A group that can't be opened because of damage.
#[derive(Debug)]
pub struct DamageAtStart {
    pub group: RaftGroupId,
    /// The segments that exist.
    pub segments: Vec<SegmentId>,
    pub segment_bytes: u64,
    /// The intact entries before the damage. The first is the last one that the checkpoint covers.
    pub believed: Vec<Believed>,
    /// An intact entry that lies after the damaged ones in this node's journal. It becomes `None`
    /// if another node's entries show that it was never committed and must be truncated.
    pub later: Option<Later>,
    /// Set if no later entry proves that the damaged one was on disk.
    pub doubt: Option<Doubt>,
    /// The newest term that this node knows. It has acknowledged nothing of a later one.
    pub term: Term,
    pub vote_file: VoteFile,
    pub gathered: Gathered,
}

/// Another node that is asked for the entries that are damaged here.
pub trait OtherNode {
    /// The id of the other node.
    fn node(&self) -> NodeId;

    /// Where the other node's journal of a group begins, or position 0 if it has none.
    ///
    /// # Errors
    /// An error message, if the node can't be asked, or is too busy to look for entries.
    fn journal_start(&mut self, group: RaftGroupId) -> Result<Position, String>;

    /// Returns the entry that follows a place if it is known to be committed there. A node that
    /// leads the group in this term or a later one returns any entry that follows.
    ///
    /// # Errors
    /// An error message, if the node can't be asked.
    fn led(&mut self, place: JournalPlace, term: Term) -> Result<Option<Vec<u8>>, String>;

    /// Returns the entry that follows a place in the other node's journal, committed or not.
    ///
    /// # Errors
    /// An error message, if the node can't be asked.
    fn held(&mut self, place: JournalPlace) -> Result<Result<Vec<u8>, NotHeld>, String>;
}

/// Another node, which may be running, to which this node gives the entries that are damaged there.
pub trait RunningNode {
    /// The places in the other node's journal of a group that are damaged, and that no running node
    /// can repair.
    ///
    /// # Errors
    /// An error message, if the node can't be asked.
    fn damaged(&mut self, group: RaftGroupId) -> Result<Vec<JournalPlace>, String>;

    /// Sends the other node this node's entry for one of its damaged places, committed or not.
    ///
    /// # Errors
    /// An error message, if the entry can't be sent.
    fn give(&mut self, place: JournalPlace, entry: &[u8]) -> Result<(), String>;
}

/// The result of asking one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repaired {
    /// This many entries were written. The group must be examined again.
    Entries(u64),
    /// The other node doesn't have the damaged entry.
    Nothing,
    /// The node has trimmed the entry and leads the group, so it can give a snapshot.
    Trimmed,
    /// The other node was the last voter to report that it has no copy of the damaged last entries,
    /// so they are truncated now.
    Truncated,
}

/// A file of the group that is repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairedFile {
    Segment(SegmentId),
    Vote,
}

/// Writes to a file from this byte on, and returns once the bytes are on disk.
pub type Write<'a> = dyn FnMut(RepairedFile, u64, &[u8]) -> Result<(), String> + 'a;

/// A position past the end of any journal. Asking for the checksums there only tells where a
/// journal begins and ends.
pub const BEHIND_ALL: Position = Position(1 << 62);

impl DamageAtStart {
    /// The position of the damaged entry.
    pub fn position(&self) -> Position {
        layout(self.segment_bytes).entry_start(self.last().end)
    }

    /// Asks another node for the damaged entries, and writes those that it sends.
    ///
    /// # Errors
    /// An error message, if the node can't be asked, its journal differs, or the disk can't be
    /// written.
    pub fn repair(
        &mut self,
        source: &mut dyn SegmentSource,
        other: &mut dyn OtherNode,
        write: &mut Write<'_>,
    ) -> Result<Repaired, String> {
        let run = match self.what_lay_here(source, other)? {
            Ok(run) => run,
            Err(NotHeld::Trimmed) => return Ok(Repaired::Trimmed),
            Err(NotHeld::Nothing) => {
                let Some(mut doubt) = self.doubt.take() else {
                    return match self.take_led(source, other, write)? {
                        Repaired::Nothing => self.replace_stale(source, other, write),
                        repaired => Ok(repaired),
                    };
                };
                let before = *self.last();
                let settled = self.settle(&mut doubt, source, other, write);
                // Even a failed attempt may have written some entries from the asked node. `doubt`,
                // the question whether the damaged entry was ever on disk, only concerns the first
                // of them. So it is dropped if any entry was written.
                self.doubt = (*self.last() == before).then_some(doubt);
                return settled;
            }
        };
        self.put_row(&run, write)
    }

    /// Writes fetched copies of the original entries back after the last intact entry.
    fn put_row(&self, row: &EntrySequence, write: &mut Write<'_>) -> Result<Repaired, String> {
        let mut before = self.last().end;
        for (position, bytes) in row {
            self.put(before, *position, bytes, write)?;
            before = Position(position.0 + bytes.len() as u64);
        }
        Ok(Repaired::Entries(row.len() as u64))
    }

    /// Writes an entry after the last intact one, and adds it to the intact entries.
    fn append(
        &mut self,
        position: Position,
        bytes: &[u8],
        write: &mut Write<'_>,
    ) -> Result<(), String> {
        let entry = Entry::of_buffer(bytes, position);
        let before = self.last().end;
        let index = entry.header.index;
        let term = entry.header.term;
        let rules_out = |later: &Later| {
            entry.end() > later.position || index >= later.index || term > later.term
        };
        if let Some(later) = self.later.filter(rules_out) {
            // The fetched entry conflicts with the intact entry after the damage, so that one is
            // truncated. The vote file records the truncation with a term above the removed
            // entry's, since only the leader of a later term can have replaced it.
            let term = term.max(self.term).max(Term(later.term.0.saturating_add(1)));
            self.note_cut(Some(Truncation { position: before, term }), write)?;
            self.later = None;
        }
        self.put(before, position, bytes, write)?;
        self.believed.push(believed(&entry));
        Ok(())
    }

    /// Notes in the vote file that nothing after the last intact entry counts as flushed.
    fn note_cut(
        &mut self,
        truncation: Option<Truncation>,
        write: &mut Write<'_>,
    ) -> Result<(), String> {
        let mut file = self.vote_file;
        file.truncation = truncation.or(file.truncation);
        file.flushed = file.flushed.min(self.last().end);
        // All members may have had the entry, and all may cut it off for its damage.
        file.held_by_all = LogIndex(0);
        let (at, slot) = file.next(file.vote);
        write(RepairedFile::Vote, at, &slot)?;
        self.vote_file = file;
        Ok(())
    }

    /// Writes an entry after the one that ends at `before`. If the new entry lies in the next
    /// segment, zeros are written at the start of this segment's unused rest, as the journal itself
    /// does. Otherwise recovery could find an old, uncommitted entry there, and accept it.
    fn put(
        &self,
        before: Position,
        position: Position,
        bytes: &[u8],
        write: &mut Write<'_>,
    ) -> Result<(), String> {
        let layout = layout(self.segment_bytes);
        let (segment, byte) = layout.locate(position);
        write(RepairedFile::Segment(segment), byte, bytes)?;
        if let Some(unused) = layout.unused_before(before, position) {
            let (segment, byte) = layout.locate(unused);
            write(RepairedFile::Segment(segment), byte, &[0; ENTRY_ALIGN_BYTES])?;
        }
        Ok(())
    }

    /// Fetches and writes entries that the other node knows to be committed, or that it has as the
    /// leader. They replace entries that were never committed here, or damage in several places.
    fn take_led(
        &mut self,
        source: &mut dyn SegmentSource,
        other: &mut dyn OtherNode,
        write: &mut Write<'_>,
    ) -> Result<Repaired, String> {
        let Some((position, mut bytes)) = self.find(source, other)? else {
            return Ok(Repaired::Nothing);
        };
        let mut at = position;
        let mut written = 0;
        while self.has_segment(at) {
            self.append(at, &bytes, write)?;
            written += 1;
            if self.goes_on(self.last(), source) {
                break;
            }
            match self.ask_behind(self.believed.len() - 1, other)? {
                Some(next) => (at, bytes) = next,
                None => break,
            }
        }
        Ok(if written > 0 { Repaired::Entries(written) } else { Repaired::Nothing })
    }

    /// Fetches the entry that belongs where the damage is. If the other node has none, the journals
    /// have diverged earlier. It then returns the other node's entry after the last shared one, and
    /// forgets this node's entries from there on.
    fn find(
        &mut self,
        source: &mut dyn SegmentSource,
        other: &mut dyn OtherNode,
    ) -> Result<Option<(Position, Vec<u8>)>, String> {
        let last = self.believed.len() - 1;
        if let Some(found) = self.ask_behind(last, other)? {
            return Ok(Some(found));
        }
        // An exponential search for the last entry that this journal shares with the asked node's.
        // That node has a successor for each shared entry, and none for this journal's last intact
        // one. So the search goes backwards from the last entry, in steps that double, until the
        // node has a successor. Then it checks the entries in between one by one, from the last.
        let mut step = 1;
        let mut first = last;
        while first > 0 {
            first = last.saturating_sub(step);
            step *= 2;
            if self.ask_behind(first, other)?.is_some() {
                break;
            }
        }
        for at in (first..last).rev() {
            let Some((position, bytes)) = self.ask_behind(at, other)? else { continue };
            let there = Entry::of_buffer(&bytes, position);
            let here = self.believed[at + 1];
            if there.crc == here.crc {
                return Ok(None);
            }
            // A journal's first entry names no previous checksum. So the entry on this disk may be
            // the first entry of another group, written to the wrong place, and still look intact.
            // So may a later one, if both groups were formed in the same millisecond and begin
            // alike. Then the next entry on this disk shows which entry lay here.
            let may_be_stray = at + 1 == last
                && (there.header.index.0 == 1 || self.goes_on(&believed(&there), source));
            if there.header.term == here.term && !may_be_stray {
                return Err(format!(
                    "its journal has another entry at position {position} than lies here, and \
                     both are of term {}: compare the nodes with 'hutong journal verify --against'",
                    here.term
                ));
            }
            self.believed.truncate(at + 1);
            return Ok(Some((position, bytes)));
        }
        Ok(None)
    }

    /// The entry that another node has after the intact entry with index `at`, and its position.
    /// See [`OtherNode::led`].
    fn ask_behind(
        &self,
        at: usize,
        other: &mut dyn OtherNode,
    ) -> Result<Option<(Position, Vec<u8>)>, String> {
        let last = &self.believed[at];
        let Some(bytes) = other.led(self.place_behind(last), self.term)? else { return Ok(None) };
        Ok(Some((self.position_of(last, &bytes)?, bytes)))
    }

    fn place_behind(&self, last: &Believed) -> JournalPlace {
        JournalPlace { group: self.group, at: last.end, previous_crc: Some(last.crc) }
    }

    /// The position of an entry that another node has after `last`.
    fn position_of(&self, last: &Believed, bytes: &[u8]) -> Result<Position, String> {
        let layout = layout(self.segment_bytes);
        let fits = |position: &Position| {
            let (_, byte) = layout.locate(*position);
            byte + bytes.len() as u64 <= self.segment_bytes
                && Entry::read(bytes, *position).is_some_and(|entry| {
                    entry.header.previous_crc == last.crc
                        && entry.end().0 - position.0 == bytes.len() as u64
                })
        };
        let found = places_behind(&layout, last.end).into_iter().find(fits);
        found.ok_or_else(|| format!("what it sent is no entry that follows position {}", last.end))
    }

    /// Whether the next entry on this disk continues the chain after `last`, and isn't left over
    /// from before a truncation.
    fn goes_on(&self, last: &Believed, source: &mut dyn SegmentSource) -> bool {
        let at = last.end;
        let previous_crc = Some(last.crc);
        let place = JournalPlace { group: self.group, at, previous_crc };
        let found = held(source, self.segment_bytes, place);
        let head = found.and_then(|(position, bytes)| EntryHead::read(&bytes, position));
        let truncation = self.vote_file.truncation;
        head.is_some_and(|head| !truncation.is_some_and(|cut| cut.may_have_cut(&head)))
    }

    fn has_segment(&self, position: Position) -> bool {
        self.segments.contains(&layout(self.segment_bytes).locate(position).0)
    }

    fn last(&self) -> &Believed {
        self.believed.last().expect("the checkpoint's is there")
    }
}

/// Rewrites the segment headers that the disk can't read, and returns those segments. This needs no
/// other node, since a header only repeats what the file's name and the configuration say.
///
/// # Errors
/// An error message, if the disk can't be written.
pub fn rewrite_headers(
    config: &ShardConfig,
    files: &GroupFiles,
    source: &mut dyn SegmentSource,
    write: &mut Write<'_>,
) -> Result<Vec<SegmentId>, String> {
    let group = files.group;
    let node = config.node;
    let segment_bytes = config.segment_bytes;
    let mut rewritten = Vec::new();
    for &segment in &files.segments {
        let mut can_read =
            |at| source.read(group, segment, at, &mut [0; ENTRY_ALIGN_BYTES]).is_ok();
        if !can_read(0) && can_read(segment_bytes - ENTRY_ALIGN_BYTES as u64) {
            let header = SegmentHeader { group, segment, segment_bytes, node };
            write(RepairedFile::Segment(segment), 0, &header.encode())?;
            rewritten.push(segment);
        }
    }
    Ok(rewritten)
}

/// Reads the entry that follows a place directly from a group's files, so a node can send it to
/// others even before the group is open. The entry may never have been committed.
pub fn held(
    source: &mut dyn SegmentSource,
    segment_bytes: u64,
    place: JournalPlace,
) -> Option<(Position, Vec<u8>)> {
    let layout = layout(segment_bytes);
    let follows =
        |head: &EntryHead| place.previous_crc.is_none_or(|crc| crc == head.header.previous_crc);
    let places = places_behind(&layout, place.at);
    let places = &places[..1 + usize::from(place.previous_crc.is_some())];
    places.iter().find_map(|&position| {
        let (segment, byte) = layout.locate(position);
        let room = (segment_bytes - byte).min(ENTRY_BYTES_MAX as u64);
        let until = Position(position.0.checked_add(room)?);
        // The entry is read directly, since a `Window` would read ahead, and fail at a bad sector
        // after it.
        let mut bytes = Vec::new();
        loop {
            match scan(&bytes, position, until, follows) {
                (end, _) if end > position => return Some((position, bytes)),
                (_, Behind::More(needed)) if needed as u64 <= room => bytes.resize(needed, 0),
                _ => return None,
            }
            source.read(place.group, segment, byte, &mut bytes).ok()?;
        }
    })
}

/// Sends another node the entries of a group that are damaged there, as far as this node's files
/// have them.
///
/// # Errors
/// An error message, if the node can't be asked.
pub fn give_held(
    source: &mut dyn SegmentSource,
    segment_bytes: u64,
    group: RaftGroupId,
    other: &mut dyn RunningNode,
) -> Result<(), String> {
    for place in other.damaged(group)? {
        if let Some((_, bytes)) = held(source, segment_bytes, place) {
            other.give(place, &bytes)?;
        }
    }
    Ok(())
}

pub(crate) fn believed(entry: &Entry<'_>) -> Believed {
    Believed { end: entry.end(), term: entry.header.term, crc: entry.crc }
}

fn layout(segment_bytes: u64) -> Segments {
    Segments::new(segment_bytes, SegmentId(0), SegmentId(0))
}

fn places_behind(layout: &Segments, end: Position) -> [Position; 2] {
    let at = layout.entry_start(end);
    match layout.locate(at).1 {
        SEGMENT_HEADER_BYTES => [at, at],
        _ => [at, layout.next_segment_start(at)],
    }
}
