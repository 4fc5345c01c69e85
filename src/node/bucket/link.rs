//! Opens a node's bucket, and keeps what is known of its health.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use anyhow::{Context, Error, Result};

use crate::bucket::pack_checks::{self, Check};
use crate::config::Config;
use hutong_bucket::{Bucket, Failure};
use hutong_protocol::kafka::bucket_fields::BucketHealth;
use hutong_protocol::model::release::FeatureLevel;

/// How long the four requests may take with which a node tries its bucket.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The bucket of a node.
#[derive(Clone, Debug)]
pub struct NodeBucket {
    pub bucket: Bucket,
    /// Only a directory has them.
    pub(super) thorough_checks: Option<mpsc::Sender<Check>>,
    health: Arc<Mutex<Health>>,
}

/// The findings of the last look at the bucket.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub is_ready: bool,
    pub backed_up_at_ms: Option<i64>,
    pub silent_owners: Vec<u64>,
    /// Why the bucket isn't ready, and why the last round of upkeep has failed on this node.
    pub failed_check: Option<String>,
    pub failed_round: Option<String>,
}

impl NodeBucket {
    /// Opens the bucket that the options name. A refusal only keeps a new node from starting. One
    /// that has records serves them, and says what is wrong.
    pub(crate) fn open(config: &Config, is_new: bool) -> Result<Option<NodeBucket>> {
        let Some(address) = &config.bucket else { return Ok(None) };
        let bucket = Bucket::open(address).map_err(Error::msg)?;
        if is_new
            && config.level_of_new_dir() >= FeatureLevel::BUCKETS
            && let Err(refusal @ Failure::Refused(_)) = bucket.probe(PROBE_TIMEOUT)
        {
            return Err(refusal.into());
        }
        let started = bucket.is_directory().then(|| pack_checks::start(bucket.clone()));
        let thorough_checks = started.transpose().context("can't start a thread for the bucket")?;
        Ok(Some(NodeBucket { bucket, thorough_checks, health: Arc::default() }))
    }

    /// The findings as `hutong cluster status` gets them.
    pub(crate) fn report(&self) -> BucketHealth {
        let health = self.health();
        BucketHealth {
            address: self.bucket.to_string(),
            backed_up_at_ms: health.backed_up_at_ms,
            silent_owners: health.silent_owners.clone(),
            problems: health
                .failed_check
                .iter()
                .chain(&health.failed_round)
                .take(1)
                .cloned()
                .collect(),
        }
    }

    pub(crate) fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
