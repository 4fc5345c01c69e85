//! `hutong-bench` prints its table, says in a sentence what is wrong, and leaves nothing behind.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

const BENCH: &str = env!("CARGO_BIN_EXE_hutong-bench");

fn bench(broker: &Path, words: &[&str]) -> Output {
    let name = format!("{}-{}", words[0], std::process::id());
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    fs::create_dir_all(&folder).unwrap();
    let output =
        Command::new(BENCH).args(words).env("HUTONG_BIN", broker).env("TMPDIR", &folder).output();
    fs::remove_dir(&folder).expect("nothing is left in it");
    output.unwrap()
}

#[test]
fn a_bench_prints_a_row_for_each_load() {
    let programs = ["hutong", "hutong-load"].map(|name| Path::new(BENCH).with_file_name(name));
    let built = programs.iter().all(|it| it.exists()).then_some(&programs[0]);
    let why = "the broker isn't built: run 'cargo test --workspace'".to_owned();
    let Some(broker) = hutong_testkit::or_skip("a bench", built.ok_or(why)) else { return };
    let output = bench(broker, &["footprint"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let table = String::from_utf8(output.stdout).unwrap();
    let rows = table.lines().filter(|it| it.starts_with("| dev") || it.starts_with("| 16 shards"));
    assert_eq!(rows.count(), 5, "{table}");
}

#[test]
fn a_missing_broker_is_told_in_a_sentence() {
    let output = bench(Path::new("/nowhere/hutong"), &["reach"]);
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(output.stderr, b"hutong-bench: there is no program /nowhere/hutong\n");
}
