//! The snapshot of the state that a moving partition has beside its batches. It omits the offsets
//! of open and aborted transactions, since the target finds them in the batches themselves.

use crate::transactions::{Opened, TransactionRecord};
use hutong_protocol::model::codec::{DecodeError, Reader, put_bytes, put_list, read_list};
use hutong_protocol::model::position::Offset;

/// An encoded snapshot normally begins with the log start. If it has arrival times, this tag and
/// the times come first. No log start is negative, so the two forms can't be confused.
const HAS_ARRIVAL_TIMES: i64 = -1;

/// The state of a partition that its source has fenced for a move, without its batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateSnapshot {
    pub log_start: Offset,
    pub epochs: Epochs,
    /// The idempotent producers, as in a checkpoint.
    pub producers: Vec<u8>,
    /// The records that rebuild the partition's queues under the key of the copy.
    pub queues: Vec<u8>,
    /// The records that give the partition's arrival times to the copy.
    pub arrival_times: Vec<u8>,
    /// The transactions that are open in the partition. The target must become their participant
    /// before it adopts the copy. From then on it writes their markers.
    pub open: Vec<Opened>,
}

/// The leader epochs of the records that were written to a partition before it moved here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Epochs {
    /// Each epoch that has records, with its first offset. Both ascend.
    pub starts: Vec<(i32, Offset)>,
    /// The offset after the last record that was written before the move.
    pub end: Offset,
}

/// One chunk of an encoded state snapshot. A whole snapshot can be larger than a journal entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateSnapshotPart {
    pub attempt: u32,
    /// The checksum of the whole snapshot, which keeps chunks of different snapshots apart. One
    /// attempt may have several snapshots, since transactions end meanwhile, and each replica of
    /// the source expires idle producers by itself.
    pub sum: u32,
    /// The position of this chunk in the encoded snapshot.
    pub at: u64,
    pub bytes: Vec<u8>,
    pub is_last: bool,
}

impl StateSnapshot {
    /// Encodes the snapshot.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if !self.arrival_times.is_empty() {
            out.extend(HAS_ARRIVAL_TIMES.to_le_bytes());
            put_bytes(&mut out, &self.arrival_times);
        }
        out.extend(self.log_start.0.to_le_bytes());
        self.epochs.encode(&mut out);
        put_bytes(&mut out, &self.producers);
        put_bytes(&mut out, &self.queues);
        self.open
            .iter()
            .for_each(|opened| TransactionRecord::Opened(opened.clone()).encode(&mut out));
        out
    }

    /// Reads the snapshot in `bytes`, which must contain nothing else.
    ///
    /// # Errors
    /// If the bytes aren't a valid snapshot.
    pub fn decode(bytes: &[u8]) -> Result<StateSnapshot, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let opened = |record| match record? {
            TransactionRecord::Opened(opened) => Ok(opened),
            _ => Err(DecodeError::Inconsistent("an image has a record that opens nothing".into())),
        };
        let (arrival_times, log_start) = match reader.i64()? {
            HAS_ARRIVAL_TIMES => (reader.bytes(usize::MAX)?.to_vec(), reader.i64()?),
            log_start => (Vec::new(), log_start),
        };
        Ok(StateSnapshot {
            log_start: Offset(log_start),
            arrival_times,
            epochs: Epochs::decode(reader)?,
            producers: reader.bytes(usize::MAX)?.to_vec(),
            queues: reader.bytes(usize::MAX)?.to_vec(),
            open: TransactionRecord::decode_all(reader.rest)
                .map(opened)
                .collect::<Result<_, _>>()?,
        })
    }
}

impl Epochs {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.end.0.to_le_bytes());
        put_list(out, &self.starts, |out, (epoch, start)| {
            out.extend(epoch.to_le_bytes());
            out.extend(start.0.to_le_bytes());
        });
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Epochs, DecodeError> {
        let end = Offset(reader.i64()?);
        let start = |reader: &mut Reader<'_>| Ok((reader.i32()?, Offset(reader.i64()?)));
        Ok(Epochs { starts: read_list(reader, usize::MAX, start)?, end })
    }
}

impl StateSnapshotPart {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.attempt, self.sum].map(u32::to_le_bytes).as_flattened());
        out.extend(self.at.to_le_bytes());
        put_bytes(out, &self.bytes);
        out.push(self.is_last.into());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<StateSnapshotPart, DecodeError> {
        Ok(StateSnapshotPart {
            attempt: reader.u32()?,
            sum: reader.u32()?,
            at: reader.u64()?,
            bytes: reader.bytes(usize::MAX)?.to_vec(),
            is_last: reader.boolean()?,
        })
    }
}
