//! The lines in which two schemas differ.

use similar::{ChangeTag, TextDiff, TextDiffConfig};

use super::limits::SCHEMA_DIFF_TIME;

/// All lines of both texts, each with a sign: `-` if only the old text has it, `+` if only the new
/// one has it, and else a space.
pub fn lines(old: &str, new: &str) -> Vec<(char, String)> {
    let old = ended(old);
    let new = ended(new);
    let diff = config().diff_lines(&old, &new);
    let signed = diff.iter_all_changes().map(|change| {
        let sign = match change.tag() {
            ChangeTag::Delete => '-',
            ChangeTag::Insert => '+',
            ChangeTag::Equal => ' ',
        };
        (sign, change.value().trim_end_matches(['\r', '\n']).to_owned())
    });
    signed.collect()
}

/// The differences as `diff -u` prints them, without its heading. Empty if the texts are equal.
pub fn unified(old: &str, new: &str) -> String {
    let old = ended(old);
    let new = ended(new);
    config().diff_lines(&old, &new).unified_diff().to_string()
}

fn config() -> TextDiffConfig {
    let mut config = TextDiff::configure();
    config.timeout(SCHEMA_DIFF_TIME);
    config
}

/// The text with one line feed at its end, which then makes no difference.
fn ended(text: &str) -> String {
    format!("{}\n", text.trim_end())
}
