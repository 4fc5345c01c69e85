//! Makes the data directory of one node from a backup.
//!
//! From the backup of a cluster and the list of new nodes, each node computes the same placement of
//! Raft groups, and restores only its own groups. So all replicas of a group begin equal, and no
//! node needs room for the whole backup. The copy of a single node has its placement already.

use std::fs;
use std::num::NonZero;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::dense_copy::DenseCopy;
use super::extract::{Extract, without_records};
use super::journal_copy::JournalCopy;
use super::live_source::Pace;
use super::source::Directory;
use super::stored::{Backup, Kind, damaged};
use super::target::Target;
use super::{now_ms, whole};
use crate::config::SHARDS_DEFAULT_MAX;
use crate::data_dir::{DirFacts, NEW_COPY, ages, group_dir, group_files, mark, vote_copies};
use crate::disk::segment_source::DirSource;
use hutong_core::dense::Manifest;
use hutong_core::metadata::legacy::commands::hold_retention;
use hutong_core::replica::members::Members;
use hutong_core::shard::boundary::ages::AgeNotes;
use hutong_core::shard::log::checkpoint::Checkpoint;
pub use hutong_core::shard::log::retention::{HELD, HOLD_LONGER};
use hutong_core::shard::peers::wire::admin_call::Formation;
pub use hutong_core::shard::restore::expiry::Expired;
use hutong_core::shard::restore::last_node::restore_catalog;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId};
use hutong_protocol::model::release::FeatureLevel;

/// A restored node stores the backup's id as its *origin*, and refuses nodes with another origin.
/// This number is added to the origin if the restore suspends retention, since the node's catalog
/// then differs from that of a plain restore. Ids of backups are odd, so the sum is no other id.
pub(super) const HOLDING: u64 = 1;

/// The parameters of `hutong cluster restore`, which makes the data directory of one node.
pub struct Order<'a> {
    pub to: &'a Path,
    pub node: NodeId,
    /// All nodes of the new cluster, in ascending order.
    pub nodes: &'a [NodeId],
    /// Whether retention is suspended in the restored cluster, so that old records stay.
    pub holds_retention: bool,
    /// The topics to restore, if the node is only to serve those to one user.
    pub only: Option<&'a Extract>,
}

/// A data directory that was restored.
#[derive(Debug)]
pub struct Restored {
    /// How many of the backup's Raft groups the restored node has a replica of.
    pub own_groups: usize,
    /// How many Raft groups the backup has.
    pub all_groups: usize,
    /// The records and committed offsets that are older than their retention, also in the
    /// groups of other nodes.
    pub expired: Expired,
    /// Whether retention is suspended, so that the expired records and offsets stay.
    pub holds_retention: bool,
}

impl Backup {
    /// Writes a node's data directory from the backup. `progress` is called with the number of
    /// bytes that were read so far. If the restore fails, the directory is emptied again.
    ///
    /// # Errors
    /// If the backup is damaged, or the directory can't take the files.
    pub fn restore(&self, order: &Order<'_>, progress: &mut dyn FnMut(u64)) -> Result<Restored> {
        let all = self.groups()?;
        let first = self.first_checkpoint(order)?;
        let catalog = first.catalog.as_ref().context("the backup has no catalog")?;
        let layout = catalog.layout();
        let level = self.level.max(catalog.level());
        let is_own = |group: &RaftGroupId| layout.holders(*group).contains(&order.node);
        let own = Vec::from_iter(all.iter().copied().filter(is_own));
        let is_read = |group: &RaftGroupId| order.only.is_none_or(|only| only.reads(*group));
        let mut target = Target::at(order.to)?;
        let mut pace = Pace::new(None, progress);
        if self.in_bucket.is_none() {
            self.verify_groups(&Vec::from_iter(own.iter().copied().filter(is_read)), &mut pace)?;
        }
        for &group in &own {
            copy_small(&group_dir(&self.dir, group), &target.group(group)?, "vote", &target)?;
            let mut checkpoint = match is_read(&group) {
                true => self.copy_group(group, order.node, &first, &target, &mut pace)?,
                false => without_records(self.checkpoint(group)?),
            };
            let version = checkpoint.members.version + 1;
            checkpoint.members =
                Members { version, ..Members::formed(layout.holders(group).to_vec()) };
            checkpoint.catalog = (group == CATALOG_GROUP).then(|| catalog.clone());
            target.write(&target.group(group)?, "checkpoint", &checkpoint.encode())?;
        }
        vote_copies::renew(target.path(), own.iter().copied())
            .map_err(|error| target.failed(&error))?;
        let mut expired = Expired::default();
        for group in all.iter().copied().filter(is_read) {
            let dir = if own.contains(&group) { target.path() } else { &self.dir };
            let manifest = Manifest::open(&group_files(dir, group)?, &mut DirSource::new(dir));
            expired.add(&self.checkpoint(group)?, manifest, catalog, now_ms());
        }
        let formation = Formation {
            nodes: order.nodes.to_vec(),
            groups: layout.formed_groups,
            segment_bytes: self.segment_bytes,
            level,
        };
        target.write(target.path(), ages::NAME, &ages::encode(&AgeNotes::of_restore(catalog))?)?;
        self.write_facts(order, &formation, &target)?;
        target.keep()?;
        let holds_retention = catalog.broker_config().holds_retention;
        Ok(Restored { own_groups: own.len(), all_groups: all.len(), expired, holds_retention })
    }

    /// The checkpoint of group 0, with the catalog of the new cluster.
    fn first_checkpoint(&self, order: &Order<'_>) -> Result<Checkpoint> {
        let mut first = self.checkpoint(CATALOG_GROUP)?;
        let damaged = |why: String| damaged(&self.dir, &why);
        match &self.kind {
            Kind::Cluster(_) => drop(restore_catalog(&mut first, order.nodes).map_err(damaged)?),
            Kind::Node(DirFacts { node_id, .. }) => ensure!(
                order.nodes == [NodeId(*node_id)],
                "{} is a copy of node {node_id} alone: restore it with --node-id {node_id} and \
                 without --peers, and add other nodes when it runs",
                self.dir.display()
            ),
        }
        if order.holds_retention
            && let Some(catalog) = &mut first.catalog
        {
            hold_retention(catalog).map_err(damaged)?;
        }
        if let Some((only, catalog)) = order.only.zip(first.catalog.as_mut()) {
            only.narrow(catalog)?;
        }
        Ok(first)
    }

    /// Copies the journal and the dense files of a group. Returns its checkpoint, which the caller
    /// adapts to the new cluster.
    fn copy_group(
        &self,
        group: RaftGroupId,
        node: NodeId,
        first: &Checkpoint,
        target: &Target,
        pace: &mut Pace<'_>,
    ) -> Result<Checkpoint> {
        if let Some(in_bucket) = &self.in_bucket {
            in_bucket.fetch_group(group, target, pace)?;
        }
        let source = Directory::of(&self.dir, node);
        let checkpoint = self.checkpoint(group)?;
        let mut journal = JournalCopy::new(
            source.clone(),
            node,
            self.cluster_tag(),
            self.segment_bytes,
            group,
            target,
        )?;
        journal.timeout = Duration::ZERO;
        if !group_files(&self.dir, group)?.segments.is_empty() {
            let copied = journal.go_on(Some(checkpoint.applied.index), pace);
            copied.with_context(|| format!("can't restore Raft group {group} from {source}"))?;
        }
        let mut dense = DenseCopy::new(source, group, target.room());
        dense.catch_up(pace)?;
        let files = group_files(target.path(), group)?;
        whole::check_group(target.path(), &dense.rotten(), &files, &checkpoint, first)
            .map_err(|why| damaged(&self.dir, &why))?;
        Ok(checkpoint)
    }

    /// Writes `hutong.json` and the other files that describe the data directory. They come last,
    /// since no node starts without them.
    fn write_facts(&self, order: &Order<'_>, formation: &Formation, target: &Target) -> Result<()> {
        let Kind::Cluster(contents) = &self.kind else {
            for name in ["nodes.json", NEW_COPY, "hutong.json"] {
                copy_small(&self.dir, target.path(), name, target)?;
            }
            let level = formation.level.max(FeatureLevel::FLOOR);
            return mark(target.path(), level).map_err(|error| target.failed(&error));
        };
        let facts = DirFacts {
            shards: NonZero::new(SHARDS_DEFAULT_MAX),
            origin: Some(contents.id.wrapping_add(if order.holds_retention { HOLDING } else { 0 })),
            ..DirFacts::new(contents.cluster_id.clone(), order.node, formation)?
        };
        let json = serde_json::to_vec_pretty(&facts).context("can't write the facts as JSON")?;
        target.write(target.path(), "hutong.json", &json)
    }
}

fn copy_small(from: &Path, to: &Path, name: &str, target: &Target) -> Result<()> {
    let path = from.join(name);
    let bytes = fs::read(&path).with_context(|| format!("can't read {}", path.display()))?;
    target.write(to, name, &bytes)
}
