//! Reads the catalog of a data directory without starting a node.

use std::path::Path;

use anyhow::{Result, anyhow};

use crate::disk::segment_source::DirSource;
use hutong_core::journal::source::GroupFiles;
use hutong_core::shard::log::checkpoint::{self, Checkpoint};
use hutong_core::shard::restore::last_node::{Alone, LastNode};
use hutong_core::shard::restore::progress::KeptProgress;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};

/// Replays all entries in the `files` of group 0. The resulting checkpoint has the catalog.
pub(crate) fn replay(dir: &Path, files: GroupFiles, node: LastNode<'_>) -> Result<Checkpoint> {
    let alone = node.of_cluster(&[files], &mut DirSource::new(dir), &KeptProgress::default());
    let alone = alone.map_err(|why| why.to_string());
    let first =
        alone.and_then(|alone| checkpoint_of(&alone, CATALOG_GROUP)?.ok_or("it is gone".into()));
    first.map_err(|why| anyhow!("the catalog can't be read: {why}"))
}

/// The checkpoint with which a group begins anew, unless the group was discarded.
pub(crate) fn checkpoint_of(
    alone: &Alone,
    group: RaftGroupId,
) -> Result<Option<Checkpoint>, String> {
    let found = alone.groups.iter().find(|state| state.group == group);
    found.map(|state| checkpoint::decode(&state.checkpoint)).transpose()
}
