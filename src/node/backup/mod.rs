//! Copies the data directory of a node while the node runs.
//!
//! The node isn't asked for anything: its files are read as they grow. Each journal is copied entry
//! by entry, as far as the entries are whole. All journals end within a short time, that of group 0
//! last, so its catalog knows every topic that has records in another journal.
//!
//! For each group, the checkpoint is taken first, then the set of dense files, and last the end of
//! the journal. So the dense files have all records that the checkpoint doesn't find in the
//! journal. And the journal has every entry because of which the files were changed: new log
//! starts, and the records for which compaction has dropped older ones.
//!
//! The copy only keeps the consumers' progress up to these ends. Each journal is then copied a bit
//! further, so that it has the results of that progress (`shard/peers/backup_point` explains why).
//!
//! The copy then gets checkpoints that make it a cluster with one node (`shard/restore/last_node`).
//! `hutong.json` is written after them, because no node starts without it. `lost_folders` and
//! `whole` refuse a copy that would hide a loss of the node's files.
//!
//! `cluster/` copies all groups of a cluster over the network, with the same code for journals and
//! dense files. `stored` opens a complete backup of either kind, `checksums` lists its files, and
//! `verify` and `restore` read it. `parts` uploads the files of a backup to a bucket, and
//! `in_bucket` downloads them. Both use a `scratch` folder. `descent` reads the backups in a bucket
//! for `hutong bucket adopt`. `topics` lists the topics of a backup, and `extract` narrows a
//! restore to some of them.

mod checksums;
pub mod cluster;
mod dense_copy;
mod dense_file;
#[cfg(test)]
mod dense_tests;
pub mod descent;
pub mod extract;
pub mod first_start;
pub mod in_bucket;
mod journal_copy;
mod live_source;
mod lost_folders;
mod parts;
pub mod restore;
pub mod scratch;
mod segment_writer;
pub(crate) mod source;
pub mod stored;
mod target;
#[cfg(test)]
mod tests;
pub mod topics;
mod verify;
mod whole;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};

use crate::bucket::claims::now_ms;
use crate::data_dir::folders::DirectorySurvey;
use crate::data_dir::{
    DirFacts, GONE, NEW_COPY, group_dir, known_nodes, random, read_facts, read_if_there,
    vote_copies,
};
use crate::disk::segment_source::DirSource;
use checksums::Checksums;
use dense_copy::DenseCopy;
use hutong_core::journal::cluster_tag::ClusterTag;
use hutong_core::journal::source::GroupFiles;
use hutong_core::shard::NodeAddress;
use hutong_core::shard::log::checkpoint::{self, Checkpoint};
pub use hutong_core::shard::peers::backup_point::{COMMIT_PAUSE, COMMIT_TIMEOUT};
use hutong_core::shard::restore::last_node::{Alone, LastNode};
use hutong_core::shard::restore::progress::KeptProgress;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId};
use hutong_protocol::model::position::{LogIndex, Term};
use hutong_protocol::model::release::FeatureLevel;
use journal_copy::JournalCopy;
pub use live_source::Limits;
use live_source::Pace;
use lost_folders::LostVote;
use source::Directory;
use target::Target;

/// How many times a backup copies the dense files that have appeared meanwhile, before the journals
/// are copied.
const DENSE_ROUNDS_MAX: u32 = 4;

/// The index and term of each Raft group's last committed entry, as its leader reports them. The
/// entry is at least the last one that the leader had appended when it was asked. Groups without a
/// leader are missing. The map is empty for a cluster of one node, where all entries on the disk
/// are committed.
///
/// The term is that of the leader and also of the entry: a leader serves clients once it has
/// committed an entry of its own term.
pub type Committed = BTreeMap<RaftGroupId, (LogIndex, Term)>;

/// The backup of one node, with its source and target directories checked, and ready to be made.
pub struct Backup {
    from: PathBuf,
    facts: DirFacts,
    formed: Vec<NodeId>,
    is_alone: bool,
    target: Target,
}

/// The progress of copying one Raft group's journal and dense files.
struct GroupCopy {
    journal: JournalCopy,
    dense: DenseCopy,
}

/// The result of a backup.
#[derive(Debug)]
pub struct BackupResult {
    pub node: NodeId,
    /// The size in bytes of all copied journal entries.
    pub bytes: u64,
    pub groups: usize,
    /// The size in bytes of all copied dense files.
    pub dense_bytes: u64,
    pub dense_files: usize,
    pub topics: usize,
    /// The topics with partitions of which the node has no replica. These partitions are empty in
    /// the copy.
    pub missing: Vec<String>,
    /// The state with which the copy starts as a cluster of one node. It also tells which other
    /// data the copy lacks.
    pub alone: Alone,
}

impl Backup {
    /// Checks both directories, and creates the target if it doesn't exist.
    ///
    /// # Errors
    /// If `from` is no data directory, or `to` can't take a copy.
    pub fn prepare(from: &Path, to: &Path) -> Result<Backup> {
        let shown = from.display();
        let from = fs::canonicalize(from).with_context(|| format!("can't open {shown}"))?;
        let facts = read_facts(&from)?
            .ok_or_else(|| anyhow!("{shown} is no data directory: it has no hutong.json"))?;
        let is_alone = facts.is_alone(known_nodes::read(&from)?.as_deref());
        let target = Target::make(&from, facts.segment_bytes, to)?;
        Ok(Backup { from, formed: facts.formed(), facts, is_alone, target })
    }

    /// Whether the node is the only one of its cluster. No leader then has to be asked which
    /// entries are committed.
    pub fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// The cluster that the node belongs to.
    pub fn cluster_id(&self) -> &str {
        &self.facts.cluster_id
    }

    /// Makes the copy. `committed` asks the cluster for each group's last committed entry, and is
    /// called several times. `progress` is called with the number of bytes that were read so far. A
    /// copy that fails is removed.
    ///
    /// # Errors
    /// If the node's files or the cluster can't be read, or the target can't take the copy.
    pub fn carry_out(
        mut self,
        limits: Limits,
        committed: &mut dyn FnMut() -> Result<Committed>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<BackupResult> {
        let mut pace = Pace::new(limits.per_second, progress);
        let mut copies = Vec::new();
        let node = NodeId(self.facts.node_id);
        let segment_bytes = self.facts.segment_bytes;
        let cluster = ClusterTag::to_write(&self.facts.cluster_id, self.facts.level());
        let from = Directory::of(&self.from, node);
        let lost_votes = LostVote::all_in(&self.from, &self.facts)?;
        if !self.is_alone {
            lost_votes.iter().try_for_each(LostVote::check_member)?;
        }
        for group in self.groups()? {
            let journal =
                JournalCopy::new(from.clone(), node, cluster, segment_bytes, group, &self.target)?;
            let dense = DenseCopy::new(from.clone(), group, self.target.room());
            copies.push(GroupCopy { journal, dense });
        }
        // The journal of group 0 must end last, so that its catalog knows all copied topics.
        copies.rotate_left(1);
        self.copy_most(&mut copies, committed, &mut pace)?;
        if self.is_alone {
            for lost in lost_votes {
                let copy = copies.iter().find(|copy| copy.journal.group() == lost.group);
                lost.check_alone(copy.map(|copy| copy.journal.tail()), segment_bytes)?;
            }
        }
        pace.begin_catching_up(limits.catch_up);
        let kept_progress = self.cut(&mut copies, committed, &mut pace)?;
        // The set of dense files is fixed now, so the rest of the copy needs no time limit.
        pace.stop_catching_up();
        self.each(&mut copies, |copy| copy.dense.finish(&mut pace))?;
        copies.rotate_right(1);
        let files = copies.iter().map(|copy| self.target.files(copy.journal.group()));
        let files = files.collect::<Result<Vec<GroupFiles>>>()?;
        let alone = self.begin(&copies, &files, &kept_progress)?;
        self.target.finish(&self.from)?;
        let dense = files.iter().flat_map(|files| &files.dense);
        Ok(BackupResult {
            node,
            bytes: copies.iter().map(|copy| copy.journal.bytes()).sum(),
            groups: copies.len(),
            dense_bytes: dense.clone().map(|(_, bytes)| bytes).sum(),
            dense_files: dense.count(),
            topics: alone.topics,
            missing: alone.emptied.clone(),
            alone,
        })
    }

    /// Copies the dense files and journals that the node has now. Journals come last, because a
    /// copied journal is soon out of date.
    fn copy_most(
        &self,
        copies: &mut Vec<GroupCopy>,
        committed: &mut dyn FnMut() -> Result<Committed>,
        pace: &mut Pace<'_>,
    ) -> Result<()> {
        // The cluster is asked first, so that a failure to reach it shows before hours of copying.
        let mut until = committed()?;
        self.leave_out_unneeded(copies, &mut until, committed, pace)?;
        let mut before = u64::MAX;
        for _ in 0..DENSE_ROUNDS_MAX {
            let mut bytes = 0;
            self.each(copies, |copy| copy.dense.catch_up(pace).map(|new| bytes += new))?;
            if bytes > 0 {
                until = committed()?;
            }
            // Copying the newest dense files once more only helps if there is less to copy each
            // time.
            if bytes < self.facts.segment_bytes || bytes >= before {
                break;
            }
            before = bytes;
        }
        self.each(copies, |GroupCopy { journal, .. }| {
            journal.go_on(self.last(journal.group(), &until)?, pace).map(drop)
        })
    }

    /// Leaves out the Raft groups that have no leader, if they have nothing to copy either.
    fn leave_out_unneeded(
        &self,
        copies: &mut Vec<GroupCopy>,
        until: &mut Committed,
        committed: &mut dyn FnMut() -> Result<Committed>,
        pace: &mut Pace<'_>,
    ) -> Result<()> {
        let groups = copies.iter().map(|copy| copy.journal.group());
        let unled = Vec::from_iter(groups.filter(|group| self.last(*group, until).is_err()));
        if unled.is_empty() {
            return Ok(());
        }
        let Some(catalog) = copies.last_mut() else { return Ok(()) };
        self.end(catalog, until, committed, pace)?;
        let first = whole::catalog_so_far(&self.target, self.last_node())?;
        whole::check_trash_in(&unled, &first)?;
        for group in unled.into_iter().filter(|group| !whole::is_needed(*group, &first)) {
            copies.retain(|copy| copy.journal.group() != group);
            self.target.remove(group)?;
        }
        Ok(())
    }

    /// Copies the newest entries of all journals twice in quick succession. Returns where each
    /// journal ended the first time, since the backup only keeps the consumers' progress up to
    /// there.
    fn cut(
        &self,
        copies: &mut Vec<GroupCopy>,
        committed: &mut dyn FnMut() -> Result<Committed>,
        pace: &mut Pace<'_>,
    ) -> Result<KeptProgress> {
        // The loop ends, since the copy of a journal fails after a limited number of restarts.
        loop {
            let mut until = committed()?;
            self.each(copies, |copy| self.end(copy, &mut until, committed, pace))?;
            if copies.len() == 1 {
                return Ok(KeptProgress::default());
            }
            let ends = copies
                .iter()
                .map(|copy| (copy.journal.group(), LogIndex(copy.journal.tail().index)));
            let kept_progress =
                KeptProgress { until: ends.collect(), has_whole_transactions: false };
            let mut until = committed()?;
            let mut is_overtaken = false;
            self.each(copies, |GroupCopy { journal, .. }| {
                if journal.group() == CATALOG_GROUP {
                    until = committed()?;
                }
                is_overtaken |= journal.go_on(self.last(journal.group(), &until)?, pace)?;
                self.check_term(journal, &until)
            })?;
            if !is_overtaken {
                return Ok(kept_progress);
            }
        }
    }

    /// Runs `step` on the copy of each group. If it fails for a group that has been moved to other
    /// nodes, that group is left out of the backup.
    fn each(
        &self,
        copies: &mut Vec<GroupCopy>,
        mut step: impl FnMut(&mut GroupCopy) -> Result<()>,
    ) -> Result<()> {
        for mut copy in std::mem::take(copies) {
            let group = copy.journal.group();
            match step(&mut copy) {
                Ok(()) => copies.push(copy),
                Err(_) if self.has_left(group) => self.target.remove(group)?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// The Raft groups of which the node has a replica. Group 0, with the catalog, comes first.
    fn groups(&self) -> Result<Vec<RaftGroupId>> {
        let mut groups = DirectorySurvey::of(&self.from, &self.facts)?.groups;
        groups.retain(|group| group_dir(&self.from, *group).exists());
        match groups.first() {
            Some(&CATALOG_GROUP) => Ok(groups),
            _ => bail!(
                "{} lacks Raft group 0, which has the catalog: start the node first, or copy \
                 another",
                self.from.display()
            ),
        }
    }

    /// Whether the cluster has moved a group to other nodes. The copy then does without it.
    fn has_left(&self, group: RaftGroupId) -> bool {
        group != CATALOG_GROUP && group_dir(&self.from, group).join(GONE).exists()
    }

    /// The entry up to which a group's journal must be copied; `None` for all that is on the disk.
    fn last(&self, group: RaftGroupId, committed: &Committed) -> Result<Option<LogIndex>> {
        let last = committed.get(&group).map(|(index, _)| *index);
        match self.is_alone || last.is_some() {
            true => Ok(last),
            false => bail!(
                "Raft group {group} has no leader, who would know what is committed: try again \
                 when 'hutong cluster status' finds nothing wrong"
            ),
        }
    }

    /// Copies a group's checkpoint, holds its dense files, and copies the rest of its journal.
    fn end(
        &self,
        copy: &mut GroupCopy,
        until: &mut Committed,
        committed: &mut dyn FnMut() -> Result<Committed>,
        pace: &mut Pace<'_>,
    ) -> Result<()> {
        let group = copy.journal.group();
        let mut must_ask = false;
        // The loop ends, since the copy of a journal fails after a limited number of restarts.
        loop {
            let checkpoint = self.copy_checkpoint(group)?;
            let covered = checkpoint.as_ref().map(|checkpoint| checkpoint.applied.index);
            let mut partitions = checkpoint.iter().flat_map(|state| state.partitions.iter());
            let needs_dense =
                partitions.any(|partition| partition.log_start() < partition.journal_from());
            if copy.dense.hold()? || needs_dense || must_ask {
                *until = committed()?;
            }
            let last = self
                .last(group, until)?
                .map(|last| covered.map_or(last, |covered| covered.max(last)));
            if !copy.journal.go_on(last, pace)? {
                if let Some(checkpoint) = &checkpoint {
                    self.check_length(&copy.journal, checkpoint)?;
                }
                return self.check_term(&copy.journal, until);
            }
            // The node has deleted segments during the copy. The entries that moved the partitions'
            // log start offsets past those segments must be copied too, so the cluster is asked for
            // its newest entries.
            must_ask = true;
        }
    }

    /// Checks that the copied journal has all entries that the group's checkpoint covers.
    fn check_length(&self, copy: &JournalCopy, checkpoint: &Checkpoint) -> Result<()> {
        let tail = copy.tail();
        let covered = checkpoint.applied;
        // Only a checkpoint that ends with a segment lets the node delete all of its segments.
        let is_trimmed =
            tail.at.is_none() && covered.end.0.is_multiple_of(self.facts.segment_bytes);
        if tail.index < covered.index.0 && !is_trimmed {
            bail!(
                "{} can't be copied: its journal ends at entry {}, and was on disk up to entry {}. \
                 Put its last segment back as it was, or restore an earlier backup",
                group_dir(&self.from, copy.group()).display(),
                tail.index,
                covered.index
            );
        }
        Ok(())
    }

    /// Checks that the copied entries are the committed ones. A former leader that is down may
    /// still have uncommitted entries at the same indexes, which the other nodes have replaced.
    fn check_term(&self, copy: &JournalCopy, committed: &Committed) -> Result<()> {
        let group = copy.group();
        match committed.get(&group).is_some_and(|(_, term)| copy.term() < *term) {
            false => Ok(()),
            true => bail!(
                "Raft group {group} of {} ends with entries that the other nodes have replaced: \
                 start the node and try again, or copy another",
                self.from.display()
            ),
        }
    }

    /// Copies a group's checkpoint, if it has one, and returns it.
    fn copy_checkpoint(&self, group: RaftGroupId) -> Result<Option<Checkpoint>> {
        let path = group_dir(&self.from, group).join("checkpoint");
        let Some(bytes) = read_if_there(&path)? else { return Ok(None) };
        let checkpoint = checkpoint::decode(&bytes);
        let checkpoint = checkpoint
            .map_err(|why| anyhow!("can't copy {}: {why}: copy another node", path.display()))?;
        self.target.write(&group_dir(self.target.path(), group), "checkpoint", &bytes)?;
        Ok(Some(checkpoint))
    }

    fn last_node(&self) -> LastNode<'_> {
        self.facts.last_node(&self.formed)
    }

    /// Writes the checkpoints, the votes and `hutong.json`, with which the copy can start as a
    /// node.
    fn begin(
        &self,
        copies: &[GroupCopy],
        files: &[GroupFiles],
        kept_progress: &KeptProgress,
    ) -> Result<Alone> {
        let path = self.target.path();
        let directory = u128::from_ne_bytes(random()?);
        let node = self.last_node();
        let alone = node.copied_with(files, &mut DirSource::new(path), directory, kept_progress);
        let alone = alone.map_err(|why| anyhow!("the copy can't be used: {why}"))?;
        if self.is_alone {
            lost_folders::check_none_emptied(&self.from, &alone)?;
        }
        let dense = copies.iter().map(|copy| &copy.dense).zip(files);
        whole::check_all(path, dense, &alone, node.segment_bytes)
            .map_err(|why| anyhow!("{} can't be copied: {why}", self.from.display()))?;
        for group in &alone.groups {
            let dir = self.target.group(group.group)?;
            self.target.write(&dir, "vote", &group.vote)?;
            self.target.write(&dir, "checkpoint", &group.checkpoint)?;
        }
        vote_copies::renew(path, alone.groups.iter().map(|group| group.group))
            .map_err(|error| self.target.failed(&error))?;
        // The address is left empty, since the restored node takes it from its command line.
        let host = String::new();
        let own = NodeAddress { node: node.node, host, port: 0, directory };
        known_nodes::write(path, &[own]).map_err(|error| self.target.failed(&error))?;
        self.target.write(path, NEW_COPY, &[])?;
        // The cluster's level may have risen while the journals were copied.
        let facts = read_facts(&self.from)?.unwrap_or_else(|| self.facts.clone());
        let facts =
            DirFacts { directory, started_as: None, ..facts.marked_for(FeatureLevel::FLOOR) };
        let json = serde_json::to_vec_pretty(&facts).context("can't write the facts as JSON")?;
        self.target.write(path, "hutong.json", &json)?;
        Checksums::write(&self.target, None)?;
        Ok(alone)
    }
}
