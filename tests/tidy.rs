//! Tests that the code keeps the rules of the architecture. `docs/ARCHITECTURE.md` explains them.
//!
//! The tests read the sources as text, line by line, and rely on rustfmt's formatting. They ignore
//! comments, except for the rules about comments. Each failure names the rule, the place and the
//! reason. Exemptions are listed here with their reasons.

#[path = "tidy/circles.rs"]
mod circles;
#[path = "tidy/collections.rs"]
mod collections;
#[path = "tidy/documents.rs"]
mod documents;
#[path = "tidy/layers.rs"]
mod layers;
#[path = "tidy/owners.rs"]
mod owners;
#[path = "tidy/style.rs"]
mod style;

use std::fs;
use std::path::Path;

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

/// Files of the core that may have test code outside of a test module, with the reason.
const TEST_CODE: &[(&str, &str)] = &[
    ("src/protocol/kafka/api.rs", "made by the macro that knows all requests"),
    (
        "src/protocol/kafka/bounds.rs",
        "tests must know where the walk found counts, to falsify them",
    ),
    ("src/protocol/kafka/error_code.rs", "made by the macro that knows all codes"),
];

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
    let mut old = Vec::from_iter((0..6).map(|level| format!("FeatureLevel({level})")));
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

/// Whether a line contains a word that isn't the end of a longer one.
fn has_word(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        before.is_none_or(|c| !c.is_alphanumeric() && c != '_')
    })
}

fn report(rule: &str, broken: &[String]) {
    assert!(broken.is_empty(), "\n\nThe rule: {rule}.\n\n  {}\n", broken.join("\n  "));
}
