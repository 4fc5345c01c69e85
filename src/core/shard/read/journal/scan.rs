//! Follows the entries of a journal on disk for one partition, and passes damaged ones.

use crate::journal::format::{Entry, EntryHead};
use crate::partition::Partition;
use crate::partition::index::ReadStart;
use crate::shard::read::journal::chunks::{AfterChunk, Chunks};
use crate::shard::read::partition::{DiskCursor, PartitionReader, ReadOutcome};
use crate::shard::replication::RaftGroup;
use hutong_protocol::model::position::{Offset, Position};

impl PartitionReader {
    /// Reads records from the recent entries. If they aren't there and `chunks` are given, reads
    /// them from one chunk.
    pub fn step(
        &mut self,
        group: &RaftGroup,
        partition: &Partition,
        mut chunks: Option<&mut Chunks>,
    ) -> ReadOutcome {
        let mut within = None;
        loop {
            if self.is_satisfied() || self.next >= self.end {
                return ReadOutcome::Done;
            }
            // Committed entries may not be on this node's disk yet. All such entries are among the
            // recent entries of the cache, so they are read from there.
            let recent_start = group.log.journal.recent_start();
            let cached = recent_start.min(group.log.journal.flush_position());
            if self.scan.is_none_or(|scan| scan >= cached) {
                match partition.index.locate(self.next, recent_start) {
                    Some(ReadStart::Recent(at)) => return self.take_recent(group, partition, at),
                    Some(ReadStart::Journal(position)) if self.scan.is_none() => {
                        self.scan = Some(position);
                    }
                    _ => return self.missing(self.scan.unwrap_or_default()),
                }
            }
            let scan = self.scan.expect("it was just set");
            if self.leave_what_is_gone(group, scan) {
                continue;
            }
            let chunk = chunks.as_mut().and_then(|chunks| chunks.find(group.log.id, scan));
            let Some(chunk) =
                chunk.filter(|chunk| *within.get_or_insert(chunk.start) == chunk.start)
            else {
                return ReadOutcome::Chunk { position: scan };
            };
            self.used_chunks = true;
            if scan == chunk.end {
                self.pass(group, partition, scan, chunk.then);
                continue;
            }
            let Some((entry, buffer_at)) = chunk.entry(scan, self.crc_before_damage.is_none())
            else {
                self.pass(group, partition, scan, AfterChunk::NextSegment);
                continue;
            };
            if !self.continues(entry.header.previous_crc) && !self.crosses_break(group, &entry) {
                self.scan = Some(group.log.journal.next_segment_start(scan));
                continue;
            }
            let end = entry.end();
            let crc = entry.crc;
            let previous_crc = entry.header.previous_crc;
            let buffer = chunk.buffer.clone();
            let mine = entry.runs().find(|(run, _)| {
                run.partition == self.key && run.batches > 0 && run.last_offset >= self.next
            });
            if let Some((run, data)) = mine {
                if run.base_offset > self.next {
                    return self.missing(scan);
                }
                self.passed = None;
                let place = buffer_at + data.start..buffer_at + data.end;
                if !self.take_from_disk(&buffer, place, run.last_offset, run.max_timestamp) {
                    return ReadOutcome::Done;
                }
            }
            self.go_behind(previous_crc, crc, group.log.journal.entry_start(end));
        }
    }

    /// Continues after an entry that was read. `previous_crc` is the checksum of the entry before
    /// it, and `crc` its own.
    fn go_behind(&mut self, previous_crc: u32, crc: u32, next: Position) {
        // If this entry directly follows the last one before the skipped position, nothing is
        // missing there. Otherwise the skipped position stays in `passed`.
        self.passed.take_if(|passed| passed.previous_crc == Some(previous_crc));
        self.scan = Some(next);
        self.previous_crc = Some(crc);
        self.crc_before_damage = None;
    }

    /// Moves the reader to the journal's start if the position `scan` has been deleted. That
    /// happens when an index entry or a cursor is from before the log start. The wanted records all
    /// come later. Returns whether the position had been deleted.
    fn leave_what_is_gone(&mut self, group: &RaftGroup, scan: Position) -> bool {
        let start = group.log.journal.start();
        if scan < start {
            self.scan = Some(start);
            self.previous_crc = None;
        }
        scan < start
    }

    /// The offset and the journal position at which the next fetch of this partition can continue.
    pub fn cursor(&self) -> Option<(Offset, DiskCursor)> {
        // After a damaged entry, the next reader must search again, so that it finds out where the
        // damage is.
        let scan = self.scan.filter(|_| self.passed.is_none());
        let previous_crc = self.previous_crc;
        scan.map(|position| (self.next, DiskCursor { position, previous_crc }))
    }

    /// Whether an entry that names `previous_crc` as its predecessor's checksum follows the entry
    /// that the reader has read last.
    fn continues(&self, previous_crc: u32) -> bool {
        self.previous_crc.is_none_or(|crc| crc == previous_crc)
            || self.crc_before_damage == Some(previous_crc)
    }

    /// Handles a journal entry that breaks the checksum chain: it doesn't name the checksum of the
    /// entry before it. Returns whether the reader takes it anyway, because it is verified and the
    /// earlier entry must be the stale one. A gap in the offsets will show if records are missing.
    #[cold]
    fn crosses_break(&mut self, group: &RaftGroup, entry: &Entry<'_>) -> bool {
        if self.passed.is_some() {
            return false;
        }
        let header = entry.header;
        let previous_crc = self.previous_crc;
        self.passed = Some(DiskCursor { position: header.position, previous_crc });
        let head = EntryHead { header, crc: entry.crc };
        group.judge().proven(&[head], entry.data(0..entry.used_bytes())) == 1
    }

    /// Skips the position `scan`, where no entry can be read. If the partition's index says that
    /// its next records come later, the reader continues there. Otherwise it continues after the
    /// damaged entry, or in the next segment.
    fn pass(&mut self, group: &RaftGroup, partition: &Partition, scan: Position, then: AfterChunk) {
        let mut next = group.log.journal.next_segment_start(scan);
        self.passed.get_or_insert(DiskCursor { position: scan, previous_crc: self.previous_crc });
        if let AfterChunk::Damaged(entry) = then
            && self.continues(entry.previous_crc)
        {
            self.crc_before_damage.get_or_insert(entry.previous_crc);
            self.previous_crc = Some(entry.crc);
            next = group.log.journal.entry_start(entry.end);
        }
        let cached = group.log.journal.recent_start();
        if let Some(ReadStart::Journal(position)) = partition.index.locate(self.next, cached)
            && position > scan
        {
            next = position;
            self.previous_crc = None;
        }
        self.scan = Some(next);
    }

    /// Goes back to the damaged position in the journal that the reader has skipped, if any,
    /// because it may be repaired now.
    pub(crate) fn retry_skipped(&mut self) {
        if let Some(passed) = self.passed.take() {
            self.scan = Some(passed.position);
            self.previous_crc = passed.previous_crc;
            self.crc_before_damage = None;
        }
    }

    /// Handles the case that the partition's next records aren't found in the journal. If the
    /// reader has earlier records, it ends with those, and the next fetch meets the gap again.
    /// Otherwise it reports the damage.
    fn missing(&mut self, scan: Position) -> ReadOutcome {
        let here = DiskCursor { position: scan, previous_crc: self.previous_crc };
        self.scan = None;
        self.previous_crc = None;
        if self.bytes > 0 {
            return ReadOutcome::Done;
        }
        self.crc_before_damage = None;
        ReadOutcome::Damaged(self.passed.take().unwrap_or(here))
    }
}
