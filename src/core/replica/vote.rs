//! The vote file, which stores Raft's term and vote on disk. The file has two slots that are
//! written in turn, so that a torn write leaves the other one intact. For recovery, it also notes
//! where the journal was last truncated, how much of it was on disk, and how much all members had.

use crate::journal::format::checksum;
use crate::journal::recovery::Truncation;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::{LogIndex, Position, Term};

/// The size of a vote file: two slots of one alignment unit each.
pub const VOTE_FILE_BYTES: usize = 2 * ENTRY_ALIGN_BYTES;

/// The size of the copy of a vote that lies outside the group's folder. It is the used part of a
/// slot.
pub const VOTE_COPY_BYTES: usize = 64;

const MAGIC: [u8; 4] = *b"HTV4";
/// The magic of slots without `held_by_all`. They are written while that is 0, as it always is
/// below feature level 7.
const THIRD_MAGIC: [u8; 4] = *b"HTV3";
/// The magic of slots without `flushed`.
const SECOND_MAGIC: [u8; 4] = *b"HTV2";
/// The magic of slots without `flushed` and `truncation`.
const FIRST_MAGIC: [u8; 4] = *b"HTVT";

/// A member's promise to the others: the highest term it knows, and its vote in that term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vote {
    pub term: Term,
    pub voted_for: Option<NodeId>,
}

/// The state of the vote file: what was last written, and which slot comes next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VoteFile {
    pub vote: Vote,
    /// Where the journal was last truncated.
    pub truncation: Option<Truncation>,
    /// When the file was written, all of the journal before this position was on disk.
    pub flushed: Position,
    /// The last committed entry that all members are known to have had on their disks, or 0.
    pub held_by_all: LogIndex,
    sequence: u64,
}

impl VoteFile {
    /// Reads a vote file. If it is empty or all zeros, the group is new.
    ///
    /// # Errors
    /// A message, if something was written but neither slot can be read.
    pub fn decode(file: &[u8]) -> Result<VoteFile, String> {
        let slots = file.chunks_exact(ENTRY_ALIGN_BYTES).take(2);
        if let Some(newest) = slots.filter_map(decode_slot).max_by_key(|file| file.sequence) {
            return Ok(newest);
        }
        if file.iter().all(|byte| *byte == 0) {
            return Ok(VoteFile::default());
        }
        Err("the vote file is damaged: neither of its two slots has a right checksum".into())
    }

    /// Reads the copy of a vote that lies outside the group's folder. It has the same bytes as the
    /// beginning of a slot.
    pub fn of_copy(bytes: &[u8]) -> Option<VoteFile> {
        decode_slot(bytes.get(..VOTE_COPY_BYTES)?)
    }

    /// The contents of a vote file with the lowest term and sequence number that a written one can
    /// have.
    pub fn first() -> VoteFile {
        let vote = Vote { term: Term(1), voted_for: None };
        VoteFile { vote, sequence: 1, ..VoteFile::default() }
    }

    /// Whether the other state of the same file was written after this one.
    pub fn is_older_than(&self, other: &VoteFile) -> bool {
        self.sequence < other.sequence
    }

    /// This state with its term, vote and notes on the journal cleared. It keeps the sequence
    /// number, so that its next write supersedes the old slots.
    pub fn forgotten(self) -> VoteFile {
        VoteFile { sequence: self.sequence, ..VoteFile::default() }
    }

    /// The next slot to write, as its place in the file and its bytes.
    pub fn next(&mut self, vote: Vote) -> (u64, [u8; ENTRY_ALIGN_BYTES]) {
        self.vote = vote;
        self.sequence += 1;
        let mut slot = [0; ENTRY_ALIGN_BYTES];
        slot[..VOTE_COPY_BYTES].copy_from_slice(&self.copy());
        (self.sequence % 2 * ENTRY_ALIGN_BYTES as u64, slot)
    }

    /// The bytes of this state, without the zeros that fill its slot.
    pub fn copy(&self) -> [u8; VOTE_COPY_BYTES] {
        let vote = self.vote;
        let mut slot = [0; VOTE_COPY_BYTES];
        let (magic, end) = if self.held_by_all.0 > 0 { (MAGIC, 64) } else { (THIRD_MAGIC, 56) };
        slot[0..4].copy_from_slice(&magic);
        slot[8..16].copy_from_slice(&self.sequence.to_le_bytes());
        slot[16..24].copy_from_slice(&vote.term.0.to_le_bytes());
        slot[24..28].copy_from_slice(&u32::from(vote.voted_for.is_some()).to_le_bytes());
        slot[28..32].copy_from_slice(&vote.voted_for.map_or(0, |node| node.0).to_le_bytes());
        let truncation =
            self.truncation.unwrap_or(Truncation { position: Position(0), term: Term(0) });
        slot[32..40].copy_from_slice(&truncation.position.0.to_le_bytes());
        slot[40..48].copy_from_slice(&truncation.term.0.to_le_bytes());
        slot[48..56].copy_from_slice(&self.flushed.0.to_le_bytes());
        slot[56..64].copy_from_slice(&self.held_by_all.0.to_le_bytes());
        let crc = checksum(&slot[8..end]);
        slot[4..8].copy_from_slice(&crc.to_le_bytes());
        slot
    }
}

fn decode_slot(slot: &[u8]) -> Option<VoteFile> {
    let word = |at: usize| u32::from_le_bytes(slot[at..at + 4].try_into().expect("four bytes"));
    let long = |at: usize| u64::from_le_bytes(slot[at..at + 8].try_into().expect("eight bytes"));
    let end = match slot[0..4].try_into().expect("four bytes") {
        MAGIC => 64,
        THIRD_MAGIC => 56,
        SECOND_MAGIC => 48,
        FIRST_MAGIC => 32,
        _ => return None,
    };
    if word(4) != checksum(&slot[8..end]) {
        return None;
    }
    // Fields that an older slot doesn't have are zeros in it.
    let truncation = Truncation { position: Position(long(32)), term: Term(long(40)) };
    let truncation = (truncation.position.0 > 0).then_some(truncation);
    let voted_for = (word(24) == 1).then(|| NodeId(word(28)));
    let vote = Vote { term: Term(long(16)), voted_for };
    let flushed = Position(long(48));
    // The checksum of an older slot doesn't cover these bytes, and damage there must be harmless.
    let held_by_all = LogIndex(if end == 64 { long(56) } else { 0 });
    Some(VoteFile { vote, truncation, flushed, held_by_all, sequence: long(8) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(term: u64) -> Vote {
        Vote { term: Term(term), voted_for: Some(NodeId(3)) }
    }

    fn write(file: &mut [u8], state: &mut VoteFile, vote: Vote) {
        let (at, slot) = state.next(vote);
        file[at as usize..at as usize + slot.len()].copy_from_slice(&slot);
    }

    #[test]
    fn the_newest_whole_slot_counts() {
        let mut file = vec![0; VOTE_FILE_BYTES];
        let mut state = VoteFile::decode(&file).unwrap();
        for term in 1..5 {
            write(&mut file, &mut state, vote(term));
            assert_eq!(VoteFile::decode(&file).unwrap().vote, vote(term));
        }
        let (at, _) = state.next(vote(5));
        file[at as usize + 20] ^= 1;
        assert_eq!(VoteFile::decode(&file).unwrap().vote, vote(4), "a torn write leaves the other");
    }

    #[test]
    fn what_is_noted_of_the_journal_stays_until_the_next() {
        let mut file = vec![0; VOTE_FILE_BYTES];
        let mut state = VoteFile::default();
        let truncation = Truncation { position: Position(8192), term: Term(4) };
        state.truncation = Some(truncation);
        for term in 4..7 {
            write(&mut file, &mut state, vote(term));
            assert_eq!(VoteFile::decode(&file).unwrap().truncation, Some(truncation));
        }
        state.flushed = Position(12_288);
        write(&mut file, &mut state, vote(7));
        assert_eq!(VoteFile::decode(&file).unwrap(), state);
        assert_eq!(state.copy()[..4], *b"HTV3", "the previous release can read it");
        state.held_by_all = LogIndex(3);
        write(&mut file, &mut state, vote(7));
        assert_eq!(VoteFile::decode(&file).unwrap(), state);
    }

    #[test]
    fn a_slot_of_the_first_format_is_read() {
        let mut file = vec![0; VOTE_FILE_BYTES];
        let slot = &mut file[4096..];
        slot[0..4].copy_from_slice(b"HTVT");
        slot[8] = 1;
        slot[16] = 9;
        let crc = checksum(&slot[8..32]);
        slot[4..8].copy_from_slice(&crc.to_le_bytes());
        let read = VoteFile::decode(&file).unwrap();
        assert_eq!((read.vote.term, read.truncation), (Term(9), None));
    }

    #[test]
    fn a_file_without_a_whole_slot_is_refused() {
        let mut file = vec![0; VOTE_FILE_BYTES];
        write(&mut file, &mut VoteFile::default(), vote(1));
        file[4096 + 20] ^= 1;
        assert!(VoteFile::decode(&file).is_err());
    }
}
