//! The records about packs in a journal, and the bytes of an index. `docs/dev/bucket.md` lists
//! their fields.

use std::ops::Range;

use crate::dense::Block;
use crate::dense::block::bytes_of;
use crate::journal::format::checksum;
use crate::packs::name::Name;
use hutong_protocol::limits::ENTRY_BYTES_MAX;
use hutong_protocol::model::codec::{
    DecodeError, Reader, put_list, put_option, read_all, read_list,
};
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

/// The first bytes of an index, with its version.
const INDEX_MAGIC: &[u8] = b"HTPI\x01";

/// A pack with records from lost ones "replaces" this number, which no object has. So it moves no
/// packed end, and the lost packs still count for their other records.
pub const NO_PACK: u32 = u32::MAX;

/// A change of a group's packs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The cluster has drawn its owner. Only group 0 has this.
    Owner(u64),
    /// A pack is in the bucket. It has all that counts of the one that it `replaces`.
    Added { name: Name, replaces: Option<u32>, at: Wallclock, pack: Pack },
    /// An index is in the bucket.
    Indexed { name: Name, replaces: Option<u32>, index: Index },
    /// These packs or indexes no longer count.
    Dropped(Vec<u32>),
    /// No packed record of these partitions is left.
    Forgotten(Vec<PartitionKey>),
    /// No pack has records that were deleted before this time.
    Swept(Wallclock),
}

/// The blocks of a pack. Their `file` is its number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pack {
    pub number: u32,
    /// The size of all batches that were written to it.
    pub bytes: u32,
    /// Whether it has records besides those that are listed.
    pub has_deleted: bool,
    pub blocks: Vec<(PartitionKey, Block)>,
}

/// The packs that an index lists: all that counted among these numbers, and how many those were.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Index {
    pub packs: Range<u32>,
    pub count: u32,
}

fn put_number(out: &mut Vec<u8>, number: u32) {
    out.extend(number.to_le_bytes());
}

impl Record {
    /// Appends its bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Record::Owner(owner) => {
                out.push(1);
                out.extend(owner.to_le_bytes());
            }
            Record::Added { name, replaces, at, pack } => {
                out.push(2);
                name.encode(out);
                put_option(out, *replaces, put_number);
                out.extend(at.0.to_le_bytes());
                pack.encode(out);
            }
            Record::Indexed { name, replaces, index } => {
                out.push(3);
                name.encode(out);
                put_option(out, *replaces, put_number);
                index.encode(out);
            }
            Record::Dropped(numbers) => {
                out.push(4);
                put_list(out, numbers.iter().copied(), put_number);
            }
            Record::Forgotten(keys) => {
                out.push(5);
                put_list(out, keys.iter().map(|key| key.0), put_number);
            }
            Record::Swept(at) => {
                out.push(6);
                out.extend(at.0.to_le_bytes());
            }
        }
    }

    /// Reads the records of a run, up to the first error.
    pub fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Result<Record, DecodeError>> {
        read_all(bytes, |reader| {
            Ok(match reader.u8()? {
                1 => Record::Owner(reader.u64()?),
                2 => Record::Added {
                    name: Name::decode(reader)?,
                    replaces: reader.option(Reader::u32)?,
                    at: Wallclock(reader.i64()?),
                    pack: Pack::decode(reader)?,
                },
                3 => Record::Indexed {
                    name: Name::decode(reader)?,
                    replaces: reader.option(Reader::u32)?,
                    index: Index::decode(reader)?,
                },
                4 => Record::Dropped(read_list(reader, usize::MAX, Reader::u32)?),
                5 => Record::Forgotten(read_list(reader, usize::MAX, |it| {
                    it.u32().map(PartitionKey)
                })?),
                6 => Record::Swept(Wallclock(reader.i64()?)),
                tag => return Err(DecodeError::UnknownTag { what: "record about packs", tag }),
            })
        })
    }
}

impl Pack {
    /// A pack that has just these blocks.
    pub fn new(number: u32, blocks: Vec<(PartitionKey, Block)>) -> Pack {
        let bytes = bytes_of(blocks.iter().map(|(_, block)| block)) as u32;
        Pack { number, bytes, has_deleted: false, blocks }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.number, self.bytes].map(u32::to_le_bytes).as_flattened());
        out.push(self.has_deleted.into());
        put_list(out, &self.blocks, |out, (key, it)| {
            out.extend([key.0, it.at as u32, it.bytes].map(u32::to_le_bytes).as_flattened());
            out.extend(
                [it.first.0, it.next.0, it.max_timestamp].map(i64::to_le_bytes).as_flattened(),
            );
        });
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Pack, DecodeError> {
        let (number, bytes, has_deleted) = (reader.u32()?, reader.u32()?, reader.boolean()?);
        let blocks = read_list(reader, usize::MAX, |it| {
            let (key, at, bytes) = (PartitionKey(it.u32()?), it.u32()?.into(), it.u32()?);
            let (first, next, max_timestamp) = (Offset(it.i64()?), Offset(it.i64()?), it.i64()?);
            if first >= next || bytes as usize > ENTRY_BYTES_MAX {
                return Err(DecodeError::Inconsistent("a pack names a block that can't be".into()));
            }
            Ok((key, Block { first, next, max_timestamp, at, bytes, file: DenseId(number) }))
        })?;
        Ok(Pack { number, bytes, has_deleted, blocks })
    }
}

impl Index {
    /// The index of these packs, which must be in their order.
    pub fn of(packs: &[Pack]) -> Option<Index> {
        Some(Index {
            packs: packs.first()?.number..packs.last()?.number + 1,
            count: packs.len() as u32,
        })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(
            [self.packs.start, self.packs.end, self.count].map(u32::to_le_bytes).as_flattened(),
        );
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Index, DecodeError> {
        let (start, end) = (reader.u32()?, reader.u32()?);
        Ok(Index { packs: start..end.max(start), count: reader.u32()? })
    }
}

/// The object of an index.
pub fn encode_index(name: Name, packs: &[Pack]) -> Vec<u8> {
    let mut out = INDEX_MAGIC.to_vec();
    name.encode(&mut out);
    put_list(&mut out, packs, |out, pack| pack.encode(out));
    out.extend(checksum(&out).to_le_bytes());
    out
}

/// The packs that an object lists, if it is the intact index of this name.
pub fn decode_index(name: Name, object: &[u8]) -> Option<Vec<Pack>> {
    let (body, _) =
        object.split_last_chunk().filter(|(body, crc)| checksum(body).to_le_bytes() == **crc)?;
    let mut reader = Reader::new(body.strip_prefix(INDEX_MAGIC)?);
    Name::decode(&mut reader).ok().filter(|own| *own == name)?;
    read_list(&mut reader, usize::MAX, Pack::decode).ok()
}
