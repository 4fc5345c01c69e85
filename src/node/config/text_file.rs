//! Reads text files as people save them.

use std::path::Path;

pub use hutong_protocol::model::text::{decode, line_at};
pub use hutong_tls::secret_file::{password_from, read_password, read_small, read_small_bytes};

/// Reads a file. All line ends become `\n`.
///
/// # Errors
/// A message with the file's name, if the file can't be read or has a line that isn't text.
pub fn read(path: &Path) -> Result<String, String> {
    let file = path.display();
    let bytes = std::fs::read(path).map_err(|error| format!("can't read {file}: {error}"))?;
    decode(&bytes).map_err(|why| format!("{file}, {why}"))
}
