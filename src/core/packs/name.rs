//! The names of packs and indexes in a bucket: `OWNER/GROUP/NUMBER-TOKEN`.

use std::fmt;

use hutong_protocol::model::codec::{DecodeError, Reader};
use hutong_protocol::model::ids::RaftGroupId;

/// The name of a pack or an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// The random number of the cluster that has written it. A restored cluster draws a new one.
    pub owner: u64,
    pub group: RaftGroupId,
    /// It is drawn anew for each term and after each failure, so no name is ever sent twice.
    pub token: u64,
    pub number: u32,
}

/// The objects of a group with one owner, one token and the numbers `first..=last`.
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
    /// Reads a name, if it is exactly what Hutong would write.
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

    /// The span of this one object.
    pub fn span(self) -> Span {
        Span { owner: self.owner, token: self.token, first: self.number, last: self.number }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.owner, self.token].map(u64::to_le_bytes).as_flattened());
        out.extend([self.group.0, self.number].map(u32::to_le_bytes).as_flattened());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Name, DecodeError> {
        let (owner, token) = (reader.u64()?, reader.u64()?);
        Ok(Name { owner, token, group: RaftGroupId(reader.u32()?), number: reader.u32()? })
    }
}

impl Span {
    /// The name that a number has in it.
    pub fn name(self, group: RaftGroupId, number: u32) -> Name {
        Name { owner: self.owner, group, token: self.token, number }
    }

    /// All its names.
    pub fn names(self, group: RaftGroupId) -> impl Iterator<Item = Name> {
        (self.first..=self.last).map(move |number| self.name(group, number))
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.owner, self.token].map(u64::to_le_bytes).as_flattened());
        out.extend([self.first, self.last].map(u32::to_le_bytes).as_flattened());
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Span, DecodeError> {
        let (owner, token) = (reader.u64()?, reader.u64()?);
        Ok(Span { owner, token, first: reader.u32()?, last: reader.u32()? })
    }
}
