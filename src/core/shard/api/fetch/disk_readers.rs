//! Counts the bytes that each client reads from the disk or the bucket, rather than from the
//! journal cache.
//!
//! Clients choose their own ids, so the table's size is limited. Once it is full, the reads of
//! further clients are counted together.

use crate::shard::counters::DiskReader;
use hutong_protocol::limits::{METRICS_READER_QUIET, METRICS_READERS_MAX};
use hutong_protocol::model::time::Time;

/// The client id and the topic under which reads are counted once the table is full. No topic can
/// have this name.
const OTHERS: &str = "(others)";
/// The client id of the reads that the broker makes for itself, such as for dead letters.
pub(super) const BROKER: &str = "(broker)";

/// The bytes that each client has read of each topic.
#[derive(Debug, Default)]
pub(super) struct DiskReaders {
    rows: Vec<DiskReaderRow>,
    other_bytes: u64,
}

#[derive(Debug)]
struct DiskReaderRow {
    reader: DiskReader,
    last_read: Time,
}

impl DiskReaders {
    /// Counts a read.
    pub fn add(&mut self, now: Time, client_id: &str, topic: &str, bytes: u64) {
        let is_same = |row: &&mut DiskReaderRow| {
            row.reader.client_id == client_id && row.reader.topic == topic
        };
        if let Some(row) = self.rows.iter_mut().find(is_same) {
            row.reader.bytes += bytes;
            row.last_read = now;
            return;
        }
        if self.rows.len() == METRICS_READERS_MAX {
            // Drop the rows of quiet readers. Their bytes aren't added to `other_bytes`, where the
            // jump would look like new reads.
            self.rows.retain(|row| now.since(row.last_read) < METRICS_READER_QUIET);
        }
        if self.rows.len() == METRICS_READERS_MAX {
            self.other_bytes += bytes;
            return;
        }
        let reader = DiskReader { client_id: client_id.into(), topic: topic.into(), bytes };
        self.rows.push(DiskReaderRow { reader, last_read: now });
    }

    /// All readers. The last row sums up those that didn't fit into the table.
    pub fn list(&self) -> Vec<DiskReader> {
        let others =
            DiskReader { client_id: OTHERS.into(), topic: OTHERS.into(), bytes: self.other_bytes };
        self.rows.iter().map(|row| row.reader.clone()).chain([others]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_counts_the_rest_together_until_quiet_readers_make_room() {
        let mut readers = DiskReaders::default();
        let start = Time(0);
        for client in 0..METRICS_READERS_MAX + 3 {
            readers.add(start, &client.to_string(), "t", 10);
        }
        let list = readers.list();
        assert_eq!((list.len(), list[METRICS_READERS_MAX].bytes), (METRICS_READERS_MAX + 1, 30));

        readers.add(start + METRICS_READER_QUIET / 2, "0", "t", 5);
        readers.add(start + METRICS_READER_QUIET / 2, "0", "u", 1);
        readers.add(start + METRICS_READER_QUIET, "new", "t", 7);
        let list = readers.list();
        let rows = list.iter().map(|reader| (reader.client_id.as_str(), reader.bytes));
        assert_eq!(Vec::from_iter(rows), [("0", 15), ("new", 7), (OTHERS, 31)]);
    }
}
