//! Encodes the requests of `hutong cluster backup`, and their answers. The command asks a node for
//! the files of a group, and all shards for their commit indexes, to choose the backup point.

use crate::packs::Span;
use crate::shard::boundary::files::{FileIdentity, FileQuestion, GroupFile, Listing};
use crate::shard::peers::wire::fields::{NotUnderstood, PeerFields, PeerReads};
use hutong_protocol::limits::FILE_PART_BYTES_MAX;
use hutong_protocol::model::codec::{
    DecodeError, Reader, put_list, put_option, read_all, read_list,
};
use hutong_protocol::model::ids::{DenseId, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{LogIndex, Term};

/// The state of one group on one shard, from which a backup chooses where to end its copy of the
/// journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupPoint {
    pub group: RaftGroupId,
    pub term: Term,
    pub committed: LogIndex,
    /// The number of the group's voters.
    pub voters: u16,
    /// Whether this node leads the group, and has committed an entry of its term.
    pub leads: bool,
    /// Whether this node is a voter of the group, and keeps up with the leader.
    pub counts: bool,
}

impl GroupFile {
    fn encode(self, out: &mut Vec<u8>) {
        let (kind, number) = match self {
            GroupFile::Checkpoint => (0, 0),
            GroupFile::Segment(segment) => (1, segment.0),
            GroupFile::Dense(file) => (2, file.0.into()),
        };
        out.push(kind);
        out.extend(number.to_le_bytes());
    }

    fn decode(reader: &mut PeerFields<'_>) -> Result<GroupFile, NotUnderstood> {
        Ok(match (reader.u8()?, reader.u64()?) {
            (0, 0) => GroupFile::Checkpoint,
            (1, number) => GroupFile::Segment(SegmentId(number)),
            (2, number) => GroupFile::Dense(DenseId(number.try_into().or(Err(NotUnderstood))?)),
            _ => return Err(NotUnderstood),
        })
    }
}

impl FileQuestion {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        out.push(u8::from(self != FileQuestion::List));
        if let FileQuestion::Read { file, at, bytes } = self {
            file.encode(out);
            out.extend(at.to_le_bytes());
            out.extend(bytes.to_le_bytes());
        }
    }

    pub(crate) fn decode(reader: &mut PeerFields<'_>) -> Result<FileQuestion, NotUnderstood> {
        if reader.u8()? == 0 {
            return Ok(FileQuestion::List);
        }
        let file = GroupFile::decode(reader)?;
        let at = reader.u64()?;
        let bytes = reader.u32()?;
        let is_small = bytes as usize <= FILE_PART_BYTES_MAX;
        is_small.then_some(FileQuestion::Read { file, at, bytes }).ok_or(NotUnderstood)
    }
}

/// Appends the identity of a file.
pub fn put_identity(identity: FileIdentity, out: &mut Vec<u8>) {
    out.extend(identity.iter().flat_map(|number| number.to_le_bytes()));
}

fn identity(reader: &mut PeerFields<'_>) -> Result<FileIdentity, NotUnderstood> {
    Ok([reader.u64()?, reader.u64()?, reader.u64()?])
}

/// Reads the answer to [`FileQuestion::Read`], if the file exists.
///
/// # Errors
/// If the answer is invalid.
pub fn file_part(bytes: &[u8]) -> Result<(FileIdentity, &[u8]), NotUnderstood> {
    let mut reader = PeerFields::new(bytes);
    Ok((identity(&mut reader)?, reader.rest))
}

/// The answer to [`FileQuestion::List`].
pub fn encode_listing(listing: &Listing) -> Vec<u8> {
    let mut out = Vec::new();
    for (file, identity) in listing {
        file.encode(&mut out);
        put_identity(*identity, &mut out);
    }
    out
}

/// Reads the answer to [`FileQuestion::List`].
pub fn listing(bytes: &[u8]) -> Result<Listing, NotUnderstood> {
    let mut reader = PeerFields::new(bytes);
    let mut listing = Listing::new();
    while !reader.rest.is_empty() {
        listing.insert(GroupFile::decode(&mut reader)?, identity(&mut reader)?);
    }
    Ok(listing)
}

impl GroupPoint {
    /// Appends the group's state to the answer for a backup.
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        out.extend(self.group.0.to_le_bytes());
        out.extend(self.term.0.to_le_bytes());
        out.extend(self.committed.0.to_le_bytes());
        out.extend(self.voters.to_le_bytes());
        out.extend([self.leads, self.counts].map(u8::from));
    }

    /// Reads the answer of a shard.
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<GroupPoint>, NotUnderstood> {
        let mut reader = PeerFields::new(bytes);
        let mut all = Vec::new();
        while !reader.rest.is_empty() {
            all.push(GroupPoint {
                group: reader.group()?,
                term: reader.term()?,
                committed: LogIndex(reader.u64()?),
                voters: reader.u16()?,
                leads: reader.u8()? != 0,
                counts: reader.u8()? != 0,
            });
        }
        Ok(all)
    }
}

/// A group's objects in the bucket, as its leader lists them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupPacks {
    pub group: RaftGroupId,
    /// The index of the leader's last entry, committed or not.
    pub appended: LogIndex,
    /// The cluster's owner id in the bucket. It is only set for group 0, which has the catalog.
    pub owner: Option<u64>,
    /// The number of the group's next object in the bucket. `spans` has the objects that are live.
    pub next: u32,
    pub spans: Vec<Span>,
}

impl GroupPacks {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.group.0.to_le_bytes());
        out.extend(self.appended.0.to_le_bytes());
        put_option(out, self.owner, |out, owner| out.extend(owner.to_le_bytes()));
        out.extend(self.next.to_le_bytes());
        put_list(out, &self.spans, |out, span| span.encode(out));
    }

    /// Reads the answer of a shard.
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<GroupPacks>, DecodeError> {
        let all = read_all(bytes, |reader| {
            Ok(GroupPacks {
                group: RaftGroupId(reader.u32()?),
                appended: LogIndex(reader.u64()?),
                owner: reader.option(Reader::u64)?,
                next: reader.u32()?,
                spans: read_list(reader, usize::MAX, Span::decode)?,
            })
        });
        all.collect()
    }
}
