//! Reads a file of offsets, typed by hand or exported by Kafka's own tool.
//!
//! Each line is `topic,partition,offset`. It is `group,topic,partition,offset` if the tool was
//! asked for several groups. The tool puts quotes around names that are long or have unusual
//! characters.

use std::collections::BTreeSet;
use std::path::Path;

use csv::{ReaderBuilder, StringRecord};
use kafka_protocol::messages::TopicName;

use crate::cli::complain;
use hutong_client::cluster::topic;
use hutong_client::command_line::UsageError;
use hutong_node::config::text_file;
use hutong_protocol::model::text::printable;

/// The characters that may separate the fields of a line. Spreadsheets choose one by language,
/// since some languages write numbers with commas.
const SEPARATORS: [u8; 3] = [b',', b';', b'\t'];

/// The fields' names, which may be in the first line.
const HEADINGS: [&str; 4] = ["group", "topic", "partition", "offset"];

/// How many other groups an error names if the requested group isn't in the file.
const OTHERS_NAMED_MAX: usize = 8;

/// A partition, and the offset that a CSV file of a group's offsets sets for it.
pub type Line = ((TopicName, i32), i64);

/// A line in a CSV file of offsets that is skipped, because it is for another consumer group.
struct SkippedLine {
    number: usize,
    group: String,
}

/// Reads a group's offsets from a file. Empty lines and those that begin with `#` are skipped.
///
/// # Errors
/// A message with the file's name, and with the line's number if a line is wrong.
pub fn from_file(path: &Path, group: &str) -> anyhow::Result<Vec<Line>> {
    let text = text_file::read(path).map_err(UsageError)?;
    let file = path.display();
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
) -> Result<Vec<Line>, String> {
    let lines = (1..).zip(text.lines().map(str::trim));
    let told = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    let mut others = BTreeSet::new();
    for (number, line) in told {
        let fields = fields_of(line);
        let is_first = found.is_empty() && others.is_empty();
        if fields.is_empty() || (is_first && is_heading(&fields)) {
            continue;
        }
        let (of, offset) = offset_of(&fields).ok_or_else(|| {
            format!(
                ", line {number}: '{}' is neither TOPIC,PARTITION,OFFSET nor \
                 GROUP,TOPIC,PARTITION,OFFSET",
                printable(line)
            )
        })?;
        if let Some(other) = of.filter(|of| *of != group) {
            if other.eq_ignore_ascii_case(group) {
                let (other, group) = (printable(other), printable(group));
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
            let line = printable(line);
            return Err(format!(", line {number}: '{line}' names a partition for the second time"));
        }
        found.push(offset);
    }
    match others.first() {
        _ if !found.is_empty() => Ok(found),
        None => Err(" names no offsets: it has lines of TOPIC,PARTITION,OFFSET".to_owned()),
        Some(_) => {
            let others: Vec<String> = others.into_iter().take(OTHERS_NAMED_MAX).collect();
            let (group, others) = (printable(group), others.join(", "));
            Err(format!(" has no offsets of group {group}, but of others: {others}"))
        }
    }
}

/// Splits a line at the separator that occurs most often in it. Empty fields at the end are left
/// out, because spreadsheets add them.
fn fields_of(line: &str) -> Vec<String> {
    let count = |separator: &u8| line.bytes().filter(|byte| byte == separator).count();
    let separator = SEPARATORS.into_iter().rev().max_by_key(count).unwrap_or(b',');
    let mut reader = ReaderBuilder::new()
        .has_headers(false)
        .delimiter(separator)
        .buffer_capacity(line.len())
        .from_reader(line.as_bytes());
    let mut record = StringRecord::new();
    // The result is ignored, since the CSV reader can parse any line of valid text.
    let _ = reader.read_record(&mut record);
    let mut fields: Vec<String> = record.iter().map(|field| field.trim().to_owned()).collect();
    while fields.last().is_some_and(String::is_empty) {
        fields.pop();
    }
    fields
}

fn is_heading(fields: &[String]) -> bool {
    let same = |headings: &[&str]| {
        fields.len() == headings.len()
            && fields.iter().zip(headings).all(|(field, name)| field.eq_ignore_ascii_case(name))
    };
    // Some spreadsheets write the separator into the first line: `sep=;`.
    let tells_separator = fields[0].to_ascii_lowercase().starts_with("sep=");
    tells_separator || same(&HEADINGS) || same(&HEADINGS[1..])
}

/// The partition and offset in a line, and the group if the line names one.
fn offset_of(fields: &[String]) -> Option<(Option<&str>, Line)> {
    let (group, rest) = match fields {
        [group, rest @ ..] if rest.len() == 3 => (Some(group.as_str()), rest),
        all => (None, all),
    };
    let [name, partition, offset] = rest else { return None };
    let partition = partition.parse().ok().filter(|partition: &i32| *partition >= 0)?;
    let offset = offset.parse().ok().filter(|offset: &i64| *offset >= 0)?;
    (!name.is_empty() && group != Some("")).then(|| (group, ((topic(name), partition), offset)))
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
