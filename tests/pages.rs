//! Compares the pages that have tables and drawings of the code's behaviour with the code itself.
//! It reads the numbers, names and offsets from the pages. `docs/dev/formats.md` shows the files on
//! disk. `reference` generates the lists of commands, settings, metrics, APIs and limits.
//! `interfaces` looks for each command and route in the bench of that name.

#[path = "pages/interfaces.rs"]
mod interfaces;
#[path = "pages/reference.rs"]
mod reference;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use hutong_core::dense::{Block, Class, Directory};
use hutong_core::journal::cluster_tag::ClusterTag;
use hutong_core::journal::format::{
    ENTRY_HEADER_BYTES, Entry, EntryHeader, RUN_BYTES, Run, RunKind, SegmentHeader, checksum,
    entry_bytes, write_entry,
};
use hutong_core::journal::recovery::Truncation;
use hutong_core::partition::Partition;
use hutong_core::replica::Members;
use hutong_core::replica::vote::{VOTE_FILE_BYTES, Vote, VoteFile};
use hutong_core::shard::log::checkpoint::{Checkpoint, decode};
use hutong_core::shard::log::in_progress::{add_term, discarded, in_progress_file};
use hutong_core::shard::peers::kinds::RequestKind;
use hutong_node::data_dir::{DataDir, DirFacts, segment_of_name, segment_path};
use hutong_node::data_dir::{group_dirs, known_nodes};
use hutong_protocol::limits;
use hutong_protocol::model::ids::{DenseId, NodeId, PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{LogIndex, Offset, Position, Term};
use hutong_protocol::model::release::PEER_PROTOCOL_OLDEST;
use hutong_protocol::model::time::Wallclock;

const GROUP: RaftGroupId = RaftGroupId(3);

#[test]
fn a_segment_header_is_as_drawn() {
    let header = SegmentHeader {
        group: GROUP,
        segment: SegmentId(5),
        segment_bytes: 7 << 20,
        node: NodeId(9),
    };
    let bytes = header.encode_tagged(ClusterTag(11));
    let values =
        [("group", 3), ("segment", 5), ("segment bytes", 7 << 20), ("node", 9), ("cluster", 11)];
    Drawing::find("\"HTJS\"").compare(&bytes, &values);
    assert_eq!(number_behind("## Segment header, "), bytes.len() as u64);
}

#[test]
fn an_entry_and_its_runs_are_as_drawn() {
    let run = Run {
        kind: RunKind::Records,
        partition: PartitionKey(21),
        bytes: 22,
        batches: 23,
        base_offset: Offset(24),
        last_offset: Offset(25),
        max_timestamp: 26,
    };
    let entry = entry(&[run, run]);
    let drawing = Drawing::find("\"HTJE\"");
    let body_bytes = 2 * RUN_BYTES as u64 + 2 * 22;
    let values = [
        ("body bytes", body_bytes),
        ("runs", 2),
        ("position", 11 << 12),
        ("index", 12),
        ("term", 13),
        ("flushed", 14),
        ("appended at", 15),
        ("previous crc", 16),
        ("leader", 17),
    ];
    drawing.compare(&entry, &values);
    assert_eq!(drawing.end(), ENTRY_HEADER_BYTES as u64);
    assert_eq!(number_behind("| header, "), ENTRY_HEADER_BYTES as u64);
    let values = [
        ("kind", kinds()["records"]),
        ("partition", 21),
        ("bytes", 22),
        ("batches", 23),
        ("base offset", 24),
        ("last offset", 25),
        ("max timestamp", 26),
    ];
    let drawing = Drawing::find(" 0  kind ");
    for nth in 0..2 {
        drawing.compare(&entry[ENTRY_HEADER_BYTES + nth * RUN_BYTES..], &values);
    }
    assert_eq!(drawing.end(), RUN_BYTES as u64);
    assert_eq!(number_behind("| directory, "), RUN_BYTES as u64);
}

#[test]
fn the_page_has_each_kind_of_run() {
    let drawn = kinds();
    let name = |kind| match kind {
        RunKind::Records => "records",
        RunKind::Command => "command",
        RunKind::LogStart => "log start",
        RunKind::Coordinator => "consumer groups",
        RunKind::Transactions => "transactions",
        RunKind::Queues => "queues",
        RunKind::Padding => "padding",
        RunKind::Packs => "packs",
        RunKind::Moves => "moves",
        RunKind::ArrivalTimes => "arrival times",
        RunKind::Members => "members",
    };
    let run = Run {
        kind: RunKind::Records,
        partition: PartitionKey(0),
        bytes: 0,
        batches: 0,
        base_offset: Offset(0),
        last_offset: Offset(0),
        max_timestamp: 0,
    };
    let mut read = BTreeMap::new();
    for code in 0..256_u32 {
        let mut bytes = entry(&[run]);
        bytes[ENTRY_HEADER_BYTES..][..4].copy_from_slice(&code.to_le_bytes());
        let crc = checksum(&bytes[8..ENTRY_HEADER_BYTES + RUN_BYTES]);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        let entry = Entry::read(&bytes, Position(11 << 12)).expect("it is whole");
        read.extend(entry.runs().map(|(run, _)| (name(run.kind).to_string(), u64::from(code))));
    }
    assert_eq!(drawn, read, "left: the page, right: what the code reads");
}

#[test]
fn the_example_is_an_entry() {
    let page = page();
    let example = page.split("### Example").nth(1).unwrap().split("```").nth(1).unwrap();
    let mut bytes = Vec::new();
    for line in example.lines().filter(|line| line.starts_with("000020")) {
        let hex: String = line[10..49].split(' ').collect();
        assert_eq!(hex.len(), 32, "{line}");
        bytes.extend((0..16).map(|at| u8::from_str_radix(&hex[2 * at..][..2], 16).unwrap()));
    }
    let entry = Entry::read(&bytes, Position(0x2000)).expect("its checksum is right");
    let runs: Vec<_> = entry.runs().collect();
    assert_eq!(runs.len(), 1);
    let data = entry.data(runs[0].1.clone());
    assert!(data.windows(5).any(|text| text == b"first"));
    assert!(data.windows(5).any(|text| text == b"hello"));
}

#[test]
fn the_end_of_a_dense_file_is_as_drawn() {
    let file = DenseId(41);
    let class = Class::Lasting;
    let first = Offset(43);
    let next = Offset(44);
    let block = Block { first, next, max_timestamp: 45, at: 0, bytes: 46, file };
    let directory = Directory::new(file, class, vec![(PartitionKey(42), block)]);
    let bytes = Directory { cluster_tag: ClusterTag(47), ..directory }.encode(GROUP);
    let pages: Vec<&[u8]> = bytes.chunks(4096).collect();
    assert!(pages.len() == 4 && pages[0] == pages[1] && pages[2] == pages[3]);
    let line =
        [("partition", 42), ("first", 43), ("next", 44), ("max timestamp", 45), ("bytes", 46)];
    Drawing::find("whose block").compare(&bytes[4..], &line);
    let crc = u64::from(checksum(pages[0]));
    let footer = [
        ("class", 2),
        ("has dead extents", 0),
        ("group", 3),
        ("file", 41),
        ("directory crc", crc),
        ("directory size", 4096),
        ("cluster", 47),
    ];
    Drawing::find("\"HTDF\"").compare(pages[2], &footer);
}

#[test]
fn a_vote_is_as_drawn() {
    let mut file = VoteFile::default();
    file.truncation = Some(Truncation { position: Position(32), term: Term(33) });
    file.flushed = Position(34);
    let vote = Vote { term: Term(31), voted_for: Some(NodeId(35)) };
    file.held_by_all = LogIndex(36);
    let (at, slot) = file.next(vote);
    let values = [
        ("sequence", 1),
        ("term", 31),
        ("voted", 1),
        ("voted for", 35),
        ("truncated at", 32),
        ("truncated in", 33),
        ("flushed", 34),
        ("held by all", 36),
    ];
    Drawing::find("\"HTV4\"").compare(&slot, &values);
    assert_eq!(at, slot.len() as u64, "slot sequence % 2");
    assert_eq!(number_behind("## Vote file, "), VOTE_FILE_BYTES as u64);
    assert_eq!(number_behind("The file has two slots of "), slot.len() as u64);
    // Slots of earlier releases have another magic, and are shorter.
    for magic in ["HTV3", "HTV2", "HTVT"] {
        let end = number_behind(&format!("\"{magic}\" checksum of bytes 8..")) as usize;
        let mut old = slot;
        old[0..4].copy_from_slice(magic.as_bytes());
        old[end..].fill(0);
        let crc = checksum(&old[8..end]);
        old[4..8].copy_from_slice(&crc.to_le_bytes());
        let read = VoteFile::decode(&[[0; 4096], old].concat()).expect("it is read");
        assert_eq!(read.vote, vote, "{magic}");
        assert_eq!(read.truncation, file.truncation.filter(|_| magic != "HTVT"), "{magic}");
        assert_eq!(read.held_by_all, LogIndex(0), "{magic}");
    }
}

#[test]
fn a_checkpoint_is_as_drawn() {
    let members = Members::formed(vec![NodeId(1), NodeId(2)]);
    let mut checkpoint = Checkpoint::before_all(members);
    let applied = &mut checkpoint.applied;
    (applied.index, applied.term) = (LogIndex(41), Term(42));
    (applied.crc, applied.end) = (43, Position(44));
    checkpoint.partitions.insert(Partition::new(PartitionKey(45)));
    let bytes = checkpoint.encode();
    let drawing = Drawing::find("\"HTCP\"");
    let values = [("crc", 43), ("index", 41), ("term", 42), ("end", 44)];
    drawing.compare(&bytes, &values);
    let body = drawing.end() as usize;
    assert!(decode(&bytes).is_ok());
    let first = [bytes[body], bytes[body + 12], bytes[body + 20]];
    assert_eq!(first, [1, 1, 45], "the tag and length of partitions, their count, and a key");
    let mut in_progress_file = in_progress_file(GROUP, Some(LogIndex(46)));
    add_term(&mut in_progress_file, Term(7));
    let drawing = Drawing::find("\"HTFM\"");
    drawing.compare(&in_progress_file, &[("group", 3), ("discarded", 46), ("term", 7)]);
    assert_eq!(drawing.end(), in_progress_file.len() as u64);
    let old = number_behind("In-progress files of earlier releases end at byte ") as usize;
    assert_eq!(discarded(&in_progress_file[..old]), None);
}

/// Builds bytes from the drawing alone. The code must read them as a partition, and write the same
/// bytes again.
#[test]
fn a_partition_is_as_drawn() {
    let page = page();
    let drawing = page.split("```text\nkey | ").nth(1).unwrap().split("```").next().unwrap();
    let mut values: Vec<(String, u64)> = Vec::new();
    for piece in format!("key | {drawing}").trim().split(['|', '\n']) {
        let mut name = piece.split_whitespace().collect::<Vec<_>>().join(" ");
        if let Some((_, item)) = name.split_once("list of").and_then(|(_, it)| it.split_once(':')) {
            values.push(("one item".into(), 1));
            name = item.trim().to_string();
        }
        if !name.is_empty() {
            // A total must be larger than the numbers that are part of it.
            let value = match name.as_str() {
                "log end" => 1000,
                "index bytes ever appended" => 2000,
                _ => 50 + values.len() as u64,
            };
            values.push((name, value));
        }
    }
    let value = |name: &str| {
        values.iter().find(|it| it.0 == name).unwrap_or_else(|| panic!("no {name}: {values:?}")).1
    };
    let bytes: Vec<u8> = values.iter().flat_map(|(_, value)| value.to_le_bytes()).collect();
    let mut rest = &bytes[..];
    let partition = Partition::decode(&mut rest).expect("the code reads it");
    assert!(rest.is_empty(), "{} bytes are drawn and not read", rest.len());
    assert_eq!(u64::from(partition.key.0), value("key"));
    assert_eq!(partition.log_start().0 as u64, value("log start"));
    assert_eq!(partition.log_end().0 as u64, value("log end"));
    let (timestamp, batch) = partition.largest_timestamp().expect("it has one");
    assert_eq!(timestamp as u64, value("largest timestamp"));
    assert_eq!(batch.0 as u64, value("offset of the batch that holds it"));
    assert_eq!(partition.first_epoch().map(|term| term.0), Some(value("term")));
    let producers = partition.producers.sorted();
    assert_eq!(producers[0].0 as u64, value("producer id"));
    assert_eq!(producers[0].1.epoch as u64, value("epoch"));
    let batch = producers[0].1.batches[0];
    assert_eq!(batch.first as u64, value("first sequence"));
    assert_eq!(batch.last as u64, value("last sequence"));
    assert_eq!(batch.base_offset.0 as u64, value("base offset"));
    let mut written = Vec::new();
    partition.encode(0, &mut written);
    assert_eq!(written, bytes, "what the code writes, and what is drawn");
}

#[test]
fn the_directory_has_the_files_and_fields_that_are_drawn() {
    let page = page();
    let dir = hutong_testkit::TempDir::default();
    let json = |nth: usize| {
        let text = page.split("```json").nth(nth).and_then(|rest| rest.split("```").next());
        let text = text.expect("the page has two files as JSON");
        (text, serde_json::from_str::<Value>(text).expect("it is JSON"))
    };
    // One group was created, and another one was created and removed.
    group_dirs::create(&dir, RaftGroupId(0), b"").unwrap();
    group_dirs::create(&dir, RaftGroupId(1), b"").unwrap();
    group_dirs::remove(&dir, RaftGroupId(1), b"").unwrap();
    fs::write(segment_path(&dir, RaftGroupId(0), SegmentId(0)), b"").unwrap();
    // The page's example must be a valid data directory for the code, with a known version.
    let (text, drawn) = json(1);
    fs::write(dir.join("hutong.json"), text).unwrap();
    let opened = DataDir::open_stopped(&dir).unwrap_or_else(|error| panic!("{error:#}"));
    let facts: &DirFacts = opened.facts();
    assert_eq!(serde_json::to_value(facts).unwrap(), drawn);
    drop(opened);
    let (text, drawn) = json(2);
    fs::write(dir.join("nodes.json"), text).unwrap();
    let nodes = known_nodes::read(&dir).unwrap().expect("it is there");
    known_nodes::write(&dir, &nodes).unwrap();
    let written = fs::read_to_string(dir.join("nodes.json")).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&written).unwrap(), drawn);
    // All groups have the same kinds of files.
    let of_any_group = |name: &str| name.replace("group-1/", "group-0/");
    let drawn: BTreeSet<String> = page
        .lines()
        .filter_map(|line| line.strip_prefix("DIR/"))
        .map(|line| of_any_group(line.split(' ').next().unwrap()))
        .collect();
    let found: BTreeSet<String> = names(&dir, &dir).iter().map(|it| of_any_group(it)).collect();
    let missing: Vec<&String> = found.difference(&drawn).collect();
    assert!(missing.is_empty(), "the page doesn't draw {missing:?}");
    let spare = drawn.iter().filter_map(|name| name.strip_prefix("group-0/spare-"));
    assert_eq!(spare.filter(|name| segment_of_name(name, "").is_some()).count(), 1);
    assert_eq!(found.len(), 7, "lock, two JSON files, and four kinds of a group: {found:?}");
}

#[test]
fn the_limits_are_those_of_the_code() {
    let mebibytes = |bytes: usize| (bytes >> 20) as u64;
    let entry = number_behind("An entry has at most ");
    assert_eq!(entry, mebibytes(limits::ENTRY_BYTES_MAX));
    assert_eq!(number_behind("the writer aims for "), mebibytes(limits::ENTRY_BYTES_TARGET));
    let in_flight = limits::JOURNAL_ENTRIES_IN_FLIGHT_MAX as u64;
    assert_eq!(number_behind("A node has at most "), in_flight);
    assert_eq!(number_behind("and its index is more than "), in_flight);
    assert_eq!(number_behind("in at most "), limits::JOURNAL_WRITES_IN_FLIGHT_MAX as u64);
}

#[test]
fn each_request_between_nodes_is_on_its_page() {
    let page = read("dev/peer-protocol.md");
    // Lines that begin with a number are requests. Admin calls are indented.
    let lines = page.lines().filter(|line| line.starts_with(|c: char| c.is_ascii_digit()));
    let mut drawn = BTreeMap::new();
    for line in lines {
        let mut words = line.split_whitespace();
        let number = words.next().unwrap();
        let name = words.next().unwrap_or_default();
        let since = match line.split_once("From version ") {
            Some((_, rest)) => rest.split(' ').next().unwrap().parse().unwrap(),
            None => PEER_PROTOCOL_OLDEST,
        };
        let before = drawn.insert(number.parse::<u8>().unwrap(), (name.to_string(), since));
        assert_eq!(before, None, "{number} is on the page twice");
    }
    let known =
        RequestKind::ALL.iter().map(|kind| (*kind as u8, (format!("{kind:?}"), kind.since())));
    assert_eq!(drawn, known.collect(), "left: on the page");
}

/// An entry with these runs. Each field of its header has a different value.
fn entry(runs: &[Run]) -> Vec<u8> {
    let header = EntryHeader {
        position: Position(11 << 12),
        index: LogIndex(12),
        term: Term(13),
        flushed: Position(14),
        appended_at: Wallclock(15),
        previous_crc: 16,
        leader: NodeId(17),
        run_count: runs.len() as u32,
        body_bytes: 0,
    };
    let mut bytes = vec![0xff; entry_bytes(runs)];
    write_entry(&mut bytes, &header, runs, |data| data.fill(0xee));
    bytes
}

/// The kinds of runs on the page, by name.
fn kinds() -> BTreeMap<String, u64> {
    let drawing = Drawing::find(" 0  kind ");
    let kinds = drawing.fields[0].meaning.split(", ").map(|kind| {
        let (code, name) = kind.split_once(' ').expect("a number and a name");
        (name.to_string(), code.parse().expect("a number"))
    });
    kinds.collect()
}

/// The paths of all files in `dir`, relative to `top`.
fn names(dir: &Path, top: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let below = |path: PathBuf| match path.is_dir() {
        true => names(&path, top),
        false => vec![path.strip_prefix(top).unwrap().to_str().unwrap().to_string()],
    };
    entries.flat_map(below).collect()
}

fn page() -> String {
    read("dev/formats.md")
}

fn read(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(name);
    fs::read_to_string(path).unwrap_or_else(|error| panic!("docs/{name}: {error}"))
}

/// The number after these words, which must occur exactly once on the page.
fn number_behind(words: &str) -> u64 {
    // Line breaks don't matter.
    let page = page().split_whitespace().collect::<Vec<_>>().join(" ");
    let rest: Vec<&str> = page.split(words).skip(1).collect();
    assert_eq!(rest.len(), 1, "the page says {words:?} once");
    let end = rest[0].find(|c: char| !c.is_ascii_digit()).unwrap_or(rest[0].len());
    rest[0][..end].parse().unwrap_or_else(|_| panic!("no number behind {words:?}"))
}

/// A drawing on the page. Each field has an offset, a name, a type or size, and an explanation.
struct Drawing {
    fields: Vec<Field>,
}

struct Field {
    at: u64,
    name: String,
    kind: String,
    meaning: String,
}

impl Drawing {
    /// Finds the drawing with these words in its first line.
    fn find(words: &str) -> Drawing {
        let page = page();
        let blocks = page.split("```text\n").skip(1).filter_map(|rest| rest.split("```").next());
        let found: Vec<&str> =
            blocks.filter(|block| block.lines().next().unwrap_or("").contains(words)).collect();
        assert_eq!(found.len(), 1, "one drawing begins with {words:?}");
        let mut fields = Vec::new();
        for line in found[0].lines() {
            let mut parts = line.trim().splitn(2, "  ");
            // Other lines continue the previous field's explanation.
            let Some(Ok(at)) = parts.next().map(str::parse) else { continue };
            let mut parts = parts.next().unwrap_or("").split("  ").filter(|part| !part.is_empty());
            let mut part = || parts.next().unwrap_or("").trim().to_string();
            fields.push(Field { at, name: part(), kind: part(), meaning: part() });
        }
        Drawing { fields }
    }

    /// The end of the last field.
    fn end(&self) -> u64 {
        let last = self.fields.last().expect("it has fields");
        last.at + self.size(last)
    }

    fn size(&self, field: &Field) -> u64 {
        match field.kind.as_str() {
            "u8" => 1,
            "u16" => 2,
            "u32" => 4,
            "u64" | "i64" => 8,
            // The size of the following data isn't in the drawing.
            "" => 0,
            kind if kind.starts_with('"') => kind.len() as u64 - 2,
            kind => {
                let number = kind.split(' ').find_map(|word| word.parse::<u64>().ok());
                let number = number.unwrap_or_else(|| panic!("{}: {kind}", field.name));
                if kind.starts_with("up to byte ") { number - field.at } else { number }
            }
        }
    }

    /// Checks that each field is where the drawing shows it, without gaps, and has this value.
    fn compare(&self, bytes: &[u8], values: &[(&str, u64)]) {
        let mut values: BTreeMap<&str, u64> = values.iter().copied().collect();
        let named = values.clone();
        let mut next = 0;
        for field in &self.fields {
            let Field { at, name, kind, meaning } = field;
            assert_eq!(*at, next, "where {name} begins");
            next = at + self.size(field);
            let found = &bytes[*at as usize..next as usize];
            let number =
                found.iter().rev().take(8).fold(0, |sum, byte| sum << 8 | u64::from(*byte));
            match name.as_str() {
                "magic" => assert_eq!(format!("{:?}", String::from_utf8_lossy(found)), *kind),
                "zeros" => assert!(found.iter().all(|byte| *byte == 0), "zeros at {at}"),
                "checksum" => {
                    let range = covered(meaning, &named, bytes.len());
                    assert_eq!(number, u64::from(checksum(&bytes[range])), "the checksum's range");
                }
                // The drawing contains the version's number.
                _ if name.ends_with("version") => {
                    assert_eq!(meaning.parse(), Ok(number), "{name}: the page, and the code");
                }
                _ if kind.is_empty() => {}
                _ => assert_eq!(values.remove(name.as_str()), Some(number), "{name} at {at}"),
            }
        }
        assert!(values.is_empty(), "not drawn: {values:?}");
    }
}

/// The bytes that a checksum covers, for example "of bytes 8..80 + body bytes".
fn covered(text: &str, values: &BTreeMap<&str, u64>, all: usize) -> std::ops::Range<usize> {
    let range = text.strip_prefix("of bytes ").unwrap_or_else(|| panic!("no range: {text}"));
    let (from, to) = range.split_once("..").expect("a range");
    let term = |term: &str| match term.trim() {
        "end of the file" => all as u64,
        term => term.parse().unwrap_or_else(|_| values[term]),
    };
    from.parse().expect("a number")..to.split('+').map(term).sum::<u64>() as usize
}
