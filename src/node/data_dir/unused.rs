//! Recognizes two kinds of data directories without data. An *unused* one was made for a new
//! cluster that never formed. The other kind is empty, but its node has heard of an existing
//! cluster and must join it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result};

use super::facts::named;
use super::vote_copies::VoteCopies;
use super::{DataDir, create_private_dir, group_dir, known_nodes, names_in, segment_of_name};
use crate::config::Config;
use crate::config::peers::Peer;
use crate::os::aligned::sync_dir;
use hutong_core::journal::format::SEGMENT_HEADER_BYTES;
use hutong_core::replica::vote::VOTE_FILE_BYTES;
use hutong_core::shard::NodeAddress;
use hutong_protocol::model::ids::SegmentId;

/// The locked data directory of a node whose new cluster never formed. It has neither a Raft vote
/// nor a journal entry, so it may be treated as empty.
pub(crate) struct Unused {
    dir: DataDir,
}

impl Unused {
    /// Locks an unused data directory. Returns `None` if the directory was used, or if there is any
    /// doubt about that.
    pub fn lock(path: &Path) -> Option<Unused> {
        // The votes are checked before the lock is tried. Otherwise a start on the directory of a
        // running node would wait for its lock twice.
        if VoteCopies::read(path).ok()?.groups().next().is_some() {
            return None;
        }
        let dir = DataDir::open_stopped(path).ok()?;
        let is_founder = dir.facts.nodes.len() > 1 && dir.known.is_none();
        let groups = dir.groups_here().ok()?;
        let is_unused = is_founder
            && groups.len() == group_folders(path).ok()?.len()
            && groups.iter().all(|group| is_blank(&group_dir(path, *group)));
        is_unused.then_some(Unused { dir })
    }

    /// The random number by which the cluster recognizes this data directory.
    pub fn directory(&self) -> u128 {
        self.dir.facts.directory
    }

    /// Whether the node's options describe the same cluster that this data directory was made for.
    pub fn fits(&self, config: &Config) -> bool {
        let facts = &self.dir.facts;
        !config.join
            && facts.node_id == config.node_id.0
            && facts.nodes == named(config)
            && facts.founded_with_logins == config.security.needs_logins()
            && config.cluster_id.as_ref().is_none_or(|id| *id == facts.cluster_id)
            && config.groups.is_none_or(|groups| groups == facts.groups)
            && config.segment_bytes.is_none_or(|bytes| bytes == facts.segment_bytes)
            && config.cluster_level.is_none_or(|level| level == facts.formed_level())
    }

    /// Empties the data directory. `hutong.json` is deleted last, because a start refuses a
    /// directory that has Raft groups but not that file.
    pub fn clear(self) -> Result<()> {
        let path = self.dir.path();
        let failed = || format!("can't empty {}", path.display());
        for name in group_folders(path)? {
            fs::remove_dir_all(path.join(name)).with_context(failed)?;
        }
        sync_dir(path).and_then(|()| fs::remove_file(path.join("hutong.json"))).with_context(failed)
    }
}

fn group_folders(path: &Path) -> Result<Vec<String>> {
    Ok(names_in(path)?.into_iter().filter(|name| name.starts_with("group-")).collect())
}

/// Whether a group's folder has at most a vote file and a first segment, and both are unwritten.
fn is_blank(folder: &Path) -> bool {
    let has_zeros_at = |name: &str, at| {
        let mut bytes = [0; VOTE_FILE_BYTES];
        let read =
            File::open(folder.join(name)).and_then(|file| file.read_exact_at(&mut bytes, at));
        read.is_ok() && bytes.iter().all(|byte| *byte == 0)
    };
    names_in(folder).is_ok_and(|names| {
        names.iter().all(|name| match segment_of_name(name, "segment-") {
            Some(SegmentId(0)) => has_zeros_at(name, SEGMENT_HEADER_BYTES),
            _ => name.ends_with(".tmp") || (name == "vote" && has_zeros_at(name, 0)),
        })
    })
}

/// Whether the node of a directory without `hutong.json` has heard of a cluster.
pub(crate) fn must_join(path: &Path) -> bool {
    matches!(known_nodes::read(path), Ok(Some(_)))
        && group_folders(path).is_ok_and(|folders| folders.is_empty())
}

/// Records that this node must join an existing cluster. Later starts then never found a new
/// cluster, even if no other node answers.
pub(crate) fn set_must_join(path: &Path, peers: &[Peer]) -> io::Result<()> {
    create_private_dir(path)?;
    // A data directory with folders of Raft groups isn't new, but has lost its `hutong.json`. It
    // must stay as it is.
    if !group_folders(path).map_err(io::Error::other)?.is_empty() {
        return Ok(());
    }
    let address = |Peer { node, host, port }| NodeAddress { node, host, port, directory: 0 };
    known_nodes::write(path, &Vec::from_iter(peers.iter().cloned().map(address)))
}
