//! The bytes of questions about settled records, and of their answers.

use std::ops::Range;

use bytes::Bytes;

use crate::dense::jobs::copy::BatchRange;
use crate::journal::format::checksum;
use crate::shard::peers::kinds::RequestKind;
use crate::shard::peers::wire::fields::{NotUnderstood, PeerFields};
use hutong_protocol::kafka::record_batch;
use hutong_protocol::limits::SETTLED_QUESTION_ITEMS_MAX;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// A range of offsets in a partition.
pub(crate) type WantedRange = (PartitionKey, Range<Offset>);

/// A question to another member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettledQuestion {
    /// Asks for the batches with these offsets.
    Records(Vec<WantedRange>),
    /// Asks how far partitions were compacted some time ago.
    Cleaned(Vec<CleanedAsked>),
}

/// A partition whose tombstones the sender wants to drop. It first asks how far the other member
/// had compacted the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanedAsked {
    pub key: PartitionKey,
    /// The offset up to which the sender had compacted the partition, `age_ms` ago.
    pub until: Offset,
    pub age_ms: i64,
}

/// The answer to a question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettledAnswer {
    /// The receiver doesn't hold the group, or is too busy.
    Nothing,
    /// The answer to a request for several ranges of settled records. It has the batches that the
    /// answering replica holds of the first `done` ranges, and of the following range up to the
    /// offset `next`.
    Records {
        batch_ranges: Vec<BatchRange>,
        done: u32,
        next: Offset,
    },
    Cleaned(Vec<(PartitionKey, Offset)>),
}

impl SettledQuestion {
    pub(crate) fn kind(&self) -> RequestKind {
        match self {
            SettledQuestion::Records(_) => RequestKind::Records,
            SettledQuestion::Cleaned(_) => RequestKind::Cleaned,
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            SettledQuestion::Records(wanted) => {
                wanted
                    .iter()
                    .for_each(|(key, offsets)| put(out, *key, &[offsets.start.0, offsets.end.0]));
            }
            SettledQuestion::Cleaned(asked) => {
                asked.iter().for_each(|asked| put(out, asked.key, &[asked.until.0, asked.age_ms]));
            }
        }
    }

    pub(crate) fn decode(kind: RequestKind, reader: PeerFields<'_>) -> Result<Self, NotUnderstood> {
        Ok(match kind {
            RequestKind::Records => {
                SettledQuestion::Records(items(reader, |key, reader| Ok((key, offsets(reader)?)))?)
            }
            _ => SettledQuestion::Cleaned(items(reader, |key, reader| {
                Ok(CleanedAsked { key, until: Offset(reader.i64()?), age_ms: reader.i64()? })
            })?),
        })
    }
}

impl SettledAnswer {
    /// Appends the answer and its checksum.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        match self {
            SettledAnswer::Nothing => return,
            SettledAnswer::Records { batch_ranges, done, next } => {
                out.push(RequestKind::Records as u8);
                out.extend(done.to_le_bytes());
                out.extend(next.0.to_le_bytes());
                for BatchRange { key, offsets, max_timestamp, purged, dropped, batches } in
                    batch_ranges
                {
                    let start = offsets.start.0;
                    let end = offsets.end.0;
                    put(out, *key, &[start, end, *max_timestamp, purged.0, dropped.0]);
                    out.extend((batches.len() as u32).to_le_bytes());
                    out.extend_from_slice(batches);
                }
            }
            SettledAnswer::Cleaned(told) => {
                out.push(RequestKind::Cleaned as u8);
                told.iter().for_each(|(key, until)| put(out, *key, &[until.0]));
            }
        }
        out.extend(checksum(&out[start..]).to_le_bytes());
    }

    /// Reads an answer.
    ///
    /// # Errors
    /// If it is damaged, or has batches that don't belong to their offsets.
    pub fn decode(payload: &[u8]) -> Result<SettledAnswer, NotUnderstood> {
        if payload.is_empty() {
            return Ok(SettledAnswer::Nothing);
        }
        let intact =
            payload.split_last_chunk().filter(|(body, crc)| checksum(body).to_le_bytes() == **crc);
        let mut reader = PeerFields::new(intact.ok_or(NotUnderstood)?.0);
        match RequestKind::from_number(reader.u8()?) {
            Some(RequestKind::Records) => {
                let done = reader.u32()?;
                let next = Offset(reader.i64()?);
                Ok(SettledAnswer::Records { batch_ranges: items(reader, batch_range)?, done, next })
            }
            Some(RequestKind::Cleaned) => {
                items(reader, |key, fields| Ok((key, Offset(fields.i64()?))))
                    .map(SettledAnswer::Cleaned)
            }
            _ => Err(NotUnderstood),
        }
    }
}

fn batch_range(
    key: PartitionKey,
    reader: &mut PeerFields<'_>,
) -> Result<BatchRange, NotUnderstood> {
    let offsets = offsets(reader)?;
    let max_timestamp = reader.i64()?;
    let purged = Offset(reader.i64()?);
    let dropped = Offset(reader.i64()?);
    let bytes = reader.u32()?;
    let batches = Bytes::copy_from_slice(reader.take(bytes as usize)?);
    let mut end = 0;
    let mut next = 0;
    for (range, batch) in record_batch::batches(&batches) {
        let last = batch.last_offset();
        if !(next..=last).contains(&batch.base_offset) || !offsets.contains(&Offset(last)) {
            return Err(NotUnderstood);
        }
        end = range.end;
        next = last + 1;
    }
    let is_whole = end == batches.len();
    let batch_range = BatchRange { key, offsets, max_timestamp, purged, dropped, batches };
    is_whole.then_some(batch_range).ok_or(NotUnderstood)
}

fn offsets(reader: &mut PeerFields<'_>) -> Result<Range<Offset>, NotUnderstood> {
    let offsets = Offset(reader.i64()?)..Offset(reader.i64()?);
    (!offsets.is_empty()).then_some(offsets).ok_or(NotUnderstood)
}

fn put(out: &mut Vec<u8>, key: PartitionKey, numbers: &[i64]) {
    out.extend(key.0.to_le_bytes());
    out.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
}

/// Reads items up to the end of the message. Each begins with a partition's key.
fn items<T>(
    mut reader: PeerFields<'_>,
    item: impl Fn(PartitionKey, &mut PeerFields<'_>) -> Result<T, NotUnderstood>,
) -> Result<Vec<T>, NotUnderstood> {
    let mut items = Vec::new();
    while !reader.rest.is_empty() && items.len() < SETTLED_QUESTION_ITEMS_MAX {
        items.push(item(PartitionKey(reader.u32()?), &mut reader)?);
    }
    reader.end().map(|()| items)
}
