//! Puts users' names and paths into messages, at a bounded length and without control characters.

use super::limits::QUOTED_CHARS_MAX;

/// The start of a text.
pub fn short(text: &str) -> String {
    let mut letters = text.chars().map(printable);
    let mut start: String = letters.by_ref().take(QUOTED_CHARS_MAX).collect();
    start.extend(letters.next().map(|_| '…'));
    start
}

/// The start of a text, in quotes.
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", short(text))
}

/// A JSON pointer with one more segment. A long one loses its start.
pub fn below(path: &str, segment: &str) -> String {
    let path = format!("{path}/{}", short(segment).replace('~', "~0").replace('/', "~1"));
    match path.char_indices().nth_back(QUOTED_CHARS_MAX) {
        Some((at, _)) if at > 0 => format!("…{}", &path[at..]),
        _ => path,
    }
}

fn printable(letter: char) -> char {
    if letter.is_control() { char::REPLACEMENT_CHARACTER } else { letter }
}
