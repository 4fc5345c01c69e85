//! Tells an optimized program which commit it is built from: see `src/node/os/program.rs`.

use std::path::Path;
use std::process::Command;

/// The files that the program is built from.
const SOURCES: [&str; 4] = ["src", "build.rs", "Cargo.toml", "Cargo.lock"];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Otherwise each commit would build the program and its tests again.
    let is_for_tests = std::env::var("PROFILE").is_ok_and(|profile| profile == "debug");
    let version = env!("CARGO_PKG_VERSION");
    let release = match (!is_for_tests).then(commit).flatten() {
        Some(commit) => format!("{version} ({commit})"),
        None => version.to_string(),
    };
    println!("cargo::rustc-env=HUTONG_RELEASE={release}");
}

/// The commit, and whether the sources are still as it has them. `None` in a folder that isn't a
/// clone of the project, such as an unpacked archive, or without git.
fn commit() -> Option<String> {
    for path in SOURCES {
        println!("cargo::rerun-if-changed={path}");
    }
    let top = git(&["rev-parse", "--show-toplevel"])?;
    if Path::new(&top).canonicalize().ok()? != Path::new(".").canonicalize().ok()? {
        return None;
    }
    // Grows with each commit. A path that doesn't exist would have this run at each build.
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    if Path::new(&log).exists() {
        println!("cargo::rerun-if-changed={log}");
    }
    let commit = git(&["rev-parse", "--short=9", "HEAD"])?;
    let changes = git(&[&["status", "--porcelain", "--"][..], &SOURCES].concat())?;
    let changed = if changes.is_empty() { "" } else { ", changed" };
    Some(format!("{commit}{changed}"))
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--no-optional-locks").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_string())
}
