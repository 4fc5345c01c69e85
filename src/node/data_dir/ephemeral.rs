//! Gives a node with `--ephemeral` a data directory that is deleted when the node ends.
//!
//! The directory has a new random name. So nothing that was there before can be deleted.

use std::path::Path;
use std::{fs, io};

use anyhow::{Context, Result};

use super::random;
use crate::config::Config;

/// Calls `run` with these settings. If they ask for it, `run` gets a new data directory, which is
/// deleted afterwards, also after a failure.
///
/// # Errors
/// The error of `run`, or else why the directory can't be deleted.
pub fn around(mut config: Config, run: impl FnOnce(&Config) -> Result<()>) -> Result<()> {
    if !config.ephemeral {
        return run(&config);
    }
    config.data_dir.push(format!("hutong-ephemeral-{:016x}", u64::from_ne_bytes(random()?)));
    let ended = run(&config);
    let deleted = delete(&config.data_dir);
    ended.and(deleted.with_context(|| format!("can't delete {}", config.data_dir.display())))
}

fn delete(dir: &Path) -> io::Result<()> {
    // The directory is renamed before it is deleted, so that helper threads, which are still
    // running, can add no more files to it.
    let doomed = dir.with_extension("deleted");
    let dir = if fs::rename(dir, &doomed).is_ok() { &doomed } else { dir };
    fs::remove_dir_all(dir)?;
    tracing::info!("the data is deleted, as --ephemeral asks");
    Ok(())
}
