//! The rules about documents: what they name exists, and what exists is named.

use std::collections::BTreeSet;
use std::fs;

use super::{files, read, report, root, sources};

/// The headings of a kernel note, in order.
const NOTE_HEADINGS: &[&str] = &["## Question", "## Command", "## Result", "## Decision"];

#[test]
fn the_code_map_names_the_modules_there_are() {
    let map = read("docs/ARCHITECTURE.md");
    let libs = ["src/main.rs", "src/protocol/lib.rs", "src/core/lib.rs"];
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

fn markdown() -> Vec<String> {
    let mut found =
        ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"].map(String::from).to_vec();
    found.extend(files("docs", ".md"));
    found.extend(files("kernel-notes", ".md"));
    found.extend(files("benches/results", ".md"));
    found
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
