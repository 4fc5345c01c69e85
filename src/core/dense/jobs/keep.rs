//! Turns a journal segment into a dense file in place: groups its runs into blocks, and appends
//! each block's list of runs, and a directory, to the segment.
//!
//! The records of compacted topics are copied to another file first. The disk blocks that they
//! leave are dead extents, which are erased later (see `dead_extents`).

use std::collections::BTreeMap;

use crate::dense::block::{SEAL_BYTES, bytes_of};
use crate::dense::dead_extents::{DeadExtents, Erasure, RunSpan};
use crate::dense::gather::{Gather, SweptBlock};
use crate::dense::jobs::settle::{SettleProgress, Stretch};
use crate::dense::jobs::settler::Settler;
use crate::dense::jobs::walk::{JournalWalk, Met, Visited};
use crate::dense::jobs::{Done, JobFiles, NewFile, Progress, Stop};
use crate::dense::outline::Run;
use crate::dense::{Block, Class, Directory, Storage};
use crate::journal::buffer::align_up;
use crate::journal::format::SEGMENT_HEADER_BYTES;
use hutong_protocol::limits::DENSE_BLOCK_BYTES;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;

/// The task that turns a journal segment into a dense file without copying it. Its `stretch` must
/// end at the end of that segment, and a journal entry must follow.
#[derive(Debug)]
pub struct Keep {
    pub stretch: Stretch,
    pub settlers: Vec<Settler>,
    /// All runs of the segment, in the order in which they lie in it.
    pub runs: Vec<Run>,
    compacted: Compacted,
    file: DenseId,
    /// Whether the segment must still be read from the disk to find its runs.
    is_reading: bool,
    walk: Option<JournalWalk>,
    /// The end of the new file. It is set once the task has decided which runs stay in the segment.
    staying: Option<FileEnd>,
    /// Reads the blocks that are copied out of the segment.
    sweep: Option<Gather>,
    /// The blocks that were read from the segment, and are still to be written to their own file.
    leaving: std::vec::IntoIter<LeavingBlock>,
}

/// The data that is written after a segment to make it a dense file.
#[derive(Debug)]
struct FileEnd {
    /// For each block that stays in the segment, the list of its runs.
    lists: Vec<u8>,
    directory: Directory,
}

/// A block of a compacted topic that is copied out of the segment.
#[derive(Debug)]
struct LeavingBlock {
    key: PartitionKey,
    block: Block,
    batches: Vec<u8>,
}

/// The group's compacted partitions, and how they are treated.
#[derive(Debug)]
pub struct Compacted {
    pub partitions: BTreeMap<PartitionKey, Erasure>,
    /// The least urgent `Erasure` whose records are copied out of the segment before it is kept,
    /// and the file that takes them. Records with a more urgent `Erasure` are copied, too. `None`
    /// if the group has no such partitions.
    pub copied: Option<(Erasure, DenseId)>,
}

impl Compacted {
    fn erasure(&self, run: &Run) -> Erasure {
        self.partitions.get(&run.key).copied().unwrap_or_default()
    }
}

impl Keep {
    /// A task that reads the segment first, unless its `runs` are known.
    pub fn new(
        file: DenseId,
        stretch: Stretch,
        settlers: Vec<Settler>,
        runs: Option<Vec<Run>>,
        compacted: Compacted,
    ) -> Keep {
        Keep {
            stretch,
            settlers,
            is_reading: runs.is_none(),
            runs: runs.unwrap_or_default(),
            compacted,
            file,
            walk: None,
            staying: None,
            sweep: None,
            leaving: Default::default(),
        }
    }

    /// Whether the task needs almost no I/O, because it neither reads the segment nor copies
    /// records out of it.
    pub fn is_brief(&self) -> bool {
        let copies = |(from, _)| self.runs.iter().any(|run| self.compacted.erasure(run) >= from);
        !self.is_reading && !self.compacted.copied.is_some_and(copies)
    }

    fn segment(&self) -> SegmentId {
        SegmentId(self.stretch.until.0 / self.stretch.segment_bytes - 1)
    }

    pub(super) fn advance(
        &mut self,
        job_files: &mut JobFiles,
        storage: &mut dyn Storage,
    ) -> Result<Progress, Stop> {
        if self.is_reading {
            return self.read_entry(job_files.group, storage);
        }
        if let Some(sweep) = self.sweep.take() {
            return self.gather(sweep, job_files, storage);
        }
        if let Some((writer, LeavingBlock { key, block, batches })) =
            job_files.writer.as_mut().zip(self.leaving.next())
        {
            writer.add(storage, key, block.first..block.next, &batches, block.max_timestamp)?;
            return Ok(Progress::Bytes(batches.len()));
        }
        let Some(FileEnd { lists: mut end, mut directory }) = self.staying.take() else {
            return Ok(self.divide());
        };
        job_files.finish(storage, Vec::new())?;
        let group = job_files.group;
        let Stretch { until, segment_bytes, .. } = self.stretch;
        if !directory.blocks.is_empty() {
            end.resize(align_up(end.len()), 0);
            directory.cluster_tag = job_files.cluster_tag;
            end.extend(directory.encode(group));
            directory.file_bytes = segment_bytes + end.len() as u64;
            if let Err(why) = storage.keep(group, self.segment(), self.file, &end) {
                return Ok(Progress::Done(Done::Unkept(Some(why))));
            }
            job_files.files.push(directory);
        }
        Ok(Progress::Done(Done::Settled(SettleProgress {
            reached: Position(until.0 + SEGMENT_HEADER_BYTES),
            settlers: std::mem::take(&mut self.settlers),
            ..SettleProgress::default()
        })))
    }

    /// Decides which runs stay in the segment, and which are copied to a file of their own.
    fn divide(&mut self) -> Progress {
        let Stretch { segment_bytes, memory_bytes, .. } = self.stretch;
        let mut runs = std::mem::take(&mut self.runs);
        let compacted = &self.compacted;
        runs.sort_unstable_by_key(|run| run.at);
        let has_deadline =
            compacted.partitions.values().any(|erasure| *erasure == Erasure::ByDeadline);
        // Padding keeps the runs of compacted topics in disk blocks of their own, but an entry from
        // before a change of the topics' settings may lack it. The fallback is then to copy out
        // only the runs of topics with `max.compaction.lag.ms`.
        let mut choices =
            compacted.copied.iter().flat_map(|(least, _)| [*least, Erasure::ByDeadline]);
        let chosen = choices.find_map(|from| {
            let leaves = |run: &Run| compacted.erasure(run) >= from;
            let bytes: usize =
                runs.iter().filter(|run| leaves(run)).map(|run| run.bytes as usize).sum();
            let places = runs.iter().map(|run| RunSpan {
                at: run.at,
                bytes: run.bytes,
                leaves: leaves(run),
            });
            let dead_extents = DeadExtents::of(self.segment(), segment_bytes, places)?;
            ((bytes > 0 || has_deadline) && bytes <= memory_bytes).then_some((from, dead_extents))
        });
        let (from, dead_extents) = chosen.unzip();
        let leaves = |run: &mut Run| from.is_some_and(|from| compacted.erasure(run) >= from);
        let leaving = runs.extract_if(.., leaves).collect();
        let class = match runs.iter().map(|run| compacted.erasure(run)).max().unwrap_or_default() {
            // Runs of a topic with `max.compaction.lag.ms` couldn't be copied out. Keeping the
            // segment would leave their old values on the disk for too long.
            Erasure::ByDeadline => return Progress::Done(Done::Unkept(None)),
            Erasure::InSpareTime => Class::SegmentWithCompacted,
            Erasure::Never => Class::Segment,
        };
        let (lists, blocks) = self.list_blocks(leaving);
        for (key, block) in blocks {
            let (extent_start, _) = block.extent();
            let extent = &lists[(extent_start - segment_bytes) as usize..];
            self.sweep.get_or_insert_default().add(key, block, extent);
        }
        let (lists, blocks) = self.list_blocks(runs);
        let directory = Directory { dead_extents, ..Directory::new(self.file, class, blocks) };
        self.staying = Some(FileEnd { lists, directory });
        Progress::Bytes(0)
    }

    /// Does the next read of the runs that are copied out of the segment. After the last read,
    /// creates the file for them.
    fn gather(
        &mut self,
        mut sweep: Gather,
        job_files: &mut JobFiles,
        storage: &mut dyn Storage,
    ) -> Result<Progress, Stop> {
        if let Some(read) = sweep.next_read() {
            let mut bytes = vec![0; read.bytes];
            if storage.read_journal(job_files.group, self.segment(), read.at, &mut bytes).is_ok() {
                sweep.fill(&read, &bytes);
            }
            self.sweep = Some(sweep);
            return Ok(Progress::Bytes(read.bytes));
        }
        let blocks = sweep.finish().map(|SweptBlock { key, block, batches }| {
            Some(LeavingBlock { key, block, batches: batches? })
        });
        let blocks: Option<Vec<LeavingBlock>> = blocks.collect();
        let (Some(blocks), Some((_, file))) = (blocks, self.compacted.copied) else {
            // A run is damaged. The job that then copies the whole segment reports the damage, so
            // that it is repaired.
            return Ok(Progress::Done(Done::Unkept(None)));
        };
        let bytes = bytes_of(blocks.iter().map(|leaving| &leaving.block));
        self.leaving = blocks.into_iter();
        let output = NewFile { file, class: Class::Compacted };
        job_files.create(storage, output, bytes, self.stretch.may_use_reserve)
    }

    fn read_entry(
        &mut self,
        group: RaftGroupId,
        storage: &mut dyn Storage,
    ) -> Result<Progress, Stop> {
        let Stretch { until, limit, term, segment_bytes, memory_bytes, .. } = self.stretch;
        let first = Position(until.0 - segment_bytes + SEGMENT_HEADER_BYTES);
        let begin = || JournalWalk::new(group, segment_bytes, first..limit, term, &self.settlers);
        let walk = self.walk.get_or_insert_with(begin);
        // A segment that is damaged or has too many runs is copied instead. The copying job reports
        // damage, and its memory doesn't grow with the segment.
        let fits = size_of_val(&self.runs[..]) < memory_bytes;
        let (Met::Entry(Visited { entry, is_proven, .. }), true) =
            (walk.step(storage, &self.settlers)?, fits)
        else {
            return Ok(Progress::Done(Done::Unkept(None)));
        };
        let position = entry.header.position;
        let end = entry.end();
        if position < until {
            self.runs.extend(Run::all_of(&entry, position.0 % segment_bytes).map(|(run, _)| run));
        } else if is_proven {
            self.is_reading = false;
            self.walk = None;
        }
        Ok(Progress::Bytes((end.0 - position.0) as usize))
    }

    /// Groups a segment's `runs` into scattered blocks, and advances each partition's settled
    /// offset past them. Returns the encoded lists of runs, and the blocks.
    fn list_blocks(&mut self, mut runs: Vec<Run>) -> (Vec<u8>, Vec<(PartitionKey, Block)>) {
        let Stretch { until, segment_bytes, .. } = self.stretch;
        runs.sort_unstable_by_key(|run| (run.key, run.at));
        self.settlers.sort_unstable_by_key(|settler| settler.key);
        runs.retain(|run| {
            let position = Position(until.0 - segment_bytes + u64::from(run.at));
            let found = self.settlers.binary_search_by_key(&run.key, |settler| settler.key);
            found.is_ok_and(|at| self.settlers[at].passes(position, run))
        });
        let mut lists = Vec::new();
        let mut blocks = Vec::new();
        let stretches =
            runs.chunk_by(|run, next| run.key == next.key && run.offsets.end == next.offsets.start);
        for runs in stretches.flat_map(split_evenly) {
            let key = runs[0].key;
            let start = lists.len();
            let block = Block {
                first: runs[0].offsets.start,
                next: runs[runs.len() - 1].offsets.end,
                max_timestamp: runs.iter().map(|run| run.timestamp).fold(i64::MIN, i64::max),
                at: Block::list_at(segment_bytes + start as u64, runs.len() as u32),
                bytes: runs.iter().map(|run| run.bytes).sum(),
                file: self.file,
            };
            let words = runs.iter().flat_map(|run| [run.at, run.bytes, run.mark]);
            lists.extend(words.flat_map(u32::to_le_bytes));
            let seal: [u8; SEAL_BYTES] = block.seal(key, &lists[start..]);
            lists.extend(seal);
            blocks.push((key, block));
        }
        (lists, blocks)
    }
}

/// Divides a partition's runs into blocks of about equal size, so that the last block isn't tiny.
fn split_evenly(mut runs: &[Run]) -> impl Iterator<Item = &[Run]> {
    let mut left: usize = runs.iter().map(|run| run.bytes as usize).sum();
    std::iter::from_fn(move || {
        let mut bytes = runs.first()?.bytes as usize;
        let mut count = 1;
        let wanted = left / left.div_ceil(DENSE_BLOCK_BYTES).max(1);
        while let Some(more) = runs.get(count).map(|run| bytes + run.bytes as usize)
            && bytes < wanted
            && more <= DENSE_BLOCK_BYTES
        {
            bytes = more;
            count += 1;
        }
        left -= bytes;
        runs.split_off(..count)
    })
}
