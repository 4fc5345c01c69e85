//! A simulated disk. It keeps the files of one group in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use hutong_core::dense::{Report, Storage};
use hutong_core::journal::buffer::Buffer;
use hutong_core::journal::format::SegmentHeader;
use hutong_core::journal::source::{GroupFiles, SegmentSource};
use hutong_core::shard::input::{DiskSpace, Input, IoFailure};
use hutong_core::shard::output::Output;
use hutong_protocol::model::ids::{DenseId, RaftGroupId, SegmentId};
use hutong_protocol::model::time::Wallclock;

const BLOCK: usize = 4096;

#[derive(Clone, Default)]
pub struct Disk {
    blocks: BTreeMap<(u64, u64), Vec<u8>>,
    pub segments: Vec<SegmentId>,
    /// The segments of whose files only a part has disk space, with the size of that part.
    parts: BTreeMap<SegmentId, u64>,
    pub vote: Vec<u8>,
    /// The copy of the vote, which lies outside the group's folder.
    vote_copy: Vec<u8>,
    pub checkpoint: Option<Vec<u8>>,
    /// Blocks that the disk can't read until they are written again.
    lost: BTreeSet<(u64, u64)>,
    /// The same for blocks of dense files.
    lost_dense: BTreeSet<(DenseId, u64)>,
    /// Bytes that the shard has read while running. Reads at its start don't count.
    pub read_bytes: u64,
    pub dense: BTreeMap<DenseId, Vec<u8>>,
    /// The time that jobs are told. Without it, the disk has no room for dense files.
    pub job_time: Option<Wallclock>,
    /// The room for a dense file, if it is limited, and the room for one that frees space.
    pub job_room: Option<(u64, u64)>,
    /// The total and free space that it reports.
    pub space: Option<DiskSpace>,
    /// Whether its file system can't give a file a second name.
    pub lacks_links: bool,
    /// The bytes that jobs have read, and those that they have copied into new files or erased.
    pub job_bytes: (u64, u64),
    /// The writes that have erased something.
    pub erasures: u64,
    /// Whether its dense files can't be changed.
    pub refuses_erasures: bool,
}

impl SegmentSource for Disk {
    fn read(
        &mut self,
        _group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        for (number, into) in (at / BLOCK as u64..).zip(into.chunks_mut(BLOCK)) {
            match self.blocks.get(&(segment.0, number)) {
                Some(block) => into.copy_from_slice(&block[..into.len()]),
                None => into.fill(0),
            }
        }
        Ok(())
    }

    fn read_dense(
        &mut self,
        _: RaftGroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        let rest = self.dense.get(&file).ok_or("no such file")?.get(at as usize..).unwrap_or(&[]);
        let bytes = rest.len().min(into.len());
        into[..bytes].copy_from_slice(&rest[..bytes]);
        into[bytes..].fill(0);
        Ok(())
    }
}

/// The disk as jobs see it. Each job is done at once, so no crash can find half a file.
struct ForJobs<'a>(&'a mut Disk);

impl Storage for ForJobs<'_> {
    fn read_journal(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), IoFailure> {
        self.0.job_bytes.0 += into.len() as u64;
        if self.0.is_lost(segment, at, into.len()) {
            return Err(IoFailure::BadSector("a bad sector".into()));
        }
        self.0.read(group, segment, at, into).map_err(IoFailure::Failed)
    }

    fn read(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), IoFailure> {
        self.0.job_bytes.0 += into.len() as u64;
        self.0.read_dense_while_running(group, file, at, into)
    }

    fn create(
        &mut self,
        _: RaftGroupId,
        file: DenseId,
        bytes: u64,
        frees_space: bool,
    ) -> Result<(), IoFailure> {
        self.0.job_time.ok_or(IoFailure::NoSpace)?;
        if self.0.job_room.is_some_and(|room| bytes > if frees_space { room.1 } else { room.0 }) {
            return Err(IoFailure::NoSpace);
        }
        assert!(self.0.dense.insert(file, Vec::new()).is_none(), "file {file} exists");
        Ok(())
    }

    fn append(&mut self, _: RaftGroupId, file: DenseId, bytes: &[u8]) -> Result<(), IoFailure> {
        self.0.job_bytes.1 += bytes.len() as u64;
        self.0.dense.get_mut(&file).expect("it was created").extend_from_slice(bytes);
        Ok(())
    }

    fn finish(&mut self, _: RaftGroupId, _: DenseId) -> Result<(), IoFailure> {
        Ok(())
    }

    fn keep(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        file: DenseId,
        end: &[u8],
    ) -> Result<(), IoFailure> {
        self.0.job_time.ok_or(IoFailure::NoSpace)?;
        if self.0.lacks_links {
            return Err(IoFailure::Failed("operation not permitted".into()));
        }
        let header = SegmentHeader::decode(&self.0.blocks[&(segment.0, 0)]).expect("it has one");
        let mut bytes = vec![0; header.segment_bytes as usize];
        self.0.read(group, segment, 0, &mut bytes).map_err(IoFailure::Failed)?;
        bytes.extend(end);
        assert!(self.0.dense.insert(file, bytes).is_none(), "file {file} exists");
        Ok(())
    }

    fn erase(
        &mut self,
        _: RaftGroupId,
        segment: SegmentId,
        file: DenseId,
        extents: &[Range<u64>],
    ) -> Result<bool, IoFailure> {
        if self.0.segments.contains(&segment) {
            return Ok(false);
        }
        let file = self.0.dense.get_mut(&file).filter(|_| !self.0.refuses_erasures);
        let file = file.ok_or(IoFailure::Failed("it can't be opened".into()))?;
        for Range { start, end } in extents {
            file[*start as usize..*end as usize].fill(0);
            self.0.job_bytes.1 += end - start;
            self.0.erasures += 1;
        }
        Ok(true)
    }

    fn discard(&mut self, _: RaftGroupId, file: DenseId) {
        self.0.dense.remove(&file);
    }
}

impl Disk {
    /// Whether a dense file or a block of a segment has these bytes.
    pub fn holds(&self, bytes: &[u8]) -> bool {
        let mut all = self.blocks.values().chain(self.dense.values());
        all.any(|stored| stored.windows(bytes.len()).any(|it| it == bytes))
    }

    pub fn write(&mut self, segment: SegmentId, at: u64, bytes: &[u8]) {
        let end = at + bytes.len() as u64;
        let has_space = self.parts.get(&segment).is_none_or(|space| end <= *space);
        assert!(has_space, "a write up to {end} could find the disk full: {:?}", self.parts);
        for (number, block) in (at / BLOCK as u64..).zip(bytes.chunks(BLOCK)) {
            self.blocks.insert((segment.0, number), block.to_vec());
            self.lost.remove(&(segment.0, number));
        }
    }

    /// The disk space that its segments and dense files take.
    pub fn allocated_bytes(&self, segment_bytes: u64) -> u64 {
        let space = |segment| self.parts.get(segment).copied().unwrap_or(segment_bytes);
        let dense: usize = self.dense.values().map(Vec::len).sum();
        self.segments.iter().map(space).sum::<u64>() + dense as u64
    }

    /// Damages bytes of a segment by flipping all their bits.
    pub fn rot(&mut self, segment: SegmentId, at: u64, bytes: u64) {
        for at in at..at + bytes {
            let block = self.blocks.get_mut(&(segment.0, at / BLOCK as u64)).expect("written once");
            block[at as usize % BLOCK] ^= 0xff;
        }
    }

    /// Makes a block unreadable until it is written again.
    pub fn lose(&mut self, segment: SegmentId, at: u64) {
        self.lost.insert((segment.0, at / BLOCK as u64));
    }

    /// Makes a block of a dense file unreadable.
    pub fn lose_dense(&mut self, file: DenseId, at: u64) {
        self.lost_dense.insert((file, at / BLOCK as u64));
    }

    fn read_dense_while_running(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), IoFailure> {
        let block = |at: u64| (file, at / BLOCK as u64);
        if self.lost_dense.range(block(at)..block(at + into.len() as u64)).next().is_some() {
            return Err(IoFailure::BadSector("a bad sector".into()));
        }
        self.read_dense(group, file, at, into).map_err(IoFailure::Failed)
    }

    /// Replaces the vote file and the checkpoint, as a tool does that edits a data directory.
    pub fn replace(&mut self, vote: &[u8], checkpoint: &[u8]) {
        (self.vote, self.checkpoint) = (vote.to_vec(), Some(checkpoint.to_vec()));
        self.vote_copy.clear();
    }

    /// Replaces the group's folder by that of another disk.
    pub fn put_folder(&mut self, other: Disk) {
        *self = Disk { vote_copy: std::mem::take(&mut self.vote_copy), ..other };
    }

    /// This disk with the vote file of another one.
    pub fn with_vote_of(self, other: &Disk) -> Disk {
        Disk { vote: other.vote.clone(), ..self }
    }

    /// The files that a node finds when it starts.
    pub fn files(&self) -> GroupFiles {
        GroupFiles {
            segments: self.segments.clone(),
            parts: self.parts.clone(),
            dense: self.dense.iter().map(|(file, bytes)| (*file, bytes.len() as u64)).collect(),
            vote: self.vote.clone(),
            vote_copy: self.vote_copy.clone(),
            checkpoint: self.checkpoint.clone(),
            ..GroupFiles::new(RaftGroupId(0))
        }
    }

    pub(crate) fn is_lost(&self, segment: SegmentId, at: u64, bytes: usize) -> bool {
        let block = |at: u64| (segment.0, at / BLOCK as u64);
        self.lost.range(block(at)..block(at + bytes as u64)).next().is_some()
    }

    /// Carries out what an output asks of the disk, and returns the input that reports the result.
    /// Journal writes and marks of the directory are left to the caller: for them, and for outputs
    /// without a result, this returns `None`.
    pub fn perform(&mut self, output: Output) -> Option<Input> {
        Some(match output {
            Output::ReadJournal { group, read, segment, at, bytes, .. }
                if self.is_lost(segment, at, bytes) =>
            {
                let result = Err(IoFailure::BadSector("a bad sector".into()));
                Input::JournalRead { group, read, result }
            }
            Output::ReadJournal { group, read, segment, .. }
                if !self.segments.contains(&segment) =>
            {
                let result = Err(IoFailure::Failed("no such file".into()));
                Input::JournalRead { group, read, result }
            }
            Output::ReadJournal { group, read, segment, at, bytes, .. } => {
                self.read_bytes += bytes as u64;
                let buffer = Buffer::build(bytes, |into| {
                    self.read(group, segment, at, into).expect("it is there");
                });
                Input::JournalRead { group, read, result: Ok(buffer) }
            }
            Output::WriteVote { group, at, buffer } => {
                self.vote.resize(2 * BLOCK, 0);
                self.vote[at as usize..at as usize + BLOCK].copy_from_slice(buffer.bytes());
                self.vote_copy = buffer.bytes().to_vec();
                Input::VoteWritten { group, result: Ok(()) }
            }
            Output::CreateSegment { group, segment, header } => {
                self.parts.remove(&segment);
                self.write(segment, 0, &header);
                self.segments.push(segment);
                Input::SegmentCreated { group, segment, result: Ok(()) }
            }
            Output::GrowSegment { group, segment, bytes, header } => {
                assert_eq!(bytes.start > 0, self.segments.contains(&segment));
                self.parts.insert(segment, bytes.end);
                let is_zeroed = |block: u64| bytes.contains(&(block * BLOCK as u64));
                self.blocks.retain(|(of, block), _| *of != segment.0 || !is_zeroed(*block));
                if bytes.start == 0 {
                    self.write(segment, 0, &header);
                    self.segments.push(segment);
                }
                Input::SegmentCreated { group, segment, result: Ok(()) }
            }
            Output::ShrinkSegment { group, segment, bytes } => {
                self.blocks
                    .retain(|(of, block), _| *of != segment.0 || block * (BLOCK as u64) < bytes);
                self.parts.insert(segment, bytes);
                if bytes == 0 {
                    assert_eq!(self.segments.pop(), Some(segment), "only the last one may go");
                    self.parts.remove(&segment);
                }
                Input::SegmentCreated { group, segment, result: Ok(()) }
            }
            Output::WriteCheckpoint { group, position, bytes } => {
                self.checkpoint = Some(bytes.to_vec());
                Input::CheckpointWritten { group, position, result: Ok(()) }
            }
            Output::MeasureDisk => Input::DiskMeasured { space: self.space },
            Output::RemoveSegment { segment, .. } => {
                self.parts.remove(&segment);
                self.segments.retain(|it| *it != segment);
                self.blocks.retain(|(of, _), _| *of != segment.0);
                return None;
            }
            output => return self.perform_dense(output),
        })
    }

    fn perform_dense(&mut self, output: Output) -> Option<Input> {
        match output {
            Output::RunJob(mut job) => {
                let now = self.job_time.unwrap_or(Wallclock(0));
                let mut output_files = Vec::new();
                loop {
                    let Some(mut report) = job.step(&mut ForJobs(self), now) else { continue };
                    output_files.append(&mut report.files);
                    if report.is_last() {
                        return Some(Input::JobDone(Box::new(Report {
                            files: output_files,
                            ..report
                        })));
                    }
                }
            }
            Output::ReadDense { group, file, read, at, bytes } => {
                self.read_bytes += bytes as u64;
                let mut buffer = vec![0; bytes];
                let result = self.read_dense_while_running(group, file, at, &mut buffer);
                let result = result.map(|()| Buffer::copy_of(&buffer));
                Some(Input::DenseRead { read, result })
            }
            Output::RemoveDense { file, .. } => {
                self.dense.remove(&file);
                None
            }
            _ => None,
        }
    }
}
