//! Reads and writes `hutong.json`: the settings that were fixed when a data directory was created.

use std::num::NonZero;
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use serde::{Deserialize, Serialize};

use super::files::{names_in, read_if_there, replace_file};
use crate::config::Config;
use crate::disk::disk_room;
use crate::os::program;
use crate::os::random::random;
use hutong_core::metadata::legacy::UNNAMED_LEVEL;
use hutong_core::metadata::placement::replicas;
use hutong_core::shard::NodeAddress;
use hutong_core::shard::peers::wire::admin_call::Formation;
use hutong_core::shard::restore::last_node::LastNode;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::release::FeatureLevel;

/// The directory format of releases without levels.
const FORMAT_WITHOUT_LEVELS: u32 = 2;
/// The directory format that also records a feature level. A release checks whether it supports
/// that level.
const FORMAT_WITH_LEVELS: u32 = 3;

/// The settings that were fixed when the directory was created.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DirFacts {
    pub format_version: u32,
    pub cluster_id: String,
    pub node_id: u32,
    /// A random number. It tells this directory from others that belonged to a node with the same
    /// id.
    #[serde(with = "directory_text")]
    pub directory: u128,
    /// The nodes that formed the cluster, in ascending order. A node that has joined later isn't
    /// among them.
    pub nodes: Vec<u32>,
    /// The number of groups that the cluster was formed with.
    pub groups: u32,
    pub segment_bytes: u64,
    /// The default number of shards, if that isn't one for each CPU.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<NonZero<u16>>,
    /// The `--node-id` of the node that this one has replaced at the same address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_as: Option<u32>,
    /// The random number of the backup that the directory was restored from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<u64>,
    /// Whether the directory was made for a new cluster, by a node whose listeners all need a
    /// login. Only such a cluster turns ACLs on by itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub founded_with_logins: bool,
    /// The directory's feature levels. They are missing in a directory that releases without
    /// feature levels can open.
    #[serde(flatten, default, skip_serializing_if = "Option::is_none")]
    pub levels: Option<DirLevels>,
}

/// The cluster levels that a data directory stores.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DirLevels {
    /// The level that the directory is marked for. Its data may only be readable by releases that
    /// support this level.
    level: u16,
    /// The level that the cluster was formed at.
    formed_level: u16,
    /// The release that has raised the directory's feature level. A release that doesn't support
    /// the level names it in its error.
    marked_by: String,
}

/// The text form of a data directory's random number, which is a UUID.
pub mod directory_text {
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub fn serialize<S: Serializer>(number: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&uuid::Uuid::from_u128(*number))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse::<uuid::Uuid>().map(|uuid| uuid.as_u128()).map_err(de::Error::custom)
    }
}

impl DirFacts {
    /// The settings of a new directory.
    pub(crate) fn new(cluster_id: String, node: NodeId, formation: &Formation) -> Result<DirFacts> {
        // The cluster may have been formed at a level that this release doesn't write.
        let levels = Some(DirLevels {
            level: formation.level.max(FeatureLevel::FLOOR).0,
            formed_level: formation.level.0,
            marked_by: program::name().to_owned(),
        });
        Ok(DirFacts {
            format_version: FORMAT_WITH_LEVELS,
            cluster_id,
            node_id: node.0,
            directory: drawn()?.as_u128(),
            nodes: formation.nodes.iter().map(|node| node.0).collect(),
            groups: formation.groups,
            segment_bytes: formation.segment_bytes,
            shards: None,
            started_as: None,
            origin: None,
            founded_with_logins: false,
            levels,
        })
    }

    /// The level that the directory is marked for.
    pub fn level(&self) -> FeatureLevel {
        self.levels.as_ref().map_or(UNNAMED_LEVEL, |levels| FeatureLevel(levels.level))
    }

    /// The level that the cluster was formed at.
    pub fn formed_level(&self) -> FeatureLevel {
        self.levels.as_ref().map_or(UNNAMED_LEVEL, |levels| FeatureLevel(levels.formed_level))
    }

    /// Returns the settings with a mark for this level, unless they have a later one.
    pub(crate) fn marked_for(self, level: FeatureLevel) -> DirFacts {
        if self.level() >= level {
            return self;
        }
        let levels = DirLevels {
            level: level.0,
            formed_level: self.formed_level().0,
            marked_by: program::name().to_owned(),
        };
        DirFacts { format_version: FORMAT_WITH_LEVELS, levels: Some(levels), ..self }
    }

    /// The nodes that formed the cluster, in ascending order.
    pub fn formed(&self) -> Vec<NodeId> {
        self.nodes.iter().copied().map(NodeId).collect()
    }

    /// The settings for reading this node's journals without other nodes. `formed` is the result
    /// of [`DirFacts::formed`].
    pub(crate) fn last_node<'a>(&self, formed: &'a [NodeId]) -> LastNode<'a> {
        LastNode {
            node: NodeId(self.node_id),
            formed,
            groups: self.groups,
            formed_level: self.formed_level(),
            segment_bytes: self.segment_bytes,
        }
    }

    /// Whether this node is the only one of its cluster, as far as it last knew.
    pub fn is_alone(&self, known: Option<&[NodeAddress]>) -> bool {
        match known {
            Some(known) => known.iter().all(|address| address.node.0 == self.node_id),
            None => self.nodes == [self.node_id],
        }
    }

    /// The groups that this node starts with, in ascending order. Group 0 is on every node.
    pub(crate) fn first_groups(&self) -> impl Iterator<Item = RaftGroupId> + use<> {
        let nodes = self.formed();
        let node = NodeId(self.node_id);
        let holds =
            move |group: &RaftGroupId| group.0 == 0 || replicas(*group, &nodes).contains(&node);
        (0..self.groups).map(RaftGroupId).filter(holds)
    }
}

/// Reads the settings that were fixed when a directory was created. `None` if it is no data
/// directory.
///
/// # Errors
/// If the file is damaged, if its version is unknown, or if it can't be read.
pub fn read_facts(path: &Path) -> Result<Option<DirFacts>> {
    let file = path.join("hutong.json");
    let Some(bytes) = read_if_there(&file)? else { return Ok(None) };
    /// The fields that every release can read.
    #[derive(Deserialize)]
    struct FormatVersion {
        format_version: u32,
        #[serde(default)]
        level: u16,
        marked_by: Option<String>,
    }
    let wrong = |error| anyhow!("{} is damaged ({error}): restore it", file.display());
    let version: FormatVersion = serde_json::from_slice(&bytes).map_err(wrong)?;
    let FormatVersion { format_version, level, marked_by } = version;
    let is_known = (FORMAT_WITHOUT_LEVELS..=FORMAT_WITH_LEVELS).contains(&format_version);
    if !is_known || FeatureLevel(level) > FeatureLevel::NEWEST {
        let what = if is_known {
            format!("is at level {level}")
        } else {
            format!("has format {format_version}")
        };
        let by = marked_by.map_or("the release that made it".into(), |by| format!("release {by}"));
        bail!(
            "the data directory {} {what}, which release {} can't read: start it with {by}, or \
             with a later one",
            path.display(),
            program::name()
        );
    }
    let facts: DirFacts = serde_json::from_slice(&bytes).map_err(wrong)?;
    if facts.nodes.is_empty() || facts.groups == 0 {
        bail!("{} is damaged (it names no nodes or no Raft groups): restore it", file.display());
    }
    Ok(Some(facts))
}

/// Fixes the settings of a new directory.
pub(super) fn make_facts(
    path: &Path,
    config: &Config,
    joins: Option<Formation>,
) -> Result<DirFacts> {
    // A directory with groups but without this file isn't new. With made-up settings, its journals
    // would be read with the wrong segment size.
    if names_in(path)?.iter().any(|name| name.starts_with("group-")) {
        bail!(
            "{} holds Raft groups but no hutong.json: restore that file, or choose another \
             directory with --data-dir",
            path.display()
        );
    }
    let cluster_id = match &config.cluster_id {
        Some(id) => id.clone(),
        None => drawn()?.to_string(),
    };
    let founded_with_logins = joins.is_none() && config.security.needs_logins();
    let formation = joins.unwrap_or_else(|| Formation {
        nodes: named(config).into_iter().map(NodeId).collect(),
        groups: config.groups_of_new_dir(),
        segment_bytes: config.segment_bytes_of_new_dir(),
        level: config.level_of_new_dir(),
    });
    let facts = DirFacts {
        shards: config.shards_of_new_dir(),
        started_as: config.started_as.map(|node| node.0),
        founded_with_logins,
        ..DirFacts::new(cluster_id, config.node_id, &formation)?
    };
    // This check comes first, because the number of groups can't be reduced later.
    disk_room::check_first(path, &facts, !config.join)?;
    write_facts(path, &facts)
        .with_context(|| format!("can't write {}/hutong.json", path.display()))?;
    Ok(facts)
}

fn drawn() -> Result<uuid::Uuid> {
    random().map(|bytes| uuid::Builder::from_random_bytes(bytes).into_uuid())
}

fn write_facts(path: &Path, facts: &DirFacts) -> std::io::Result<()> {
    replace_file(path, "hutong.json", &serde_json::to_vec_pretty(facts)?)
}

/// Marks a data directory for a level, unless it is already marked for this or a later one. When
/// this returns, the mark is on disk, and releases that don't support the level refuse the
/// directory.
///
/// # Errors
/// If a system call fails, or if the directory has no `hutong.json`.
pub fn mark(path: &Path, level: FeatureLevel) -> std::io::Result<()> {
    let facts = read_facts(path).map_err(std::io::Error::other)?;
    let facts = facts.ok_or(std::io::ErrorKind::NotFound)?;
    match facts.level() >= level {
        true => Ok(()),
        false => write_facts(path, &facts.marked_for(level)),
    }
}

/// The nodes in --peers, or only this one if there are none.
pub(crate) fn named(config: &Config) -> Vec<u32> {
    match config.peers.as_slice() {
        [] => vec![config.node_id.0],
        peers => peers.iter().map(|peer| peer.node.0).collect(),
    }
}
