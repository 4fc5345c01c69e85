//! Starts the two background threads that a node with a bucket has: `watch` and `rounds`.

use anyhow::{Context, Result};

use crate::bucket::rounds::{Rounds, SCRATCH};
use crate::bucket::watch::BucketWatch;
use crate::config::Config;
use crate::data_dir::random;
use crate::metrics::NodeFacts;

/// Starts the threads that check the bucket and make backups into it, if the node has a bucket.
pub(crate) fn start(node: &NodeFacts, config: &Config) -> Result<()> {
    // A backup that was interrupted by the last stop may have left its scratch folder behind.
    let _ = std::fs::remove_dir_all(node.data_dir.join(SCRATCH));
    // Without these threads the node gets no owner in the bucket, and so uploads nothing.
    let Some(link) = node.bucket.clone().filter(|_| !config.is_frozen) else { return Ok(()) };
    let candidate = u64::from_ne_bytes(random()?);
    let watch = BucketWatch { node: node.clone(), link: link.clone(), candidate };
    spawn("bucket-watch", move || watch.run())?;
    let part_bytes = config.memory.packs.pack / 2;
    let rounds = Rounds { node: node.clone(), link, part_bytes, candidate };
    spawn("bucket-backup", move || rounds.run())
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<()> {
    let thread = std::thread::Builder::new().name(name.into());
    thread.spawn(work).map(drop).context("can't start a thread for the bucket")
}
