//! Opens a node's bucket, and keeps what is known of its health.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use anyhow::{Context, Error, Result};

use crate::bucket::pack_checks::{self, Check};
use crate::config::Config;
use hutong_bucket::{Bucket, Failure};
use hutong_protocol::kafka::bucket_fields::BucketHealth;

/// The timeout for a node's test of its bucket, which puts, gets, lists and deletes a small object.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// A node's open bucket, together with what the node knows of the bucket's health.
#[derive(Clone, Debug)]
pub struct NodeBucket {
    pub bucket: Bucket,
    /// The queue of the thread that reads whole packs to verify them. It only exists if the bucket
    /// is a directory.
    pub(super) thorough_checks: Option<mpsc::Sender<Check>>,
    health: Arc<Mutex<Health>>,
}

/// The results of a node's latest checks of its bucket.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// Whether the bucket answers, and has a claim that shows it to be this cluster's bucket.
    pub is_ready: bool,
    /// The date of the cluster's newest backup in milliseconds since 1970, or 0 if there is none.
    /// `None` if automatic backups are off, or the bucket isn't known to be the cluster's.
    pub backed_up_at_ms: Option<i64>,
    /// The other clusters that have stopped writing to the bucket, and whose objects no cluster has
    /// taken over.
    pub silent_owners: Vec<u64>,
    /// Why the bucket can't be used.
    pub failed_check: Option<String>,
    /// Why this node's last automatic backup or garbage collection has failed.
    pub failed_round: Option<String>,
}

impl NodeBucket {
    /// Opens the bucket that the options name. A bucket that refuses requests only keeps a new node
    /// from starting. A node that already has records starts anyway, and logs the problem.
    pub(crate) fn open(config: &Config, is_new: bool) -> Result<Option<NodeBucket>> {
        let Some(address) = &config.bucket else { return Ok(None) };
        let bucket = Bucket::open(address).map_err(Error::msg)?;
        if is_new && let Err(refusal @ Failure::Refused(_)) = bucket.probe(PROBE_TIMEOUT) {
            return Err(refusal.into());
        }
        let started = bucket.is_directory().then(|| pack_checks::start(bucket.clone()));
        let thorough_checks = started.transpose().context("can't start a thread for the bucket")?;
        Ok(Some(NodeBucket { bucket, thorough_checks, health: Arc::default() }))
    }

    /// The bucket's health, in the form in which `hutong cluster status` gets it.
    pub(crate) fn report(&self) -> BucketHealth {
        let health = self.health();
        let problem = health.failed_check.as_ref().or(health.failed_round.as_ref());
        BucketHealth {
            address: self.bucket.to_string(),
            backed_up_at_ms: health.backed_up_at_ms,
            silent_owners: health.silent_owners.clone(),
            problems: Vec::from_iter(problem.cloned()),
        }
    }

    pub(crate) fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
