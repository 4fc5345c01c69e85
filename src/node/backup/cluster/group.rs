//! The copy of one group in a backup of the cluster.

use std::fs;
use std::path::Path;
use std::rc::Rc;

use anyhow::{Result, anyhow, ensure};

use super::earlier::Earlier;
use super::place::GroupContents;
use super::shards::AskedShard;
use crate::backup::dense_copy::DenseCopy;
use crate::backup::journal_copy::JournalCopy;
use crate::backup::live_source::Pace;
use crate::backup::source::{self, Directory, NodeFiles, path_of};
use crate::backup::target::Target;
use crate::os::aligned::AlignedMemory;
use hutong_core::journal::cluster_tag::ClusterTag;
use hutong_core::shard::boundary::files::GroupFile;
use hutong_core::shard::log::checkpoint::{self, Checkpoint};
use hutong_core::shard::peers::wire::backup::GroupPoint;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::{DenseId, NodeId, RaftGroupId, SegmentId};
use hutong_protocol::model::position::Term;

/// The node id in all files of a cluster's backup, whichever nodes the files were read from.
pub(super) const BACKUP_NODE: NodeId = NodeId(0);

/// A group that is being copied from one of its replicas.
pub(super) struct GroupCopy {
    pub from: AskedShard,
    journal: JournalCopy,
    pub dense: DenseCopy,
    /// Whether the dense files have been copied once, so that only newer files are left to copy.
    pub has_most: bool,
    /// The group's term when `from` was chosen.
    term: Term,
}

/// Prepares to copy a group's journal from its oldest segment on.
fn journal_copy(from: &AskedShard, group: RaftGroupId, target: &Target) -> Result<JournalCopy> {
    let hello = from.hello();
    let cluster = ClusterTag::to_write(&hello.cluster_id, hello.levels.current);
    let source = Rc::new(from.clone());
    JournalCopy::new(source, BACKUP_NODE, cluster, hello.segment_bytes, group, target)
}

impl GroupCopy {
    /// Begins to copy a group from the shard `from`. If the backup `before` was read from the same
    /// data directory, its intact files are reused.
    pub fn new(
        from: &AskedShard,
        led: GroupPoint,
        target: &Target,
        before: Option<&Earlier>,
    ) -> Result<GroupCopy> {
        let group = led.group;
        let source: Rc<dyn NodeFiles> = Rc::new(from.clone());
        let journal = journal_copy(from, group, target)?;
        let mut copy = GroupCopy {
            from: from.clone(),
            journal,
            dense: DenseCopy::new(source, group, target.room()),
            has_most: false,
            term: led.term,
        };
        target.remove(group).and_then(|()| target.group(group))?;
        let earlier = before.and_then(|before| before.group(group));
        let earlier = earlier.filter(|copied| copied.directory == from.hello().directory);
        let Some((before, earlier)) = before.zip(earlier) else { return Ok(copy) };
        let dir = &before.stored.dir;
        let is_continued = before.has_journal(group)
            && earlier.last.index <= led.committed.0
            && copy.has_last_of(dir, earlier);
        let mut dense = Vec::new();
        for file in source::list(dir, group).unwrap_or_default().into_keys() {
            match file {
                _ if !before.is_intact(group, file) => continue,
                GroupFile::Dense(id) if earlier.dense.contains_key(&id.0) => {
                    dense.push((id, earlier.dense[&id.0]))
                }
                GroupFile::Segment(_) if is_continued => {}
                _ => continue,
            }
            let old = path_of(dir, group, file);
            let new = path_of(target.path(), group, file);
            // A file of the earlier backup is reused by a hard link, or copied if the file system
            // has no hard links.
            let copied = |_| fs::copy(&old, &new).and_then(|_| fs::File::open(&new)?.sync_all());
            fs::hard_link(&old, &new).or_else(copied).map_err(|error| target.failed(&error))?;
        }
        copy.dense.resume(dense.into_iter().collect());
        if is_continued {
            copy.journal.resume(earlier.last);
        }
        Ok(copy)
    }

    /// Whether the node's journal still has the last entry of an earlier backup. The node may have
    /// deleted the entry, or may have other entries there after a start on an old copy of its
    /// directory. Only the entry's first disk block is compared, since that has its checksum.
    fn has_last_of(&self, dir: &Path, earlier: &GroupContents) -> bool {
        let Some(at) = earlier.last.at else { return false };
        let group = self.journal.group();
        let segment_bytes = self.from.hello().segment_bytes;
        let block = |source: &dyn NodeFiles| {
            let file =
                source.open(group, GroupFile::Segment(SegmentId(at / segment_bytes))).ok()?;
            let mut block = AlignedMemory::zeroed(ENTRY_ALIGN_BYTES);
            file.read_at(block.bytes_mut(), at % segment_bytes).ok()?;
            Some(block.bytes().to_vec())
        };
        block(&*Directory::of(dir, BACKUP_NODE)).is_some_and(|own| Some(own) == block(&self.from))
    }

    /// Copies the committed journal, then the checkpoint, and then the dense files that the node
    /// has after that. So the checkpoint and the files are older than any end that is chosen for
    /// the journal afterwards.
    pub fn prepare(&mut self, led: GroupPoint, target: &Target, pace: &mut Pace<'_>) -> Result<()> {
        self.dense.catch_up(pace)?;
        self.take_checkpoint(led, target, pace)?;
        self.dense.hold()?;
        self.dense.finish(pace)
    }

    /// Copies the journal as far as it was committed.
    pub fn follow(&mut self, led: GroupPoint, pace: &mut Pace<'_>) -> Result<()> {
        self.go_on(led, pace).map(drop)
    }

    fn go_on(&mut self, led: GroupPoint, pace: &mut Pace<'_>) -> Result<bool> {
        // In a later term, the group's only voter may be another node than the one that is read.
        self.journal.is_only_replica = led.voters == 1 && led.term == self.term;
        self.journal.go_on(Some(led.committed), pace)
    }

    /// Copies the committed journal, then the checkpoint, and then all further entries that the
    /// checkpoint covers.
    pub fn take_checkpoint(
        &mut self,
        led: GroupPoint,
        target: &Target,
        pace: &mut Pace<'_>,
    ) -> Result<()> {
        self.follow(led, pace)?;
        self.journal.trim()?;
        let Some(checkpoint) = self.copy_checkpoint(led.group, target)? else { return Ok(()) };
        self.end(GroupPoint { committed: checkpoint.applied.index, ..led }, pace)
    }

    /// Copies only the group's checkpoint, if it has one, and returns it.
    pub fn copy_checkpoint(
        &self,
        group: RaftGroupId,
        target: &Target,
    ) -> Result<Option<Checkpoint>> {
        let Some(bytes) = self.from.checkpoint(group)? else { return Ok(None) };
        let checkpoint = checkpoint::decode(&bytes)
            .map_err(|why| anyhow!("can't copy Raft group {group} of {}: {why}", self.from))?;
        target.write(&target.group(group)?, "checkpoint", &bytes)?;
        Ok(Some(checkpoint))
    }

    /// Copies the journal up to the entry that `point` names. Fails if the node has deleted entries
    /// before they were copied.
    pub fn end(&mut self, point: GroupPoint, pace: &mut Pace<'_>) -> Result<()> {
        let has_begun_anew = self.go_on(point, pace)?;
        ensure!(
            !has_begun_anew,
            "Raft group {} of {} lets go of its journal faster than it can be copied: allow more \
             with --per-second, raise --journal-bytes, or try again when less is produced",
            point.group,
            self.from
        );
        Ok(())
    }

    /// Discards the progress of the journal's copy, so that it begins again at the oldest segment.
    pub fn forget_journal(&mut self, target: &Target) -> Result<()> {
        self.journal = journal_copy(&self.from, self.journal.group(), target)?;
        Ok(())
    }

    /// Whether the copied journal ends with the entry that `point` names. A former leader may have
    /// an entry of another term at that index.
    pub fn ends_at(&self, point: GroupPoint) -> bool {
        let last = self.journal.tail();
        (last.index, last.term) == (point.committed.0, point.term.0)
    }

    /// Describes the copy for `backup.json`, so that the next backup can continue it.
    pub fn contents(&self) -> GroupContents {
        let dense = self.dense.intact().into_iter().map(|(DenseId(id), identity)| (id, identity));
        GroupContents {
            directory: self.from.hello().directory,
            last: self.journal.tail(),
            dense: dense.collect(),
        }
    }
}
