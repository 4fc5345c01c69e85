//! Makes the data directory of one node of a new cluster from a backup.
//!
//! Each node computes the same layout from the backup and the list of nodes, and takes the groups
//! that this gives it. So all replicas of a group begin equal, and no node needs room for all.

use std::fs;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};

use super::group::BACKUP_NODE;
use super::place::Contents;
use crate::backup::dense_copy::DenseCopy;
use crate::backup::journal_copy::JournalCopy;
use crate::backup::live_source::Pace;
use crate::backup::source::Directory;
use crate::backup::target::Target;
use crate::backup::whole;
use crate::config::SHARDS_DEFAULT_MAX;
use crate::data_dir::{DirFacts, group_dir, group_files, vote_copies};
use hutong_core::replica::members::Members;
use hutong_core::shard::log::checkpoint::{self, Checkpoint};
use hutong_core::shard::peers::visit::Formation;
use hutong_core::shard::start::last_node::restore_catalog;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId};
use hutong_protocol::model::release::FeatureLevel;

/// A data directory that was restored.
#[derive(Debug)]
pub struct Restored {
    /// The backup that it is from.
    pub from: PathBuf,
    pub contents: Contents,
    /// How many of the backup's groups the node holds, and how many there are.
    pub groups: (usize, usize),
}

/// Writes the data directory of `node`, in a cluster of `nodes`, which are in ascending order.
/// `progress` is called with the number of bytes that were read so far. If it fails, the directory
/// is empty again.
///
/// # Errors
/// A sentence.
pub fn restore(
    backup: &Path,
    to: &Path,
    node: NodeId,
    nodes: &[NodeId],
    progress: &mut dyn FnMut(u64),
) -> Result<Restored> {
    let (from, contents) = Contents::read(backup)?;
    let damaged = |why: String| {
        anyhow!("{} is damaged: {why}. Name an earlier backup beside it", from.display())
    };
    let source = Directory::of(&from, BACKUP_NODE);
    let saved = |group: RaftGroupId| -> Result<Checkpoint> {
        let bytes = source.checkpoint(group)?.ok_or(format!("group {group} has no checkpoint"));
        bytes.and_then(|bytes| checkpoint::decode(&bytes)).map_err(damaged)
    };
    let mut first = saved(CATALOG_GROUP)?;
    let layout = restore_catalog(&mut first, nodes).map_err(damaged)?;
    let own = Vec::from_iter(layout.group_ids().filter(|it| layout.holders(*it).contains(&node)));
    let (level, segment_bytes) = (FeatureLevel(contents.level), contents.segment_bytes);
    let (mut target, mut pace) = (Target::at(to)?, Pace::new(None, progress));
    for &group in &own {
        let mut checkpoint = saved(group)?;
        let mut journal = JournalCopy::new(source.clone(), node, segment_bytes, group, &target)?;
        journal.patience = Duration::ZERO;
        if contents.groups.get(&group.0).is_some_and(|it| it.last.at.is_some()) {
            let copied = journal.go_on(Some(checkpoint.applied.index), &mut pace);
            copied
                .with_context(|| format!("can't restore group {group} from {}", from.display()))?;
        }
        let mut dense = DenseCopy::new(source.clone(), group, target.room());
        dense.catch_up(&mut pace)?;
        let (dir, vote) = (target.group(group)?, group_dir(&from, group).join("vote"));
        target.write(
            &dir,
            "vote",
            &fs::read(&vote).with_context(|| format!("can't read {}", vote.display()))?,
        )?;
        let files = group_files(target.path(), group)?;
        whole::check_group(target.path(), &dense, &files, &checkpoint, &first).map_err(damaged)?;
        let version = checkpoint.members.version + 1;
        checkpoint.members = Members { version, ..Members::formed(layout.holders(group).to_vec()) };
        checkpoint.catalog = first.catalog.clone().filter(|_| group == CATALOG_GROUP);
        target.write(&dir, "checkpoint", &checkpoint.encode(level))?;
    }
    vote_copies::renew(target.path(), own.iter().copied())
        .map_err(|error| target.failed(&error))?;
    let formation =
        Formation { nodes: nodes.to_vec(), groups: layout.formed_groups, segment_bytes, level };
    let facts = DirFacts {
        shards: NonZero::new(SHARDS_DEFAULT_MAX),
        origin: Some(contents.id),
        ..DirFacts::new(contents.cluster_id.clone(), node, &formation)?
    };
    let json = serde_json::to_vec_pretty(&facts).context("can't write the facts as JSON")?;
    target.write(target.path(), "hutong.json", &json)?;
    target.keep()?;
    Ok(Restored { groups: (own.len(), contents.groups.len()), from, contents })
}
