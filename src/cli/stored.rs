//! The options that name a backup to read, and the words that describe one.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;

use super::bucket::{StoreArgs, open_backup, url_of};
use super::output::{human_age, human_bytes, plural};
use hutong_client::moment::Moment;
use hutong_client::records::now_ms;
use hutong_node::backup::cluster::Contents;
use hutong_node::backup::stored::{Backup, Kind};
use hutong_protocol::model::text::printable;

// This is no doc comment, because clap would show it instead of the command's own description.
#[derive(Debug, Args)]
pub struct StoredArgs {
    /// The place of the backups, for the newest one; one of the directories in it; the copy of a
    /// node; or a bucket such as s3://NAME/PREFIX
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
    /// Take the newest backup from before this time (2026-11-22T08:30Z) or age (2h)
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    before: Option<Moment>,
    /// Do without the file 'checksums'. All records are still checked
    #[arg(long)]
    ignore_checksums_file: bool,
    /// In a bucket, take the newest backup whose name begins like this, such as with its owner
    #[arg(long = "backup", value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    pub store: StoreArgs,
}

impl StoredArgs {
    /// The address of the bucket that has the backup, if it is in one.
    pub fn url(&self) -> Option<&str> {
        url_of(&self.backup)
    }

    /// Opens the newest backup that the options allow.
    pub fn open(&self) -> Result<Backup> {
        self.open_preferring(None, &std::env::temp_dir())
    }

    /// Opens the backup with this [`identity`] if the options allow it, and otherwise the newest
    /// one that they do. Files from a bucket go to a folder in `scratch`.
    pub fn open_preferring(&self, preferred: Option<&str>, scratch: &Path) -> Result<Backup> {
        let is_early = |made_at_ms| self.before.is_none_or(|Moment(before)| made_at_ms < before);
        let Some(bucket) = self.store.open_place(&self.backup)? else {
            return Backup::open(&self.dir(preferred, &is_early)?, !self.ignore_checksums_file);
        };
        let beginning = self.name.as_deref().unwrap_or_default();
        let is_allowed =
            |name: &str, made_at_ms| name.starts_with(beginning) && is_early(made_at_ms);
        open_backup(bucket, &is_allowed, preferred, scratch)
    }

    /// Chooses among the backups in a directory.
    fn dir(&self, preferred: Option<&str>, is_early: &dyn Fn(i64) -> bool) -> Result<PathBuf> {
        ensure!(self.name.is_none(), "--backup is for a bucket: name the directory itself");
        let place = &self.backup;
        if let Some(preferred) = preferred
            && let Ok(Some(dir)) = Backup::find(place, &|found| {
                identity_of(found) == preferred && is_early(found.made_at_ms)
            })
        {
            return Ok(dir);
        }
        if self.before.is_none() {
            return Ok(place.clone());
        }
        Backup::find(place, &|found| is_early(found.made_at_ms))?.with_context(|| {
            format!("{} has no backup of a cluster from before that time", place.display())
        })
    }
}

/// A word that tells a backup from all others.
pub fn identity(stored: &Backup) -> String {
    match (&stored.in_bucket, &stored.kind) {
        (Some(backup), _) => backup.name.text.clone(),
        (None, Kind::Cluster(contents)) => identity_of(contents),
        (None, Kind::Node(facts)) => format!("{:032x}", facts.directory),
    }
}

fn identity_of(contents: &Contents) -> String {
    format!("{:016x}", contents.id)
}

/// Where a backup is, as the subject of a sentence.
pub fn named(stored: &Backup) -> String {
    match &stored.in_bucket {
        Some(backup) => format!("the backup {} in {}", backup.name.text, backup.bucket),
        None => stored.dir.display().to_string(),
    }
}

/// A sentence that says where a backup is, and what it has.
pub fn described(stored: &Backup) -> String {
    let what = match &stored.kind {
        Kind::Cluster(contents) => summary(contents),
        Kind::Node(facts) => {
            format!("node {} of the cluster {}", facts.node_id, printable(&facts.cluster_id))
        }
    };
    format!("{} has {what}", named(stored))
}

/// A description of a cluster backup: its age, its numbers of topics, groups and users, and its
/// size.
pub fn summary(contents: &Contents) -> String {
    format!(
        "the cluster {} as of {}: {} with {}, {}, {}, ACLs, quotas and settings; {}",
        printable(&contents.cluster_id),
        ago(contents.made_at_ms),
        plural(contents.topics, "topic"),
        plural(contents.partitions, "partition"),
        plural(contents.consumer_groups, "consumer group"),
        plural(contents.users, "user"),
        human_bytes(contents.bytes)
    )
}

/// A time in milliseconds since 1970, in words such as `2 h ago`.
pub fn ago(ms: i64) -> String {
    format!("{} ago", human_age(Duration::from_millis(now_ms().saturating_sub(ms).max(0) as u64)))
}
