//! Reads the small files that hold keys, certificates, passwords and tokens, and finds the files
//! that options name.

use std::io::Read;
use std::path::{Path, PathBuf};

use hutong_protocol::limits::SECURITY_FILE_BYTES_MAX;
use hutong_protocol::model::text::{decode, is_odd_space};
use hutong_protocol::security::secret::Secret;

/// A path as a person means it: `~` at its start is the home directory. A path that exists as it is
/// written stays as it is.
///
/// # Errors
/// The path begins with something else that only a shell could replace.
pub fn meant(path: &Path) -> Result<PathBuf, String> {
    let first = path.iter().next().map(|component| component.to_string_lossy()).unwrap_or_default();
    if !first.starts_with(['~', '$']) || path.exists() {
        return Ok(path.to_owned());
    }
    let home = path.strip_prefix("~").ok().zip(std::env::home_dir());
    let whole = home.map(|(rest, home)| home.iter().chain(rest).collect());
    whole.ok_or_else(|| format!("only a shell knows what {first} is: write the whole path"))
}

/// Reads a text file of at most [`SECURITY_FILE_BYTES_MAX`]. All line ends become `\n`.
///
/// # Errors
/// A message with the file's name, if the file can't be read, is larger, or isn't text.
pub fn read_small(path: &Path) -> Result<String, String> {
    decode(&read_small_bytes(path)?).map_err(|why| format!("{}, {why}", path.display()))
}

/// Reads the bytes of a file of at most [`SECURITY_FILE_BYTES_MAX`].
///
/// # Errors
/// A message with the file's name, if the file can't be read or is larger.
pub fn read_small_bytes(path: &Path) -> Result<Vec<u8>, String> {
    let file = path.display().to_string();
    let opened =
        std::fs::File::open(path).map_err(|error| format!("can't read {file}: {error}"))?;
    read_bounded(opened, &file)
}

fn read_bounded(reader: impl Read, origin: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let max = SECURITY_FILE_BYTES_MAX as u64;
    let read = reader.take(max + 1).read_to_end(&mut bytes);
    read.map_err(|error| format!("can't read {origin}: {error}"))?;
    if bytes.len() > SECURITY_FILE_BYTES_MAX {
        return Err(format!("{origin} has more than {}MiB: use another file", max >> 20));
    }
    Ok(bytes)
}

/// Reads a file whose only line is a password. Spaces belong to the password.
///
/// # Errors
/// As [`read_small`], and if the file has no such line or several.
pub fn read_password(path: &Path) -> Result<Secret, String> {
    password(read_small(path)?.as_bytes()).map_err(|why| format!("{} {why}", path.display()))
}

/// Like [`read_password`], for a stream. Errors call it `origin`.
///
/// # Errors
/// As [`read_password`].
pub fn password_from(reader: impl Read, origin: &str) -> Result<Secret, String> {
    let text = decode(&read_bounded(reader, origin)?).map_err(|why| format!("{origin}, {why}"))?;
    password(text.as_bytes()).map_err(|why| format!("{origin} {why}"))
}

/// The password in a text, without the line ends that editors and `echo` add. An error continues a
/// sentence about the text.
pub fn password(text: &[u8]) -> Result<Secret, &'static str> {
    let lines = text.split(|byte| b"\r\n".contains(byte));
    let mut lines = lines.filter(|line| !line.trim_ascii().is_empty());
    match (lines.next(), lines.next()) {
        (Some(line), None) => Ok(Secret::new(line)),
        (Some(_), Some(_)) => Err("has several lines: leave only the password in it"),
        (None, _) => Err("is empty: put a password into it"),
    }
}

/// Says so if a password begins or ends with a space, which nobody sees in a file. The text
/// continues a sentence about the password.
pub fn stray_space(password: &Secret) -> Option<&'static str> {
    let text = String::from_utf8_lossy(password.expose());
    let is_space = |letter: char| letter.is_whitespace() || is_odd_space(letter);
    match (text.starts_with(is_space), text.ends_with(is_space)) {
        (_, true) => Some("ends with a space, which counts as a part of it"),
        (true, _) => Some("begins with a space, which counts as a part of it"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_keeps_its_spaces_and_loses_its_line_ends() {
        for text in [" a b ", " a b \n", "\n a b \r\n  \r\n"] {
            assert_eq!(password(text.as_bytes()).unwrap().expose(), b" a b ");
        }
        let stray = |text: &str| stray_space(&password(text.as_bytes()).unwrap());
        assert_eq!(stray("a b\r\n"), None);
        assert!(stray("ab \n").unwrap().starts_with("ends"));
        assert!(stray("\u{a0}ab").unwrap().starts_with("begins"));
        assert!(password(b"\n").unwrap_err().contains("empty"));
        assert!(password(b"admin\nsecret").unwrap_err().contains("several lines"));
    }

    #[test]
    fn a_file_that_should_be_small_is_refused_when_it_is_large() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        for extra in [0, 1] {
            std::fs::write(&path, vec![b'a'; SECURITY_FILE_BYTES_MAX + extra]).unwrap();
            assert_eq!(read_small(&path).is_ok(), extra == 0);
        }
    }
}
