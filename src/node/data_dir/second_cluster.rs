//! Remembers that a node has found out that it founded a second cluster.
//!
//! A service manager starts a node again that has stopped. Each time, the node would take records
//! until a node of the first cluster dials it.

use std::path::Path;

use anyhow::{Result, bail};

use super::files::{read_if_there, replace_file};

/// The file's name in the data directory. It has the reason for which the node has stopped.
const NAME: &str = "second-cluster";

/// Keeps the node from starting again, after it has stopped as a second cluster for this reason.
pub(crate) fn note(data_dir: &Path, reason: &str) {
    if let Err(error) = replace_file(data_dir, NAME, reason.as_bytes()) {
        let shown = data_dir.display();
        tracing::warn!("can't write {shown}/{NAME}, so don't start this node as it is: {error}");
    }
}

/// Checks that the node hasn't stopped as a second cluster before.
///
/// # Errors
/// The reason of that stop, with the cures.
pub(crate) fn check(data_dir: &Path) -> Result<()> {
    let file = data_dir.join(NAME);
    let Some(reason) = read_if_there(&file)? else { return Ok(()) };
    bail!(
        "an earlier start has ended, since {}. To keep the second cluster instead, stop the nodes \
         of the first one for good, and delete {}",
        String::from_utf8_lossy(&reason),
        file.display()
    )
}
