//! Keeps a segment where it is: sorts the list of its runs into blocks, and makes a dense file of
//! the segment by writing these lists and a directory behind it.
//!
//! The records of compacted topics are copied out first, and become the `remains` of that file.

use std::collections::BTreeMap;

use crate::dense::block::{SEAL_BYTES, bytes_of};
use crate::dense::gather::Gather;
use crate::dense::jobs::settle::{Pass, Stretch};
use crate::dense::jobs::settler::Settler;
use crate::dense::jobs::walk::{Met, Visited, Walk};
use crate::dense::jobs::{Done, JobFiles, NewFile, Progress, Stop};
use crate::dense::outline::Run;
use crate::dense::remains::{Erasure, Remains};
use crate::dense::{Block, Class, Directory, Storage};
use crate::journal::format::SEGMENT_HEADER_BYTES;
use crate::journal::page::align_up;
use hutong_protocol::limits::DENSE_BLOCK_BYTES;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;

/// The task. Its stretch must end with a segment, and an entry must follow that.
#[derive(Debug)]
pub struct Keep {
    pub stretch: Stretch,
    pub settlers: Vec<Settler>,
    /// All runs of the segment, in its order.
    pub runs: Vec<Run>,
    compacted: Compacted,
    file: DenseId,
    /// Whether the runs must still be read from the disk, and how far that has come.
    is_reading: bool,
    walk: Option<Walk>,
    /// Once the runs are divided: the lists and the directory of those that stay.
    staying: Option<(Vec<u8>, Directory)>,
    /// The blocks of the others while they are read, and then until they are written.
    sweep: Option<Gather>,
    leaving: std::vec::IntoIter<(PartitionKey, Block, Vec<u8>)>,
}

/// The group's compacted partitions, and how they are treated.
#[derive(Debug)]
pub struct Compacted {
    pub partitions: BTreeMap<PartitionKey, Erasure>,
    /// The least erasure for which records are copied out, and their file. `None` below level 4.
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
        let (is_reading, walk) = (runs.is_none(), None);
        let (runs, (staying, sweep, leaving)) = (runs.unwrap_or_default(), Default::default());
        Keep { stretch, settlers, runs, compacted, file, is_reading, walk, staying, sweep, leaving }
    }

    /// Whether it has next to nothing to read and to write.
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
        if let Some((writer, (key, block, batches))) =
            job_files.writer.as_mut().zip(self.leaving.next())
        {
            writer.add(storage, key, block.first..block.next, &batches, block.max_timestamp)?;
            return Ok(Progress::Bytes(batches.len()));
        }
        let Some((mut end, mut directory)) = self.staying.take() else { return Ok(self.divide()) };
        job_files.finish(storage, Vec::new())?;
        let (group, Stretch { until, segment_bytes, .. }) = (job_files.group, self.stretch);
        if !directory.blocks.is_empty() {
            end.resize(align_up(end.len()), 0);
            end.extend(directory.encode(group));
            directory.file_bytes = segment_bytes + end.len() as u64;
            if let Err(why) = storage.keep(group, self.segment(), self.file, &end) {
                return Ok(Progress::Done(Done::Unkept(Some(why))));
            }
            job_files.files.push(directory);
        }
        let reached = Position(until.0 + SEGMENT_HEADER_BYTES);
        let settlers = std::mem::take(&mut self.settlers);
        Ok(Progress::Done(Done::Settled(Pass { reached, settlers, ..Pass::default() })))
    }

    /// Decides which runs stay, and which are copied out.
    fn divide(&mut self) -> Progress {
        let Stretch { segment_bytes, memory_bytes, .. } = self.stretch;
        let (mut runs, compacted) = (std::mem::take(&mut self.runs), &self.compacted);
        runs.sort_unstable_by_key(|run| run.at);
        let has_deadline = compacted.partitions.values().any(|it| *it == Erasure::ByDeadline);
        // An entry may be from before its topics had their settings, and lack the padding.
        let mut choices = compacted.copied.iter().flat_map(|it| [it.0, Erasure::ByDeadline]);
        let chosen = choices.find_map(|from| {
            let leaves = |run: &Run| compacted.erasure(run) >= from;
            let bytes: usize =
                runs.iter().filter(|it| leaves(it)).map(|it| it.bytes as usize).sum();
            let places = runs.iter().map(|run| (run.at, run.bytes, leaves(run)));
            let remains = Remains::of(self.segment(), segment_bytes, places)?;
            ((bytes > 0 || has_deadline) && bytes <= memory_bytes).then_some((from, remains))
        });
        let (from, remains) = chosen.unzip();
        let leaves = |run: &mut Run| from.is_some_and(|from| compacted.erasure(run) >= from);
        let leaving = runs.extract_if(.., leaves).collect();
        let class = match runs.iter().map(|run| compacted.erasure(run)).max().unwrap_or_default() {
            // The values that compaction removes would stay on the disk with their neighbours.
            Erasure::ByDeadline => return Progress::Done(Done::Unkept(None)),
            Erasure::InSpareTime => Class::SegmentWithCompacted,
            Erasure::Never => Class::Segment,
        };
        let (lists, blocks) = self.list_blocks(leaving);
        for (key, block) in blocks {
            let extent = &lists[(block.extent().0 - segment_bytes) as usize..];
            self.sweep.get_or_insert_default().add(key, block, extent);
        }
        let (lists, blocks) = self.list_blocks(runs);
        self.staying =
            Some((lists, Directory { remains, ..Directory::new(self.file, class, blocks) }));
        Progress::Bytes(0)
    }

    /// Does the next read of the runs that are copied out. Begins their file after the last one.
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
        let blocks = sweep.finish().map(|(key, block, batches)| Some((key, block, batches?)));
        // A copy of the whole segment reports the damage, so that it is repaired.
        let Some((blocks, (_, file))) =
            blocks.collect::<Option<Vec<_>>>().zip(self.compacted.copied)
        else {
            return Ok(Progress::Done(Done::Unkept(None)));
        };
        let bytes = bytes_of(blocks.iter().map(|(_, block, _)| block));
        self.leaving = blocks.into_iter();
        job_files.create(storage, NewFile { file, class: Class::Compacted }, bytes, true)
    }

    fn read_entry(
        &mut self,
        group: RaftGroupId,
        storage: &mut dyn Storage,
    ) -> Result<Progress, Stop> {
        let Stretch { until, limit, term, segment_bytes, memory_bytes, .. } = self.stretch;
        let first = Position(until.0 - segment_bytes + SEGMENT_HEADER_BYTES);
        let begin = || Walk::new(group, segment_bytes, first..limit, term, &self.settlers);
        let walk = self.walk.get_or_insert_with(begin);
        // A copy reports damage, and needs no more memory for a larger segment.
        let fits = size_of_val(&self.runs[..]) < memory_bytes;
        let (Met::Entry(Visited { entry, is_proven, .. }), true) =
            (walk.step(storage, &self.settlers)?, fits)
        else {
            return Ok(Progress::Done(Done::Unkept(None)));
        };
        let (position, end) = (entry.header.position, entry.end());
        if position < until {
            self.runs.extend(Run::all_of(&entry, position.0 % segment_bytes).map(|(run, _)| run));
        } else if is_proven {
            (self.is_reading, self.walk) = (false, None);
        }
        Ok(Progress::Bytes((end.0 - position.0) as usize))
    }

    /// Moves the settlers past these runs. Returns the lists of their blocks, and the blocks.
    fn list_blocks(&mut self, mut runs: Vec<Run>) -> (Vec<u8>, Vec<(PartitionKey, Block)>) {
        let Stretch { until, segment_bytes, .. } = self.stretch;
        runs.sort_unstable_by_key(|run| (run.key, run.at));
        self.settlers.sort_unstable_by_key(|settler| settler.key);
        runs.retain(|run| {
            let position = Position(until.0 - segment_bytes + u64::from(run.at));
            let found = self.settlers.binary_search_by_key(&run.key, |settler| settler.key);
            found.is_ok_and(|at| self.settlers[at].passes(position, run))
        });
        let (mut lists, mut blocks) = (Vec::new(), Vec::new());
        let stretches = runs.chunk_by(|a, b| a.key == b.key && a.offsets.end == b.offsets.start);
        for runs in stretches.flat_map(split_evenly) {
            let (key, start) = (runs[0].key, lists.len());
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

/// Divides a partition's runs into blocks of about one size, so that the last one is no small rest.
fn split_evenly(mut runs: &[Run]) -> impl Iterator<Item = &[Run]> {
    let mut left: usize = runs.iter().map(|run| run.bytes as usize).sum();
    std::iter::from_fn(move || {
        let (mut bytes, mut count) = (runs.first()?.bytes as usize, 1);
        let wanted = left / left.div_ceil(DENSE_BLOCK_BYTES).max(1);
        while let Some(more) = runs.get(count).map(|run| bytes + run.bytes as usize)
            && bytes < wanted
            && more <= DENSE_BLOCK_BYTES
        {
            (bytes, count) = (more, count + 1);
        }
        left -= bytes;
        runs.split_off(..count)
    })
}
