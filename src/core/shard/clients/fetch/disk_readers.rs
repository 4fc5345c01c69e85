//! Counts who takes records from the disk or the bucket, in place of the journal cache.
//!
//! Clients choose their ids, so the table has a bound. The reads that find no room in it are
//! counted together.

use crate::shard::counters::DiskReader;
use hutong_protocol::limits::{METRICS_READER_QUIET, METRICS_READERS_MAX};
use hutong_protocol::model::time::Time;

/// The client id and the topic of the reads that have found no room. No topic can have this name.
const OTHERS: &str = "(others)";
/// The client id of the reads that a queue does for itself.
pub(super) const BROKER: &str = "(broker)";

/// The bytes that each client has read of each topic.
#[derive(Debug, Default)]
pub(super) struct DiskReaders {
    rows: Vec<Row>,
    other_bytes: u64,
}

#[derive(Debug)]
struct Row {
    reader: DiskReader,
    last_read: Time,
}

impl DiskReaders {
    /// Counts a read.
    pub fn add(&mut self, now: Time, client_id: &str, topic: &str, bytes: u64) {
        let is_same =
            |row: &&mut Row| row.reader.client_id == client_id && row.reader.topic == topic;
        if let Some(row) = self.rows.iter_mut().find(is_same) {
            row.reader.bytes += bytes;
            row.last_read = now;
            return;
        }
        if self.rows.len() == METRICS_READERS_MAX {
            // The bytes of these rows don't go to the others, who would seem to read them now.
            self.rows.retain(|row| now.since(row.last_read) < METRICS_READER_QUIET);
        }
        if self.rows.len() == METRICS_READERS_MAX {
            self.other_bytes += bytes;
            return;
        }
        let reader = DiskReader { client_id: client_id.into(), topic: topic.into(), bytes };
        self.rows.push(Row { reader, last_read: now });
    }

    /// All readers. The last one stands for those that have found no room.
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
        let (mut readers, start) = (DiskReaders::default(), Time(0));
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
