//! The data directory: its files, who owns it, and what a start finds in it.
//!
//! ```text
//! DIR/lock                       flock, so that only one process uses the directory
//! DIR/hutong.json                the settings that were fixed when the directory was created
//! DIR/nodes.json                 the nodes of the cluster. It exists if this node has joined the
//!                                cluster, or once the nodes have changed
//! DIR/exposure.json              what the last start left open to other machines, if anything
//! DIR/acls-on                    exists while this node's cluster has several nodes and ACLs
//! DIR/ages.json                  the clock's jumps, and how long restored records are spared
//! DIR/second-cluster             exists if this node stopped as the founder of a second cluster
//! DIR/votes                      a copy of each group's vote, which tells of lost folders
//! DIR/group-N/                   for each group that this node has a replica of
//! DIR/group-N/segment-%020d.journal   a segment, created in its full length
//! DIR/group-N/spare-%020d.journal     a removed segment in full size, already written, for reuse
//! DIR/group-N/dense-%020d.records     records that have left the journal; it never changes
//! DIR/group-N/vote               term and vote: 8192 bytes
//! DIR/group-N/checkpoint         always replaced as a whole
//! DIR/group-N/gone               other nodes hold this group now, and only its vote is left
//! DIR/group-N/removed-*.tmp      a removed file, whose space is being freed
//! other *.tmp                    incomplete files, which are deleted at start
//! ```

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use nix::fcntl::{FallocateFlags, Flock, FlockArg, fallocate};

use self::check::check;
use self::facts::make_facts;
use self::folders::DirectorySurvey;
use self::vote_copies::VoteCopies;
use crate::config::Config;
use crate::disk::{disk_room, in_place};
use crate::os::aligned::{open_direct, sync_dir};
use crate::os::file_system;
use hutong_core::journal::source::GroupFiles;
use hutong_core::replica::vote::VOTE_FILE_BYTES;
use hutong_core::shard::NodeAddress;
use hutong_core::shard::peers::wire::admin_call::Formation;
use hutong_protocol::limits::{
    ENTRY_ALIGN_BYTES, ENTRY_BYTES_MAX, JOURNAL_WRITES_IN_FLIGHT_MAX, SEGMENT_BYTES_MIN,
    SEGMENTS_AHEAD,
};
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};

pub(crate) mod ages;
pub(crate) mod catalog;
mod check;
pub mod ephemeral;
pub(crate) mod facts;
pub(crate) mod files;
pub(crate) mod folders;
pub mod group_dirs;
pub mod known_nodes;
pub mod mount_note;
pub mod private;
mod salvage;
pub(crate) mod second_cluster;
pub(crate) mod unused;
pub mod vote_copies;

pub use crate::os::random::random;
pub use facts::{DirFacts, DirLevels, directory_text, mark, read_facts};
pub use files::*;
pub use folders::Missing;

/// How many segments at a journal's end may have unfinished writes after a process has ended. The
/// number includes the segments that were created ahead.
const LAST_SEGMENTS: usize = (JOURNAL_WRITES_IN_FLIGHT_MAX * ENTRY_BYTES_MAX)
    .div_ceil(SEGMENT_BYTES_MIN as usize)
    + SEGMENTS_AHEAD as usize
    + 1;
/// How often a start tries to lock the data directory. It must retry, since io_uring releases the
/// files of a killed process only a moment after the process has ended.
const LOCK_TRIES: u32 = 12;
const LOCK_PAUSE: Duration = Duration::from_millis(100);
/// The mode of a directory that only its owner may enter.
const MODE_PRIVATE: u32 = 0o700;
/// The mode of a directory whose permissions the umask alone decides.
const MODE_USUAL: u32 = 0o777;

/// An open data directory. It is locked against other processes until it is dropped.
pub struct DataDir {
    /// The data directory's absolute path, because the runtime accesses files by path.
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
        let found = read_facts(&path)?;
        if found.is_some() {
            private::close_existing(&path);
        }
        check_file_system(&path, &lock, config.ephemeral)?;
        let facts = match found {
            Some(facts) => {
                disk_room::check_first(&path, &facts, false)?;
                facts
            }
            None if config.join => {
                let (formation, nodes) = join(config)?;
                // A node that joins writes `nodes.json` before `hutong.json`. Once `hutong.json`
                // exists, a start doesn't ask the cluster for its nodes again.
                known_nodes::write(&path, &nodes)
                    .with_context(|| format!("can't write {shown}/nodes.json"))?;
                make_facts(&path, config, Some(formation))?
            }
            None => make_facts(&path, config, None)?,
        };
        let known = known_nodes::read(&path)?;
        check(&facts, known.as_deref(), config, &path)?;
        let dir = DataDir { path, facts, known, _lock: lock };
        let survey = DirectorySurvey::of(&dir.path, &dir.facts)?;
        dir.check_folders(&survey)?;
        dir.prepare_groups(&survey, Missing::Make)?;
        // Each Raft group reserves its disk space, even after another one has failed to.
        let reserved = survey.groups.into_iter().map(|group| reserve_group(&dir.path, group));
        let errors = Vec::from_iter(reserved.filter_map(Result::err));
        if let Some(error) = errors.first() {
            tracing::warn!(
                "{error:#}. So a full disk can end this node: free some space, remove copies and \
                 snapshots of the data directory from its disk, and restart the node"
            );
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

    /// The Raft groups of which this node has a replica or has lost one, in ascending order.
    ///
    /// # Errors
    /// If the directory can't be listed.
    pub fn groups_here(&self) -> Result<Vec<RaftGroupId>> {
        Ok(DirectorySurvey::of(&self.path, &self.facts)?.groups)
    }

    /// The nodes of the cluster, as this node last knew them. `None` if they have never changed.
    pub fn known_nodes(&self) -> Option<&[NodeAddress]> {
        self.known.as_deref()
    }

    /// The settings that were fixed when the directory was created.
    pub fn facts(&self) -> &DirFacts {
        &self.facts
    }

    /// The data directory's absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Lists a Raft group's segments and dense files, and reads its vote and its checkpoint.
    pub fn group_files(&self, group: RaftGroupId) -> Result<GroupFiles> {
        group_files(&self.path, group)
    }
}

/// Lists a Raft group's segments and dense files, and reads its vote and its checkpoint.
///
/// # Errors
/// If a system call fails.
pub fn group_files(data_dir: &Path, group: RaftGroupId) -> Result<GroupFiles> {
    let dir = group_dir(data_dir, group);
    let copies = VoteCopies::read(data_dir)?;
    let vote_copy = copies.bytes(group).to_vec();
    if copies.of(group).is_some() && !dir.exists() {
        return Ok(GroupFiles { vote_copy, ..GroupFiles::new(group) });
    }
    let files = files_without_vote(data_dir, group)?;
    let vote_path = dir.join("vote");
    let mut vote =
        salvage::read(&vote_path).with_context(|| format!("can't read {}", vote_path.display()))?;
    if vote.iter().all(|byte| *byte == 0) {
        vote.clear();
    }
    Ok(GroupFiles { vote, vote_copy, ..files })
}

/// Lists a Raft group's segments and dense files, and reads its checkpoint.
fn files_without_vote(data_dir: &Path, group: RaftGroupId) -> Result<GroupFiles> {
    let dir = group_dir(data_dir, group);
    let mut segments = Vec::new();
    let mut dense = Vec::new();
    for name in names_in(&dir)? {
        if let Some(segment) = segment_of_name(&name, "segment-") {
            segments.push(segment);
        } else if let Some(file) = dense_of_name(&name) {
            match fs::metadata(dir.join(&name)) {
                Ok(metadata) => dense.push((file, metadata.len())),
                // A backup lists the files of a running node, which may delete one meanwhile.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => bail!("can't read {}: {error}", dir.join(name).display()),
            }
        }
    }
    dense.sort_unstable();
    segments.sort_unstable();
    let checkpoint = unless_gone(salvage::read(&dir.join("checkpoint")))
        .with_context(|| format!("can't read {}/checkpoint", dir.display()))?;
    let allocated = |segment| disk_room::allocated(&segment_path(data_dir, group, segment));
    let parts = segments.iter().filter_map(|segment| Some((*segment, allocated(*segment)?)));
    let parts = parts.collect();
    Ok(GroupFiles { segments, parts, dense, checkpoint, ..GroupFiles::new(group) })
}

/// Prepares a group's directory at start. It creates missing files, and deletes incomplete ones
/// that a crash has left. It also makes sure that all earlier writes are on disk, because the node
/// relies on the data that it finds, and tells other nodes about it.
///
/// # Errors
/// If a system call fails.
pub(crate) fn prepare_group(data_dir: &Path, group: RaftGroupId) -> Result<()> {
    let dir = group_dir(data_dir, group);
    let shown = dir.display();
    if !dir.exists() {
        // The catalog's directory holds the users' credentials, so it is closed to the owning
        // group, too.
        let made = match group {
            CATALOG_GROUP => fs::DirBuilder::new().mode(MODE_PRIVATE).create(&dir),
            _ => private::create_folder(&dir),
        };
        made.with_context(|| format!("can't make {shown}"))?;
        sync_dir(data_dir).with_context(|| format!("can't sync {}", data_dir.display()))?;
    }
    if let Err(error) = in_place::prepare_folder(&dir) {
        tracing::warn!("can't set NOCOW on {shown}, so a full disk can end this node: {error}");
    }
    let names = names_in(&dir)?;
    for name in &names {
        if name.ends_with(".tmp") && !is_removed(name) {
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
    // The vote file gets its full size now, so that a vote never has to wait for disk space.
    let vote = unless_gone(salvage::read(&dir.join("vote")));
    let mut vote = vote.with_context(|| format!("can't read {shown}/vote"))?.unwrap_or_default();
    if vote.len() < VOTE_FILE_BYTES {
        vote.resize(VOTE_FILE_BYTES, 0);
        replace_file(&dir, "vote", &vote).with_context(|| format!("can't make {shown}/vote"))?;
    }
    Ok(())
}

/// Reserves the disk space of the files that a group may still write to.
fn reserve_group(data_dir: &Path, group: RaftGroupId) -> Result<()> {
    let dir = group_dir(data_dir, group);
    let reserve = |path: PathBuf, may_grow| {
        in_place::reserve(&path, may_grow)
            .with_context(|| format!("can't reserve disk space for {}", path.display()))
    };
    reserve(dir.join("vote"), false)?;
    let names = names_in(&dir)?;
    let segments = names.iter().filter_map(|name| segment_of_name(name, "segment-"));
    let segments = BTreeSet::from_iter(segments);
    // A crash, or a leader with other entries, can take the journal's end back by a segment.
    let writable = segments.iter().rev().take(SEGMENTS_AHEAD as usize + 2);
    for segment in writable {
        reserve(segment_path(data_dir, group, *segment), true)?;
    }
    Ok(())
}

/// Refuses a file system on which no journal can work. Warns of one that weakens a guarantee of the
/// broker, such as durability.
fn check_file_system(path: &Path, empty: &File, is_ephemeral: bool) -> Result<()> {
    let shown = path.display();
    if !file_system::can_reserve(empty) {
        bail!("can't use the data directory {shown}: {}", file_system::NO_FALLOCATE);
    }
    if !is_ephemeral
        && let Some(mount) = file_system::mount_of(path)
        && let Some(weakness) = file_system::weakness(&mount.kind)
    {
        tracing::warn!("the data directory {shown} is on {}: {weakness}", mount.kind);
    }
    Ok(())
}

/// Selects the files of a group that may contain unsynced data. With fdatasync, a write completes
/// before the data is durable.
fn unsynced(mut names: Vec<String>) -> Vec<String> {
    names.retain(|name| name == "vote" || segment_of_name(name, "segment-").is_some());
    // The name `vote` sorts after the names of all segments, so the end of the sorted list has the
    // newest segments and the vote file.
    names.sort_unstable();
    names.split_off(names.len().saturating_sub(LAST_SEGMENTS + 1))
}

/// Creates a directory that only its owner may enter, and its missing parents. An existing
/// directory stays as it is.
///
/// # Errors
/// The system's error.
pub(crate) fn create_private_dir(path: &Path) -> std::io::Result<()> {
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
        // The process may have the right to write to the parent directory, but not to read it.
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// Waits until the writes of a killed process have reached the disk. They can continue after the
/// process has ended (`kernel-notes/009-*`), and would then overwrite newer data.
fn wait_for_writes(path: &Path) {
    let keep = FallocateFlags::FALLOC_FL_KEEP_SIZE;
    // The file's first block is already allocated, so `fallocate` changes nothing. But the call
    // first waits for all direct I/O on the file.
    let waited = open_direct(path, false, 0)
        .and_then(|file| Ok(fallocate(&file, keep, 0, ENTRY_ALIGN_BYTES as i64)?));
    if let Err(error) = waited {
        tracing::debug!("can't wait for writes to {}: {error}", path.display());
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_testkit::TempDir;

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
        let top = TempDir::default();
        let dir = top.join("top/a/b");
        create_private_dir(&dir).unwrap();
        create_private_dir(&dir).unwrap();
        assert!(dir.is_dir());
        fs::write(dir.join("file"), b"").unwrap();
        assert!(create_private_dir(&dir.join("file/c")).is_err());
    }
}
