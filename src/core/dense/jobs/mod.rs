//! Background jobs on dense files. A shard describes a job, and another thread runs it in small
//! steps.

pub mod check;
pub mod copy;
pub mod erase;
pub mod keep;
pub mod key_map;
pub mod outcomes;
pub mod pack;
pub mod rewrite;
pub mod settle;
pub mod settler;
mod walk;

use std::collections::BTreeSet;
use std::ops::Range;

use crate::dense::cached::{CachedBlocks, WithCache};
use crate::dense::reader::BlockReader;
use crate::dense::writer::DenseWriter;
use crate::dense::{Block, Class, Cleaned, Directory, Storage};
use crate::journal::cluster_tag::ClusterTag;
use crate::journal::lent::LentEntries;
use hutong_protocol::limits::READ_CHUNK_BYTES;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Wallclock;

/// A dense file that a job writes.
#[derive(Clone, Copy, Debug)]
pub struct NewFile {
    pub file: DenseId,
    pub class: Class,
}

/// One call of `DenseJob::step` returns once it has processed this many bytes.
const STEP_BYTES: usize = READ_CHUNK_BYTES / 2;
/// Each block or run counts towards `STEP_BYTES` with at least this many bytes, so that a step over
/// many tiny ones still ends soon.
const ITEM_BYTES_MIN: usize = 256;

/// A job slot, in which a group runs one job at a time. Jobs in different slots run side by side,
/// so that a long merge doesn't hold up the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobSlot {
    Settle,
    Rewrite,
    Answer,
    Pack,
}

/// A job on the files of one group.
#[derive(Debug)]
pub struct DenseJob {
    pub group: RaftGroupId,
    /// Whether the job gets a large share of the disk, even if that slows producers down.
    pub is_urgent: bool,
    /// Whether the job reads for a member that has been falling further behind for a long time. The
    /// node's limit on disk bandwidth must then not hold the job back.
    pub outranks_producers: bool,
    pub task: Task,
    job_files: JobFiles,
    /// Journal entries that the job has borrowed from the cache, and needn't read from the disk.
    cached_entries: Option<LentEntries>,
}

/// The kinds of jobs.
#[derive(Debug)]
pub enum Task {
    Settle(settle::Settle),
    Keep(keep::Keep),
    Rewrite(rewrite::Rewrite),
    Check(check::Check),
    Erase(erase::Erase),
    Give(copy::Give),
    Store(copy::StoreRanges),
    Pack(pack::Pack),
}

impl Task {
    /// The part of the journal that the task reads, if any.
    pub(crate) fn journal_read(&self) -> Option<Range<Position>> {
        let (from, stretch) = match self {
            Task::Settle(task) => (task.stretch.from, task.stretch),
            Task::Keep(task) if !task.is_brief() => {
                (Position(task.stretch.until.0 - task.stretch.segment_bytes), task.stretch)
            }
            _ => return None,
        };
        // A settle job reads past its end, until it finds an entry that is verified not to be left
        // over from a truncation.
        Some(from..stretch.limit.min(Position(stretch.until.0 + 2 * READ_CHUNK_BYTES as u64)))
    }

    /// Up to `most` of the blocks whose batches the task copies unchanged, and may therefore take
    /// from the journal cache. Tasks that look for damage have none, since they must read the disk.
    pub(crate) fn blocks_copied(&self, most: usize) -> Vec<(PartitionKey, Block)> {
        match self {
            Task::Rewrite(task) => task.merged_blocks().take(most).collect(),
            Task::Give(task) => task.blocks().take(most).collect(),
            Task::Pack(task) => task.local_blocks().take(most).collect(),
            _ => Vec::new(),
        }
    }
}

/// The result of a job, or of one file of a compaction that writes several.
#[derive(Debug)]
pub struct Report {
    pub group: RaftGroupId,
    pub job_slot: JobSlot,
    /// The files that the job has written. They are on disk, even if the job has failed afterwards.
    pub files: Vec<Directory>,
    pub outcome: Result<Done, Stop>,
}

impl Report {
    /// Whether the job is over. Otherwise it is a compaction that goes on with its next file.
    pub fn is_last(&self) -> bool {
        !matches!(&self.outcome, Ok(Done::Compacted { still_reads, .. }) if !still_reads.is_empty())
    }
}

/// The result of a job that has succeeded.
#[derive(Debug)]
pub enum Done {
    Settled(settle::SettleProgress),
    /// The segment can't be kept as a dense file, so its records must be copied. The value is the
    /// disk's failure, if that was the reason.
    Unkept(Option<IoFailure>),
    Merged,
    /// A round of compaction has finished one of its files.
    Compacted {
        /// The size of the file's blocks before compaction.
        read_bytes: u64,
        /// The old files that the round of compaction has yet to read.
        still_reads: BTreeSet<DenseId>,
    },
    Checked(check::FoundDamage),
    Erased(erase::Erased),
    Given(copy::Given),
    Stored,
    /// A pack was built in memory. The values are its directory and its bytes.
    Packed(Directory, bytes::Bytes),
}

/// Why a job has failed.
#[derive(Debug)]
pub enum Stop {
    Io(IoFailure),
    /// A block can't be read, or its checksum is wrong.
    Rotten(PartitionKey, Block),
}

impl From<IoFailure> for Stop {
    fn from(failure: IoFailure) -> Stop {
        Stop::Io(failure)
    }
}

/// The files that a job has open, and those that it has finished.
#[derive(Debug)]
struct JobFiles {
    group: RaftGroupId,
    cluster_tag: ClusterTag,
    reader: BlockReader,
    writer: Option<DenseWriter>,
    files: Vec<Directory>,
}

/// The result of one small part of a task's work.
enum Progress {
    /// The task has read or written this many bytes, and goes on.
    Bytes(usize),
    Done(Done),
}

impl DenseJob {
    /// A job that hasn't begun. It may use `memory_bytes` to put scattered blocks together.
    pub fn new(group: RaftGroupId, task: Task, is_urgent: bool, memory_bytes: usize) -> DenseJob {
        // A job that builds a pack holds all its blocks in memory anyway, so its reader may use the
        // pack's size instead of `memory_bytes`.
        let reader =
            BlockReader::new(if let Task::Pack(pack) = &task { pack.bytes } else { memory_bytes });
        DenseJob {
            group,
            is_urgent,
            outranks_producers: false,
            task,
            cached_entries: None,
            job_files: JobFiles {
                group,
                cluster_tag: ClusterTag::NONE,
                reader,
                writer: None,
                files: Vec::new(),
            },
        }
    }

    /// Sets the cluster tag that the job writes into its new files.
    pub(crate) fn tag_files(&mut self, cluster_tag: ClusterTag) {
        self.job_files.cluster_tag = cluster_tag;
    }

    /// Lets the job read these cached entries instead of the journal's files.
    pub(crate) fn borrow_entries(&mut self, entries: Option<LentEntries>) {
        self.cached_entries = entries;
    }

    /// Lets the job take these blocks from the journal cache instead of their dense files.
    pub(crate) fn borrow_blocks(&mut self, blocks: Option<CachedBlocks>) {
        self.job_files.reader.cached = blocks;
    }

    /// The job slot in which the job runs. Jobs of one slot run one after the other.
    pub fn job_slot(&self) -> JobSlot {
        match self.task {
            Task::Settle(_) | Task::Keep(_) => JobSlot::Settle,
            Task::Rewrite(_) | Task::Check(_) | Task::Erase(_) | Task::Store(_) => JobSlot::Rewrite,
            Task::Give(_) => JobSlot::Answer,
            Task::Pack(_) => JobSlot::Pack,
        }
    }

    /// Reads or writes about a megabyte. Returns a report once the job has ended, or has finished
    /// one output file of a compaction.
    pub fn step(&mut self, storage: &mut dyn Storage, now: Wallclock) -> Option<Report> {
        let Some(mut entries) = self.cached_entries.take() else { return self.work(storage, now) };
        let report = self.work(&mut WithCache { entries: &mut entries, storage }, now);
        self.cached_entries = Some(entries);
        report
    }

    fn work(&mut self, storage: &mut dyn Storage, now: Wallclock) -> Option<Report> {
        let job_files = &mut self.job_files;
        let mut bytes = 0;
        let outcome = loop {
            storage.give_way();
            let progress = match &mut self.task {
                Task::Settle(task) => task.advance(job_files, storage),
                Task::Keep(task) => task.advance(job_files, storage),
                Task::Rewrite(task) => task.advance(job_files, storage, now),
                Task::Check(task) => Ok(task.advance(job_files, storage)),
                Task::Erase(task) => Ok(task.advance(self.group, storage)),
                Task::Give(task) => Ok(task.advance(job_files, storage)),
                Task::Store(task) => task.advance(job_files, storage),
                Task::Pack(task) => task.advance(job_files, storage),
            };
            match progress {
                Ok(Progress::Bytes(more)) => bytes += more.max(ITEM_BYTES_MIN),
                Ok(Progress::Done(done)) => break Ok(done),
                Err(stop) => break Err(stop),
            }
            if bytes >= STEP_BYTES {
                return None;
            }
        };
        if let Some(writer) = job_files.writer.take() {
            storage.discard(self.group, writer.file());
        }
        let files = std::mem::take(&mut job_files.files);
        Some(Report { group: self.group, job_slot: self.job_slot(), files, outcome })
    }
}

impl JobFiles {
    /// Prepares the first of the `next` blocks for reading: takes it from the journal cache, or
    /// does one disk read to gather it if it is scattered. Returns `None` once that block is ready.
    fn prepare(
        &mut self,
        storage: &mut dyn Storage,
        next: impl Iterator<Item = (PartitionKey, Block)>,
    ) -> Option<Progress> {
        self.reader.prepare(storage, self.group, next).map(Progress::Bytes)
    }

    fn create(
        &mut self,
        storage: &mut dyn Storage,
        NewFile { file, class }: NewFile,
        bytes: u64,
        frees_space: bool,
    ) -> Result<Progress, Stop> {
        self.writer = Some(DenseWriter::new(self.group, file, class).tagged(self.cluster_tag));
        storage.create(self.group, file, bytes, frees_space)?;
        Ok(Progress::Bytes(0))
    }

    fn finish(
        &mut self,
        storage: &mut dyn Storage,
        cleaned: Vec<(PartitionKey, Cleaned)>,
    ) -> Result<(), Stop> {
        if let Some(writer) = &mut self.writer {
            self.files.push(writer.finish(storage, cleaned)?);
        }
        self.writer = None;
        Ok(())
    }
}
