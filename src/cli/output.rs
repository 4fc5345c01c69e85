//! Output for people: aligned columns, readable sizes and times, and standard output itself.

use std::io::{self, ErrorKind, Write};
use std::time::Duration;

use serde::Serializer;

pub use hutong_protocol::model::units::human_bytes;

/// The error that the reader of standard output has gone. That is no failure of the command: it
/// happens in `hutong topic list | head -1`.
#[derive(Debug, thiserror::Error)]
#[error("standard output was closed")]
pub struct StdoutClosed;

/// Writes `text` to standard output as it is.
pub fn print(text: &str) -> anyhow::Result<()> {
    print_bytes(text.as_bytes())
}

fn print_bytes(bytes: &[u8]) -> anyhow::Result<()> {
    super::progress::clear();
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(write_failure)
}

/// The error for a write to standard output that has failed.
pub fn write_failure(error: io::Error) -> anyhow::Error {
    match error.kind() {
        ErrorKind::BrokenPipe => StdoutClosed.into(),
        _ => anyhow::Error::new(error).context("can't write to standard output"),
    }
}

/// Writes a value as JSON, indented, with a newline at its end.
pub fn print_json(value: &serde_json::Value) -> anyhow::Result<()> {
    print(&format!("{value:#}\n"))
}

/// Writes items as an array, like [`print_json`]. It keeps only their text, since a JSON value
/// takes many times as much memory.
pub fn print_json_array(items: impl Iterator<Item = serde_json::Value>) -> anyhow::Result<()> {
    let mut text = Vec::new();
    serde_json::Serializer::pretty(&mut text).collect_seq(items)?;
    text.push(b'\n');
    print_bytes(&text)
}

/// Prints a result as JSON for scripts, or as text for people.
pub fn print_as(
    as_json: bool,
    json: impl FnOnce() -> serde_json::Value,
    text: impl FnOnce() -> String,
) -> anyhow::Result<()> {
    if as_json { print_json(&json()) } else { print(&text()) }
}

/// Prints the descriptions that succeeded, and then fails with the first error among the others.
pub fn print_each<T>(
    described: impl Iterator<Item = anyhow::Result<T>>,
    as_json: bool,
    to_json: impl Fn(&T) -> serde_json::Value,
    to_text: impl Fn(&T) -> String,
) -> anyhow::Result<()> {
    let mut problem = None;
    let told = described.filter_map(|one| one.map_err(|why| _ = problem.get_or_insert(why)).ok());
    match as_json {
        true => print_json_array(told.map(|one| to_json(&one)))?,
        false => print(&Vec::from_iter(told.map(|one| to_text(&one))).join("\n"))?,
    }
    problem.map_or(Ok(()), Err)
}

/// The rows as lines below their headings, each indented by `indent` spaces. Columns are as wide as
/// their widest cell and two spaces apart. A row may have fewer cells than there are headings.
pub fn table(
    indent: usize,
    headings: &[&str],
    rows: impl IntoIterator<Item = impl IntoIterator<Item = String>>,
) -> String {
    let mut all = vec![Vec::from_iter(headings.iter().map(|&heading| heading.to_owned()))];
    all.extend(rows.into_iter().map(Vec::from_iter));
    let columns = all.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        let cells = all.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for row in &all {
        let start = text.len();
        let mut spaces = indent;
        for (cell, width) in row.iter().zip(&widths) {
            text.extend(std::iter::repeat_n(' ', spaces));
            text.push_str(cell);
            spaces = width + 2 - cell.chars().count();
        }
        text.truncate(start + text[start..].trim_end().len());
        text.push('\n');
    }
    text
}

/// The heading of a column, and how an item's cell in it is made.
pub type Column<T> = (&'static str, fn(&T) -> String);

/// A table with a row for each item, as lines.
pub fn columns<T>(indent: usize, items: &[T], columns: &[Column<T>]) -> String {
    let rows = items.iter().map(|item| columns.iter().map(move |(_, cell)| cell(item)));
    table(indent, &Vec::from_iter(columns.iter().map(|(heading, _)| *heading)), rows)
}

/// The value, or a dash if there is none.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

/// A time such as `85 us`, `1.4 ms` or `2.0 s`.
pub fn human_duration(duration: Duration) -> String {
    let micros = duration.as_secs_f64() * 1e6;
    match micros {
        ..10.0 => format!("{micros:.1} us"),
        ..1000.0 => format!("{micros:.0} us"),
        ..1_000_000.0 => format!("{:.1} ms", micros / 1e3),
        _ => format!("{:.1} s", micros / 1e6),
    }
}

/// A longer time such as `5 s`, `1 min 5 s` or `2 days 1 h`.
pub fn human_age(age: Duration) -> String {
    let seconds = age.as_secs();
    match (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, minutes) => format!("{minutes} min {} s", seconds % 60),
        (0, hours, minutes) => format!("{hours} h {minutes} min"),
        (days, 0, _) => plural(days as usize, "day"),
        (days, hours, _) => format!("{} {hours} h", plural(days as usize, "day")),
    }
}

/// A count with commas between its thousands.
pub fn human_count(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A count with its noun, as in `1 partition` or `2 partitions`.
pub fn plural(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", plural_ending(count as u64))
}

/// The same for a count that may be large, as in `1,200 records`.
pub fn human_plural(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", human_count(count), plural_ending(count))
}

fn plural_ending(count: u64) -> &'static str {
    if count == 1 { "" } else { "s" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_read_well() {
        assert_eq!(human_bytes(0), "0 B");
        assert_eq!(human_bytes(1023), "1023 B");
        assert_eq!(human_bytes(4096), "4 KiB");
        assert_eq!(human_bytes(1_048_575), "1 MiB");
        assert_eq!(human_bytes(3 << 29), "1.5 GiB");
        assert_eq!(human_bytes(u64::MAX), "16 EiB");
    }

    #[test]
    fn times_and_counts_read_well() {
        assert_eq!(human_duration(Duration::from_nanos(1500)), "1.5 us");
        assert_eq!(human_duration(Duration::from_micros(85)), "85 us");
        assert_eq!(human_duration(Duration::from_micros(1400)), "1.4 ms");
        assert_eq!(human_duration(Duration::from_secs(2)), "2.0 s");
        assert_eq!(human_count(0), "0");
        assert_eq!(human_count(999), "999");
        assert_eq!(human_count(1_234_567), "1,234,567");
    }

    #[test]
    fn ages_read_well() {
        let shown = |seconds| human_age(Duration::from_secs(seconds));
        assert_eq!(shown(5), "5 s");
        assert_eq!(shown(65), "1 min 5 s");
        assert_eq!(shown(3_700), "1 h 1 min");
        assert_eq!(shown(86_400), "1 day");
        assert_eq!(shown(90_000), "1 day 1 h");
    }

    #[test]
    fn columns_stand_under_each_other() {
        let rows = [vec!["a-long-name".to_owned(), "1".to_owned()], vec!["b".to_owned()]];
        assert_eq!(table(1, &["NAME", "N"], rows), " NAME         N\n a-long-name  1\n b\n");
    }
}
