//! Reads text files as people save them.

use std::path::Path;

use hutong_protocol::model::text::odd_space_in;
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

/// The message for a mistake at this place of a file's text. If the line or the quoted value has a
/// character that only looks like a space, the message names it, since nobody sees it.
pub fn mistake(path: &Path, text: &str, at: usize, why: &str) -> String {
    let file = path.display();
    let line = line_at(text, at);
    let typed = text.lines().nth(line - 1).unwrap_or_default();
    let without_comment = typed.split('#').next().unwrap_or_default();
    match odd_space_in(without_comment).or_else(|| odd_space_in(why)) {
        Some(cause) => format!("{file}, line {line}: {}; {cause}", why.trim_end_matches('?')),
        None => format!("{file}, line {line}: {why}"),
    }
}
