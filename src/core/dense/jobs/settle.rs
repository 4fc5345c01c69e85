//! Copies a stretch of the journal: sorts its runs by partition, and writes a file for each class.

use std::ops::Range;

use rustc_hash::FxHashMap;

use super::NewFile;
use crate::dense::jobs::{Done, JobFiles, Progress, Stop};
use crate::dense::outline::Run;
use crate::dense::{Class, Storage};
use crate::journal::format::Entry;
use crate::journal::reader::Window;
use crate::journal::source::SegmentSource;
use hutong_protocol::limits::READ_CHUNK_BYTES;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{Offset, Position};

/// A partition that is settled. The job moves `next`, `bytes_before` and `max_timestamp` on.
#[derive(Clone, Copy, Debug)]
pub struct Settler {
    pub key: PartitionKey,
    pub class: Class,
    /// The entry from which its runs are counted.
    pub from: Position,
    /// The offset of its next record, and how many bytes it has before that.
    pub next: Offset,
    pub bytes_before: u64,
    pub max_timestamp: i64,
    /// Blocks already cover the records before this offset.
    pub copy_from: Offset,
}

impl Settler {
    /// Moves past a run at this position. Returns whether the run needs a block.
    pub(super) fn passes(&mut self, position: Position, run: &Run) -> bool {
        if position < self.from {
            return false;
        }
        self.next = self.next.max(run.offsets.end);
        self.bytes_before += u64::from(run.bytes);
        self.max_timestamp = self.max_timestamp.max(run.timestamp);
        run.offsets.end > self.copy_from
    }
}

/// The part of a journal that is settled.
#[derive(Clone, Copy, Debug)]
pub struct Stretch {
    /// The position of its first entry.
    pub from: Position,
    /// It ends before the first entry at or behind this position.
    pub until: Position,
    /// The end of the last entry that is committed and on disk. That entry isn't settled, so that
    /// readers of the journal can begin at an entry that exists.
    pub limit: Position,
    pub segment_bytes: u64,
    /// It also ends once its records take this much memory.
    pub memory_bytes: usize,
}

/// How far a job has come.
#[derive(Debug)]
pub struct Pass {
    /// The position of an intact entry. The settlers have no unsettled record before it.
    pub reached: Position,
    pub settlers: Vec<Settler>,
    /// The place of the damaged entry that has ended the pass, and the checksum before it.
    pub damage: Option<(Position, Option<u32>)>,
}

/// The task.
#[derive(Debug)]
pub struct Settle {
    pub stretch: Stretch,
    pub settlers: Vec<Settler>,
    /// The file for each class.
    files: [DenseId; 3],
    by_key: FxHashMap<PartitionKey, usize>,
    window: Option<Window>,
    /// The next entry to settle, and the checksum before it.
    at: (Position, Option<u32>),
    /// The last entry that was settled.
    last: Position,
    damage: Option<(Position, Option<u32>)>,
    /// Set once the journal has been read.
    reached: Option<Position>,
    /// Once they are sorted, the last one is written first.
    runs: Vec<Gathered>,
    data: Vec<u8>,
}

#[derive(Debug)]
struct Gathered {
    class: Class,
    key: PartitionKey,
    offsets: Range<Offset>,
    data: Range<u32>,
    timestamp: i64,
}

impl Settle {
    /// A task that writes up to three files, one for each class.
    pub fn new(stretch: Stretch, settlers: Vec<Settler>, files: [DenseId; 3]) -> Settle {
        Settle {
            stretch,
            settlers,
            files,
            by_key: FxHashMap::default(),
            window: None,
            at: (stretch.from, None),
            last: stretch.from,
            damage: None,
            reached: None,
            runs: Vec::new(),
            data: Vec::new(),
        }
    }

    pub(super) fn advance(
        &mut self,
        job_files: &mut JobFiles,
        storage: &mut dyn Storage,
    ) -> Result<Progress, Stop> {
        let Some(reached) = self.reached else { return self.read_entry(job_files.group, storage) };
        let Some(run) = self.runs.last() else {
            self.data.clear();
            storage.swap_memory(&mut self.data);
            let (settlers, damage) = (std::mem::take(&mut self.settlers), self.damage);
            return Ok(Progress::Done(Done::Settled(Pass { reached, settlers, damage })));
        };
        let class = run.class;
        let Some(writer) = &mut job_files.writer else {
            let runs = self.runs.iter().filter(|run| run.class == class);
            let bytes = runs.map(|run| run.data.len() as u64).sum();
            let output = NewFile { file: self.files[class as usize - 1], class };
            return job_files.create(storage, output, bytes, true);
        };
        let batches = &self.data[run.data.start as usize..run.data.end as usize];
        writer.add(storage, run.key, run.offsets.clone(), batches, run.timestamp)?;
        self.runs.pop();
        if self.runs.last().is_none_or(|next| next.class != class) {
            job_files.finish(storage, Vec::new())?;
        }
        Ok(Progress::Bytes(batches.len()))
    }

    fn read_entry(
        &mut self,
        group: RaftGroupId,
        storage: &mut dyn Storage,
    ) -> Result<Progress, Stop> {
        let mut window = self.window.take().unwrap_or_else(|| {
            storage.swap_memory(&mut self.data);
            self.by_key.extend(self.settlers.iter().enumerate().map(|(at, it)| (it.key, at)));
            Window::new(group, self.stretch.segment_bytes, self.stretch.limit)
        });
        let (at, crc) = self.at;
        let found = window.entry_behind(&mut Segments(storage), at, |head| {
            crc.map_or(head.header.position == at, |crc| head.header.previous_crc == crc)
        });
        let Some(entry) = found.map_err(|failed| IoFailure::Failed(failed.problem))? else {
            self.damage = Some(self.at);
            return Ok(self.sort(self.last));
        };
        let (position, end) = (entry.header.position, entry.end());
        let is_full = self.data.len() + size_of_val(&self.runs[..]) >= self.stretch.memory_bytes;
        if position >= self.stretch.until || end >= self.stretch.limit || is_full {
            return Ok(self.sort(position));
        }
        self.gather(&entry);
        (self.last, self.at) = (position, (end, Some(entry.crc)));
        self.window = Some(window);
        Ok(Progress::Bytes((end.0 - position.0) as usize))
    }

    fn gather(&mut self, entry: &Entry<'_>) {
        for (run, batches) in Run::all_of(entry, 0) {
            let Some(settler) = self.by_key.get(&run.key) else { continue };
            let settler = &mut self.settlers[*settler];
            if settler.passes(entry.header.position, &run) {
                let start = self.data.len() as u32;
                self.data.extend_from_slice(batches);
                let (class, data) = (settler.class, start..self.data.len() as u32);
                let Run { key, offsets, timestamp, .. } = run;
                self.runs.push(Gathered { class, key, offsets, data, timestamp });
            }
        }
    }

    fn sort(&mut self, reached: Position) -> Progress {
        self.reached = Some(reached);
        self.runs.sort_unstable_by_key(|it| std::cmp::Reverse((it.class, it.key, it.data.start)));
        Progress::Bytes(size_of_val(&self.runs[..]))
    }
}

/// The journal files of a [`Storage`].
pub(super) struct Segments<'a>(pub &'a mut dyn Storage);

impl SegmentSource for Segments<'_> {
    fn read(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        self.0.read_journal(group, segment, at, into).map_err(|failure| failure.to_string())
    }

    fn window_bytes(&self) -> u64 {
        READ_CHUNK_BYTES as u64
    }
}
