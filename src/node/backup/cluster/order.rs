//! The parameters of a backup into a bucket.

use std::path::Path;

use anyhow::Result;

use super::shards::Survey;
use crate::backup::live_source::Limits;
use crate::bucket::claims::now_ms;
use crate::metrics::NodeFacts;
use hutong_bucket::Bucket;
use hutong_core::metadata::BucketConfig;
use hutong_core::packs::claim_names::{ClaimKind, ClaimName};

/// The parameters of one backup into a bucket.
pub(crate) struct BucketOrder<'a> {
    /// The bucket that gets the backup. For a manual backup, this needn't be the cluster's bucket.
    pub place: &'a Bucket,
    pub maker: Maker<'a>,
    /// Asks all shards of the cluster about their Raft groups.
    pub survey: &'a dyn Fn() -> Result<Survey>,
    /// A local folder in which the backup's files are prepared for their upload.
    pub scratch: &'a Path,
    pub limits: Limits,
    /// The size of the objects into which the backup's files are cut.
    pub part_bytes: usize,
}

/// Tells an automatic backup from a manual one.
pub(crate) enum Maker<'a> {
    /// A node of the cluster makes an automatic backup, with the cluster's settings for its bucket.
    Node(&'a NodeFacts, BucketConfig),
    /// `hutong cluster backup` makes a manual backup.
    Command {
        /// The cluster's own bucket, from which packs are copied if the backup goes elsewhere.
        cluster_bucket: Option<&'a Bucket>,
        /// Tells the operator what the backup waits for.
        warn: fn(&str),
    },
}

impl Maker<'_> {
    /// The kind of the claim that protects the backup's objects while the backup is in progress.
    pub fn unfinished_kind(&self) -> ClaimKind {
        match self {
            Maker::Node(..) => ClaimKind::Attempt,
            Maker::Command { .. } => ClaimKind::Begun,
        }
    }

    /// The kind of the claim that describes the complete backup.
    pub fn complete_kind(&self) -> ClaimKind {
        match self {
            Maker::Node(..) => ClaimKind::Automatic,
            Maker::Command { .. } => ClaimKind::Backup,
        }
    }

    /// The number of backup intervals since 1970, or `None` for a manual backup. By this number,
    /// automatic backups take turns in verifying the objects that they reuse.
    pub fn round(&self) -> Option<usize> {
        let Maker::Node(_, config) = self else { return None };
        Some((now_ms() / config.backup_ms.max(1)) as usize)
    }

    /// Whether the new backup must not reuse uploaded files that have deleted records. At least two
    /// automatic backups in each period of `erase_ms` refuse such files, since the first of them
    /// may find a checkpoint from before a deletion.
    pub fn must_erase(&self, all: &[ClaimName], owner: u64) -> bool {
        let Maker::Node(_, config) = self else { return false };
        let period = |time_ms: i64| time_ms / (config.erase_ms / 2).max(1);
        let last =
            all.iter().rfind(|name| name.owner == owner && name.kind == ClaimKind::Automatic);
        // The last backup may have begun one backup interval before the time in its name.
        last.is_some_and(|last| {
            period(last.made_at_ms.saturating_sub(config.backup_ms)) != period(now_ms())
        })
    }
}
