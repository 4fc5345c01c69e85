//! Opens a complete backup of a cluster or of one node, in a directory or a bucket.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Error, Result, anyhow, bail, ensure};

use super::checksums::{CHECKSUMS, Checksums, unreadable};
use super::cluster::place::{self, CONTENTS, Contents};
use super::in_bucket::InBucket;
use super::live_source::Pace;
use super::target::Final;
use crate::data_dir::{DirFacts, NEW_COPY, group_dir, known_nodes, read_facts};
use hutong_core::journal::cluster_tag::ClusterTag;
use hutong_core::metadata::{Catalog, legacy};
use hutong_core::packs::claim_names::ClaimName;
use hutong_core::shard::log::checkpoint::{self, Checkpoint};
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::text::printable;

/// How many damaged files a message names.
const NAMED_MAX: usize = 10;

/// The damaged files of a backup, by their paths within it. Each has a phrase that completes a
/// sentence about the file, such as "is missing".
pub(super) type Faults = BTreeMap<String, String>;

/// A complete backup whose description could be read. Its other files may still be damaged.
pub struct Backup {
    pub dir: PathBuf,
    pub kind: Kind,
    pub level: FeatureLevel,
    pub(super) segment_bytes: u64,
    pub(super) sums: Option<Checksums>,
    /// The backup's objects, if it is in a bucket. `dir` is then a scratch folder that only has the
    /// description, the checkpoints and the votes.
    pub in_bucket: Option<InBucket>,
}

/// Tells the backup of a whole cluster from the copy of a single node, and has its description.
pub enum Kind {
    Cluster(Contents),
    Node(DirFacts),
}

impl Backup {
    /// Opens the backup in a directory, or the newest one if the directory has several. Unless
    /// `by_checksums` is set, the backup's file of checksums is ignored.
    ///
    /// # Errors
    /// If there is no backup, or a file that describes it is damaged.
    pub fn open(path: &Path, by_checksums: bool) -> Result<Backup> {
        let dir = place::backups_in(path)?.pop().unwrap_or(path.to_path_buf());
        if !by_checksums {
            return Backup::with(&dir, None);
        }
        let lost = |why: &str| {
            anyhow!(
                "{} is damaged: {CHECKSUMS} {why}. --ignore-checksums-file does without it",
                dir.display()
            )
        };
        let stored = Backup::with(&dir, Checksums::read(&dir).map_err(|why| lost(&why))?)?;
        match stored.sums.is_some() || legacy::may_lack_checksums(stored.level) {
            true => Ok(stored),
            false => Err(lost("is missing")),
        }
    }

    /// Finds the newest backup of a cluster in a directory that `is_wanted` accepts. The directory
    /// may be a backup itself.
    ///
    /// # Errors
    /// If the description of a backup can't be read, and no newer one is wanted.
    pub fn find(path: &Path, is_wanted: &dyn Fn(&Contents) -> bool) -> Result<Option<PathBuf>> {
        let mut all = place::backups_in(path)?;
        if all.is_empty() && !path.join(NEW_COPY).exists() {
            all.push(path.to_path_buf());
        }
        for dir in all.into_iter().rev() {
            if is_wanted(&read_contents(&dir)?) {
                return Ok(Some(dir));
            }
        }
        Ok(None)
    }

    /// Opens a backup in a bucket, and downloads its checkpoints and votes to a scratch folder
    /// in the directory `above`.
    ///
    /// # Errors
    /// If the backup can't be downloaded, or is damaged.
    pub fn open_in(bucket: hutong_bucket::Bucket, name: ClaimName, above: &Path) -> Result<Backup> {
        let found = InBucket::open(bucket, name, above)?;
        let scratch = &found.scratch;
        let dir = scratch.path().to_path_buf();
        found.download(
            scratch,
            |_, name| matches!(name, "checkpoint" | "vote"),
            &mut Pace::new(None, &mut |_| ()),
        )?;
        scratch.write(&dir, CONTENTS, &serde_json::to_vec(&found.claim.contents)?)?;
        Ok(Backup { in_bucket: Some(found), ..Backup::with(&dir, None)? })
    }

    /// Whether some of the backup's records are in the packs of tiered storage.
    ///
    /// # Errors
    /// If a checkpoint is damaged.
    pub fn has_packs(&self) -> Result<bool> {
        for group in self.groups()? {
            if self.checkpoint(group)?.has_packs() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Opens the backup in a directory. If `sums` is given, the files at the top of the directory
    /// are verified against these checksums.
    pub(super) fn with(dir: &Path, sums: Option<Checksums>) -> Result<Backup> {
        let faults =
            sums.as_ref().map(|sums| sums.check(dir, "", &mut Pace::new(None, &mut |_| ())));
        check_faults(dir, &faults.unwrap_or_default())?;
        let shown = dir.display();
        let kind = match read_facts(dir)? {
            Some(facts) if dir.join(NEW_COPY).exists() => {
                known_nodes::read(dir)?.ok_or_else(|| damaged(dir, "nodes.json is missing"))?;
                Kind::Node(facts)
            }
            Some(_) => bail!(
                "{shown} lacks the file '{NEW_COPY}', so a node has run on it: 'hutong journal \
                 verify' checks a data directory"
            ),
            None if dir.join(NEW_COPY).exists() => bail!(damaged(dir, "hutong.json is missing")),
            None => Kind::Cluster(read_contents(dir)?),
        };
        let (level, segment_bytes) = match &kind {
            Kind::Node(facts) => (facts.level(), facts.segment_bytes),
            Kind::Cluster(contents) => (FeatureLevel(contents.level), contents.segment_bytes),
        };
        ensure!(
            level <= FeatureLevel::NEWEST,
            Final(format!("{shown} is of a later release than this one: use that release"))
        );
        let can_be = (SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&segment_bytes)
            && segment_bytes.is_multiple_of(ENTRY_ALIGN_BYTES as u64);
        ensure!(can_be, damaged(dir, "its JSON file has a segment_bytes that can't be"));
        Ok(Backup { dir: dir.to_path_buf(), kind, level, segment_bytes, sums, in_bucket: None })
    }

    /// The tag by which the files of a restored node name their cluster.
    pub(super) fn cluster_tag(&self) -> ClusterTag {
        let cluster_id = match &self.kind {
            Kind::Node(facts) => &facts.cluster_id,
            Kind::Cluster(contents) => &contents.cluster_id,
        };
        ClusterTag::to_write(cluster_id, self.level)
    }

    /// The backup's description, if this is the backup of a whole cluster.
    pub(super) fn contents(&self) -> Option<&Contents> {
        match &self.kind {
            Kind::Cluster(contents) => Some(contents),
            Kind::Node(_) => None,
        }
    }

    /// Reads the checkpoint with which a restored group begins. An error is a phrase that completes
    /// a sentence about the file, such as "is missing".
    pub(super) fn try_checkpoint(&self, group: RaftGroupId) -> Result<Checkpoint, String> {
        let bytes = fs::read(group_dir(&self.dir, group).join("checkpoint")).map_err(unreadable)?;
        checkpoint::decode(&bytes).map_err(|why| format!("can't be used ({why})"))
    }

    pub(super) fn checkpoint(&self, group: RaftGroupId) -> Result<Checkpoint> {
        self.try_checkpoint(group)
            .map_err(|why| damaged(&self.dir, &format!("group-{group}/checkpoint {why}")))
    }

    pub(super) fn catalog(&self) -> Result<Catalog> {
        let catalog = self.checkpoint(CATALOG_GROUP)?.catalog;
        catalog.ok_or_else(|| damaged(&self.dir, "group-0/checkpoint has no catalog"))
    }

    /// The Raft groups of the cluster, according to the backup's catalog.
    pub(super) fn groups(&self) -> Result<Vec<RaftGroupId>> {
        let catalog = self.catalog()?;
        let layout = catalog.layout();
        Ok(layout.group_ids().filter(|group| !layout.is_given_up(*group)).collect())
    }
}

/// Reads the description of a backup of a cluster.
pub(super) fn read_contents(dir: &Path) -> Result<Contents> {
    ensure!(
        dir.join(CONTENTS).exists() || group_dir(dir, CATALOG_GROUP).exists(),
        "{} has no backup: name the directory that 'hutong cluster backup' was given",
        dir.display()
    );
    let parse = |bytes: Vec<u8>| {
        serde_json::from_slice(&bytes).map_err(|why| format!("can't be used ({why})"))
    };
    let contents = fs::read(dir.join(CONTENTS)).map_err(unreadable).and_then(parse);
    contents.map_err(|why| damaged(dir, &format!("{CONTENTS} {why}")))
}

/// Builds the error which says that a backup is damaged, and can't be restored.
pub(super) fn damaged(dir: &Path, why: &str) -> Error {
    anyhow!("{} is damaged: {}. Restore from another backup", dir.display(), printable(why))
}

/// Fails with the names of the damaged files, if there are any.
pub(super) fn check_faults(dir: &Path, faults: &Faults) -> Result<()> {
    let named = faults.iter().take(NAMED_MAX).map(|(name, why)| format!("{name} {why}"));
    let more = (faults.len() > NAMED_MAX).then(|| format!("{} files in all", faults.len()));
    ensure!(faults.is_empty(), damaged(dir, &Vec::from_iter(named.chain(more)).join("; ")));
    Ok(())
}
