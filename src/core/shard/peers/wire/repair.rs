//! Questions that nodes and tools ask about journals, and the answers.
//!
//! Each question identifies an entry by its predecessor: the position where that one ends, and its
//! checksum if it is known. The wanted entry lies at that position. If it didn't fit into that
//! segment, it lies at the start of the next.

use crate::shard::peers::kinds::RequestKind;
use crate::shard::peers::wire::fields::{NotUnderstood, PeerFields, PeerReads};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::{Position, Term};

/// The location of an entry in a group's journal, given by the entry before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JournalPlace {
    pub group: RaftGroupId,
    /// The position where the previous entry ends.
    pub at: Position,
    /// The checksum of the previous entry. Without it, the wanted entry must lie exactly at `at`.
    pub previous_crc: Option<u32>,
}

/// A question about a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalQuestion {
    /// Asks for the next entry, byte for byte, if it is known to be committed.
    Entry(JournalPlace),
    /// Asks for the next entry, committed or not.
    Held(JournalPlace),
    /// Asks for the next entry if it is known to be committed. A node that leads the group in this
    /// term or a later one also gives an uncommitted entry.
    Led(JournalPlace, Term),
    /// Asks for the checksums of the next entries.
    Sums(JournalPlace),
}

/// The fields by which entries of two journals are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntrySum {
    pub position: Position,
    pub term: Term,
    pub crc: u32,
}

/// Checksums of some committed entries that are on the answering node's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sums {
    /// Where the oldest segment begins. Questions about earlier positions are answered from here.
    pub start: Position,
    /// The end of the entries that can be asked for now.
    pub end: Position,
    /// The position for the next question.
    pub next: Position,
    /// An entry should follow at `next`, but there is no valid one.
    pub is_damaged: bool,
    /// The entries before `next`.
    pub entries: Vec<EntrySum>,
}

impl JournalPlace {
    /// Appends this location to a message.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.group.0.to_le_bytes());
        out.extend(self.at.0.to_le_bytes());
        out.push(u8::from(self.previous_crc.is_some()));
        out.extend(self.previous_crc.unwrap_or(0).to_le_bytes());
    }

    /// Reads a location from a message.
    ///
    /// # Errors
    /// If there is no valid one.
    pub fn decode(reader: &mut PeerFields<'_>) -> Result<JournalPlace, NotUnderstood> {
        let group = reader.group()?;
        let at = Position(reader.u64()?);
        let previous_crc = match (reader.u8()?, reader.u32()?) {
            (0, _) => None,
            (1, crc) => Some(crc),
            _ => return Err(NotUnderstood),
        };
        Ok(JournalPlace { group, at, previous_crc })
    }
}

/// Reads a location, which must be the message's last field.
pub(crate) fn last_place(fields: &mut PeerFields<'_>) -> Result<JournalPlace, NotUnderstood> {
    let place = JournalPlace::decode(fields)?;
    fields.end()?;
    Ok(place)
}

impl JournalQuestion {
    /// The kind of the request that asks this question.
    pub fn kind(&self) -> RequestKind {
        match self {
            JournalQuestion::Entry(_) => RequestKind::Entry,
            JournalQuestion::Held(_) => RequestKind::Held,
            JournalQuestion::Led(..) => RequestKind::Led,
            JournalQuestion::Sums(_) => RequestKind::Sums,
        }
    }

    /// Appends the bytes that follow the kind.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            JournalQuestion::Entry(place)
            | JournalQuestion::Held(place)
            | JournalQuestion::Sums(place) => place.encode(out),
            JournalQuestion::Led(place, term) => {
                place.encode(out);
                out.extend(term.0.to_le_bytes());
            }
        }
    }

    pub(crate) fn decode_led(mut reader: PeerFields<'_>) -> Result<JournalQuestion, NotUnderstood> {
        let question = JournalQuestion::Led(JournalPlace::decode(&mut reader)?, reader.term()?);
        reader.end()?;
        Ok(question)
    }
}

/// Why a node doesn't give the entry that `Held` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotHeld {
    /// The entry isn't there, or can't be given now.
    Nothing,
    /// The entry was trimmed. The node leads the group, so it can send a snapshot instead.
    Trimmed,
}

/// The first byte of an answer to `Held`: the entry was trimmed, or follows.
const IS_TRIMMED: u8 = 1;
const IS_HELD: u8 = 2;

/// Appends the answer to `Held`.
pub fn put_held(entry: Result<&[u8], NotHeld>, out: &mut Vec<u8>) {
    match entry {
        Ok(entry) => {
            out.push(IS_HELD);
            out.extend(entry);
        }
        Err(NotHeld::Trimmed) => out.push(IS_TRIMMED),
        Err(NotHeld::Nothing) => {}
    }
}

/// Reads the answer to `Held`.
///
/// # Errors
/// If it is no valid answer.
pub fn held(payload: &[u8]) -> Result<Result<Vec<u8>, NotHeld>, NotUnderstood> {
    match payload {
        [] => Ok(Err(NotHeld::Nothing)),
        [IS_TRIMMED] => Ok(Err(NotHeld::Trimmed)),
        [IS_HELD, entry @ ..] => Ok(Ok(entry.to_vec())),
        _ => Err(NotUnderstood),
    }
}

/// Appends the answer to `Damaged`.
pub(crate) fn put_damaged(places: &[JournalPlace], out: &mut Vec<u8>) {
    places.iter().for_each(|place| place.encode(out));
}

/// Reads the answer to `Damaged`.
///
/// # Errors
/// If it is no valid answer.
pub fn damaged(payload: &[u8]) -> Result<Vec<JournalPlace>, NotUnderstood> {
    let mut reader = PeerFields::new(payload);
    let mut places = Vec::new();
    while !reader.rest.is_empty() {
        places.push(JournalPlace::decode(&mut reader)?);
    }
    Ok(places)
}

/// The encoded size of an `EntrySum`.
const SUM_BYTES: usize = 20;

/// Why a node doesn't give checksums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoSums {
    /// The group isn't on the shard that was asked.
    NotHere,
    /// Too many questions are being answered at the moment.
    Busy,
}

/// Appends the answer to `Sums`.
pub fn put_sums(sums: Result<&Sums, NoSums>, out: &mut Vec<u8>) {
    let sums = match sums {
        Ok(sums) => sums,
        Err(NoSums::NotHere) => return,
        Err(NoSums::Busy) => return out.push(0),
    };
    for position in [sums.start, sums.end, sums.next] {
        out.extend(position.0.to_le_bytes());
    }
    out.push(u8::from(sums.is_damaged));
    for entry in &sums.entries {
        out.extend(entry.position.0.to_le_bytes());
        out.extend(entry.term.0.to_le_bytes());
        out.extend(entry.crc.to_le_bytes());
    }
}

/// Reads the answer to `Sums`.
///
/// # Errors
/// If it is no valid answer.
pub fn sums(payload: &[u8]) -> Result<Result<Sums, NoSums>, NotUnderstood> {
    match payload {
        [] => return Ok(Err(NoSums::NotHere)),
        [0] => return Ok(Err(NoSums::Busy)),
        _ => {}
    }
    let mut reader = PeerFields::new(payload);
    let start = Position(reader.u64()?);
    let end = Position(reader.u64()?);
    let next = Position(reader.u64()?);
    let is_damaged = match reader.u8()? {
        0 => false,
        1 => true,
        _ => return Err(NotUnderstood),
    };
    if !reader.rest.len().is_multiple_of(SUM_BYTES) {
        return Err(NotUnderstood);
    }
    let mut entries = Vec::with_capacity(reader.rest.len() / SUM_BYTES);
    while !reader.rest.is_empty() {
        entries.push(EntrySum {
            position: Position(reader.u64()?),
            term: reader.term()?,
            crc: reader.u32()?,
        });
    }
    Ok(Ok(Sums { start, end, next, is_damaged, entries }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::peers::hello::tests::encoded;
    use crate::shard::peers::wire::Request;
    use hutong_protocol::model::ids::NodeId;

    fn place() -> JournalPlace {
        JournalPlace { group: RaftGroupId(5), at: Position(3 << 12), previous_crc: Some(0xabcd) }
    }

    #[test]
    fn questions_come_back_as_they_were_and_nothing_else_is_one() {
        let unknown = JournalPlace { previous_crc: None, ..place() };
        for question in [
            JournalQuestion::Entry(place()),
            JournalQuestion::Held(place()),
            JournalQuestion::Led(place(), Term(1 << 40)),
            JournalQuestion::Sums(place()),
            JournalQuestion::Sums(unknown),
        ] {
            let mut bytes = encoded(|out| Request::Journal(question).encode(out));
            assert_eq!(Request::decode(&bytes), Ok(Request::Journal(question)));
            // A truncated question is invalid, and so is one with extra bytes.
            for cut in 0..bytes.len() {
                assert_eq!(Request::decode(&bytes[..cut]), Err(NotUnderstood));
            }
            bytes.push(0);
            assert_eq!(Request::decode(&bytes), Err(NotUnderstood));
            bytes.pop();
            let flag = 1 + 4 + 8;
            bytes[flag] = 2;
            assert_eq!(Request::decode(&bytes), Err(NotUnderstood));
        }
    }

    #[test]
    fn what_is_held_comes_back_as_it_was() {
        for answer in [Ok(b"entry".to_vec()), Err(NotHeld::Nothing), Err(NotHeld::Trimmed)] {
            let bytes = encoded(|out| put_held(answer.as_deref().map_err(|why| *why), out));
            assert_eq!(held(&bytes), Ok(answer));
        }
        assert_eq!(held(&[1, 1]), Err(NotUnderstood));
        assert_eq!(held(&[3]), Err(NotUnderstood));
    }

    #[test]
    fn damaged_places_and_what_is_given_for_them_come_back_as_they_were() {
        let unknown = JournalPlace { previous_crc: None, ..place() };
        for places in [vec![], vec![place()], vec![unknown, place()]] {
            let mut bytes = encoded(|out| put_damaged(&places, out));
            assert_eq!(damaged(&bytes), Ok(places));
            bytes.push(0);
            assert_eq!(damaged(&bytes), Err(NotUnderstood));
        }
        for request in [
            Request::Damaged { group: RaftGroupId(5) },
            Request::Give { node: NodeId(3), place: place(), entry: b"entry" },
            Request::Give { node: NodeId(3), place: unknown, entry: b"" },
        ] {
            let bytes = encoded(|out| request.encode(out));
            assert_eq!(Request::decode(&bytes), Ok(request));
        }
        for cut in [&[20, 0, 0, 0][..], &[20, 0, 0, 0, 0, 0], &[21, 0]] {
            assert_eq!(Request::decode(cut), Err(NotUnderstood));
        }
    }

    #[test]
    fn sums_come_back_as_they_were() {
        let sum = EntrySum { position: Position(4096), term: Term(7), crc: 99 };
        let there = Sums {
            start: Position(4096),
            end: Position(9 << 12),
            next: Position(2 << 12),
            is_damaged: true,
            entries: vec![sum, EntrySum { crc: 100, ..sum }],
        };
        for answer in [
            Err(NoSums::NotHere),
            Err(NoSums::Busy),
            Ok(Sums { entries: Vec::new(), ..there.clone() }),
            Ok(there),
        ] {
            let mut bytes = encoded(|out| put_sums(answer.as_ref().map_err(|why| *why), out));
            assert_eq!(sums(&bytes), Ok(answer.clone()));
            if answer.is_ok() {
                for cut in 2..25 {
                    assert_eq!(sums(&bytes[..cut]), Err(NotUnderstood));
                }
                bytes.push(0);
                assert_eq!(sums(&bytes), Err(NotUnderstood));
            }
        }
    }
}
