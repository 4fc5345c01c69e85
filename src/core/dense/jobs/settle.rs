//! Settles a range of the journal by copying: sorts its runs by partition, and writes one dense
//! file for each `Class`.
//!
//! To *settle* records is to move them from the journal to dense files. A *hole* is a part of the
//! journal without an intact entry.

use std::ops::Range;

use rustc_hash::FxHashSet;

use super::{Done, JobFiles, NewFile, Progress, Stop};
use crate::dense::jobs::settler::Settler;
use crate::dense::jobs::walk::{EntryCursor, JournalWalk, Met, Visited};
use crate::dense::outline::Run;
use crate::dense::{Class, Storage};
use hutong_protocol::limits::{DAMAGED_PLACES_MAX, ENTRY_ALIGN_BYTES};
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::{Offset, Position, Term};

/// The range of a journal that a job settles, and the job's limits.
#[derive(Clone, Copy, Debug)]
pub struct Stretch {
    /// The position of the first entry to settle.
    pub from: Position,
    /// The job ends before the first journal entry at or after this position that is verified,
    /// which means that it can't be left over from a truncation.
    pub until: Position,
    /// The end of the last entry that is committed and on disk. That entry isn't settled, so that
    /// readers of the journal can begin at an entry that exists.
    pub limit: Position,
    /// The term of the last committed entry.
    pub term: Term,
    pub segment_bytes: u64,
    /// The job also ends once the records that it has read take this much memory.
    pub memory_bytes: usize,
    /// Whether the job's files may use the reserve of a full disk.
    pub may_use_reserve: bool,
}

/// How far a settle job has come, and the damage that it has found.
#[derive(Debug, Default)]
pub struct SettleProgress {
    /// The position of an intact entry, before which all records of the job's partitions are
    /// settled.
    pub reached: Position,
    pub settlers: Vec<Settler>,
    /// The position of the damaged entry that has stopped the job, and the checksum of the entry
    /// before it.
    pub damage: Option<(Position, Option<u32>)>,
    /// The parts of the journal without an intact entry. Empty unless the job has searched on past
    /// the damage.
    pub holes: Vec<Range<Position>>,
    /// Whether the disk has failed to read something.
    pub met_bad_sector: bool,
}

/// The task that copies records from the journal into dense files.
#[derive(Debug)]
pub struct Settle {
    pub stretch: Stretch,
    pub settlers: Vec<Settler>,
    /// The damaged parts of the journal whose records are given up as lost. `None` if no records
    /// may be given up.
    pub lasting_holes: Option<Vec<Range<Position>>>,
    /// Whether the job reads on past the damage that stops it, to find the offset at which each
    /// partition continues.
    pub looks_behind_damage: bool,
    /// The file for each class.
    files: [DenseId; 3],
    walk: Option<JournalWalk>,
    stage: SettleStage,
    /// The start of the damaged part of the journal that the job is crossing, if any.
    hole: Option<EntryCursor>,
    /// When the entry after the last damaged part was appended, in milliseconds since 1970. The
    /// lost records are taken to be that old.
    lost_until_ms: i64,
    progress: SettleProgress,
    /// The runs that were read. They are sorted in reverse before writing, and taken from the end.
    runs: Vec<Gathered>,
    data: Vec<u8>,
}

#[derive(Debug)]
enum SettleStage {
    Gathering,
    /// Damage has stopped the settling. The job reads on to list all later damage, so that all of
    /// it can be given up as lost at once.
    Scouting,
    /// The job has skipped a damaged part of the journal. It reads on until it has seen the next
    /// run of each affected partition, whose offset tells which records were lost. The set has the
    /// indexes in `settlers` of the partitions that are still awaited.
    Counting(FxHashSet<usize>),
    /// Damage has stopped the settling. The job reads on to each affected partition's first run
    /// that no dense file has. The set has the indexes of the partitions that are still awaited.
    LookingBehind(FxHashSet<usize>),
    Writing,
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
            lasting_holes: None,
            looks_behind_damage: false,
            walk: None,
            stage: SettleStage::Gathering,
            hole: None,
            lost_until_ms: i64::MIN,
            progress: SettleProgress { reached: stretch.from, ..SettleProgress::default() },
            runs: Vec::new(),
            data: Vec::new(),
        }
    }

    pub(super) fn advance(
        &mut self,
        job_files: &mut JobFiles,
        storage: &mut dyn Storage,
    ) -> Result<Progress, Stop> {
        if !matches!(self.stage, SettleStage::Writing) {
            return self.read_entry(job_files.group, storage);
        }
        let Some(run) = self.runs.last() else {
            self.data.clear();
            storage.swap_memory(&mut self.data);
            self.progress.settlers = std::mem::take(&mut self.settlers);
            return Ok(Progress::Done(Done::Settled(std::mem::take(&mut self.progress))));
        };
        let class = run.class;
        let Some(writer) = &mut job_files.writer else {
            let runs = self.runs.iter().filter(|run| run.class == class);
            let bytes = runs.map(|run| run.data.len() as u64).sum();
            let output = NewFile { file: self.files[class as usize - 1], class };
            return job_files.create(storage, output, bytes, self.stretch.may_use_reserve);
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
        let Stretch { from, limit, term, segment_bytes, .. } = self.stretch;
        let mut walk = self.walk.take().unwrap_or_else(|| {
            storage.swap_memory(&mut self.data);
            JournalWalk::new(group, segment_bytes, from..limit, term, &self.settlers)
        });
        let (goes_on, bytes) = match walk.step(storage, &self.settlers)? {
            Met::Entry(visited) => (self.visit(&visited), visited.entry.used_bytes()),
            Met::Stale => (true, 0),
            Met::Nothing => {
                self.hole.get_or_insert(walk.cursor);
                walk.skip();
                let searches = self.lasting_holes.is_some() || self.looks_behind_damage;
                (searches && self.progress.holes.len() < DAMAGED_PLACES_MAX, 0)
            }
        };
        if goes_on && walk.cursor.position < limit {
            self.walk = Some(walk);
            return Ok(Progress::Bytes(bytes.max(ENTRY_ALIGN_BYTES)));
        }
        match std::mem::replace(&mut self.stage, SettleStage::Writing) {
            SettleStage::Gathering => self.progress.damage = self.hole.map(EntryCursor::into_pair),
            SettleStage::Counting(unseen) if goes_on && self.hole.is_none() => {
                for index in unseen {
                    self.settlers[index].has_none_before(limit);
                }
            }
            _ => {}
        }
        for settler in self.settlers.iter_mut().filter(|settler| !settler.lost.is_empty()) {
            settler.max_timestamp = settler.max_timestamp.max(self.lost_until_ms);
            // The bytes of lost records must not count towards the partition's size. So the job
            // reports the largest value, and the partition's index lowers it to the one it knows.
            settler.bytes_before = u64::MAX;
        }
        self.progress.met_bad_sector = walk.met_bad_sector;
        self.runs
            .sort_unstable_by_key(|run| std::cmp::Reverse((run.class, run.key, run.data.start)));
        Ok(Progress::Bytes(size_of_val(&self.runs[..])))
    }

    /// Handles the next journal entry. Returns whether the job should read another one.
    fn visit(&mut self, visited: &Visited<'_>) -> bool {
        let position = visited.entry.header.position;
        let end = visited.entry.end();
        if let Some(damage) = self.hole.take_if(|_| self.looks_behind_damage) {
            self.look_behind(damage);
        } else if let Some(damage) = self.hole.take() {
            let start = damage.position;
            let is_lasting =
                self.lasting_holes.iter().flatten().any(|hole| *hole == (start..position));
            match self.stage {
                _ if is_lasting => self.lost_until_ms = visited.entry.header.appended_at.0,
                SettleStage::Gathering => {
                    self.stage = SettleStage::Scouting;
                    self.progress.damage = Some(damage.into_pair());
                }
                SettleStage::Counting(_) => return false,
                _ => {}
            }
            self.progress.holes.push(start..position);
        }
        let Stretch { until, limit, memory_bytes, .. } = self.stretch;
        let is_full = self.data.len() + size_of_val(&self.runs[..]) >= memory_bytes;
        let is_last = visited.is_proven && (position >= until || end >= limit || is_full);
        match &mut self.stage {
            SettleStage::Gathering if is_last => {
                self.progress.reached = position;
                if self.progress.holes.is_empty() {
                    return false;
                }
                let unseen = (0..self.settlers.len()).filter(|at| self.settlers[*at].has_more());
                self.stage = SettleStage::Counting(unseen.collect());
                self.visit(visited)
            }
            SettleStage::Gathering => {
                if visited.has_records {
                    self.progress.reached = position;
                }
                self.gather(visited);
                true
            }
            SettleStage::Counting(unseen) => {
                for (run, _) in Run::all_of(&visited.entry, 0) {
                    if let Some(&at) = visited.by_key.get(&run.key)
                        && run.offsets.end > self.settlers[at].next
                        && unseen.remove(&at)
                    {
                        self.settlers[at].goes_on_at(run.offsets.start);
                    }
                }
                !unseen.is_empty()
            }
            SettleStage::LookingBehind(unseen) => {
                for (run, _) in Run::all_of(&visited.entry, 0) {
                    if let Some(&at) = visited.by_key.get(&run.key)
                        && run.offsets.end > self.settlers[at].copy_from
                        && unseen.remove(&at)
                    {
                        self.settlers[at].behind_damage = Some((run.offsets.start, position));
                    }
                }
                !unseen.is_empty()
            }
            SettleStage::Scouting | SettleStage::Writing => true,
        }
    }

    /// Stops the settling at the first damage, and begins to search for each partition's next run
    /// after it.
    fn look_behind(&mut self, damage: EntryCursor) {
        if matches!(self.stage, SettleStage::Gathering) {
            let all = 0..self.settlers.len();
            let unseen = all.filter(|at| self.settlers[*at].has_more_to_copy());
            self.stage = SettleStage::LookingBehind(unseen.collect());
            self.progress.damage = Some(damage.into_pair());
        }
    }

    fn gather(&mut self, Visited { entry, by_key, .. }: &Visited<'_>) {
        for (run, batches) in Run::all_of(entry, 0) {
            let Some(settler) = by_key.get(&run.key) else { continue };
            let settler = &mut self.settlers[*settler];
            if settler.passes(entry.header.position, &run) {
                let start = self.data.len() as u32;
                self.data.extend_from_slice(batches);
                let data = start..self.data.len() as u32;
                let Run { key, offsets, timestamp, .. } = run;
                self.runs.push(Gathered { class: settler.class, key, offsets, data, timestamp });
            }
        }
    }
}
