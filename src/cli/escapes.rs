//! Backslash escapes: reads them in options, and writes them where a terminal shows records.

use std::str::{Chars, FromStr};

/// A separator of one or more bytes, which the user types with escapes such as `\t`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Separator(pub Vec<u8>);

impl FromStr for Separator {
    type Err = String;

    fn from_str(text: &str) -> Result<Separator, String> {
        let mut rest = text.chars();
        let mut bytes = Vec::new();
        while let Some(first) = rest.next() {
            put_unescaped(&mut bytes, first, &mut rest)?;
        }
        if bytes.is_empty() { Err("it can't be empty".into()) } else { Ok(Separator(bytes)) }
    }
}

/// Appends the character `first`. If it begins an escape, the remainder is taken from `rest`.
pub fn put_unescaped(out: &mut Vec<u8>, first: char, rest: &mut Chars<'_>) -> Result<(), String> {
    if first != '\\' {
        put_char(out, first);
        return Ok(());
    }
    let byte = match rest.next() {
        Some('n') => Some(b'\n'),
        Some('r') => Some(b'\r'),
        Some('t') => Some(b'\t'),
        Some('0') => Some(0),
        Some('\\') => Some(b'\\'),
        Some('x') => {
            (0..2).try_fold(0, |high, _| Some(high * 16 + rest.next()?.to_digit(16)? as u8))
        }
        _ => None,
    };
    out.push(byte.ok_or(r"the escapes are \n, \r, \t, \0, \\ and \x with two hex digits")?);
    Ok(())
}

/// Appends bytes so that they can't control a terminal. Line feeds and tabs remain.
pub fn put_harmless(out: &mut Vec<u8>, bytes: &[u8]) {
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if letter.is_control() && !matches!(letter, '\n' | '\t') {
                out.extend(letter.encode_utf8(&mut [0; 4]).as_bytes().escape_ascii());
            } else {
                put_char(out, letter);
            }
        }
        out.extend(chunk.invalid().escape_ascii());
    }
}

fn put_char(out: &mut Vec<u8>, letter: char) {
    out.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
}
