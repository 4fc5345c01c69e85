//! Helps to tell a user about a mistake: finds the name that was probably meant, and puts plain
//! words in place of those of Rust and its libraries.

/// Parts of the messages of parsers, each with its plain form.
const PLAIN: [(&str, &str); 23] = [
    ("invalid digit found in string", "it must be a whole number, without a unit or separators"),
    ("cannot parse integer from empty string", "it must be a whole number"),
    ("cannot parse float from empty string", "it must be a number"),
    ("invalid float literal", "it must be a number"),
    ("number too large to fit in target type", "the number is too large"),
    ("number too small to fit in target type", "the number is too small"),
    ("number would be zero for non-zero type", "it must be at least 1"),
    ("invalid type: ", "it is "),
    ("invalid value: ", "it is "),
    ("it is string ", "it is the text "),
    ("it is integer ", "it is the number "),
    ("it is floating point ", "it is the fraction "),
    ("it is boolean ", "it is "),
    ("it is sequence", "it is a list"),
    ("it is map", "it is a table of fields"),
    ("unknown variant ", "there is no choice "),
    ("expected a boolean", "expected true or false, without quotes"),
    ("expected a string", "expected text in quotes"),
    ("expected path string", "expected a path in quotes"),
    ("expected a sequence", "expected a list"),
    ("expected u16", "expected a whole number from 0 to 65535"),
    ("expected f64", "expected a number"),
    ("EOF while parsing", "the text ends within"),
];

/// The name that a misspelt one is nearest to, if any is near.
pub fn nearest<'a>(typed: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let lower = typed.to_lowercase();
    let most = (typed.len() / 3).min(3);
    // Most names are ruled out by their lengths, which is quick.
    let alike =
        names.into_iter().filter(|name| *name != typed && name.len().abs_diff(typed.len()) <= most);
    let measured = alike.map(|name| (strsim::osa_distance(&lower, &name.to_lowercase()), name));
    measured.min().filter(|(distance, _)| *distance <= most).map(|(_, name)| name)
}

/// A parser's message, for somebody who knows no Rust.
pub fn plain(message: &str) -> String {
    let mut text = PLAIN.iter().fold(message.to_owned(), |text, (from, to)| text.replace(from, to));
    for (types, words) in [
        (&["u8", "u32", "u64", "usize"][..], "expected a whole number that isn't negative"),
        (&["i16", "i32", "i64"], "expected a whole number"),
    ] {
        types.iter().for_each(|name| text = text.replace(&format!("expected {name}"), words));
    }
    // clap writes a range as Rust does. It leaves out the end, or names the largest number there
    // is.
    let Some((before, range)) = text.split_once(" is not in ") else { return text };
    let end = range.find(char::is_whitespace).unwrap_or(range.len());
    let Some((min, max)) = range[..end].split_once("..") else { return text };
    match max.strip_prefix('=').filter(|max| max.len() < 10) {
        Some(max) => format!("{before} is not from {min} to {max}{}", &range[end..]),
        None => format!("{before} is less than {min}, or too large{}", &range[end..]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_near_name_is_offered() {
        let near = |typed| nearest(typed, ["orders", "order-events", "payments", "a"]);
        assert_eq!(["ordres", "order", "ORDERS"].map(near), [Some("orders"); 3]);
        assert_eq!(["orders", "shipments", "b", ""].map(near), [None; 4]);
    }

    #[test]
    fn messages_lose_the_words_of_rust() {
        for (said, told) in [
            ("invalid type: string \"x\", expected u16", "it is the text \"x\", expected a whole"),
            ("0 is not in 1..=3600 (--help)", "0 is not from 1 to 3600 (--help)"),
            ("0 is not in 1..=2147483647", "0 is less than 1, or too large"),
            ("0 is not in 1..18446744073709551615", "0 is less than 1, or too large"),
            ("node 3 is not in --peers", "node 3 is not in --peers"),
        ] {
            assert!(plain(said).starts_with(told), "{}", plain(said));
        }
    }
}
