//! The journal records about queues, and their encoding. `docs/dev/formats.md` has the
//! drawing.

use std::ops::Range;

use hutong_protocol::model::codec::{
    DecodeError, Reader, put_list, put_option, read_all, read_list,
};
use hutong_protocol::model::ids::PartitionKey;

/// Identifies a queue for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueId {
    pub partition: PartitionKey,
    /// The key of the share group's subscription to the partition's topic.
    pub subscription: u64,
}

/// Why a record gets a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LetterCause {
    Rejected,
    DeliveredTooOften,
}

/// The due time of records that a consumer has given back, and that may be delivered at once. It
/// differs from 0, which means that a consumer may still hold the records.
pub const GIVEN_BACK: i64 = 1;

/// The state that all records of one offset range share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeState {
    /// The records may be delivered from the time `due` on, in milliseconds since 1970. Locks
    /// aren't stored.
    Open { deliveries: u16, due: i64 },
    /// The records wait for their dead letters.
    Dying { deliveries: u16, cause: LetterCause },
}

/// A delayed range: a summary of the delayed records from some offset up to `end`. The records in
/// that range that are due after `floor` still wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DelayedRange {
    pub end: i64,
    /// Records due by this time were already taken out of the delayed range. The time never falls,
    /// even if the clock does.
    pub floor: i64,
    /// When the earliest waiting record is due, in milliseconds since 1970.
    pub wake: i64,
    /// How many records wait.
    pub count: u32,
    /// The size of the batches in the range.
    pub bytes: u32,
}

/// One step in a change of a queue's state for one priority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Sets the first offset that was never read.
    Next(i64),
    /// Sets the state of these offsets. `None` marks them as finished.
    Range(Range<i64>, Option<RangeState>),
    /// The delayed range that begins at this offset is replaced or removed.
    DelayedRange(i64, Option<DelayedRange>),
    /// Sets how many records, of all priorities, were rejected or delivered too often since the
    /// queue began.
    Dead(u64),
}

/// Identifies the last state that a mirror has imported into a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportedState {
    /// The fingerprint that the mirrored state had in the source cluster.
    pub print: u64,
    /// The catalog version that had last begun or reset the queue when it got the mirrored state. A
    /// later reset has a higher one.
    pub number: u64,
    /// Whether the queue has delivered a record since it got the mirrored state.
    pub has_run: bool,
}

/// A journal record about a queue. To apply one, no clock, setting or catalog is needed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueRecord {
    /// The queue begins at an offset, and forgets all its records. `number` is the catalog version
    /// of the subscription, or of the altered start offset, that has caused this.
    Begin { id: QueueId, number: u64, levels: u8, offset: i64 },
    /// The queue is deleted.
    Drop(QueueId),
    /// Edits that belong together, each with its priority level.
    Change(QueueId, Vec<(u8, Edit)>),
    /// Marks the queue's state so far as imported by a mirror.
    Copied(QueueId, ImportedState),
}

impl QueueId {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend(self.partition.0.to_le_bytes());
        out.extend(self.subscription.to_le_bytes());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<QueueId, DecodeError> {
        Ok(QueueId { partition: PartitionKey(reader.u32()?), subscription: reader.u64()? })
    }
}

impl QueueRecord {
    /// Appends the record's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            QueueRecord::Begin { id, number, levels, offset } => {
                out.push(1);
                id.encode(out);
                out.extend(number.to_le_bytes());
                out.push(*levels);
                out.extend(offset.to_le_bytes());
            }
            QueueRecord::Drop(id) => {
                out.push(2);
                id.encode(out);
            }
            QueueRecord::Change(id, edits) => {
                out.push(3);
                id.encode(out);
                put_edits(out, edits);
            }
            QueueRecord::Copied(id, ImportedState { print, number, has_run }) => {
                out.push(4);
                id.encode(out);
                out.extend([*print, *number].map(u64::to_le_bytes).as_flattened());
                out.push(u8::from(*has_run));
            }
        }
    }

    /// The records in `bytes`, up to the first that can't be read.
    pub fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Result<QueueRecord, DecodeError>> {
        read_all(bytes, |reader| {
            let tag = reader.u8()?;
            let id = QueueId::decode(reader)?;
            match tag {
                1 => {
                    let number = reader.u64()?;
                    let levels = reader.u8()?;
                    Ok(QueueRecord::Begin { id, number, levels, offset: offset(reader)? })
                }
                2 => Ok(QueueRecord::Drop(id)),
                3 => Ok(QueueRecord::Change(id, read_edits(reader)?)),
                4 => {
                    let print = reader.u64()?;
                    let number = reader.u64()?;
                    Ok(QueueRecord::Copied(
                        id,
                        ImportedState { print, number, has_run: reader.boolean()? },
                    ))
                }
                tag => Err(DecodeError::UnknownTag { what: "record about a queue", tag }),
            }
        })
    }
}

pub(super) fn put_edits(out: &mut Vec<u8>, edits: &[(u8, Edit)]) {
    put_list(out, edits, |out, (level, edit)| {
        out.push(*level);
        edit.encode(out);
    });
}

pub(super) fn read_edits(reader: &mut Reader<'_>) -> Result<Vec<(u8, Edit)>, DecodeError> {
    read_list(reader, usize::MAX, |reader| Ok((reader.u8()?, Edit::decode(reader)?)))
}

impl Edit {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Edit::Next(next) => {
                out.push(1);
                out.extend(next.to_le_bytes());
            }
            Edit::Range(offsets, state) => {
                out.push(2);
                out.extend(offsets.start.to_le_bytes());
                out.extend(offsets.end.to_le_bytes());
                put_option(out, *state, |out, state| state.encode(out));
            }
            Edit::DelayedRange(start, delayed_range) => {
                out.push(3);
                out.extend(start.to_le_bytes());
                put_option(
                    out,
                    *delayed_range,
                    |out, DelayedRange { end, floor, wake, count, bytes }| {
                        out.extend([end, floor, wake].map(i64::to_le_bytes).as_flattened());
                        out.extend([count, bytes].map(u32::to_le_bytes).as_flattened());
                    },
                );
            }
            Edit::Dead(count) => {
                out.push(4);
                out.extend(count.to_le_bytes());
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Edit, DecodeError> {
        let delayed_range = |reader: &mut Reader<'_>| {
            let end = offset(reader)?;
            let floor = reader.i64()?;
            let wake = reader.i64()?;
            Ok(DelayedRange { end, floor, wake, count: reader.u32()?, bytes: reader.u32()? })
        };
        Ok(match reader.u8()? {
            1 => Edit::Next(offset(reader)?),
            2 => Edit::Range(offset(reader)?..offset(reader)?, reader.option(RangeState::decode)?),
            3 => Edit::DelayedRange(offset(reader)?, reader.option(delayed_range)?),
            4 => Edit::Dead(reader.u64()?),
            tag => return Err(DecodeError::UnknownTag { what: "edit of a queue", tag }),
        })
    }
}

impl RangeState {
    fn encode(self, out: &mut Vec<u8>) {
        let (RangeState::Open { deliveries, .. } | RangeState::Dying { deliveries, .. }) = self;
        out.extend(deliveries.to_le_bytes());
        match self {
            RangeState::Open { due: 0, .. } => out.push(0),
            RangeState::Open { due, .. } => {
                out.push(1);
                out.extend(due.to_le_bytes());
            }
            RangeState::Dying { cause: LetterCause::Rejected, .. } => out.push(2),
            RangeState::Dying { cause: LetterCause::DeliveredTooOften, .. } => out.push(3),
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<RangeState, DecodeError> {
        let deliveries = reader.u16()?;
        Ok(match reader.u8()? {
            0 => RangeState::Open { deliveries, due: 0 },
            1 => RangeState::Open { deliveries, due: reader.i64()? },
            2 => RangeState::Dying { deliveries, cause: LetterCause::Rejected },
            3 => RangeState::Dying { deliveries, cause: LetterCause::DeliveredTooOften },
            tag => return Err(DecodeError::UnknownTag { what: "state of a span", tag }),
        })
    }
}

fn offset(reader: &mut Reader<'_>) -> Result<i64, DecodeError> {
    match reader.i64()? {
        offset @ 0.. => Ok(offset),
        offset => Err(DecodeError::Inconsistent(format!("offset {offset} is negative"))),
    }
}
