//! The names of packs and indexes in a bucket: `OWNER/GROUP/NUMBER-TOKEN`.

use std::fmt;

use hutong_protocol::model::codec::{DecodeError, Reader};
use hutong_protocol::model::ids::RaftGroupId;

/// The name under which a pack or an index is stored in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// The random number that identifies the cluster which wrote the object. A restored cluster
    /// draws a new number.
    pub owner: u64,
    pub group: RaftGroupId,
    /// A random number that a leader draws for each term and after each failed upload, so that no
    /// object name is ever uploaded twice.
    pub token: u64,
    /// The position of the object in the sequence of its Raft group's packs and indexes.
    pub number: u32,
}

/// A range of packs and indexes of one Raft group. Their names have the same owner and token, and
/// the numbers `first..=last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub owner: u64,
    pub token: u64,
    pub first: u32,
    pub last: u32,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}/{}/{:08}-{:016x}", self.owner, self.group, self.number, self.token)
    }
}

impl Name {
    /// Parses the name of a pack or an index. Returns `None` unless the text is exactly as Hutong
    /// would write it.
    pub fn parse(text: &str) -> Option<Name> {
        let mut parts = text.split(['/', '-']);
        let name = Name {
            owner: u64::from_str_radix(parts.next()?, 16).ok()?,
            group: RaftGroupId(parts.next()?.parse().ok()?),
            number: parts.next()?.parse().ok()?,
            token: u64::from_str_radix(parts.next()?, 16).ok()?,
        };
        (name.to_string() == text).then_some(name)
    }

    /// Returns a range that contains only the object with this name.
    pub fn span(self) -> Span {
        Span { owner: self.owner, token: self.token, first: self.number, last: self.number }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.owner, self.token].map(u64::to_le_bytes).as_flattened());
        out.extend([self.group.0, self.number].map(u32::to_le_bytes).as_flattened());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Name, DecodeError> {
        Ok(Name {
            owner: reader.u64()?,
            token: reader.u64()?,
            group: RaftGroupId(reader.u32()?),
            number: reader.u32()?,
        })
    }
}

impl Span {
    /// Builds the name of the object that has this number, and the range's owner and token.
    pub fn name(self, group: RaftGroupId, number: u32) -> Name {
        Name { owner: self.owner, group, token: self.token, number }
    }

    /// The names of all objects in the range, in ascending order.
    pub fn names(self, group: RaftGroupId) -> impl Iterator<Item = Name> {
        (self.first..=self.last).map(move |number| self.name(group, number))
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.owner, self.token].map(u64::to_le_bytes).as_flattened());
        out.extend([self.first, self.last].map(u32::to_le_bytes).as_flattened());
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Span, DecodeError> {
        Ok(Span {
            owner: reader.u64()?,
            token: reader.u64()?,
            first: reader.u32()?,
            last: reader.u32()?,
        })
    }
}
