//! The text that one gets by copying a key or a value from the web UI into a search field.
//!
//! The browser indents JSON and spells out invisible characters (`web/bytes.js`), and a search
//! field turns line breaks into spaces. The functions here do the same, and write each run of white
//! space as one space.

/// A field as the view *Text* shows it.
pub fn as_text(field: &[u8]) -> String {
    let text = String::from_utf8_lossy(field);
    let mut line = String::with_capacity(text.len());
    for (at, letter) in text.char_indices() {
        if matches!(letter, ' ' | '\n' | '\t') || text[at..].starts_with("\r\n") {
            add_space(&mut line);
        } else if is_spelled_out(letter) {
            line.push_str(&format!("\\u{:04x}", u32::from(letter)));
        } else {
            line.push(letter);
        }
    }
    line
}

/// A text of [`as_text`] as the view *JSON* shows it. `None` if it is no object and no array.
pub fn as_json(text: &str) -> Option<String> {
    let text = Some(text.trim()).filter(|text| text.starts_with(['{', '[']))?;
    let mut line = String::with_capacity(text.len());
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (at, letter) in text.char_indices() {
        let is_empty_at =
            |at: usize| matches!(text.as_bytes().get(at..at + 2), Some(b"{}" | b"[]"));
        match letter {
            _ if is_quoted => {
                is_quoted = is_escaped || letter != '"';
                is_escaped = !is_escaped && letter == '\\';
                line.push(letter);
            }
            ' ' => {}
            '{' | '[' | ',' | ':' if !is_empty_at(at) => line.extend([letter, ' ']),
            '}' | ']' if !is_empty_at(at - 1) => {
                add_space(&mut line);
                line.push(letter);
            }
            _ => {
                is_quoted = letter == '"';
                line.push(letter);
            }
        }
    }
    Some(line)
}

/// The parts of a copied text that the field itself must have, since no view changes them.
pub fn unchanged_words(copied: &str) -> impl Iterator<Item = &str> {
    let words = copied.split([' ', '{', '}', '[', ']', ',', ':']);
    words.filter(|word| !word.is_empty() && !word.contains(['\\', char::REPLACEMENT_CHARACTER]))
}

fn add_space(line: &mut String) {
    if !line.ends_with(' ') {
        line.push(' ');
    }
}

/// Whether a character is invisible, or would reorder the text around it.
fn is_spelled_out(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}')
        || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_spaced_outside_of_its_strings() {
        let field = "{\"a\" :[1,{}],\r\n\t\"b\\\"\":\"c,{d}\\\\\",\"e\":[ ]}\n";
        let shown = r#"{ "a": [ 1, {} ], "b\"": "c,{d}\\", "e": [ ] }"#;
        assert_eq!(as_json(&as_text(field.as_bytes())).unwrap(), shown);
        assert_eq!(as_json("a: {b}"), None);
    }

    #[test]
    fn invisible_characters_are_spelled_out() {
        let shown = as_text("one\r\n  two\r\u{202e}ü: 3".as_bytes());
        assert_eq!(shown, r"one two\u000d\u202eü: 3");
        assert_eq!(Vec::from_iter(unchanged_words(&shown)), ["one", "3"]);
    }
}
