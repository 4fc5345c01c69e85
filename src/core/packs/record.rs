//! The records about packs in a journal, and the bytes of an index. `docs/dev/formats.md` lists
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

/// An object number that no pack has. A pack with records that were rescued from lost packs names
/// this number as the pack that it replaces. The new pack then moves no partition's packed end, and
/// the lost packs stay live for their other records.
pub const NO_PACK: u32 = u32::MAX;

/// A journal record that changes the packs or indexes of a Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PackRecord {
    /// Sets the random number that identifies the cluster in its bucket. Only Raft group 0 has this
    /// record.
    Owner(u64),
    /// A pack has been uploaded. If it `replaces` another pack, it has all live records of that
    /// pack.
    Added { name: Name, replaces: Option<u32>, at: Wallclock, pack: Pack },
    /// An index has been uploaded, and may replace an older index.
    Indexed { name: Name, replaces: Option<u32>, index: UploadedIndex },
    /// The packs or indexes with these numbers are no longer live, and may be deleted.
    Dropped(Vec<u32>),
    /// These partitions have no live records in packs any more, so their packed ends are removed.
    Forgotten(Vec<PartitionKey>),
    /// All records that were deleted before this time have been removed from the packs.
    Swept(Wallclock),
}

/// Describes an uploaded pack by its blocks of record batches. The `file` of each block is the
/// pack's number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pack {
    pub number: u32,
    /// The size in bytes of all record batches that were written to the pack.
    pub bytes: u32,
    /// Whether the pack's object also has deleted records, which `blocks` doesn't list.
    pub has_deleted: bool,
    pub blocks: Vec<(PartitionKey, Block)>,
}

/// Describes an uploaded index. The index lists the `count` packs in the range `packs` that were
/// live when it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadedIndex {
    pub packs: Range<u32>,
    pub count: u32,
}

fn put_number(out: &mut Vec<u8>, number: u32) {
    out.extend(number.to_le_bytes());
}

impl PackRecord {
    /// Appends the record to `out`, in the format of the journal.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            PackRecord::Owner(owner) => {
                out.push(1);
                out.extend(owner.to_le_bytes());
            }
            PackRecord::Added { name, replaces, at, pack } => {
                out.push(2);
                name.encode(out);
                put_option(out, *replaces, put_number);
                out.extend(at.0.to_le_bytes());
                pack.encode(out);
            }
            PackRecord::Indexed { name, replaces, index } => {
                out.push(3);
                name.encode(out);
                put_option(out, *replaces, put_number);
                index.encode(out);
            }
            PackRecord::Dropped(numbers) => {
                out.push(4);
                put_list(out, numbers.iter().copied(), put_number);
            }
            PackRecord::Forgotten(keys) => {
                out.push(5);
                put_list(out, keys.iter().map(|key| key.0), put_number);
            }
            PackRecord::Swept(at) => {
                out.push(6);
                out.extend(at.0.to_le_bytes());
            }
        }
    }

    /// Decodes consecutive records about packs from a journal entry, up to the first error.
    pub fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Result<PackRecord, DecodeError>> {
        read_all(bytes, |reader| {
            Ok(match reader.u8()? {
                1 => PackRecord::Owner(reader.u64()?),
                2 => PackRecord::Added {
                    name: Name::decode(reader)?,
                    replaces: reader.option(Reader::u32)?,
                    at: Wallclock(reader.i64()?),
                    pack: Pack::decode(reader)?,
                },
                3 => PackRecord::Indexed {
                    name: Name::decode(reader)?,
                    replaces: reader.option(Reader::u32)?,
                    index: UploadedIndex::decode(reader)?,
                },
                4 => PackRecord::Dropped(read_list(reader, usize::MAX, Reader::u32)?),
                5 => PackRecord::Forgotten(read_list(reader, usize::MAX, |reader| {
                    reader.u32().map(PartitionKey)
                })?),
                6 => PackRecord::Swept(Wallclock(reader.i64()?)),
                tag => return Err(DecodeError::UnknownTag { what: "record about packs", tag }),
            })
        })
    }
}

impl Pack {
    /// Describes a new pack that has exactly these blocks, and no deleted records.
    pub fn new(number: u32, blocks: Vec<(PartitionKey, Block)>) -> Pack {
        let bytes = bytes_of(blocks.iter().map(|(_, block)| block)) as u32;
        Pack { number, bytes, has_deleted: false, blocks }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.number, self.bytes].map(u32::to_le_bytes).as_flattened());
        out.push(self.has_deleted.into());
        put_list(out, &self.blocks, |out, (key, block)| {
            out.extend([key.0, block.at as u32, block.bytes].map(u32::to_le_bytes).as_flattened());
            out.extend(
                [block.first.0, block.next.0, block.max_timestamp]
                    .map(i64::to_le_bytes)
                    .as_flattened(),
            );
        });
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Pack, DecodeError> {
        let number = reader.u32()?;
        let bytes = reader.u32()?;
        let has_deleted = reader.boolean()?;
        let blocks = read_list(reader, usize::MAX, |reader| {
            let key = PartitionKey(reader.u32()?);
            let at = reader.u32()?.into();
            let bytes = reader.u32()?;
            let first = Offset(reader.i64()?);
            let next = Offset(reader.i64()?);
            let max_timestamp = reader.i64()?;
            if first >= next || bytes as usize > ENTRY_BYTES_MAX {
                return Err(DecodeError::Inconsistent("a pack names a block that can't be".into()));
            }
            Ok((key, Block { first, next, max_timestamp, at, bytes, file: DenseId(number) }))
        })?;
        Ok(Pack { number, bytes, has_deleted, blocks })
    }
}

impl UploadedIndex {
    /// Describes an index of these packs, which must be sorted by number. Returns `None` if there
    /// are no packs.
    pub fn of(packs: &[Pack]) -> Option<UploadedIndex> {
        Some(UploadedIndex {
            packs: packs.first()?.number..packs.last()?.number + 1,
            count: packs.len() as u32,
        })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(
            [self.packs.start, self.packs.end, self.count].map(u32::to_le_bytes).as_flattened(),
        );
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<UploadedIndex, DecodeError> {
        let start = reader.u32()?;
        let end = reader.u32()?;
        Ok(UploadedIndex { packs: start..end.max(start), count: reader.u32()? })
    }
}

/// Encodes an index of these packs, as the bytes that are uploaded to the bucket.
pub fn encode_index(name: Name, packs: &[Pack]) -> Vec<u8> {
    let mut out = INDEX_MAGIC.to_vec();
    name.encode(&mut out);
    put_list(&mut out, packs, |out, pack| pack.encode(out));
    out.extend(checksum(&out).to_le_bytes());
    out
}

/// Decodes the packs that an index lists. Returns `None` if the bytes are damaged, or belong to an
/// index with another name.
pub fn decode_index(name: Name, object: &[u8]) -> Option<Vec<Pack>> {
    let (body, _) =
        object.split_last_chunk().filter(|(body, crc)| checksum(body).to_le_bytes() == **crc)?;
    let mut reader = Reader::new(body.strip_prefix(INDEX_MAGIC)?);
    Name::decode(&mut reader).ok().filter(|own| *own == name)?;
    read_list(&mut reader, usize::MAX, Pack::decode).ok()
}
