//! The data directory: its files, who owns it, and what a start finds in it.
//!
//! ```text
//! DIR/lock                       flock, so that only one process uses the directory
//! DIR/hutong.json                the settings that were fixed when the directory was created
//! DIR/nodes.json                 the nodes of the cluster. It exists if this node has joined the
//!                                cluster, or once the nodes have changed
//! DIR/exposure.json              what the last start left open to other machines, if anything
//! DIR/group-N/                   for each group that this node has a replica of
//! DIR/group-N/segment-%020d.journal   a segment, created in its full size
//! DIR/group-N/spare-%020d.journal     a removed segment in full size, already written, for reuse
//! DIR/group-N/dense-%020d.records     records that have left the journal; it never changes
//! DIR/group-N/vote               term and vote: 8192 bytes
//! DIR/group-N/checkpoint         always replaced as a whole
//! DIR/group-N/gone               other nodes hold this group now, and only its vote is left
//! *.tmp                          incomplete files, which are deleted at start
//! ```

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use nix::fcntl::{FallocateFlags, Flock, FlockArg, fallocate};
use serde::{Deserialize, Serialize};

use crate::config::{ByteSize, Config};
use crate::journal::source::GroupFiles;
use crate::limits::{
    ENTRY_ALIGN_BYTES, ENTRY_BYTES_MAX, JOURNAL_WRITES_IN_FLIGHT_MAX, SEGMENT_BYTES_MIN,
    SEGMENTS_AHEAD,
};
use crate::metadata::placement::replicas;
use crate::model::ids::{CATALOG_GROUP, DenseId, GroupId, NodeId, SegmentId};
use crate::model::release::{self, Level};
use crate::runtime::aligned::{open_direct, sync_dir};
use crate::runtime::{disk_room, known_nodes};
use crate::shard::NodeAddress;
use crate::shard::peers::visit::Formation;

/// The directory format of releases without levels. They open no other format.
const FORMAT_WITHOUT_LEVELS: u32 = 2;
/// The same format with a mark for a level. Releases with levels check whether they support it.
const FORMAT_WITH_LEVELS: u32 = 3;
/// The vote file has two slots of one block each.
const VOTE_FILE_BYTES: usize = 8192;
/// The number of last segments that may have unfinished writes after a process has ended. It
/// includes the segments that were created ahead.
const LAST_SEGMENTS: usize = (JOURNAL_WRITES_IN_FLIGHT_MAX * ENTRY_BYTES_MAX)
    .div_ceil(SEGMENT_BYTES_MIN as usize)
    + SEGMENTS_AHEAD as usize
    + 1;
/// io_uring releases the files of a killed process a moment after the process has ended.
const LOCK_TRIES: u32 = 12;
const LOCK_PAUSE: Duration = Duration::from_millis(100);
/// The mode of a directory that only its owner may enter.
const MODE_PRIVATE: u32 = 0o700;
/// The mode that leaves the decision to the umask.
const MODE_USUAL: u32 = 0o777;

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
    /// The levels. They are missing in a directory that releases without levels can open.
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
    /// The release that has marked it. Releases that don't support the level show it to users.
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
    /// The level that the directory is marked for.
    pub fn level(&self) -> Level {
        self.levels.as_ref().map_or(Level::FIRST, |levels| Level(levels.level))
    }

    /// The level that the cluster was formed at.
    pub fn formed_level(&self) -> Level {
        self.levels.as_ref().map_or(Level::FIRST, |levels| Level(levels.formed_level))
    }

    /// Returns the settings with a mark for this level.
    fn marked_for(self, level: Level) -> DirFacts {
        let levels = DirLevels {
            level: level.0,
            formed_level: self.formed_level().0,
            marked_by: release::NAME.to_owned(),
        };
        DirFacts { format_version: FORMAT_WITH_LEVELS, levels: Some(levels), ..self }
    }

    /// The nodes that formed the cluster, in ascending order.
    pub fn formed(&self) -> Vec<NodeId> {
        self.nodes.iter().copied().map(NodeId).collect()
    }

    /// The groups that this node starts with, in ascending order. Group 0 is on every node.
    pub fn first_groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        let nodes = self.formed();
        let node = NodeId(self.node_id);
        let holds = move |group: &GroupId| group.0 == 0 || replicas(*group, &nodes).contains(&node);
        (0..self.groups).map(GroupId).filter(holds)
    }
}

/// An open data directory. It is locked against other processes until it is dropped.
pub struct DataDir {
    /// The absolute path, because the runtime accesses files by path.
    path: PathBuf,
    facts: DirFacts,
    /// The nodes of the cluster, as this node last knew them.
    known: Option<Vec<NodeAddress>>,
    _lock: Flock<File>,
}

impl DataDir {
    /// Opens the directory, and creates it if it doesn't exist. If a new node should join a
    /// cluster, `join` asks for the settings that the cluster was formed with, and for its current
    /// nodes.
    ///
    /// # Errors
    /// If another process uses the directory, if it belongs to another node, if its version is
    /// unknown, or if a system call fails.
    pub fn open(
        config: &Config,
        join: impl FnOnce(&Config) -> Result<(Formation, Vec<NodeAddress>)>,
    ) -> Result<DataDir> {
        let shown = config.data_dir.display();
        create_private_dir(&config.data_dir)
            .with_context(|| format!("can't make the data directory {shown}"))?;
        let path = fs::canonicalize(&config.data_dir)
            .with_context(|| format!("can't resolve the data directory {shown}"))?;
        let lock = lock(&path, "stop that one, or choose another directory with --data-dir")?;
        let facts = match read_facts(&path)? {
            Some(facts) => {
                disk_room::check_first(&path, &facts, false)?;
                facts
            }
            None if config.join => {
                let (formation, nodes) = join(config)?;
                // This file comes first, because `join` isn't called again once the settings are
                // stored.
                known_nodes::write(&path, &nodes)
                    .with_context(|| format!("can't write {shown}/nodes.json"))?;
                make_facts(&path, config, Some(formation))?
            }
            None => make_facts(&path, config, None)?,
        };
        let known = known_nodes::read(&path)?;
        check(&facts, known.as_deref(), config, &path)?;
        let dir = DataDir { path, facts, known, _lock: lock };
        for group in dir.groups_here()? {
            prepare_group(&dir.path, group)?;
        }
        Ok(dir)
    }

    /// Opens the directory of a stopped node for reading. It doesn't create or change any data.
    ///
    /// # Errors
    /// If it is no data directory, if a running node uses it, if its version is unknown, or if a
    /// system call fails.
    pub fn open_stopped(path: &Path) -> Result<DataDir> {
        let shown = path.display();
        let path = fs::canonicalize(path).with_context(|| format!("can't open {shown}"))?;
        let no_facts = || anyhow!("{shown} is no data directory: it has no hutong.json");
        // The first check is done without the lock. Locking creates a file, which must not happen
        // in a directory that isn't a data directory.
        read_facts(&path)?.ok_or_else(no_facts)?;
        let lock = lock(&path, "stop that node first")?;
        let facts = read_facts(&path)?.ok_or_else(no_facts)?;
        let known = known_nodes::read(&path)?;
        Ok(DataDir { path, facts, known, _lock: lock })
    }

    /// The groups that this node has a replica of, in ascending order.
    ///
    /// # Errors
    /// If the directory can't be listed.
    pub fn groups_here(&self) -> Result<Vec<GroupId>> {
        let mut groups: BTreeSet<GroupId> = self.facts.first_groups().collect();
        for name in names_in(&self.path)? {
            let number = name.strip_prefix("group-").and_then(|digits| digits.parse().ok());
            groups.extend(number.map(GroupId));
        }
        groups.retain(|group| !group_dir(&self.path, *group).join(GONE).exists());
        Ok(groups.into_iter().collect())
    }

    /// The nodes of the cluster, as this node last knew them. `None` if they have never changed.
    pub fn known_nodes(&self) -> Option<&[NodeAddress]> {
        self.known.as_deref()
    }

    /// The settings that were fixed when the directory was created.
    pub fn facts(&self) -> &DirFacts {
        &self.facts
    }

    /// Its absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The files of one group.
    pub fn group_files(&self, group: GroupId) -> Result<GroupFiles> {
        group_files(&self.path, group)
    }
}

/// The files of one group.
///
/// # Errors
/// If a system call fails.
pub fn group_files(data_dir: &Path, group: GroupId) -> Result<GroupFiles> {
    let dir = group_dir(data_dir, group);
    let (mut segments, mut dense) = (Vec::new(), Vec::new());
    for name in names_in(&dir)? {
        if let Some(segment) = segment_of_name(&name, "segment-") {
            segments.push(segment);
        } else if let Some(file) = dense_of_name(&name) {
            match fs::metadata(dir.join(&name)) {
                Ok(told) => dense.push((file, told.len())),
                // A backup lists the files of a node that runs.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => bail!("can't read {}: {error}", dir.join(name).display()),
            }
        }
    }
    dense.sort_unstable();
    segments.sort_unstable();
    let vote_path = dir.join("vote");
    let mut vote =
        fs::read(&vote_path).with_context(|| format!("can't read {}", vote_path.display()))?;
    if vote.iter().all(|byte| *byte == 0) {
        vote.clear();
    }
    let checkpoint = match fs::read(dir.join("checkpoint")) {
        Ok(bytes) => Some(bytes),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) => bail!("can't read {}: {error}", dir.join("checkpoint").display()),
    };
    let last = segments.last().map(|last| segment_path(data_dir, group, *last));
    let last_segment_bytes = last.and_then(|path| disk_room::allocated(&path));
    let new = GroupFiles::new(group);
    Ok(GroupFiles { segments, last_segment_bytes, dense, vote, checkpoint, ..new })
}

/// Prepares a group's directory at start. It creates missing files, and deletes incomplete ones
/// that a crash has left. It also makes sure that all earlier writes are on disk, because the node
/// relies on the data that it finds, and tells other nodes about it.
///
/// # Errors
/// If a system call fails.
pub fn prepare_group(data_dir: &Path, group: GroupId) -> Result<()> {
    let dir = group_dir(data_dir, group);
    let shown = dir.display();
    if !dir.exists() {
        // The catalog has the users' keys, and the operator may have made the directory above.
        let mode = if group == CATALOG_GROUP { MODE_PRIVATE } else { MODE_USUAL };
        let made = fs::DirBuilder::new().mode(mode).create(&dir);
        made.with_context(|| format!("can't make {shown}"))?;
        sync_dir(data_dir).with_context(|| format!("can't sync {}", data_dir.display()))?;
    }
    let names = names_in(&dir)?;
    for name in &names {
        if name.ends_with(".tmp") {
            fs::remove_file(dir.join(name))
                .with_context(|| format!("can't remove {shown}/{name}"))?;
        } else if name == "vote" || segment_of_name(name, "segment-").is_some() {
            wait_for_writes(&dir.join(name));
        }
    }
    if names.iter().any(|name| dense_of_name(name).is_some()) {
        // The process may have ended right after it gave a dense file its name.
        sync_dir(&dir).with_context(|| format!("can't sync {shown}"))?;
    }
    for name in unsynced(names) {
        let synced = File::open(dir.join(&name)).and_then(|file| file.sync_data());
        synced.with_context(|| format!("can't sync {shown}/{name}"))?;
    }
    if !dir.join("vote").exists() {
        replace_file(&dir, "vote", &[0; VOTE_FILE_BYTES])
            .with_context(|| format!("can't make {shown}/vote"))?;
    }
    Ok(())
}

/// Selects the files of a group that may contain unsynced data. With fdatasync, a write completes
/// before the data is durable.
fn unsynced(mut names: Vec<String>) -> Vec<String> {
    names.retain(|name| name == "vote" || segment_of_name(name, "segment-").is_some());
    // `vote` comes after all segments in this order.
    names.sort_unstable();
    names.split_off(names.len().saturating_sub(LAST_SEGMENTS + 1))
}

/// Creates a directory that only its owner may enter, and its missing parents. An existing
/// directory stays as it is.
///
/// # Errors
/// The system's error.
pub fn create_private_dir(path: &Path) -> std::io::Result<()> {
    make_dirs(path, MODE_PRIVATE)
}

/// Creates a directory and its missing parents, so that they still exist after a crash.
fn make_dirs(path: &Path, mode: u32) -> std::io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let above = path.parent().filter(|above| !above.as_os_str().is_empty());
    let above = above.unwrap_or(Path::new("."));
    make_dirs(above, MODE_USUAL)?;
    match fs::DirBuilder::new().mode(mode).create(path) {
        Err(_) if path.is_dir() => {}
        made => made?,
    }
    match sync_dir(above) {
        // We may have the right to write to it, but not to read it.
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// Waits until the writes of a killed process have reached the disk. They can continue after the
/// process has ended (`kernel-notes/009-*`), and would then overwrite newer data.
fn wait_for_writes(path: &Path) {
    let keep = FallocateFlags::FALLOC_FL_KEEP_SIZE;
    // This range is already allocated, so nothing changes. But the call first waits for all direct
    // I/O.
    let waited = open_direct(path, false, 0)
        .and_then(|file| Ok(fallocate(&file, keep, 0, ENTRY_ALIGN_BYTES as i64)?));
    if let Err(error) = waited {
        tracing::debug!("can't wait for writes to {}: {error}", path.display());
    }
}

/// This file marks the directory of a group that other nodes hold now.
pub const GONE: &str = "gone";

/// The directory of a group.
pub fn group_dir(data_dir: &Path, group: GroupId) -> PathBuf {
    data_dir.join(format!("group-{group}"))
}

/// The file of a segment.
pub fn segment_path(data_dir: &Path, group: GroupId, segment: SegmentId) -> PathBuf {
    group_dir(data_dir, group).join(format!("segment-{:020}.journal", segment.0))
}

/// The segment that belongs to a file name with this prefix.
pub fn segment_of_name(name: &str, prefix: &str) -> Option<SegmentId> {
    let digits = name.strip_prefix(prefix)?.strip_suffix(".journal")?;
    (digits.len() == 20).then(|| digits.parse().ok().map(SegmentId)).flatten()
}

/// The path of a finished dense file.
pub fn dense_path(data_dir: &Path, group: GroupId, file: DenseId) -> PathBuf {
    group_dir(data_dir, group).join(format!("dense-{:020}.records", file.0))
}

/// The dense file that has this name.
pub fn dense_of_name(name: &str) -> Option<DenseId> {
    let digits = name.strip_prefix("dense-")?.strip_suffix(".records")?;
    (digits.len() == 20).then(|| digits.parse().ok().map(DenseId)).flatten()
}

/// Removes a file that another thread may remove as well.
pub fn remove_if_there(path: &Path) -> std::io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The names of all files in a directory, without those that aren't valid UTF-8.
pub fn names_in(dir: &Path) -> Result<Vec<String>> {
    let shown = dir.display();
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("can't list {shown}"))? {
        let entry = entry.with_context(|| format!("can't list {shown}"))?;
        names.extend(entry.file_name().into_string());
    }
    Ok(names)
}

/// Replaces the file `name`. After a crash, it has either the old or the new content, but no
/// mixture.
pub fn replace_file(dir: &Path, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    let half_made = dir.join(format!("{name}.tmp"));
    let written = File::create(&half_made).and_then(|mut file| {
        file.write_all(bytes)?;
        file.sync_all()
    });
    if written.is_err() {
        // On a full disk, the incomplete file would take up space that is needed.
        let _ = fs::remove_file(&half_made);
    }
    written?;
    fs::rename(&half_made, dir.join(name))?;
    sync_dir(dir)
}

fn lock(path: &Path, advice: &str) -> Result<Flock<File>> {
    let lock_path = path.join("lock");
    let mut file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&lock_path)
        .with_context(|| format!("can't open {}", lock_path.display()))?;
    for _ in 0..LOCK_TRIES {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((back, nix::errno::Errno::EWOULDBLOCK)) => file = back,
            Err((_, error)) => bail!("can't lock {}: {error}", lock_path.display()),
        }
        std::thread::sleep(LOCK_PAUSE);
    }
    bail!("the data directory {} is in use by another hutong process: {advice}", path.display())
}

/// Reads the settings that were fixed when a directory was created. `None` if it is no data
/// directory.
///
/// # Errors
/// If the file is damaged, if its version is unknown, or if it can't be read.
pub fn read_facts(path: &Path) -> Result<Option<DirFacts>> {
    let file = path.join("hutong.json");
    let bytes = match fs::read(&file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => bail!("can't read {}: {error}", file.display()),
    };
    /// The fields that every release can read.
    #[derive(Deserialize)]
    struct Version {
        format_version: u32,
        #[serde(default)]
        level: u16,
        marked_by: Option<String>,
    }
    let wrong = |error| anyhow!("{} is damaged ({error}): restore it", file.display());
    let version: Version = serde_json::from_slice(&bytes).map_err(wrong)?;
    let Version { format_version, level, marked_by } = version;
    let is_known = (FORMAT_WITHOUT_LEVELS..=FORMAT_WITH_LEVELS).contains(&format_version);
    if !is_known || Level(level) > Level::NEWEST {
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
            release::NAME
        );
    }
    let facts: DirFacts = serde_json::from_slice(&bytes).map_err(wrong)?;
    if facts.nodes.is_empty() || facts.groups == 0 {
        bail!("{} is damaged (it names no nodes or no groups): restore it", file.display());
    }
    Ok(Some(facts))
}

fn make_facts(path: &Path, config: &Config, joins: Option<Formation>) -> Result<DirFacts> {
    // A directory with groups but without this file isn't new. With made-up settings, its journals
    // would be read with the wrong segment size.
    if names_in(path)?.iter().any(|name| name.starts_with("group-")) {
        bail!(
            "{} holds groups but no hutong.json: restore that file, or choose another directory \
             with --data-dir",
            path.display()
        );
    }
    let drawn = || random().map(|bytes| uuid::Builder::from_random_bytes(bytes).into_uuid());
    let cluster_id = match &config.cluster_id {
        Some(id) => id.clone(),
        None => drawn()?.to_string(),
    };
    let formation = joins.unwrap_or_else(|| Formation {
        nodes: named(config).into_iter().map(NodeId).collect(),
        groups: config.groups_of_new_dir(),
        segment_bytes: config.segment_bytes_of_new_dir(),
        level: config.level_of_new_dir(),
    });
    let levels = (formation.level > Level::FIRST).then(|| DirLevels {
        level: formation.level.0,
        formed_level: formation.level.0,
        marked_by: release::NAME.to_owned(),
    });
    let facts = DirFacts {
        format_version: match levels {
            Some(_) => FORMAT_WITH_LEVELS,
            None => FORMAT_WITHOUT_LEVELS,
        },
        cluster_id,
        node_id: config.node_id.0,
        directory: drawn()?.as_u128(),
        nodes: formation.nodes.iter().map(|node| node.0).collect(),
        groups: formation.groups,
        segment_bytes: formation.segment_bytes,
        levels,
    };
    // This check comes first, because the segment size can't be reduced later.
    disk_room::check_first(path, &facts, !config.join)?;
    write_facts(path, &facts)
        .with_context(|| format!("can't write {}/hutong.json", path.display()))?;
    Ok(facts)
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
pub fn mark(path: &Path, level: Level) -> std::io::Result<()> {
    let facts = read_facts(path).map_err(std::io::Error::other)?;
    let facts = facts.ok_or(std::io::ErrorKind::NotFound)?;
    match facts.level() >= level {
        true => Ok(()),
        false => write_facts(path, &facts.marked_for(level)),
    }
}

/// The nodes in --peers, or only this one if there are none.
fn named(config: &Config) -> Vec<u32> {
    match config.peers.as_slice() {
        [] => vec![config.node_id.0],
        peers => peers.iter().map(|peer| peer.node.0).collect(),
    }
}

/// Refuses settings that contradict the data directory, and warns about settings that it ignores.
fn check(
    facts: &DirFacts,
    known: Option<&[NodeAddress]>,
    config: &Config,
    path: &Path,
) -> Result<()> {
    if facts.node_id != config.node_id.0 {
        bail!(
            "the data directory {} belongs to node {}, and this is node {}: give each node its \
             own with --data-dir, or start this one with --node-id {}",
            path.display(),
            facts.node_id,
            config.node_id,
            facts.node_id
        );
    }
    if let Some(id) = config.cluster_id.as_ref().filter(|id| **id != facts.cluster_id) {
        bail!(
            "the data directory {} belongs to the cluster {}, and --cluster-id says {id}: choose \
             another directory with --data-dir, or give the cluster's own id",
            path.display(),
            facts.cluster_id
        );
    }
    check_nodes(facts, known, config, path)?;
    if let Some(groups) = config.groups.filter(|groups| *groups != facts.groups) {
        tracing::warn!(
            "--groups {groups} is not followed: the data directory was made with {} groups",
            facts.groups
        );
    }
    if let Some(level) = config.cluster_level.filter(|level| *level != facts.formed_level()) {
        tracing::warn!(
            "--cluster-level {level} is not followed: the cluster was formed at level {}. 'hutong \
             cluster upgrade' raises it",
            facts.formed_level()
        );
    }
    if let Some(bytes) = config.segment_bytes.filter(|bytes| *bytes != facts.segment_bytes) {
        tracing::warn!(
            "--segment-bytes {} is not followed: the data directory was made with {}",
            ByteSize(bytes),
            ByteSize(facts.segment_bytes)
        );
    }
    Ok(())
}

/// Checks the nodes in --peers. Their addresses may change, but not the set of nodes. If that has
/// changed since the cluster was formed, the nodes that this one last knew count, because --peers
/// may contain removed ones.
fn check_nodes(
    facts: &DirFacts,
    known: Option<&[NodeAddress]>,
    config: &Config,
    path: &Path,
) -> Result<()> {
    let formed = listed(&facts.nodes);
    if config.peers.is_empty() {
        let is_alone = facts.nodes == [facts.node_id];
        if !is_alone && known.is_none() {
            bail!(
                "the data directory {} belongs to a cluster of {formed}: say with \
                 --peers where they are",
                path.display()
            );
        }
        return Ok(());
    }
    let named = named(config);
    let is_known = |id: &u32| {
        let here = known.iter().flat_map(|known| known.iter()).any(|it| it.node.0 == *id);
        here || facts.nodes.contains(id) || *id == facts.node_id
    };
    let new: Vec<u32> = named.iter().copied().filter(|id| !is_known(id)).collect();
    match known {
        _ if new.is_empty() => {}
        Some(known) => {
            let known: Vec<u32> = known.iter().map(|address| address.node.0).collect();
            tracing::warn!(
                "--peers names {}, and the cluster has {} as this node last knew it: nobody else \
                 is talked to. 'hutong cluster add' gives it more nodes",
                listed(&new),
                listed(&known)
            );
        }
        None => bail!(
            "--peers names {}, and the data directory {} belongs to a cluster of {formed}: a \
             cluster that is there is given more nodes with 'hutong cluster add'",
            listed(&new),
            path.display()
        ),
    }
    let missing: Vec<u32> = facts.nodes.iter().copied().filter(|id| !named.contains(id)).collect();
    let has_joined = !facts.nodes.contains(&facts.node_id);
    if !missing.is_empty() && known.is_none() && !has_joined {
        bail!(
            "--peers lacks {} of the cluster that the data directory {} belongs to: name all of \
             {formed}",
            listed(&missing),
            path.display()
        );
    }
    Ok(())
}

fn listed(nodes: &[u32]) -> String {
    let numbers: Vec<String> = nodes.iter().map(u32::to_string).collect();
    format!("{} {}", if nodes.len() == 1 { "node" } else { "nodes" }, numbers.join(", "))
}

/// Random bytes from the system.
pub fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open("/dev/urandom")
        .and_then(|mut file| file.read_exact(&mut bytes))
        .context("can't read random bytes from /dev/urandom")?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_killed_process_may_have_left_unsynced_is_the_vote_and_the_last_segments() {
        let segment = |number| format!("segment-{number:020}.journal");
        let mut names: Vec<String> = (0..40).rev().map(segment).collect();
        names.extend(["vote", "checkpoint", "gone"].map(str::to_string));
        names.push(format!("spare-{:020}.journal", 50));
        let mut last: Vec<String> = (40 - LAST_SEGMENTS..40).map(segment).collect();
        last.push("vote".to_string());
        assert_eq!(unsynced(names), last);
        assert!(LAST_SEGMENTS as u64 > SEGMENTS_AHEAD);
        assert_eq!(unsynced(vec!["vote".into(), segment(0)]), [segment(0), "vote".into()]);
    }

    #[test]
    fn missing_directories_are_made_one_below_the_other() {
        let top = std::env::temp_dir().join(format!("hutong-make-dirs-{}", std::process::id()));
        let dir = top.join("a/b");
        create_private_dir(&dir).unwrap();
        create_private_dir(&dir).unwrap();
        assert!(dir.is_dir());
        fs::write(dir.join("file"), b"").unwrap();
        assert!(create_private_dir(&dir.join("file/c")).is_err());
        fs::remove_dir_all(&top).unwrap();
    }
}
