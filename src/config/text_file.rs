//! Reads text files as people save them: in UTF-8 with or without a byte-order mark, or in UTF-16
//! with one.

use std::io::Read;
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};

use super::ByteSize;
use crate::limits::SECURITY_FILE_BYTES_MAX;
use crate::security::secret::Secret;

/// Reads a file. All line ends become `\n`.
///
/// # Errors
/// A message with the file's name, if the file can't be read or has a line that isn't text.
pub fn read(path: &Path) -> Result<String, String> {
    let file = path.display();
    let bytes = std::fs::read(path).map_err(|error| format!("can't read {file}: {error}"))?;
    decode(&bytes).map_err(|why| format!("{file}, {why}"))
}

/// Like [`read`], for a file of at most [`SECURITY_FILE_BYTES_MAX`].
///
/// # Errors
/// As [`read`], and if the file is larger.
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
    let (mut bytes, max) = (Vec::new(), SECURITY_FILE_BYTES_MAX as u64);
    let read = reader.take(max + 1).read_to_end(&mut bytes);
    read.map_err(|error| format!("can't read {origin}: {error}"))?;
    if bytes.len() > SECURITY_FILE_BYTES_MAX {
        return Err(format!("{origin} has more than {}: use another file", ByteSize(max)));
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
pub(super) fn password(text: &[u8]) -> Result<Secret, &'static str> {
    let lines = text.split(|byte| b"\r\n".contains(byte));
    let mut lines = lines.filter(|line| !line.trim_ascii().is_empty());
    match (lines.next(), lines.next()) {
        (Some(line), None) => Ok(Secret::new(line)),
        (Some(_), Some(_)) => Err("has several lines: leave only the password in it"),
        (None, _) => Err("is empty: put a password into it"),
    }
}

/// Turns the bytes of a file into text. All line ends become `\n`.
///
/// # Errors
/// A message with the number of a line that isn't text.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let (encoding, mark_bytes) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let (text, has_errors) = encoding.decode_without_bom_handling(&bytes[mark_bytes..]);
    // This catches a line in another encoding, and UTF-16 without a byte-order mark.
    let strange = if has_errors { '\u{fffd}' } else { '\0' };
    if let Some(at) = text.find(strange) {
        return Err(format!(
            "line {}: this is neither UTF-8 nor UTF-16 with a byte-order mark; save it as UTF-8",
            line_at(&text, at)
        ));
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// The number of the line that contains this place of a text.
pub fn line_at(text: &str, at: usize) -> usize {
    1 + text.as_bytes().iter().take(at).filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_however_it_was_saved() {
        let text = "a = 1\nb = \"\u{e9}\"\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            "\u{feff}a = 1\r\nb = \"\u{e9}\"\r\n".encode_utf16().flat_map(bytes).collect()
        };
        for saved in [
            text.as_bytes().to_vec(),
            ["\u{feff}", text].concat().into_bytes(),
            text.replace('\n', "\r\n").into_bytes(),
            text.replace('\n', "\r").into_bytes(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            assert_eq!(decode(&saved).as_deref(), Ok(text), "{saved:?}");
        }
    }

    #[test]
    fn a_password_keeps_its_spaces_and_loses_its_line_ends() {
        for text in [" a b ", " a b \n", "\n a b \r\n  \r\n"] {
            assert_eq!(password(text.as_bytes()).unwrap().expose(), b" a b ");
        }
        assert!(password(b"\n").unwrap_err().contains("empty"));
        assert!(password(b"admin\nsecret").unwrap_err().contains("several lines"));
    }

    #[test]
    fn a_file_that_should_be_small_is_refused_when_it_is_large() {
        let path = std::env::temp_dir().join(format!("hutong-small-{}", std::process::id()));
        for extra in [0, 1] {
            std::fs::write(&path, vec![b'a'; SECURITY_FILE_BYTES_MAX + extra]).unwrap();
            assert_eq!(read_small(&path).is_ok(), extra == 0);
        }
        std::fs::remove_file(&path).unwrap();
    }

    #[test]
    fn what_is_no_text_is_refused_with_its_line() {
        let utf16: Vec<u8> = "a = 1".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (saved, line) in [(&b"a\nb\n# Gr\xfc\xdfe\n"[..], "line 3: "), (&utf16, "line 1: ")] {
            let said = decode(saved).unwrap_err();
            assert!(said.starts_with(line) && said.contains("UTF-8"), "{said}");
        }
    }
}
