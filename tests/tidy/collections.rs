//! The rule that each collection of a running node has a budget.
//!
//! Clients can grow most maps, sets and queues in a node's structs. Whoever adds one must name what
//! bounds it, in `collections.txt`. Lists of the type `Vec` aren't checked.

use std::collections::BTreeSet;

use super::{Source, read, report, sources};

const LIST: &str = "tests/tidy/collections.txt";
/// The code of a running node.
const FOLDERS: &[&str] = &["src/core/", "src/node/", "src/http/", "src/schema/registry/"];
/// Parts of the paths of tests, and of code that no client drives.
const LEFT_OUT: &[&str] = &["tests/", "tests.rs", "test_core", "/backup/", "/restore/", "/config/"];

/// The fields of a file's structs that own a map, a set or a queue.
fn collections(file: &Source) -> BTreeSet<&str> {
    let is_collection = |of: &str| {
        !of.starts_with('&') && ["Map<", "Set<", "Deque<", "Heap<"].iter().any(|it| of.contains(it))
    };
    let mut fields = BTreeSet::new();
    let mut is_in_struct = false;
    for (_, line) in file.code().take_while(|(_, line)| *line != "mod tests {") {
        if !line.starts_with(' ') {
            let is_struct = line.split(' ').take(3).any(|word| word == "struct");
            is_in_struct = is_struct && line.ends_with('{');
            fields.extend((is_struct && !is_in_struct && is_collection(line)).then_some("0"));
        } else if is_in_struct && let Some((name, of)) = line.split_once(": ") {
            fields.extend(name.rsplit(' ').next().filter(|_| is_collection(of)));
        }
    }
    fields
}

#[test]
fn each_collection_of_a_node_is_listed_under_its_budget() {
    let mut files = sources();
    files.retain(|file| FOLDERS.iter().any(|folder| file.path.starts_with(folder)));
    files.retain(|file| !LEFT_OUT.iter().any(|part| file.path.contains(part)));
    let found = BTreeSet::from_iter(files.iter().flat_map(|file| {
        let path = file.path.trim_start_matches("src/").trim_end_matches(".rs");
        collections(file).into_iter().map(move |field| (path, field))
    }));
    let list = read(LIST);
    let lines = list.lines().filter(|line| !line.starts_with('#'));
    let lines = lines.filter_map(|line| line.split_once(": "));
    let listed = BTreeSet::from_iter(
        lines.flat_map(|(path, fields)| fields.split(' ').map(move |field| (path, field))),
    );
    let new = (&found - &listed).into_iter().map(|(path, field)| format!("add {path}: {field}"));
    let gone = (&listed - &found).into_iter().map(|(path, field)| format!("drop {path}: {field}"));
    report(
        &format!("{LIST} names the budget of each collection"),
        &Vec::from_iter(new.chain(gone)),
    );
}
