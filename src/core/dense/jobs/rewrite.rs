//! Merges or compacts dense files. A merge copies blocks into one new file, and joins neighbouring
//! ones. Compaction is a merge that drops records.
//!
//! A round of compaction writes several output files, and reports each one as soon as it is
//! finished. So old files are deleted while it runs, and the disk needs no room for a second copy.
//!
//! One job writes all files of a round. With a job for each file, the keys would have to be read
//! again each time, or every waiting group would hold its map of keys.

use std::collections::BTreeSet;

use super::{Done, JobFiles, NewFile, Progress, Stop};
use crate::dense::block::bytes_of;
use crate::dense::jobs::key_map::KeyMap;
use crate::dense::jobs::outcomes::Outcomes;
use crate::dense::{Block, Cleaned, Storage};
use hutong_protocol::kafka::compact::{self, Keyed};
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

/// The blocks of one partition that are rewritten.
#[derive(Debug)]
pub struct Source {
    pub key: PartitionKey,
    pub blocks: Vec<Block>,
    /// Retention deletes a block as a whole. So blocks are only joined if their timestamps fall
    /// into one period of this length, and only up to `joined_bytes_max`.
    pub period_ms: i64,
    pub joined_bytes_max: u64,
    pub cleaned: Option<Cleaned>,
    /// Set if the partition is compacted rather than merged. The blocks then begin at the log
    /// start, and have no gaps but for lost records.
    pub round: Option<Round>,
    /// The partition's aborted transactions. Only compaction needs them.
    pub outcomes: Outcomes,
}

/// One round of compaction.
#[derive(Clone, Copy, Debug)]
pub struct Round {
    /// The offset at which the round of compaction ends. It is lowered if the keys don't fit into
    /// memory.
    pub until: Offset,
    /// Tombstones before this offset are dropped, and so are transaction markers whose transactions
    /// have no batches left.
    pub tombstones_before: Offset,
    /// The offset of the last record before the stable offset. Compaction keeps this record, so
    /// that every fetch finds one.
    pub last: Offset,
    pub delete_retention_ms: i64,
    /// The earliest time that may be recorded as the end of the round of compaction: the later of
    /// the time of planning and that of the shard's barrier proof, when its clock was known to be
    /// right. A clock that jumps back while the job runs would otherwise make the round's
    /// tombstones look old.
    pub not_before: Wallclock,
}

/// How a round of compaction is divided into files.
#[derive(Clone, Copy, Debug)]
pub struct OutputFiles {
    /// One file of the round ends once it has this many bytes.
    pub bytes: u64,
    /// The highest file number that the round of compaction may use.
    pub last: DenseId,
    /// The free disk space in bytes that each file of the round needs, except for the first file.
    pub room: u64,
}

/// The task that merges or compacts blocks into new dense files.
#[derive(Debug)]
pub struct Rewrite {
    pub sources: Vec<Source>,
    output: NewFile,
    frees_space: bool,
    /// The next file needs at most this many bytes of free disk space.
    room: u64,
    output_files: Option<OutputFiles>,
    keys: KeyMap,
    /// The index in `sources` of the first partition in the file that is being written.
    first_source: usize,
    /// The index in `sources` of the partition that is being merged or compacted.
    source: usize,
    /// How many blocks of the current source were searched for keys.
    mapped: usize,
    /// How many blocks of the current source were copied.
    copied: usize,
    /// The size of the blocks that are still to be copied.
    left_bytes: u64,
    /// The size of the blocks that were read for the current file.
    read_bytes: u64,
    scratch: Vec<u8>,
    kept: Vec<u8>,
}

impl Rewrite {
    /// A task that writes these sources to one file.
    pub fn new(output: NewFile, sources: Vec<Source>, keys: KeyMap, frees_space: bool) -> Rewrite {
        Rewrite {
            left_bytes: bytes_of(sources.iter().flat_map(|source| &source.blocks)),
            sources,
            output,
            frees_space,
            room: u64::MAX,
            output_files: None,
            keys,
            first_source: 0,
            source: 0,
            mapped: 0,
            copied: 0,
            read_bytes: 0,
            scratch: Vec::new(),
            kept: Vec::new(),
        }
    }

    /// Makes the task write several files instead of one. The first file is only begun if the disk
    /// has `room` free bytes.
    pub(crate) fn in_output_files(self, output_files: OutputFiles, room: u64) -> Rewrite {
        Rewrite { output_files: Some(output_files), room, ..self }
    }

    pub(super) fn advance(
        &mut self,
        job_files: &mut JobFiles,
        storage: &mut dyn Storage,
        now: Wallclock,
    ) -> Result<Progress, Stop> {
        if let Some(progress) = job_files.prepare(storage, self.next_blocks()) {
            return Ok(progress);
        }
        let Some(writer) = &mut job_files.writer else {
            let bytes = self.left_bytes.min(self.room);
            return job_files.create(storage, self.output, bytes, self.frees_space);
        };
        let Some(source) = self.sources.get_mut(self.source) else {
            return self.finish(job_files, storage, now);
        };
        if source.round.is_some() && self.mapped < source.blocks.len() {
            return self.map_block(job_files, storage);
        }
        let Some(&block) = source.blocks.get(self.copied) else {
            self.source += 1;
            self.mapped = 0;
            self.copied = 0;
            return Ok(Progress::Bytes(0));
        };
        if let Some(output_files) = self.output_files
            && writer.bytes() >= output_files.bytes
            && self.output.file < output_files.last
        {
            self.output.file = DenseId(self.output.file.0 + 1);
            self.room = output_files.room;
            return self.finish(job_files, storage, now);
        }
        self.copied += 1;
        self.left_bytes -= u64::from(block.bytes);
        self.read_bytes += u64::from(block.bytes);
        let mut batches = job_files.reader.read(storage, job_files.group, source.key, block)?;
        if let Some(round) = source.round {
            self.kept.clear();
            source.sift(&round, batches, &self.keys, &mut self.scratch, &mut self.kept, storage);
            batches = &self.kept;
        }
        // A merge doesn't join compacted and uncompacted blocks, because the whole result would be
        // treated as uncompacted.
        let turns_dirty = source.round.is_none()
            && source.cleaned.as_ref().is_some_and(|cleaned| cleaned.until() == block.first);
        if turns_dirty || source.stays_apart(writer.open_block(), &block, batches) {
            writer.cut(storage)?;
        }
        writer.add(storage, source.key, block.first..block.next, batches, block.max_timestamp)?;
        Ok(Progress::Bytes(block.read_bytes()))
    }

    /// The blocks of the partitions that are merged, and not compacted.
    pub(super) fn merged_blocks(&self) -> impl Iterator<Item = (PartitionKey, Block)> {
        let merged = self.sources.iter().filter(|source| source.round.is_none());
        merged.flat_map(|source| source.blocks.iter().map(|block| (source.key, *block)))
    }

    /// The blocks that are read next, in their order.
    fn next_blocks(&self) -> impl Iterator<Item = (PartitionKey, Block)> {
        self.sources[self.source..].iter().enumerate().flat_map(|(nth, source)| {
            let done = match nth {
                0 if source.round.is_some() && self.mapped < source.blocks.len() => self.mapped,
                0 => self.copied,
                _ => 0,
            };
            source.blocks[done..].iter().map(|block| (source.key, *block))
        })
    }

    /// Adds the keys of the next block to the key map, as far as its records aren't compacted yet.
    fn map_block(
        &mut self,
        job_files: &mut JobFiles,
        storage: &mut dyn Storage,
    ) -> Result<Progress, Stop> {
        let source = &mut self.sources[self.source];
        let round = source.round.as_mut().expect("only a round needs keys");
        let cleaned = source.cleaned.get_or_insert_default();
        let block = source.blocks[self.mapped];
        let dirty = cleaned.until();
        if self.mapped == 0 {
            cleaned.tombstone = None;
            source.outcomes.begin();
            self.keys.begin((round.until.0 - dirty.max(block.first).0).max(0) as usize);
        }
        self.mapped += 1;
        if block.next <= dirty {
            return Ok(Progress::Bytes(0));
        }
        let batches = job_files.reader.read(storage, job_files.group, source.key, block)?;
        let all = record_batch::batches(batches);
        for (range, _) in all.filter(|(_, header)| !source.outcomes.is_aborted(header)) {
            storage.give_way();
            compact::keys(&batches[range], &mut self.scratch, |Keyed { offset, key, .. }| {
                if (dirty.0..round.until.0).contains(&offset)
                    && key.is_some_and(|key| !self.keys.insert(key, offset))
                {
                    round.until = Offset(offset);
                }
            });
        }
        if round.until < block.next {
            self.left_bytes -= bytes_of(&source.blocks.split_off(self.mapped));
        }
        Ok(Progress::Bytes(block.read_bytes()))
    }

    /// Ends the dense file that is being written. Each file of a round of compaction records the
    /// whole round as done. `Manifest::correct_cleaned` later lowers that to the blocks that were
    /// really rewritten.
    fn finish(
        &mut self,
        job_files: &mut JobFiles,
        storage: &mut dyn Storage,
        now: Wallclock,
    ) -> Result<Progress, Stop> {
        let mut states = Vec::new();
        let mut is_round = false;
        let until = self.source + usize::from(self.copied > 0);
        for (nth, source) in self.sources.iter().enumerate().take(until).skip(self.first_source) {
            let Some(mut cleaned) = source.cleaned.clone() else { continue };
            if let Some(round) = source.round {
                let cleaned_at = now.max(round.not_before);
                cleaned.add_round(round.until, cleaned_at, round.delete_retention_ms);
                is_round = true;
            }
            if nth == self.source {
                // The blocks that the round hasn't reached yet may have tombstones.
                cleaned.tombstone.get_or_insert(source.blocks[self.copied].first);
            }
            states.push((source.key, cleaned));
        }
        job_files.finish(storage, states)?;
        self.first_source = self.source;
        let still_reads: BTreeSet<_> = self.next_blocks().map(|(_, block)| block.file).collect();
        let read_bytes = std::mem::take(&mut self.read_bytes);
        let done =
            if is_round { Done::Compacted { read_bytes, still_reads } } else { Done::Merged };
        Ok(Progress::Done(done))
    }
}

impl Source {
    /// Whether these batches of a block must not be joined to the block that the writer has `open`.
    pub(super) fn stays_apart(&self, open: Option<Block>, block: &Block, batches: &[u8]) -> bool {
        let period = |timestamp: i64| timestamp / self.period_ms.max(1);
        if batches.is_empty() {
            return false;
        }
        open.is_some_and(|open| {
            period(open.max_timestamp) < period(block.max_timestamp)
                || u64::from(open.bytes) + batches.len() as u64 > self.joined_bytes_max
        })
    }

    /// Compacts `batches`, and appends the records that stay to `kept`.
    fn sift(
        &mut self,
        round: &Round,
        batches: &[u8],
        keys: &KeyMap,
        scratch: &mut Vec<u8>,
        kept: &mut Vec<u8>,
        storage: &mut dyn Storage,
    ) {
        let cleaned = self.cleaned.get_or_insert_default();
        for (range, header) in record_batch::batches(batches) {
            storage.give_way();
            let batch = &batches[range];
            let offset = Offset(header.base_offset);
            if offset >= round.until {
                kept.extend_from_slice(batch);
            } else if header.is_control() {
                if self.outcomes.end(&header) || round.keeps_lone_marker(offset, cleaned) {
                    kept.extend_from_slice(batch);
                }
            } else if !self.outcomes.is_aborted(&header) {
                let start = kept.len();
                let mut keeps_all = true;
                compact::retain(batch, scratch, kept, |record| {
                    let keeps = round.keeps(&record, keys, cleaned);
                    keeps_all &= keeps;
                    keeps
                });
                cleaned.has_leftovers |= !keeps_all && kept[start..] == *batch;
                if kept.len() > start {
                    self.outcomes.keep(&header);
                }
            }
        }
    }
}

impl Round {
    /// Whether a transaction marker stays although its transaction has no batches left. Such a
    /// marker is treated like a tombstone.
    fn keeps_lone_marker(&self, offset: Offset, cleaned: &mut Cleaned) -> bool {
        // The Raft group's members have already agreed that transaction markers before the offset
        // `dropped` may go, so these go at once. Otherwise each round of compaction that removes a
        // transaction's last value would need a second round for its marker.
        let stays = offset >= self.tombstones_before.max(cleaned.dropped).min(self.last);
        if stays {
            cleaned.tombstone.get_or_insert(offset);
        } else {
            cleaned.dropped = cleaned.dropped.max(Offset(offset.0 + 1));
        }
        stays
    }

    fn keeps(&self, record: &Keyed<'_>, keys: &KeyMap, cleaned: &mut Cleaned) -> bool {
        let offset = Offset(record.offset);
        if offset >= self.until {
            return true;
        }
        if offset < self.last {
            if record.key.is_none_or(|key| keys.is_replaced(key, offset.0)) {
                return false;
            }
            if record.is_tombstone && offset < self.tombstones_before {
                cleaned.dropped = cleaned.dropped.max(Offset(offset.0 + 1));
                return false;
            }
        }
        if record.is_tombstone {
            cleaned.tombstone.get_or_insert(offset);
        }
        true
    }
}
