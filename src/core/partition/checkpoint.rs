//! The format of a partition in a checkpoint.

use std::collections::VecDeque;

use crate::partition::index::{Index, IndexEntry, StoredIndex};
use crate::partition::producers::{NO_MARKER, ProducerState, Producers, Remembered};
use crate::partition::{EpochStart, Partition};
use hutong_protocol::model::codec::{DecodeError, Reader};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{LogIndex, Offset, Position, Term};

/// The encoded size of a sparse index entry, which is four numbers.
const INDEX_ENTRY_BYTES: usize = 32;

impl Partition {
    /// Appends the partition to `out`, up to its high watermark. `uncommitted` is the size of the
    /// records after that, which are left out since they may still be truncated.
    pub fn encode(&self, uncommitted: u64, out: &mut Vec<u8>) {
        let end = self.high_watermark;
        let index = self.index.stored(end, uncommitted);
        put(out, u64::from(self.key.0));
        put(out, self.log_start.0 as u64);
        put(out, end.0 as u64);
        let largest = self.largest_timestamp.filter(|(_, batch)| *batch < end);
        let largest = largest.or_else(|| self.index.largest_recent_timestamp(self.log_start, end));
        let (timestamp, batch) = largest.unwrap_or((i64::MIN, Offset(0)));
        put(out, timestamp as u64);
        put(out, batch.0 as u64);
        let epochs = self.epochs.partition_point(|epoch| epoch.offset < end);
        put(out, epochs as u64);
        for epoch in &self.epochs[..epochs] {
            put(out, epoch.term.0);
            put(out, epoch.offset.0 as u64);
        }
        encode_index(&index, out);
        self.encode_producers(end, out);
    }

    /// Appends the producers with their batches before `end`.
    pub(crate) fn encode_producers(&self, end: Offset, out: &mut Vec<u8>) {
        let is_before = |batch: &&Remembered| batch.base_offset < end;
        let mut producers = self.producers.sorted();
        producers.retain(|(_, producer)| producer.batches.front().as_ref().is_some_and(is_before));
        put(out, producers.len() as u64);
        for (id, producer) in producers {
            put(out, id as u64);
            put(out, producer.epoch as u64);
            put(out, producer.batches.iter().filter(is_before).count() as u64);
            for batch in producer.batches.iter().filter(is_before) {
                put(out, batch.first as u64);
                put(out, batch.last as u64);
                put(out, batch.base_offset.0 as u64);
            }
        }
    }

    /// Reads the partition at the front of `bytes`, and advances `bytes` past it.
    ///
    /// # Errors
    /// If the bytes end early or contradict themselves.
    pub fn decode(bytes: &mut &[u8]) -> Result<Partition, DecodeError> {
        let mut reader = Reader::new(bytes);
        let partition = Partition::read(&mut reader)?;
        *bytes = reader.rest;
        Ok(partition)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Partition, DecodeError> {
        let key = u32::try_from(reader.u64()?).map_err(|_| inconsistent("a key is too large"))?;
        let log_start = Offset(reader.u64()? as i64);
        let log_end = Offset(reader.u64()? as i64);
        if log_start > log_end {
            return Err(inconsistent("a partition ends before its start"));
        }
        let largest = Some((reader.u64()? as i64, Offset(reader.u64()? as i64)));
        let epochs = list(reader, |reader| {
            Ok(EpochStart { term: Term(reader.u64()?), offset: Offset(reader.u64()? as i64) })
        })?;
        Ok(Partition {
            key: PartitionKey(key),
            log_start,
            high_watermark: log_end,
            log_end,
            index: decode_index(reader)?,
            producers: decode_producers(reader)?,
            silence: Default::default(),
            transactions: None,
            marked_until: Default::default(),
            epochs,
            // The checkpoint may name a record that was already deleted.
            largest_timestamp: largest.filter(|(at, batch)| *at != i64::MIN && *batch >= log_start),
        })
    }
}

impl Producers {
    /// Reads what [`Partition::encode_producers`] has written.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Producers, DecodeError> {
        let mut reader = Reader::new(bytes);
        let producers = decode_producers(&mut reader)?;
        reader.end().map(|()| producers)
    }
}

fn encode_index(index: &StoredIndex<'_>, out: &mut Vec<u8>) {
    put(out, index.bytes_appended);
    put(out, index.max_timestamp.unwrap_or(i64::MIN) as u64);
    put(out, (index.index_entries.len() + index.more.len()) as u64);
    for index_entry in index.index_entries.clone().chain(&index.more) {
        let mut line = [0; INDEX_ENTRY_BYTES];
        line[0..8].copy_from_slice(&index_entry.offset.0.to_le_bytes());
        line[8..16].copy_from_slice(&index_entry.entry.0.to_le_bytes());
        // `bytes_before` may be an estimate that includes uncommitted runs. A checkpoint leaves
        // those out, so cap it.
        let bytes_before = index_entry.bytes_before.min(index.bytes_appended);
        line[16..24].copy_from_slice(&bytes_before.to_le_bytes());
        line[24..32].copy_from_slice(&index_entry.max_timestamp_before.to_le_bytes());
        out.extend_from_slice(&line);
    }
}

fn decode_index(reader: &mut Reader<'_>) -> Result<Index, DecodeError> {
    let bytes_appended = reader.u64()?;
    let max_timestamp = Some(reader.u64()? as i64).filter(|timestamp| *timestamp != i64::MIN);
    let index_entries = list(reader, |reader| {
        Ok(IndexEntry {
            offset: Offset(reader.u64()? as i64),
            entry: Position(reader.u64()?),
            bytes_before: reader.u64()?,
            max_timestamp_before: reader.u64()? as i64,
        })
    })?;
    Ok(Index::from_parts(index_entries, bytes_appended, max_timestamp))
}

fn decode_producers(reader: &mut Reader<'_>) -> Result<Producers, DecodeError> {
    let mut producers = Producers::default();
    for _ in 0..reader.u64()? {
        let id = reader.u64()? as i64;
        let epoch = reader.u64()? as i16;
        let batches: Vec<Remembered> = list(reader, |reader| {
            Ok(Remembered {
                first: reader.u64()? as i32,
                last: reader.u64()? as i32,
                base_offset: Offset(reader.u64()? as i64),
            })
        })?;
        let batches = VecDeque::from(batches);
        let last_entry = LogIndex(0);
        producers
            .insert(id, ProducerState { epoch, coordinator_epoch: NO_MARKER, batches, last_entry });
    }
    Ok(producers)
}

fn list<T>(
    reader: &mut Reader<'_>,
    item: impl Fn(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count = reader.u64()?;
    if count > reader.rest.len() as u64 {
        return Err(DecodeError::Truncated);
    }
    (0..count).map(|_| item(reader)).collect()
}

fn put(out: &mut Vec<u8>, value: u64) {
    out.extend(value.to_le_bytes());
}

fn inconsistent(what: &str) -> DecodeError {
    DecodeError::Inconsistent(what.into())
}
