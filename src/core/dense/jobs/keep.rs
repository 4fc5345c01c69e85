//! Keeps a segment where it is: sorts the list of its runs into blocks, and makes a dense file of
//! the segment by writing these lists and a directory behind it.

use std::collections::BTreeMap;

use crate::dense::block::SEAL_BYTES;
use crate::dense::jobs::settle::{Pass, Segments, Settler, Stretch};
use crate::dense::jobs::{Done, JobFiles, Progress, Stop};
use crate::dense::outline::Run;
use crate::dense::{Block, Class, Directory, Storage};
use crate::journal::format::SEGMENT_HEADER_BYTES;
use crate::journal::page::align_up;
use crate::journal::reader::Window;
use hutong_protocol::limits::DENSE_BLOCK_BYTES;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;

/// The task. Its stretch must end with a segment, and an entry must follow that.
#[derive(Debug)]
pub struct Keep {
    pub stretch: Stretch,
    pub settlers: Vec<Settler>,
    /// All runs of the segment, in its order.
    pub runs: Vec<Run>,
    /// The group's compacted partitions, and whether each has `max.compaction.lag.ms`.
    compacted: BTreeMap<PartitionKey, bool>,
    file: DenseId,
    /// While the runs are read from the disk: the next entry, and the checksum before it.
    reading: Option<(Window, Position, Option<u32>)>,
}

impl Keep {
    /// A task that reads the segment first, unless its `runs` are known.
    pub fn new(
        group: RaftGroupId,
        file: DenseId,
        stretch: Stretch,
        settlers: Vec<Settler>,
        runs: Option<Vec<Run>>,
        compacted: BTreeMap<PartitionKey, bool>,
    ) -> Keep {
        let Stretch { until, limit, segment_bytes, .. } = stretch;
        let first = Position(until.0 - segment_bytes + SEGMENT_HEADER_BYTES);
        let reading =
            runs.is_none().then(|| (Window::new(group, segment_bytes, limit), first, None));
        Keep { stretch, settlers, runs: runs.unwrap_or_default(), compacted, file, reading }
    }

    /// Whether it has next to nothing to read and to write.
    pub fn is_brief(&self) -> bool {
        self.reading.is_none()
    }

    pub(super) fn advance(
        &mut self,
        job_files: &mut JobFiles,
        storage: &mut dyn Storage,
    ) -> Result<Progress, Stop> {
        if self.reading.is_some() {
            return self.read_entry(storage);
        }
        // The values that compaction removes would stay on the disk with their neighbours.
        let has_deadline = self.runs.iter().filter_map(|run| self.compacted.get(&run.key)).max();
        let class = match has_deadline {
            Some(true) => return Ok(Progress::Done(Done::Unkept(None))),
            Some(false) => Class::SegmentWithCompacted,
            None => Class::Segment,
        };
        let (group, Stretch { until, segment_bytes, .. }) = (job_files.group, self.stretch);
        let (mut end, blocks) = self.list_blocks();
        if !blocks.is_empty() {
            let (file, cleaned) = (self.file, Vec::new());
            let mut directory =
                Directory { file, class, file_bytes: 0, blocks, cleaned, is_frail: false };
            end.resize(align_up(end.len()), 0);
            end.extend(directory.encode(group));
            directory.file_bytes = segment_bytes + end.len() as u64;
            if let Err(why) =
                storage.keep(group, SegmentId(until.0 / segment_bytes - 1), file, &end)
            {
                return Ok(Progress::Done(Done::Unkept(Some(why))));
            }
            job_files.files.push(directory);
        }
        let reached = Position(until.0 + SEGMENT_HEADER_BYTES);
        let settlers = std::mem::take(&mut self.settlers);
        Ok(Progress::Done(Done::Settled(Pass { reached, settlers, damage: None })))
    }

    fn read_entry(&mut self, storage: &mut dyn Storage) -> Result<Progress, Stop> {
        let (mut window, at, crc) = self.reading.take().expect("it is reading");
        let found = window.entry_behind(&mut Segments(storage), at, |head| {
            crc.map_or(head.header.position == at, |crc| head.header.previous_crc == crc)
        });
        let found = found.map_err(|failed| IoFailure::Failed(failed.problem))?;
        // A copy reports damage, and needs no more memory for a larger segment.
        let fits = size_of_val(&self.runs[..]) < self.stretch.memory_bytes;
        let Some(entry) = found.filter(|_| fits) else {
            return Ok(Progress::Done(Done::Unkept(None)));
        };
        let (position, end, crc) = (entry.header.position, entry.end(), entry.crc);
        if position < self.stretch.until {
            let runs = Run::all_of(&entry, position.0 % self.stretch.segment_bytes);
            self.runs.extend(runs.map(|(run, _)| run));
            self.reading = Some((window, end, Some(crc)));
        }
        Ok(Progress::Bytes((end.0 - position.0) as usize))
    }

    /// Moves the settlers past the segment. Returns the lists of their blocks, and the blocks.
    fn list_blocks(&mut self) -> (Vec<u8>, Vec<(PartitionKey, Block)>) {
        let Stretch { until, segment_bytes, .. } = self.stretch;
        let mut runs = std::mem::take(&mut self.runs);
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
