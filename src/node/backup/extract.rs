//! Makes an *extract* of a backup: the data directory of a single node that has only some topics,
//! and that only one user can log in to.
//!
//! Only the Raft groups with partitions of those topics get their journals and dense files. All
//! others begin empty, with the consumer groups and transactions in their checkpoints.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::restore::{Expired, Order};
use super::stored::{Backup, Kind};
use super::topics::StoredTopic;
use crate::config::ByteSize;
use crate::data_dir::{group_dir, names_in, random};
use crate::os::process::disk;
use hutong_core::metadata::Catalog;
use hutong_core::shard::log::checkpoint::Checkpoint;
use hutong_protocol::limits::{SMALL_JOURNAL_AHEAD_BYTES, SMALL_JOURNAL_STEP_BYTES};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::security::scram::{Credential, Hash, ITERATIONS_MIN, SALT_BYTES};
use hutong_protocol::security::secret::Secret;

/// The only user of an extract.
pub const USER: &str = "restore";
/// The mechanism by which that user logs in.
pub const HASH: Hash = Hash::Sha256;

/// The disk space that the node takes for the new entries of each Raft group, even an empty one.
const ROOM_OF_JOURNAL: u64 = SMALL_JOURNAL_AHEAD_BYTES.next_multiple_of(SMALL_JOURNAL_STEP_BYTES);

/// The contents of an extract.
pub struct Extract {
    pub topics: Vec<Chosen>,
    /// Settings that these topics get in place of those in the backup.
    pub settings: Vec<(String, String)>,
    /// The password of [`USER`].
    pub password: Secret,
}

/// A topic of the backup, and the name that it has in the extract.
pub struct Chosen {
    pub stored: StoredTopic,
    pub name: String,
}

/// What it takes to start a node on an extract, and what the restore has found.
pub struct Extracted {
    pub node: NodeId,
    /// The number of Raft groups that the cluster was formed with.
    pub groups: u32,
    pub expired: Expired,
}

impl Extract {
    /// Whether a Raft group has partitions of the chosen topics.
    pub(super) fn reads(&self, group: RaftGroupId) -> bool {
        self.topics.iter().any(|topic| topic.stored.groups.contains(&group))
    }

    /// Changes the backup's catalog into that of the extract.
    pub(super) fn narrow(&self, catalog: &mut Catalog) -> Result<()> {
        let names = self.topics.iter().map(|topic| (topic.stored.topic_id(), topic.name.as_str()));
        catalog.keep_only(&names.collect(), &self.settings).context("can't restore the topics")?;
        let salt = random::<SALT_BYTES>()?.to_vec();
        let credential = Credential::from_password(HASH, &self.password, salt, ITERATIONS_MIN);
        Ok(catalog.admit_only(USER, credential, Secret::new(random::<32>()?))?)
    }
}

/// The checkpoint of a Raft group that begins with an empty journal. The group may coordinate the
/// consumer groups and the open transactions of the chosen topics, so it keeps those.
pub(super) fn without_records(whole: Checkpoint) -> Checkpoint {
    let mut empty = Checkpoint::before_all(whole.members);
    empty.stores.consumer_groups = whole.stores.consumer_groups;
    empty.stores.transactions = whole.stores.transactions;
    empty
}

impl Backup {
    /// Writes an extract to the new directory `to`. `progress` is called with the number of bytes
    /// that were read so far.
    ///
    /// # Errors
    /// If the backup is damaged, or the disk lacks room.
    pub fn extract(
        &self,
        only: &Extract,
        to: &Path,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Extracted> {
        self.check_room(only, to.parent().unwrap_or(to))?;
        let node = match &self.kind {
            Kind::Node(facts) => NodeId(facts.node_id),
            Kind::Cluster(_) => NodeId(0),
        };
        let order = Order { to, node, nodes: &[node], holds_retention: true, only: Some(only) };
        let expired = self.restore(&order, progress)?.expired;
        Ok(Extracted { node, groups: self.catalog()?.layout().formed_groups, expired })
    }

    /// Fails before anything is written if the extract would fill the disk, which a node may use.
    fn check_room(&self, only: &Extract, dir: &Path) -> Result<()> {
        let all = self.groups()?;
        let read = all.iter().copied().filter(|group| only.reads(*group));
        let sizes = Vec::from_iter(read.map(|group| self.bytes_of(group)));
        // A journal from a bucket is downloaded before it is copied, one group at a time.
        let downloaded = self.in_bucket.as_ref().and(sizes.iter().max()).unwrap_or(&0);
        let needed = sizes.iter().sum::<u64>() + downloaded + all.len() as u64 * ROOM_OF_JOURNAL;
        let free = disk(dir).filter(|(_, size)| *size > 0).map_or(u64::MAX, |(free, _)| free);
        let mib = |bytes: u64| ByteSize(bytes >> 20 << 20);
        ensure!(
            needed <= free,
            "the Raft groups with these topics need {} in {}, which has {} free: name another \
             place in TMPDIR",
            mib(needed),
            std::env::temp_dir().display(),
            mib(free)
        );
        Ok(())
    }

    /// The disk space that the files of a Raft group take.
    fn bytes_of(&self, group: RaftGroupId) -> u64 {
        if let Some(backup) = &self.in_bucket {
            let folder = format!("group-{group}/");
            let files = backup.claim.files.iter().filter(|(path, _)| path.starts_with(&folder));
            return files.flat_map(|(_, file)| &file.parts).map(|part| part.bytes).sum();
        }
        // The segments of a backup are sparse. The restore itself names a file that is missing.
        let dir = group_dir(&self.dir, group);
        let names = names_in(&dir).unwrap_or_default();
        let files = names.iter().filter_map(|name| fs::metadata(dir.join(name)).ok());
        files.map(|file| file.blocks() * 512).sum()
    }
}
