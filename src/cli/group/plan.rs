//! Reads a file of offsets, typed by hand or exported by Kafka's own tool.
//!
//! Each line is `topic,partition,offset`. It is `group,topic,partition,offset` if the tool was
//! asked for several groups. The tool puts quotes around names that are long or have unusual
//! characters. A file with a heading may have these columns in any order, and others beside them.

use std::collections::BTreeSet;
use std::path::Path;

use csv::{Reader, ReaderBuilder, StringRecord};
use kafka_protocol::messages::TopicName;

use crate::{complain, input_file};
use hutong_client::cluster::topic;
use hutong_client::command_line::UsageError;
use hutong_protocol::model::text::{decode, printable};

/// The characters that may separate the fields of a line. Spreadsheets choose one by language,
/// since some languages write numbers with commas.
const SEPARATORS: [u8; 3] = [b',', b';', b'\t'];

/// The names that a heading may have for each column, in lower case and without their punctuation.
const GROUP_NAMES: &[&str] = &["group", "groupid", "groupname", "consumergroup", "consumergroupid"];
const TOPIC_NAMES: &[&str] = &["topic", "topicname"];
const PARTITION_NAMES: &[&str] = &["partition", "partitionid"];
const OFFSET_NAMES: &[&str] = &["offset", "newoffset"];

/// How many other groups an error names if the requested group isn't in the file.
const OTHERS_NAMED_MAX: usize = 8;

/// A partition, and the offset that a CSV file of a group's offsets sets for it.
pub type CsvLine = ((TopicName, i32), i64);

/// A line in a CSV file of offsets that is skipped, because it is for another consumer group.
struct SkippedLine {
    number: usize,
    group: String,
}

/// A line of a file that sets an offset.
struct Row {
    number: usize,
    /// The line as messages show it.
    shown: String,
    group: Option<String>,
    offset: CsvLine,
}

/// The index of each column in a line.
#[derive(Clone, Copy)]
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
}

/// Reads a group's offsets from a file. Empty lines and those that begin with `#` are skipped.
///
/// # Errors
/// A message with the file's name, and with the line's number if a line is wrong.
pub fn from_file(path: &Path, group: &str) -> anyhow::Result<Vec<CsvLine>> {
    let file = input_file::name(path);
    let bytes = input_file::read(path, u64::MAX)
        .map_err(|error| UsageError(format!("can't read {file}: {error}")))?;
    let text = decode(&bytes).map_err(|why| UsageError(format!("{file}, {why}")))?;
    let mut skipped = Vec::new();
    let offsets = offsets_of(group, &text, &mut skipped);
    let offsets = offsets.map_err(|why| UsageError(format!("{file}{why}")))?;
    let continues = |line: &SkippedLine, next: &SkippedLine| {
        line.number + 1 == next.number && line.group == next.group
    };
    for same in skipped.chunk_by(continues) {
        let SkippedLine { number: first, group: other } = &same[0];
        let last = &same[same.len() - 1].number;
        let lines = if first == last {
            format!("line {first}")
        } else {
            format!("lines {first} to {last}")
        };
        complain(&format!("{file}, {lines}: skipped, as the group is {other}"));
    }
    Ok(offsets)
}

/// Reads a group's offsets from a text, or says what is wrong with it. `skipped` gets the lines of
/// other groups, each with its number and its group.
fn offsets_of(
    group: &str,
    text: &str,
    skipped: &mut Vec<SkippedLine>,
) -> Result<Vec<CsvLine>, String> {
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    let mut others = BTreeSet::new();
    for Row { number, shown, group: of, offset } in rows_of(text)? {
        if let Some(other) = of.as_deref().filter(|of| *of != group) {
            if other.eq_ignore_ascii_case(group) {
                let other = printable(other);
                let group = printable(group);
                return Err(format!(
                    ", line {number} is for group {other}, not {group}: write them alike if they \
                     are one, or take that line out"
                ));
            }
            others.insert(printable(other));
            skipped.push(SkippedLine { number, group: other.to_owned() });
            continue;
        }
        let (partition, _) = &offset;
        if !seen.insert(partition.clone()) {
            return Err(format!(
                ", line {number}: '{shown}' names a partition for the second time"
            ));
        }
        found.push(offset);
    }
    match others.first() {
        _ if !found.is_empty() => Ok(found),
        None => Err(" names no offsets: it has lines of TOPIC,PARTITION,OFFSET".to_owned()),
        Some(_) => {
            let others: Vec<String> = others.into_iter().take(OTHERS_NAMED_MAX).collect();
            let group = printable(group);
            let others = others.join(", ");
            Err(format!(" has no offsets of group {group}, but of others: {others}"))
        }
    }
}

/// The lines of a text that set offsets. Lines above a heading are skipped, if they are too short
/// for that: a title, or the `sep=;` of some spreadsheets.
fn rows_of(text: &str) -> Result<Vec<Row>, String> {
    let lines = Vec::from_iter(text.lines());
    for (at, line) in lines.iter().enumerate() {
        let fields = fields_of(line);
        if is_heading(line, &fields) {
            return rows_below(at + 1, &lines[at..]);
        }
        if !is_comment(line) && fields.iter().filter(|field| !field.is_empty()).count() >= 3 {
            break;
        }
    }
    let mut rows = Vec::new();
    for (number, line) in (1..).zip(lines.into_iter().map(str::trim)) {
        let fields = fields_of(line);
        let tells_separator = rows.is_empty() && line.to_ascii_lowercase().starts_with("sep=");
        if fields.is_empty() || is_comment(line) || tells_separator {
            continue;
        }
        let columns = match fields.len() {
            3 => Some(Columns { group: None, topic: 0, partition: 1, offset: 2 }),
            4 => Some(Columns { group: Some(0), topic: 1, partition: 2, offset: 3 }),
            _ => None,
        };
        let shown = printable(line);
        let row = columns.and_then(|columns| columns.row(number, &shown, &fields).ok());
        rows.push(row.ok_or_else(|| {
            format!(
                ", line {number}: '{shown}' is neither TOPIC,PARTITION,OFFSET nor \
                 GROUP,TOPIC,PARTITION,OFFSET, and no heading names these columns"
            )
        })?);
    }
    Ok(rows)
}

/// The rows below a heading, which is the first of `lines` and has the number `first`.
fn rows_below(first: usize, lines: &[&str]) -> Result<Vec<Row>, String> {
    let heading = fields_of(lines[0]);
    let separator = separator_of(lines[0]);
    let columns = Columns::named_in(&heading).map_err(|why| format!(", line {first}: {why}"))?;
    let width = split(lines[0], separator).len();
    let named = [columns.group, Some(columns.topic), Some(columns.partition), Some(columns.offset)];
    let has_others = named.iter().flatten().count() < heading.len();
    let mut rows = Vec::new();
    let mut at = 1;
    while let Some(line) = lines.get(at) {
        let number = first + at;
        let shown = printable(line.trim());
        let wrong = |why: &str| format!(", line {number}: '{shown}' {why}");
        if is_comment(line) {
            // A cell of another column, such as a ticket's number, may begin like a comment.
            let cells = split(line, separator);
            if !named.contains(&Some(0)) && columns.row(number, &shown, &cells).is_ok() {
                return Err(wrong(
                    "may be a comment: take it out, or put its first cell in quotes",
                ));
            }
            at += 1;
            continue;
        }
        let (cells, count) = record_at(&lines[at..], separator)
            .ok_or_else(|| wrong("has a quote that is never closed"))?;
        at += count;
        if cells.iter().all(String::is_empty) {
            continue;
        }
        // A separator inside a cell would shift the later ones into the wrong columns.
        if cells.iter().skip(width).any(|cell| has_others || !cell.is_empty()) {
            return Err(wrong("has more cells than the heading: put quotes around a cell's text"));
        }
        rows.push(columns.row(number, &shown, &cells).map_err(|why| wrong(&why))?);
    }
    Ok(rows)
}

/// The cells of the record that begins with the first line, and how many lines it has. A cell in
/// quotes may have several. `None` if its quote is never closed.
fn record_at(lines: &[&str], separator: u8) -> Option<(Vec<String>, usize)> {
    let mut text = String::new();
    for (count, line) in (1..).zip(lines) {
        text.extend([line, "\n"]);
        // Only a line with a quote can open or close one. What follows is a record of its own,
        // unless the line has ended inside quotes.
        let is_whole = match line.contains('"') {
            true => reader(&format!("{text}."), separator).records().count() > 1,
            false => count == 1,
        };
        if is_whole {
            return Some((split(&text, separator), count));
        }
    }
    None
}

impl Columns {
    fn named_in(heading: &[String]) -> Result<Columns, String> {
        let find = |names: &[&str]| {
            let mut all = (0..heading.len()).filter(|at| is_named(&heading[*at], names));
            match (all.next(), all.next()) {
                (Some(one), Some(other)) => Err(format!(
                    "both '{}' and '{}' may be the column of the {}: rename one",
                    printable(&heading[one]),
                    printable(&heading[other]),
                    names[0]
                )),
                (only, _) => Ok(only),
            }
        };
        let needed = |names: &[&str]| {
            let name = names[0].to_uppercase();
            find(names)?.ok_or(format!("the heading has no column {name}: give one that name"))
        };
        Ok(Columns {
            group: find(GROUP_NAMES)?,
            topic: needed(TOPIC_NAMES)?,
            partition: needed(PARTITION_NAMES)?,
            offset: needed(OFFSET_NAMES)?,
        })
    }

    /// Reads a line's cells, or says which of them is wrong.
    fn row(self, number: usize, shown: &str, cells: &[String]) -> Result<Row, String> {
        let cell = |at: usize, name: &str| {
            cells.get(at).filter(|cell| !cell.is_empty()).ok_or(format!("has no {name}"))
        };
        let no_number = |name| format!("has no whole number from 0 up as its {name}");
        let group = self.group.map(|at| cell(at, "group").cloned()).transpose()?;
        let name = topic(cell(self.topic, "topic")?);
        let partition = cell(self.partition, "partition")?.parse().ok();
        let partition = partition.filter(|number: &i32| *number >= 0).ok_or(no_number("partition"));
        let offset = cell(self.offset, "offset")?.parse().ok();
        let offset = offset.filter(|offset: &i64| *offset >= 0).ok_or(no_number("offset"));
        Ok(Row { number, shown: shown.to_owned(), group, offset: ((name, partition?), offset?) })
    }
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with('#')
}

/// Whether a line names columns.
fn is_heading(line: &str, fields: &[String]) -> bool {
    let has = |names| fields.iter().any(|field| is_named(field, names));
    // Spreadsheets call a column of row numbers `#`.
    has(TOPIC_NAMES) && has(PARTITION_NAMES) && (!is_comment(line) || fields[0] == "#")
}

fn is_named(field: &str, names: &[&str]) -> bool {
    let letters = String::from_iter(field.chars().filter(|letter| letter.is_alphanumeric()));
    names.iter().any(|name| letters.eq_ignore_ascii_case(name))
}

/// The separator that occurs most often in a line.
fn separator_of(line: &str) -> u8 {
    let count = |separator: &u8| line.bytes().filter(|byte| byte == separator).count();
    SEPARATORS.into_iter().rev().max_by_key(count).unwrap_or(b',')
}

/// Splits a line at its own separator. Empty fields at the end are left out, because spreadsheets
/// add them.
fn fields_of(line: &str) -> Vec<String> {
    let mut fields = split(line, separator_of(line));
    while fields.last().is_some_and(String::is_empty) {
        fields.pop();
    }
    fields
}

/// The fields of the first record in a text.
fn split(text: &str, separator: u8) -> Vec<String> {
    let mut record = StringRecord::new();
    // The result is ignored, since the CSV reader can parse any valid text.
    let _ = reader(text, separator).read_record(&mut record);
    record.iter().map(|field| field.trim().to_owned()).collect()
}

fn reader(text: &str, separator: u8) -> Reader<&[u8]> {
    ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(separator)
        .buffer_capacity(text.len().max(1))
        .from_reader(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<(String, i32, i64)>, String> {
        let lines = offsets_of("billing", text, &mut Vec::new())?.into_iter();
        Ok(lines
            .map(|((topic, partition), offset)| (topic.to_string(), partition, offset))
            .collect())
    }

    #[test]
    fn what_kafka_exports_is_read() {
        let long = "orders-of-the-whole-wide-world";
        let expected = Ok(vec![(long.to_owned(), 0, 17), ("t".to_owned(), 3, 9)]);
        // Exports of one group, of one group with its name, and of several groups.
        assert_eq!(read(&format!("\"{long}\",0,17\nt,3,9\n\n")), expected);
        assert_eq!(read(&format!("billing,\"{long}\",0,17\nbilling,t,3,9\n\n")), expected);
        let several = format!("other,t,3,1\nbilling,\"{long}\",0,17\n\"a,b\",t,3,1\nbilling,t,3,9");
        assert_eq!(read(&several), expected);
    }

    #[test]
    fn what_people_and_spreadsheets_make_of_it_is_read_too() {
        for text in [
            " t , 3 ,17 \n# t,4,1\n\n",
            "TOPIC,PARTITION,OFFSET\nt,3,17",
            "sep=;\nGroup;Topic;Partition;Offset\nbilling;t;3;17\n;;;\n",
            "t\t3\t17",
            "\"t\",\"3\",\"17\",,",
        ] {
            assert_eq!(read(text), Ok(vec![("t".to_owned(), 3, 17)]), "{text}");
        }
    }

    #[test]
    fn a_heading_says_which_column_is_which() {
        for text in [
            "offset,topic,partition\n17,t,3",
            "Partition\tOffset\tTopic\tConsumer group\n3\t17\tt\tbilling\n3\t1\tt\tother",
            "GROUP,TOPIC,PARTITION,CURRENT-OFFSET,NEW-OFFSET\nbilling,t,3,99,17",
            "note\ttopic\tpartition\toffset\n\tt\t3\t17",
            "Offsets of March\n\n#;topic;note;partition;offset;\n1;t;a, b, c, d, e, f, g;3;17;",
            "topic,partition,offset,note\n#t,4,1\nt,3,17,\"see\nt,4,1\n\"\n\n",
            "topic,partition,offset,note\nt,3,17",
            "# offset,topic,partition\nt,3,17",
        ] {
            assert_eq!(read(text), Ok(vec![("t".to_owned(), 3, 17)]), "{text}");
        }
    }

    #[test]
    fn what_is_unclear_below_a_heading_is_told_with_its_line() {
        for (text, said) in [
            ("topic,partition,lag\nt,3,17", "line 1: the heading has no column OFFSET"),
            ("topic,partition,offset,new_offset\nt,3,1,2", "both 'offset' and 'new_offset'"),
            ("topic,partition,offset,note\nt,3,1,234,", "line 2: 't,3,1,234,' has more cells"),
            ("topic,offset,partition\n\nt,x,3", "line 3: 't,x,3' has no whole number"),
            ("group,topic,partition,offset\n,t,3,17", "line 2: ',t,3,17' has no group"),
            ("topic,partition,offset,note\nt,3,17,\"a\nt,4,1,b", "a quote that is never closed"),
            ("ticket,topic,partition,offset\n#12,t,3,17", "line 2: '#12,t,3,17' may be a comment"),
            ("t,3,17\noffset,topic,partition", "line 2: 'offset,topic,partition' is neither"),
        ] {
            let found = read(text).unwrap_err();
            assert!(found.contains(said), "{found}");
        }
    }

    #[test]
    fn what_cannot_be_meant_is_told_with_its_line() {
        for wrong in ["t,3", "t,x,1", ",0,1", ",t,0,1", "t,0,-1", "billing,t,0,1,2", "t,0,1.5"] {
            let said = read(&format!("t,9,9\n\n{wrong}")).unwrap_err();
            assert!(said.contains("line 3") && said.contains(wrong), "{said}");
        }
        assert!(read("").unwrap_err().contains("names no offsets"));
        let twice = read("t,3,17\nt,4,17\nbilling,t,3,18").unwrap_err();
        assert!(twice.contains("line 3") && twice.contains("second time"), "{twice}");
        let alike = read("t,4,17\nBilling,t,3,17").unwrap_err();
        assert!(alike.contains("line 2 is for group Billing, not billing"), "{alike}");
        let others = read("a,t,3,17\nb,t,3,17").unwrap_err();
        assert!(others.contains("no offsets of group billing") && others.contains("a, b"));
    }
}
