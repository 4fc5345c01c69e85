//! Turns the data directory of a stopped node into one of a separate cluster, after all other nodes
//! are lost for good. `shard/restore/last_node` computes the new state, and this file reads and
//! writes the data.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow};

use crate::data_dir::folders::DirectorySurvey;
use crate::data_dir::{
    DataDir, GONE, Missing, dense_of_name, group_dir, known_nodes, mark, names_in, replace_file,
    segment_of_name,
};
use crate::disk::segment_source::DirSource;
use crate::os::aligned::sync_dir;
use hutong_core::journal::source::GroupFiles;
use hutong_core::shard::NodeAddress;
use hutong_core::shard::log::checkpoint;
use hutong_core::shard::restore::last_node::{Alone, GroupAlone, LastNode};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::FeatureLevel;

/// A stopped node that can become a cluster of its own.
pub struct Recovery {
    dir: DataDir,
    alone: Alone,
}

impl Recovery {
    /// Reads a data directory, and locks it.
    ///
    /// # Errors
    /// If a node uses it, if there is nothing to recover from, or if its data can't be trusted.
    pub fn prepare(path: &Path) -> Result<Recovery> {
        let dir = DataDir::open_stopped(path)?;
        let files = files_of(&dir)?;
        let alone = begin_anew(&dir, |node, source| node.alone(&files, source))?;
        Ok(Recovery { dir, alone })
    }

    /// The node that the directory belongs to.
    pub fn node(&self) -> NodeId {
        NodeId(self.dir.facts().node_id)
    }

    /// The new state of the node.
    pub fn alone(&self) -> &Alone {
        &self.alone
    }

    /// Writes the new state. If that fails or is interrupted, it can be repeated.
    ///
    /// # Errors
    /// If a system call fails.
    pub fn carry_out(&self) -> Result<()> {
        let path = self.dir.path();
        let Some((last, others)) = self.alone.groups.split_last() else { return Ok(()) };
        mark_for_checkpoints(path)?;
        others.iter().try_for_each(|group| write_group(path, group))?;
        let known = self.dir.known_nodes().unwrap_or_default();
        // The node's own address comes from its command line.
        let nobody = NodeAddress {
            node: self.node(),
            host: String::new(),
            port: 0,
            directory: self.dir.facts().directory,
        };
        let own = known.iter().find(|address| address.node == self.node());
        known_nodes::write(path, &[own.cloned().unwrap_or(nobody)])
            .with_context(|| format!("can't write {}/nodes.json", path.display()))?;
        write_group(path, last)
    }
}

/// Fences the transactional producers in a backup on which no node was started yet, since the
/// program that made the backup may not have. If this is interrupted, it can be repeated.
///
/// # Errors
/// If the data can't be trusted, or a system call fails.
pub(crate) fn fence_copy(dir: &DataDir) -> Result<()> {
    let files = files_of(dir)?;
    let checkpoints = files.iter().filter_map(|files| files.checkpoint.as_deref());
    if checkpoints
        .flat_map(checkpoint::decode)
        .all(|state| state.stores.transactions.is_empty() && state.stores.queues.iter().len() == 0)
    {
        return Ok(());
    }
    let alone = begin_anew(dir, |node, source| node.copied(&files, source, dir.facts().directory))?;
    // A start refuses a backup that has lost files. Writing new votes would hide that loss.
    if !alone.losses.is_empty() {
        return Ok(());
    }
    mark_for_checkpoints(dir.path())?;
    alone.groups.iter().try_for_each(|group| write_group(dir.path(), group))
}

fn files_of(dir: &DataDir) -> Result<Vec<GroupFiles>> {
    let survey = DirectorySurvey::of(dir.path(), dir.facts())?;
    // The writes of a killed process must reach the disk first.
    dir.prepare_groups(&survey, Missing::Leave)?;
    survey.groups.into_iter().map(|group| dir.group_files(group)).collect()
}

fn begin_anew(
    dir: &DataDir,
    how: impl FnOnce(LastNode<'_>, &mut DirSource) -> Result<Alone, String>,
) -> Result<Alone> {
    let facts = dir.facts();
    let alone = how(facts.last_node(&facts.formed()), &mut DirSource::new(dir.path()));
    alone.map_err(|why| anyhow!("{}: {why}", dir.path().display()))
}

/// Keeps releases from before the floor out of a data directory, since they can't read today's
/// checkpoints.
fn mark_for_checkpoints(data_dir: &Path) -> Result<()> {
    mark(data_dir, FeatureLevel::FLOOR)
        .with_context(|| format!("can't write {}/hutong.json", data_dir.display()))
}

fn write_group(data_dir: &Path, group: &GroupAlone) -> Result<()> {
    let dir = group_dir(data_dir, group.group);
    let write = || -> Result<()> {
        if group.is_new {
            fs::create_dir_all(&dir)?;
            // The group counts as missing until all its files are complete.
            replace_file(&dir, GONE, b"")?;
            for name in names_in(&dir)? {
                if segment_of_name(&name, "segment-").is_some() || dense_of_name(&name).is_some() {
                    fs::remove_file(dir.join(name))?;
                }
            }
        }
        replace_file(&dir, "vote", &group.vote)?;
        replace_file(&dir, "checkpoint", &group.checkpoint)?;
        if group.is_new {
            fs::remove_file(dir.join(GONE))?;
            sync_dir(&dir)?;
            sync_dir(data_dir)?;
        }
        Ok(())
    };
    write().with_context(|| format!("can't write to {}", dir.display()))
}
