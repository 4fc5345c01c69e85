//! Tests that the code keeps the rules of the architecture. `docs/ARCHITECTURE.md` explains them.
//!
//! The tests read the sources as text, line by line, and rely on rustfmt's formatting. They ignore
//! comments, except for the rules about comments. Each failure names the rule, the place and the
//! reason. Exemptions are listed here with their reasons.

#[path = "tidy/circles.rs"]
mod circles;
#[path = "tidy/owners.rs"]
mod owners;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The modules of the protocol and the core that the files below each path may import. The first
/// matching line counts. An entry with `::` allows only one part of a module. Cargo keeps the order
/// of the crates.
///
/// Modules of the same layer don't import each other. `shard` connects them.
const IMPORTS: &[(&str, &[&str])] = &[
    ("protocol/model", &[]),
    ("protocol/limits", &[]),
    ("protocol/kafka/rights_fields", &["limits", "model", "security"]),
    ("protocol/", &["limits", "model"]),
    ("core/dense", &["journal", "kafka", "limits", "model", "partition"]),
    ("core/packs", &["dense", "journal", "limits", "model", "replicated"]),
    ("core/replica", &["journal", "limits", "model"]),
    ("core/metadata", &["limits", "model", "security"]),
    ("core/partition", &["kafka::varint", "limits", "model"]),
    ("core/shard", CORE),
    ("core/coordinator", &["limits", "model", "replicated"]),
    ("core/transactions", &["limits", "model", "replicated"]),
    ("core/moves", &["limits", "model", "replicated", "transactions"]),
    ("core/queues", &["kafka", "limits", "model", "replicated"]),
    ("core/", &["limits", "model"]),
    // The checks of records read Produce requests, and the registry's topic holds batches.
    ("node/schemas", &["kafka", "limits", "model", "shard"]),
    // From `kafka`, only the end of a frame is needed, because sockets deliver bytes and a shard
    // takes complete frames, and the findings about the bucket that a shard passes on. From
    // `metadata`, a node needs its cluster's layout and first settings, and a backup the deleted
    // topics and the bucket's settings. `duplex` is needed by a shard that must ask other nodes
    // before it can start. From `replica`, a backup needs the vote files, and its tests the members
    // of a group.
    (
        "node/",
        &[
            "dense",
            "duplex",
            "journal",
            "kafka::bucket_fields",
            "kafka::frame",
            "limits",
            "metadata::BucketConfig",
            "metadata::Catalog",
            "metadata::first_settings",
            "metadata::layout",
            "metadata::legacy",
            "metadata::placement",
            "model",
            "packs",
            "replica::members",
            "replica::vote",
            "security",
            "shard",
        ],
    ),
    // It knows formats of records, and neither requests nor the broker.
    ("schema/", &["kafka::varint", "limits", "model"]),
    // It reads the files of a stopped node, so it must know their contents and recover them like a
    // start.
    ("cli/journal", CORE),
    // It sends requests to nodes that Kafka clients can't send, and knows which of Kafka's settings
    // have other names here.
    (
        "cli/cluster_cmd",
        &[
            "kafka",
            "limits",
            "metadata::first_settings",
            "metadata::layout",
            "metadata::placement",
            "model",
            "shard::peers",
        ],
    ),
    // It must know the defaults of the settings that delete records.
    ("cli/apply/order", &["metadata", "model", "security"]),
    // It works on a bucket, without a cluster.
    ("cli/bucket.rs", &["model::text", "packs"]),
    ("lib.rs", CORE),
    // All others are clients like any other.
    ("", &["kafka", "limits", "model", "security"]),
];

/// The folders of `shard` that each folder may import. Each folder comes after all that it may
/// import, so there are no cycles. `turn` is the shard itself, and `shard/mod.rs` belongs to it.
const SHARD_IMPORTS: &[(&str, &[&str])] = &[
    ("boundary", &[]),
    ("counters", &[]),
    ("peers", &["boundary"]),
    ("log", &["boundary", "counters"]),
    ("replication", &["boundary", "log", "peers"]),
    ("repair", &["boundary", "peers", "replication"]),
    ("start", &["boundary", "log", "peers", "repair", "replication"]),
    ("restore", &["boundary", "log", "peers", "repair", "replication", "start"]),
    ("cluster", &["boundary", "log", "peers", "replication", "start"]),
    ("storage", &["boundary", "cluster", "log", "peers", "repair", "replication"]),
    ("control", &["boundary", "cluster", "log", "peers", "replication"]),
    ("clients", &["boundary", "cluster", "counters", "peers"]),
    (
        "api",
        &[
            "boundary",
            "clients",
            "cluster",
            "counters",
            "log",
            "peers",
            "repair",
            "replication",
            "storage",
        ],
    ),
    (
        "turn",
        &[
            "api",
            "boundary",
            "clients",
            "cluster",
            "control",
            "counters",
            "log",
            "peers",
            "repair",
            "replication",
            "start",
            "storage",
        ],
    ),
    (
        "report",
        &[
            "api",
            "boundary",
            "clients",
            "control",
            "counters",
            "log",
            "peers",
            "repair",
            "replication",
            "turn",
        ],
    ),
];

/// The modules of the protocol and the core. They also run in the simulator, and are
/// plain Rust without I/O.
const CORE: &[&str] = &[
    "model",
    "limits",
    "kafka",
    "duplex",
    "journal",
    "dense",
    "replica",
    "packs",
    "partition",
    "queues",
    "replicated",
    "coordinator",
    "security",
    "metadata",
    "moves",
    "shard",
    "transactions",
];

/// Libraries that only some modules of the core may use.
const ONLY_IN: &[(&str, &[&str], &str)] = &[
    ("raft::", &["replica"], "Raft's types stop at replica"),
    ("kafka_protocol", &["kafka", "shard"], "the parts of a shard don't know Kafka's types"),
];

/// Words that the core must not use. Other libraries than `std` are kept out by its `Cargo.toml`.
const NOT_IN_CORE: &[(&str, &str)] = &[
    ("std::fs", "the core does no I/O"),
    ("std::net", "the core has no sockets"),
    ("std::thread", "the core runs on the thread that drives it"),
    ("std::os", "the core knows no system"),
    ("Instant::now", "the core is told the time"),
    ("SystemTime", "the core is told the time"),
    ("RefCell", "one owner for everything: borrow the part that changes"),
    ("Arc<", "a shard shares nothing with another thread"),
    ("Mutex", "a shard takes no locks"),
    ("RwLock", "a shard takes no locks"),
    ("Atomic", "a shard shares nothing with another thread"),
    ("async fn", "the core is called, it never waits"),
    (".await", "the core is called, it never waits"),
    ("mpsc", "shards talk by Output::SendShard and Input::FromShard"),
    (" HashMap", "its order is random, so a run could not be repeated: FxHashMap or BTreeMap"),
    ("RandomState", "randomness comes from the seed alone"),
    ("thread_rng", "randomness comes from the seed alone"),
    ("std::env", "the core is given its settings"),
    ("println!", "the core says what is to be logged by Output::Log"),
    ("cfg(feature", "the core that is tested is the core that runs"),
    ("cfg(debug_assertions", "the core that is tested is the core that runs"),
];

/// Macros that must not remain in the code. They are written in parts, so that this file doesn't
/// break its own rule.
const LEFT_BEHIND: &[&str] = &[concat!("todo", "!("), concat!("unimpl", "emented!("), "dbg!("];

/// The width of `rustfmt.toml`. The formatter doesn't wrap comments and strings.
const LINE_CHARS_MAX: usize = 100;
const CIRCLE_FILES_MAX: usize = 8;

/// Files of the core that may have test code outside of a test module, with the reason.
const TEST_CODE: &[(&str, &str)] = &[
    ("src/protocol/kafka/api.rs", "made by the macro that knows all requests"),
    (
        "src/protocol/kafka/bounds.rs",
        "tests must know where the walk found counts, to falsify them",
    ),
    ("src/protocol/kafka/error_code.rs", "made by the macro that knows all codes"),
];

/// The headings of a kernel note, in order.
const NOTE_HEADINGS: &[&str] = &["## Question", "## Command", "## Result", "## Decision"];

#[test]
fn imports_go_only_where_the_table_allows() {
    let mut broken = Vec::new();
    for file in sources() {
        let below = |(path, _): &&(&str, _)| file.path["src/".len()..].starts_with(path);
        let (_, allowed) = IMPORTS.iter().find(below).expect("the last line has all paths");
        let is_core = CORE.contains(&file.module.as_str());
        let roots = &["hutong_protocol::", "hutong_core::", "crate::"][..2 + usize::from(is_core)];
        for (number, line) in file.code() {
            for root in roots {
                for module in paths_behind(line, root) {
                    let is_part = |entry: &&str| {
                        let (of, part) = entry.split_once("::").unwrap_or_default();
                        of == module
                            && paths_behind(line, &format!("{root}{of}::")).all(|it| it == part)
                    };
                    let may = allowed.contains(&module) || allowed.iter().any(is_part);
                    if module != file.module && !may {
                        let path = &file.path;
                        broken.push(format!("{path}:{number}: {module} is not in {allowed:?}"));
                    }
                }
                if line.contains(&format!("{root}{{")) && file.path != "src/lib.rs" {
                    broken.push(format!("{}:{number}: write one `use {root}` for each", file.path));
                }
            }
            if is_core && supers(line) > file.depth - 1 + usize::from(line.starts_with(' ')) {
                broken.push(format!("{}:{number}: `super` leaves the module", file.path));
            }
        }
    }
    report("modules import only what is below them, and never a sibling", &broken);
}

#[test]
fn circles_of_imports_are_small() {
    let mut broken = Vec::new();
    for lib in ["src", "tools"].into_iter().flat_map(|folder| files(folder, "/lib.rs")) {
        let large = circles::of_crate(&lib).into_iter().filter(|it| it.len() > CIRCLE_FILES_MAX);
        broken.extend(large.map(|circle| format!("{circle:?}")));
    }
    report(&format!("at most {CIRCLE_FILES_MAX} files import each other in a circle"), &broken);
}

#[test]
fn folders_of_the_shard_are_layers() {
    let mut broken = Vec::new();
    for (at, (folder, allowed)) in SHARD_IMPORTS.iter().enumerate() {
        let below = &SHARD_IMPORTS[..at];
        for other in allowed.iter().filter(|other| !below.iter().any(|(name, _)| name == *other)) {
            broken.push(format!("SHARD_IMPORTS: {other} doesn't stand before {folder}"));
        }
    }
    for file in sources().iter().filter(|file| file.module == "shard") {
        let own = folder_in_shard(file);
        let own = if own == "mod" { "turn" } else { own };
        let Some((_, allowed)) = SHARD_IMPORTS.iter().find(|(folder, _)| *folder == own) else {
            broken.push(format!("{}: {own} is not in SHARD_IMPORTS", file.path));
            continue;
        };
        for (number, line) in file.code() {
            for name in paths_behind(line, "crate::shard::") {
                // Names that begin with a capital letter belong to the shard itself.
                let other = if name.starts_with(char::is_uppercase) { "turn" } else { name };
                if other != own && !allowed.contains(&other) {
                    broken.push(format!(
                        "{}:{number}: {own} imports {other}; it may import {allowed:?} only",
                        file.path
                    ));
                }
            }
            let is_shard = own == "turn" || allowed.contains(&"turn");
            let is_whole = !is_shard && line.contains("crate::shard::{");
            let leaves = file.depth > 1
                && supers(line) > file.depth - 2 + usize::from(line.starts_with(' '));
            if is_whole || leaves {
                broken.push(format!("{}:{number}: name the folder behind crate::shard", file.path));
            }
        }
    }
    report("folders of src/core/shard import only what is below them", &broken);
}

#[test]
fn the_core_is_plain_rust() {
    let mut broken = Vec::new();
    for file in sources().iter().filter(|file| CORE.contains(&file.module.as_str())) {
        let lines: Vec<_> = file.code().collect();
        for (at, (number, line)) in lines.iter().enumerate() {
            for (word, why) in NOT_IN_CORE {
                if line.contains(word) {
                    broken.push(format!("{}:{number}: no `{word}`: {why}", file.path));
                }
            }
            for (word, allowed, why) in ONLY_IN {
                if has_word(line, word) && !allowed.contains(&file.module.as_str()) {
                    broken.push(format!("{}:{number}: no `{word}`: {why}", file.path));
                }
            }
            let next = lines.get(at + 1).map_or("", |(_, next)| next);
            let exempt = TEST_CODE.iter().any(|(path, _)| *path == file.path);
            if line.contains("cfg(test)") && !next.contains("mod ") && !exempt {
                broken.push(format!(
                    "{}:{number}: cfg(test) on something else than a module of tests: the core \
                     that is tested is the core that runs",
                    file.path
                ));
            }
        }
    }
    report("the core waits for nothing, shares nothing, and can be repeated", &broken);
}

#[test]
fn only_readers_of_old_data_name_a_level_below_the_floor() {
    let mut old = Vec::from_iter((0..5).map(|level| format!("FeatureLevel({level})")));
    old.push("FeatureLevel::FIRST".into());
    let mut broken = Vec::new();
    for file in sources().iter().filter(|file| file.path != "src/protocol/model/release.rs") {
        let is_exempt =
            |name: &str| ["legacy", "tests"].contains(&name) || name.ends_with("_tests");
        if file.path.trim_end_matches(".rs").split('/').any(is_exempt) {
            continue;
        }
        // A module of tests is the last item of its file.
        let is_tests = |line: &str| line.ends_with("mod tests {");
        for (number, line) in file.code().take_while(|(_, line)| !is_tests(line)) {
            for level in old.iter().filter(|level| line.contains(*level)) {
                broken.push(format!("{}:{number}: `{level}`", file.path));
            }
        }
    }
    report("only files and folders named `legacy` name a level at which no node serves", &broken);
}

#[test]
fn nothing_is_left_half_done() {
    let mut broken = Vec::new();
    for file in all_rust() {
        for (number, line) in file.code() {
            for word in LEFT_BEHIND.iter().filter(|word| line.contains(*word)) {
                // This line is the list itself.
                if !line.contains("concat!") {
                    broken.push(format!("{}:{number}: `{word}...)`", file.path));
                }
            }
        }
    }
    report("what is not there yet is not called", &broken);
}

#[test]
fn every_file_says_what_it_is() {
    let broken: Vec<_> = all_rust()
        .into_iter()
        .filter(|file| !file.text.starts_with("//!"))
        .map(|file| format!("{}: begin it with `//!` and a sentence", file.path))
        .collect();
    report("a file begins with what it holds and which rule it keeps", &broken);
}

#[test]
fn comments_and_strings_are_wrapped_like_the_code() {
    let mut broken = Vec::new();
    for file in all_rust() {
        for (index, line) in file.text.lines().enumerate() {
            let chars = line.chars().count();
            if chars > LINE_CHARS_MAX {
                broken.push(format!("{}:{}: {chars} characters", file.path, index + 1));
            }
        }
    }
    report(&format!("a line is wrapped at {LINE_CHARS_MAX} characters"), &broken);
}

#[test]
fn the_code_map_names_the_modules_there_are() {
    let map = read("docs/ARCHITECTURE.md");
    let libs = ["src/main.rs", "src/lib.rs", "src/protocol/lib.rs", "src/core/lib.rs"];
    let mut named = BTreeSet::from(libs.map(String::from));
    let mut broken = Vec::new();
    for section in map.split("\n### `").skip(1) {
        let name = section.split('`').next().unwrap_or_default();
        named.insert(name.to_string());
        let text = section.split("\n## ").next().unwrap_or_default();
        if name.ends_with('/') && !text.contains("**Invariant") {
            broken.push(format!("`{name}` has no invariant in the code map"));
        }
    }
    let mut there = BTreeSet::new();
    for path in files("src", ".rs") {
        let depth =
            if path.starts_with("src/protocol/") || path.starts_with("src/core/") { 3 } else { 2 };
        there.insert(path.split_inclusive('/').take(depth).collect::<String>());
    }
    broken.extend(there.difference(&named).map(|name| format!("`{name}` is not in the code map")));
    broken.extend(named.difference(&there).map(|name| format!("`{name}` is in the map only")));
    report("docs/ARCHITECTURE.md has a section `### `src/...`` for each module", &broken);
}

#[test]
fn each_folder_of_the_shard_lists_its_files() {
    let mut broken = Vec::new();
    for path in files("src/core/shard", ".rs") {
        let mut parts = path["src/core/shard/".len()..].split('/');
        let (folder, Some(file)) = (parts.next().unwrap_or_default(), parts.next()) else {
            continue;
        };
        let text = read(&format!("src/core/shard/{folder}/mod.rs"));
        let comment = text.split("\n\n").next().unwrap_or_default();
        let name = file.trim_end_matches(".rs");
        let names = |it: &str| it.split('/').next() == Some(name);
        if name != "mod" && !quoted(comment).any(names) {
            broken.push(format!("{path} isn't named in src/core/shard/{folder}/mod.rs"));
        }
    }
    report("the first comment of a folder in src/core/shard says what each file holds", &broken);
}

#[test]
fn kernel_notes_are_whole() {
    let mut broken = Vec::new();
    let mut notes: Vec<_> =
        markdown().into_iter().filter(|p| p.starts_with("kernel-notes/")).collect();
    notes.sort();
    for (number, path) in (1..).zip(&notes) {
        if !path.starts_with(&format!("kernel-notes/{number:03}-")) {
            broken.push(format!("{path}: number {number:03} comes next"));
        }
        let text = read(path);
        let found: Vec<&str> = text.lines().filter(|line| line.starts_with("## ")).collect();
        if found != NOTE_HEADINGS {
            broken.push(format!("{path}: its headings are {found:?}, not {NOTE_HEADINGS:?}"));
        }
        let relied_on = text.split("\nRelied on by ").nth(1).unwrap_or_default();
        if !quoted(relied_on).any(|path| path.starts_with("src/")) {
            broken.push(format!("{path}: names no file that relies on it"));
        }
    }
    report("a kernel note says how to repeat it and who relies on it", &broken);
}

#[test]
fn documents_name_files_that_exist() {
    let mut broken = Vec::new();
    for path in markdown() {
        let text = read(&path);
        for (number, line) in (1..).zip(text.lines()) {
            for name in quoted(line).filter(|name| is_path(name)) {
                if !root().join(name).exists() {
                    broken.push(format!("{path}:{number}: there is no {name}"));
                }
            }
            for link in line.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
                if !link.contains("://") && !leads_somewhere(&path, link) {
                    broken.push(format!("{path}:{number}: the link {link} leads nowhere"));
                }
            }
        }
    }
    report("what a document names is there", &broken);
}

/// Whether a link in a document names an existing file and, after a `#`, an existing heading.
fn leads_somewhere(document: &str, link: &str) -> bool {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let document = root().join(document);
    let target = match file {
        "" => document,
        file => document.parent().expect("a file lies in a folder").join(file),
    };
    if heading.is_empty() || !file.is_empty() && !file.ends_with(".md") {
        return target.exists();
    }
    let text = fs::read_to_string(target).unwrap_or_default();
    // Every second part is a code block.
    let mut lines = text.split("```").step_by(2).flat_map(str::lines);
    lines.any(|line| line.starts_with('#') && anchor(line) == heading)
}

/// The name of a heading in a link, according to GitHub's rules.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    text.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
}

#[test]
fn troubleshooting_has_the_lines_that_are_logged() {
    let logged: String = sources().iter().map(|file| filled_in(&file.text)).collect();
    let page = read("docs/reference/log-messages.md");
    let lines = page.split("**`").skip(1).filter_map(|rest| rest.split('`').next());
    let lines: Vec<&str> = lines.collect();
    assert!(lines.len() > 40, "the lines could be read");
    let missing = lines.iter().filter(|line| !logged.contains(*line));
    let broken: Vec<String> = missing
        .map(|line| format!("docs/reference/log-messages.md: `{line}` is nowhere in src/"))
        .collect();
    report("an operator finds a line as the log has it", &broken);
}

/// A source file in which each text is on a single line. `…` replaces the values that are filled
/// in.
fn filled_in(source: &str) -> String {
    let source: String = source.split("\\\n").map(str::trim_start).collect();
    let mut rest = &source[..];
    let mut out = String::new();
    while let Some((before, after)) = rest.split_once('{') {
        out += before;
        let end = after.find(|c: char| c.is_whitespace() || matches!(c, '{' | '}' | '"'));
        rest = match end.filter(|end| after[*end..].starts_with('}')) {
            Some(end) => &after[end + 1..],
            None => after,
        };
        out.push('…');
    }
    out + rest
}

/// A source file.
struct Source {
    /// Relative to the root of the repository.
    path: String,
    /// The folder or file directly in `src`, `src/protocol` or `src/core`.
    module: String,
    /// The number of names in its module path.
    depth: usize,
    text: String,
}

impl Source {
    /// Lines with their numbers, without comments.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        (1..).zip(self.text.lines()).filter_map(|(number, line)| {
            let code = line.split("//").next().unwrap_or_default();
            (!code.trim().is_empty()).then_some((number, code))
        })
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the package is tests/core")
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The files in a folder whose names have this ending, in order.
fn files(folder: &str, ending: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut folders = vec![root().join(folder)];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = fs::read_dir(&folder) else { continue };
        for path in entries.map(|entry| entry.expect("it can be listed").path()) {
            match path {
                path if path.is_dir() => folders.push(path),
                path if path.to_string_lossy().ends_with(ending) => found.push(relative(&path)),
                _ => {}
            }
        }
    }
    found.sort();
    found
}

fn relative(path: &Path) -> String {
    let path = path.strip_prefix(root()).expect("it lies below the root");
    path.to_str().expect("our names are plain").to_string()
}

fn sources() -> Vec<Source> {
    files("src", ".rs").into_iter().map(source).collect()
}

fn all_rust() -> Vec<Source> {
    let elsewhere = ["tests", "benches", "tools"].into_iter().flat_map(|dir| files(dir, ".rs"));
    sources().into_iter().chain(elsewhere.map(source)).collect()
}

fn source(path: String) -> Source {
    let parts: Vec<&str> = path.trim_end_matches(".rs").split('/').collect();
    let parts = &parts[1 + usize::from(matches!(parts[..2], ["src", "protocol" | "core"]))..];
    let depth = parts.len() - usize::from(parts.last() == Some(&"mod"));
    let module = parts[0].to_string();
    Source { text: read(&path), module, depth, path }
}

/// The folder or file directly in `src/core/shard` that a file of the shard belongs to.
fn folder_in_shard(file: &Source) -> &str {
    file.path["src/core/shard/".len()..].split(['/', '.']).next().unwrap_or_default()
}

fn markdown() -> Vec<String> {
    let mut found =
        ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"].map(String::from).to_vec();
    found.extend(files("docs", ".md"));
    found.extend(files("kernel-notes", ".md"));
    found.extend(files("benches/results", ".md"));
    found
}

/// The first name after each `prefix` in a line.
fn paths_behind<'a>(line: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    line.split(prefix)
        .skip(1)
        .map(|rest| {
            let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
            &rest[..end]
        })
        .filter(|name| !name.is_empty())
}

/// The maximum number of consecutive `super`s.
fn supers(line: &str) -> usize {
    (1..).take_while(|count| line.contains(&"super::".repeat(*count))).count()
}

/// Whether a line contains a word that isn't the end of a longer one.
fn has_word(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        before.is_none_or(|c| !c.is_alphanumeric() && c != '_')
    })
}

/// The parts of a text between backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

fn is_path(name: &str) -> bool {
    let folders = ["src/", "tests/", "docs/", "kernel-notes/", "tools/", "benches/", ".ci/"];
    folders.iter().any(|folder| name.starts_with(folder))
        && !name.contains([' ', '*', '<', '{', ','])
}

fn report(rule: &str, broken: &[String]) {
    assert!(broken.is_empty(), "\n\nThe rule: {rule}.\n\n  {}\n", broken.join("\n  "));
}
