//! Searches for a record by its timestamp.
//!
//! Runs, blocks and batches know their largest timestamp, so a reader skips those that are too old.
//! But that timestamp may belong to a record that was deleted since. So the batches that a reader
//! returns are only candidates, and a search reads on until it has seen the record itself.
//!
//! The search for the largest timestamp begins with a *guess*: the largest one that the indexes
//! know. It only reads batches whose timestamp reaches the guess and exceeds that of the best
//! record so far. If no record reaches the guess, it begins again with a lower one.

use crate::partition::Partition;
use crate::shard::log::Log;
use crate::shard::log::settled::Settled;
use crate::shard::read::partition::{PartitionReader, Piece};
use hutong_protocol::kafka::record_batch;
use hutong_protocol::limits::LOOKUP_BYTES_MAX;
use hutong_protocol::model::position::Offset;

/// How many guesses a search for the largest timestamp takes from the indexes. After those, it goes
/// through the partition one last time, and reads every batch that could beat its best record.
const GUESSES_MAX: u8 = 3;

/// The searches of one job, in the order of its parts.
#[derive(Debug)]
pub(crate) struct Searches {
    all: Vec<Search>,
    /// How many more bytes the searches may decompress.
    bytes_left: u64,
}

/// The search in one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Search {
    wanted: SearchGoal,
    /// The timestamp that a record must reach in the present pass through the partition.
    timestamp: i64,
    guesses_left: u8,
    found: Option<FoundRecord>,
}

#[derive(Clone, Copy, Debug)]
enum SearchGoal {
    First,
    Largest,
}

/// The record that a search has found.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FoundRecord {
    pub offset: i64,
    pub timestamp: i64,
    pub leader_epoch: i32,
}

impl Searches {
    pub(crate) fn new(all: Vec<Search>) -> Box<Searches> {
        Box::new(Searches { all, bytes_left: LOOKUP_BYTES_MAX })
    }

    /// The record that the search has found in the job's partition with the index `part`.
    pub(crate) fn found(&self, part: usize) -> Option<FoundRecord> {
        self.all[part].found
    }

    /// Searches the batches that the reader of one partition has returned, and drops them. A
    /// request may name thousands of partitions, whose batches wouldn't fit into memory together.
    /// Returns whether the reader must go on now.
    #[cold]
    pub(crate) fn examine(
        &mut self,
        part: usize,
        reader: &mut PartitionReader,
        log: &Log,
        partition: &Partition,
    ) -> bool {
        let pieces = reader.take_pieces();
        let next = reader.next_offset();
        let end = reader.end;
        if pieces.is_empty() && next < end {
            // The reader waits for the disk, the bucket or a repair.
            return false;
        }
        let search = &mut self.all[part];
        search.note(&pieces, partition.log_start(), &mut self.bytes_left);
        let start_of = |from, timestamp| {
            search_from(partition, &log.settled, from, timestamp).filter(|start| *start < end)
        };
        if let Some(timestamp) = search.still_wanted()
            && let Some(start) = start_of(next, timestamp)
        {
            reader.search_on(start, timestamp);
            return true;
        }
        while search.lower_guess(log, partition) {
            if let Some(start) = start_of(partition.log_start(), search.timestamp) {
                reader.search_on(start, search.timestamp);
                return true;
            }
        }
        false
    }
}

impl Search {
    /// A search for the first record with this timestamp or a later one.
    pub(crate) fn first_from(timestamp: i64) -> Search {
        Search { wanted: SearchGoal::First, timestamp, guesses_left: 0, found: None }
    }

    /// A search for the first record with the largest timestamp.
    pub(crate) fn largest(log: &Log, partition: &Partition) -> Search {
        let timestamp = guess(log, partition, i64::MAX).unwrap_or(0);
        Search { wanted: SearchGoal::Largest, timestamp, guesses_left: GUESSES_MAX, found: None }
    }

    /// The timestamp with which the search begins.
    pub(crate) fn timestamp(&self) -> i64 {
        self.timestamp
    }

    /// Looks for the wanted record among these batches, from the offset `from` on.
    fn note(&mut self, pieces: &[Piece], from: Offset, bytes_left: &mut u64) {
        let mut all = pieces.iter().map(Piece::bytes);
        let SearchGoal::Largest = self.wanted else {
            self.found =
                all.find_map(|bytes| first_from(bytes, from.0, self.timestamp, bytes_left));
            return;
        };
        for bytes in all {
            let candidates = self.found.into_iter().chain(largest(bytes, from.0, bytes_left));
            self.found = candidates.max_by_key(|record| (record.timestamp, -record.offset));
        }
        // The indexes list a record without a timestamp under the time of its append. Each lower
        // guess could lead to another such record, and the search would read the whole partition.
        // So it stops guessing.
        let mut batches = pieces.iter().flat_map(|piece| record_batch::batches(piece.bytes()));
        if batches.any(|(_, batch)| batch.max_timestamp < 0) {
            self.guesses_left = 0;
        }
    }

    /// The timestamp that a later record must reach to change the result. `None` if none can.
    fn still_wanted(&self) -> Option<i64> {
        match (self.wanted, self.found) {
            (_, None) => Some(self.timestamp),
            (SearchGoal::First, Some(_)) => None,
            (SearchGoal::Largest, Some(best)) => {
                Some(best.timestamp.checked_add(1)?.max(self.timestamp))
            }
        }
    }

    /// Lowers the guess of the largest timestamp, if no record has reached the last guess. Returns
    /// whether the partition must be searched again.
    fn lower_guess(&mut self, log: &Log, partition: &Partition) -> bool {
        let reached = self.found.map_or(0, |best| best.timestamp);
        if self.guesses_left == 0 || reached >= self.timestamp {
            return false;
        }
        self.guesses_left -= 1;
        let lower = guess(log, partition, self.timestamp - 1).filter(|_| self.guesses_left > 0);
        self.timestamp = lower.unwrap_or(0).max(reached);
        true
    }
}

/// The offset from which to search for the first record from `from` on that has this timestamp or a
/// later one. `None` if there is no such record.
pub(crate) fn search_from(
    partition: &Partition,
    settled: &Settled,
    from: Offset,
    timestamp: i64,
) -> Option<Offset> {
    let mut next = settled.packed.search_from(partition.key, from, timestamp);
    for block in settled.manifest.blocks_from(partition.key, next) {
        // A gap before this block means that records are missing, and the one with the wanted
        // timestamp may be among them. The search then begins at the gap, and ends with an error.
        if block.first > next || block.max_timestamp >= timestamp {
            return Some(next);
        }
        next = block.next;
    }
    match next < partition.journal_from() {
        true => Some(next),
        false => partition.index.offset_for_timestamp(timestamp).map(|offset| offset.max(next)),
    }
}

/// The largest timestamp up to `most` that an index states for committed records of a partition.
fn guess(log: &Log, partition: &Partition, most: i64) -> Option<i64> {
    let key = partition.key;
    let start = partition.log_start();
    let end = partition.high_watermark();
    // The journal's timestamps only count for records that aren't settled yet. Compaction may have
    // removed settled records, and only the blocks reflect that.
    let in_journal = partition.journal_from()..end;
    let appended = partition.largest_timestamp().filter(|(_, offset)| in_journal.contains(offset));
    let recent = partition.index.largest_recent_timestamp(start, end);
    let journal = appended.into_iter().chain(recent).map(|(timestamp, _)| timestamp);
    let dense = log.settled.manifest.blocks_from(key, start).iter();
    let is_candidate = |timestamp: &i64| (0..=most).contains(timestamp);
    let local = journal.chain(dense.map(|block| block.max_timestamp)).filter(is_candidate).max();
    // The bucket may have a million blocks, so its list is only read if it can matter.
    let packed = log.stores.packs.ends.get(&key);
    let packed = packed.filter(|packed| packed.next > start && Some(packed.max_timestamp) > local);
    let in_bucket = packed.and_then(|packed| match log.settled.packed.whole_list() {
        Some(list) => {
            list.blocks_from(key, start).map(|block| block.max_timestamp).filter(is_candidate).max()
        }
        None => Some(packed.max_timestamp).filter(is_candidate),
    });
    local.max(in_bucket)
}

/// The first record from offset `from` on that has this timestamp or a later one.
fn first_from(
    records: &[u8],
    from: i64,
    timestamp: i64,
    bytes_left: &mut u64,
) -> Option<FoundRecord> {
    let dated =
        record_batch::batches(records).filter(|(_, batch)| batch.max_timestamp >= timestamp);
    let found = dated.into_iter().find_map(|(range, batch)| {
        let found = record_batch::find_timestamp(&records[range], from, timestamp, bytes_left);
        found.map(|(offset, at)| FoundRecord {
            offset,
            timestamp: at,
            leader_epoch: batch.leader_epoch,
        })
    });
    // A record without a timestamp is taken to be as old as the records around it. The index has
    // chosen these batches for the wanted time, so such a record in them counts as a match.
    found.or_else(|| {
        let mut undated =
            record_batch::batches(records).filter(|(_, batch)| batch.max_timestamp < 0);
        let (_, batch) = undated.find(|(_, batch)| batch.last_offset() >= from)?;
        let offset = batch.base_offset.max(from);
        Some(FoundRecord { offset, timestamp, leader_epoch: batch.leader_epoch })
    })
}

/// The record with the largest timestamp from offset `from` on, or the first one of several. Only
/// batches that can have a larger timestamp than the one found so far are searched.
fn largest(records: &[u8], from: i64, bytes_left: &mut u64) -> Option<FoundRecord> {
    let mut best: Option<FoundRecord> = None;
    let mut batches: Vec<_> = record_batch::batches(records).collect();
    batches.sort_by_key(|(_, batch)| std::cmp::Reverse(batch.max_timestamp));
    for (range, batch) in batches {
        if batch.max_timestamp < 0 || best.is_some_and(|best| best.timestamp >= batch.max_timestamp)
        {
            break;
        }
        let found = record_batch::max_timestamp_record(&records[range], from, bytes_left);
        if let Some((offset, at)) = found
            && best.is_none_or(|best| at > best.timestamp)
        {
            best = Some(FoundRecord { offset, timestamp: at, leader_epoch: batch.leader_epoch });
        }
    }
    best
}
