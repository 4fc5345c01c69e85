//! Warns of listeners that are open to other machines. The findings are also saved in the data
//! directory, because `hutong doctor` doesn't know the options with which a node runs.

use std::io;
use std::path::Path;

use crate::config::security::exposure::Exposure;
use crate::data_dir::{remove_if_there, replace_file};
use hutong_tls::secret_file;

/// The file's name in the data directory. It exists only while something is open.
const NAME: &str = "exposure.json";

/// Logs the findings of a start, and saves them.
pub fn report(exposure: &Exposure, data_dir: &Path) {
    match exposure.findings() {
        None => {}
        Some(findings) if exposure.is_meant => tracing::warn!("--insecure: {findings}"),
        Some(findings) => {
            tracing::warn!(
                "this node is open to other machines: {findings}. If that is meant, say \
                 --insecure. These two lines close it:"
            );
            for line in &exposure.cure {
                tracing::warn!("  {line}");
            }
        }
    }
    // A node must be able to start on a full disk.
    if let Err(error) = save(exposure, data_dir) {
        tracing::warn!("can't update {NAME} for 'hutong doctor': {error}");
    }
}

fn save(exposure: &Exposure, data_dir: &Path) -> io::Result<()> {
    if exposure.findings().is_some() {
        return replace_file(data_dir, NAME, &serde_json::to_vec_pretty(exposure)?);
    }
    remove_if_there(&data_dir.join(NAME))
}

/// The findings of the last start with this data directory.
///
/// # Errors
/// The reason, if the file can't be read.
pub fn of_last_start(data_dir: &Path) -> Result<Exposure, String> {
    let file = data_dir.join(NAME);
    if matches!(file.try_exists(), Ok(false)) {
        return Ok(Exposure::default());
    }
    serde_json::from_str(&secret_file::read_small(&file)?)
        .map_err(|_| format!("{} is damaged, and the next start replaces it", file.display()))
}
