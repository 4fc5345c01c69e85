//! Finds the damaged files of a backup. A restore and the next backup use the same checks as
//! `hutong cluster verify`.
//!
//! If the backup has a file of checksums, each byte is verified against that file. Otherwise the
//! checksums within journal entries and blocks are used, which cover all that a node would read.

use std::fs;
use std::path::Path;

use anyhow::Result;

use super::checksums::{CHANGED, check_length, unreadable};
use super::cluster::place::CONTENTS;
use super::live_source::Pace;
use super::source::{self, path_of};
use super::stored::{Backup, Faults, check_faults, damaged};
use super::whole;
use crate::data_dir::{dense_path, group_dir, group_files, segment_path};
use crate::disk::segment_source::DirSource;
use hutong_core::dense::gather::read_blocks;
use hutong_core::dense::{Block, Directory};
use hutong_core::journal::format::SEGMENT_HEADER_BYTES;
use hutong_core::journal::recovery::{JournalFiles, RecoverError, recover};
use hutong_core::journal::source::SegmentSource;
use hutong_core::replica::vote::{VOTE_FILE_BYTES, VoteFile};
use hutong_core::shard::boundary::files::GroupFile;
use hutong_core::shard::log::checkpoint::Checkpoint;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::{
    CATALOG_GROUP, DenseId, NodeId, PartitionKey, RaftGroupId, SegmentId,
};
use hutong_protocol::model::position::Position;

/// The damage that was found in the files of one Raft group of a backup.
#[derive(Default)]
pub(super) struct Damage {
    pub faults: Faults,
    /// Damaged blocks that may have been copied from the node in that state. They only matter if
    /// their records are live.
    rotten: Vec<(PartitionKey, Block)>,
}

/// The first segment of a backup's journal that is damaged or missing.
struct BadSegment {
    segment: SegmentId,
    /// A phrase that completes a sentence about the file, such as "is missing".
    why: String,
}

/// The path of a file within a backup.
pub(super) fn name_of(group: RaftGroupId, file: GroupFile) -> String {
    path_of(Path::new(""), group, file).display().to_string()
}

impl Backup {
    /// Reads all files of the backup, and checks that they can be restored. `progress` is called
    /// with the number of bytes that were read so far.
    ///
    /// # Errors
    /// If any files are damaged. The message names them.
    pub fn verify(&self, progress: &mut dyn FnMut(u64)) -> Result<()> {
        let groups = self.groups()?;
        let mut pace = Pace::new(None, progress);
        match &self.in_bucket {
            Some(found) => found.verify(&mut pace),
            None => self.verify_groups(&groups, &mut pace),
        }
    }

    pub(super) fn verify_groups(&self, groups: &[RaftGroupId], pace: &mut Pace<'_>) -> Result<()> {
        let found = Vec::from_iter(groups.iter().map(|group| self.damage(*group, pace)));
        check_faults(&self.dir, &found.iter().flat_map(|damage| damage.faults.clone()).collect())?;
        let first = self.checkpoint(CATALOG_GROUP)?;
        for (&group, Damage { rotten, .. }) in groups.iter().zip(found) {
            let files = group_files(&self.dir, group)?;
            let checkpoint = self.checkpoint(group)?;
            whole::check_group(&self.dir, &rotten, &files, &checkpoint, &first)
                .map_err(|why| damaged(&self.dir, &why))?;
        }
        Ok(())
    }

    /// Reads all files of one Raft group in the backup, and returns the damage in them.
    pub(super) fn damage(&self, group: RaftGroupId, pace: &mut Pace<'_>) -> Damage {
        let present =
            Vec::from_iter(source::list(&self.dir, group).unwrap_or_default().into_keys());
        let Some(sums) = &self.sums else { return self.damage_within(group, &present, pace) };
        let mut faults = sums.check(&self.dir, &format!("group-{group}"), pace);
        let foreign =
            present.iter().map(|file| name_of(group, *file)).filter(|name| !sums.has(name));
        faults.extend(foreign.map(|name| (name, "doesn't belong to it".into())));
        Damage { faults, rotten: Vec::new() }
    }

    /// Finds the damage in a group's files by the checksums within them. This is for a backup that
    /// has no file of checksums.
    fn damage_within(
        &self,
        group: RaftGroupId,
        present: &[GroupFile],
        pace: &mut Pace<'_>,
    ) -> Damage {
        let mut faults = Faults::new();
        let mut rotten = Vec::new();
        let mut note = |name: String, why: Option<String>| {
            if let Some(why) = why {
                faults.insert(name, why);
            }
        };
        note(format!("group-{group}/vote"), self.check_vote(group).err());
        let listed = self.contents().and_then(|contents| contents.groups.get(&group.0));
        match self.try_checkpoint(group) {
            Err(why) => note(name_of(group, GroupFile::Checkpoint), Some(why)),
            Ok(checkpoint) => {
                let fits = listed.is_none_or(|listed| listed.last.is(checkpoint.applied));
                note(
                    CONTENTS.into(),
                    (!fits).then(|| format!("doesn't fit group-{group}/checkpoint")),
                );
                if let Err(BadSegment { segment, why }) =
                    self.check_journal(group, present, &checkpoint, pace)
                {
                    note(name_of(group, GroupFile::Segment(segment)), Some(why));
                }
            }
        }
        for (&id, &[_, bytes, _]) in listed.iter().flat_map(|listed| &listed.dense) {
            let id = DenseId(id);
            let found = check_length(&dense_path(&self.dir, group, id), bytes)
                .and_then(|()| self.rotten_blocks(group, id, pace));
            let why = found.map_or_else(Some, |rotten| rotten.first().map(|_| CHANGED.into()));
            note(name_of(group, GroupFile::Dense(id)), why);
        }
        for &file in present {
            if let GroupFile::Dense(id) = file
                && !listed.is_some_and(|listed| listed.dense.contains_key(&id.0))
            {
                let found = self.rotten_blocks(group, id, pace);
                note(name_of(group, file), found.map(|blocks| rotten.extend(blocks)).err());
            }
        }
        Damage { faults, rotten }
    }

    /// Verifies a group's vote file. In a backup that file was written only once, so all its bytes
    /// follow from the vote in it.
    fn check_vote(&self, group: RaftGroupId) -> Result<(), String> {
        let path = group_dir(&self.dir, group).join("vote");
        check_length(&path, VOTE_FILE_BYTES as u64)?;
        let bytes = fs::read(path).map_err(unreadable)?;
        let (at, slot) = VoteFile::default().next(VoteFile::decode(&bytes).or(Err(CHANGED))?.vote);
        let mut wanted = vec![0; VOTE_FILE_BYTES];
        wanted[at as usize..][..slot.len()].copy_from_slice(&slot);
        if bytes == wanted { Ok(()) } else { Err(CHANGED.into()) }
    }

    fn rotten_blocks(
        &self,
        group: RaftGroupId,
        id: DenseId,
        pace: &mut Pace<'_>,
    ) -> Result<Vec<(PartitionKey, Block)>, String> {
        let bytes = fs::metadata(dense_path(&self.dir, group, id)).map_err(unreadable)?.len();
        let mut source = DirSource::new(&self.dir);
        let mut rotten = Vec::new();
        let mut read = |at, into: &mut [u8]| source.read_dense(group, id, at, into);
        let directory = Directory::read(group, id, bytes, &mut read);
        let directory = directory.map_err(|why| format!("can't be used ({why})"))?;
        read_blocks(&directory.blocks, &mut read, |key, block, found| {
            if found.is_err() {
                rotten.push((key, block));
            }
        });
        pace.count(bytes);
        if directory.is_frail { Err(CHANGED.into()) } else { Ok(rotten) }
    }

    /// Checks that a group's journal has intact entries without a gap, up to the last entry that
    /// the checkpoint covers.
    fn check_journal(
        &self,
        group: RaftGroupId,
        present: &[GroupFile],
        checkpoint: &Checkpoint,
        pace: &mut Pace<'_>,
    ) -> Result<(), BadSegment> {
        let last = checkpoint.applied;
        let segment_bytes = self.segment_bytes;
        let there = present.iter().filter_map(|file| match file {
            GroupFile::Segment(segment) => Some(segment.0),
            _ => None,
        });
        let wanted = checkpoint.partitions.first_wanted().unwrap_or(last.end).0 / segment_bytes;
        let numbers = there.fold(wanted, u64::min)..last.end.0.div_ceil(segment_bytes);
        if last.index.0 == 0 || numbers.is_empty() {
            return Ok(());
        }
        let segments = numbers.clone().map(SegmentId).map(|segment| {
            let checked = check_length(&segment_path(&self.dir, group, segment), segment_bytes);
            checked.map(|()| segment).map_err(|why| BadSegment { segment, why })
        });
        let segments = &segments.collect::<Result<Vec<_>, _>>()?;
        let files = JournalFiles {
            group,
            node: NodeId(0),
            segment_bytes,
            segments,
            truncation: None,
            flushed: Position(0),
        };
        let start = Position(numbers.start * segment_bytes + SEGMENT_HEADER_BYTES);
        let mut source = DirSource::new(&self.dir);
        let mut end = start;
        let mut is_whole = false;
        let walked = recover(&files, start, None, &mut source, |entry| {
            // Recovery isn't told the previous entry, so it may skip a damaged first segment.
            // Entries only count here if they begin at the very start.
            if end > start || entry.header.position == start {
                pace.count(entry.end().0 - end.0);
                end = entry.end();
                is_whole |= end == last.end && entry.crc == last.crc;
            }
        });
        match walked {
            _ if is_whole => Ok(()),
            Err(RecoverError::Segment { segment, problem, .. }) => {
                Err(BadSegment { segment, why: format!("can't be used ({problem})") })
            }
            _ => {
                // Zeros follow the last entry of a segment. So if zeros follow the last intact
                // entry, the missing entry belongs to the next segment.
                let segment = end.0 / segment_bytes;
                let mut block = [0; ENTRY_ALIGN_BYTES];
                let read =
                    source.read(group, SegmentId(segment), end.0 % segment_bytes, &mut block);
                let is_over = end > start && read.is_ok() && block.iter().all(|byte| *byte == 0);
                let segment = SegmentId((segment + u64::from(is_over)).min(numbers.end - 1));
                let why = format!("lacks a whole entry behind position {end}");
                Err(BadSegment { segment, why })
            }
        }
    }
}
