//! Text from outside. A file is decoded as people save it: in UTF-8 with or without a byte-order
//! mark, or in UTF-16 with one.

use encoding_rs::{Encoding, UTF_8};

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

/// Whether a character looks like a space or like nothing, and is no space to a parser. Web pages
/// and word processors put such characters into text that people copy.
pub fn is_odd_space(letter: char) -> bool {
    !letter.is_ascii() && letter.is_whitespace() || matches!(letter, '\u{200b}' | '\u{feff}')
}

/// The cause and the cure of a mistake in a piece of a file, if the piece has an odd space.
pub fn odd_space_in(piece: &str) -> Option<String> {
    let letter = piece.chars().find(|letter| is_odd_space(*letter))?;
    let name = match letter {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
        _ if letter.is_whitespace() => "an unusual space",
        _ => "an invisible character",
    };
    let cure = if letter.is_whitespace() { "type a plain space in its place" } else { "remove it" };
    Some(format!("it has {name} (U+{:04X}): {cure}", u32::from(letter)))
}

/// Replaces control characters in a text from a server or a file, which could otherwise control the
/// terminal. So are those that break a line, or turn the direction of the text behind them.
pub fn printable(text: &str) -> String {
    let controls =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars().map(|c| if controls(c) { '?' } else { c }).collect()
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
    fn what_is_no_text_is_refused_with_its_line() {
        let utf16: Vec<u8> = "a = 1".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (saved, line) in [(&b"a\nb\n# Gr\xfc\xdfe\n"[..], "line 3: "), (&utf16, "line 1: ")] {
            let said = decode(saved).unwrap_err();
            assert!(said.starts_with(line) && said.contains("UTF-8"), "{said}");
        }
    }

    #[test]
    fn an_odd_space_is_named() {
        assert_eq!(odd_space_in("a =\t'\u{e9}'"), None);
        assert!(odd_space_in("a\u{a0}= 1").unwrap().contains("no-break space (U+00A0)"));
        assert!(odd_space_in("\u{200b}a = 1").unwrap().contains("(U+200B): remove it"));
    }

    #[test]
    fn control_characters_are_not_passed_on() {
        assert_eq!(printable("a\x1b[2Jb\n"), "a?[2Jb?");
        assert_eq!(printable("a\u{202e}b\u{9b}\u{e9}"), "a?b?\u{e9}");
    }
}
