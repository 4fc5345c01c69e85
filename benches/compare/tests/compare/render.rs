//! `--render` writes the figures of the manual from saved results, and nothing else.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::{Value, json};

const RESULTS: &str = "benches/results/compare.json";
const PAGE: &str = "docs/performance.md";
const ALL_FIGURES: &str = "benches/results/README.md";

/// A folder with a project's files. It is removed when this is dropped.
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Folder {
        let name = format!("{name}-{}", std::process::id());
        Folder(Path::new(env!("CARGO_TARGET_TMPDIR")).join(name))
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.0.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.join(file)).unwrap()
    }

    fn render(&self, options: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hutong-compare"));
        command.arg("--render").args(options).current_dir(&self.0).output().unwrap()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn published(file: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)).unwrap()
}

fn row(system: &str, p99_ms: [f64; 2]) -> Value {
    json!({
        "load": "sparse", "system": system, "run": "today", "title": "few", "table": "requests",
        "is_paced": true, "missed_rate": false, "command": "", "remarks": [], "client_said": [],
        "figures": {
            "rate": {"all": 2000.0, "rounds": []},
            "p99": {"all": p99_ms[1] * 1e6, "rounds": p99_ms.map(|ms| ms * 1e6)},
        },
    })
}

#[test]
fn the_manual_has_the_figures_of_the_saved_results() {
    let folder = Folder::new("manual");
    for file in [RESULTS, PAGE, "README.md", ALL_FIGURES] {
        folder.write(file, &published(file));
    }
    assert!(folder.render(&[]).status.success());
    for file in [PAGE, "README.md", ALL_FIGURES] {
        assert!(folder.read(file) == published(file), "{file} needs hutong-compare --render");
    }
    for plot in fs::read_dir(folder.0.join("docs/images")).unwrap() {
        let file = format!("docs/images/{}", plot.unwrap().file_name().display());
        assert!(folder.read(&file) == published(&file), "{file} needs hutong-compare --render");
    }
}

#[test]
fn rows_claim_only_what_their_rounds_allow_and_tell_what_failed() {
    let mut rows = [
        row("hutong", [1.9, 2.0]),
        row("kafka", [7.0, 8.0]),
        row("kafka-flush", [1.0, 9.0]),
        row("nats", [7.0, 8.0]),
        row("nats-always", [0.0, 0.0]),
    ];
    rows[3]["missed_rate"] = json!(true);
    (rows[4]["figures"], rows[4]["remarks"]) = (json!({}), json!(["failed: <b>\n`x`"]));
    let folder = Folder::new("claims");
    folder.write(RESULTS, &json!({"runs": [], "rows": rows}).to_string());
    folder.write(PAGE, "above\n<!-- compare: requests -->\nstale\n<!-- end -->\nbelow\n");
    assert!(folder.render(&[]).status.success());
    let wanted = [
        "above\n<!-- compare: requests -->\n",
        "| load | system | requests/s | p99 | Hutong has |\n|---|---|---|---|---|",
        "| `sparse` few | Hutong | 2,000 | 2.00 ms (1.90 ms to 2.00 ms) | |",
        "| | Kafka | 2,000 | 8.00 ms (7.00 ms to 8.00 ms) | 0.25 times the p99 |",
        "| | Kafka, flushing | 2,000 | 9.00 ms (1.00 ms to 9.00 ms) | within noise |",
        "| | NATS | 2,000 | 8.00 ms (7.00 ms to 8.00 ms) | no claim: the rate wasn't held |",
        "| | NATS, syncing | failed | | |\n",
        "- `sparse` of NATS, syncing: failed: (b) 'x'.\n",
        "<!-- end -->\nbelow\n",
    ];
    assert_eq!(folder.read(PAGE), wanted.join("\n"));
}

#[test]
fn a_consumer_that_is_not_back_gets_no_number_and_a_plot_with_a_gap() {
    let paused = |system, figure: &str, seconds| {
        let mut row = row(system, [0.0, 0.0]);
        (row["load"], row["table"]) = (json!("pause"), json!("behind"));
        row["figures"] = json!({figure: {"all": seconds, "rounds": []}});
        row["seconds"] = json!([1e7, 1e7, null, 1e10, 1e9]);
        row
    };
    let rows = [paused("hutong", "not_back_after", 50.0), paused("kafka", "back", 7.0)];
    let folder = Folder::new("behind");
    folder.write("out/benchmarks/compare.json", &json!({"runs": [], "rows": rows}).to_string());
    assert!(folder.render(&["--out", "out"]).status.success());
    let page = folder.read("out/performance.md");
    for wanted in ["Hutong | not back within 50 s |", "Kafka | 7 s |", "(images/pause.svg)"] {
        assert!(page.contains(wanted), "{wanted} in {page}");
    }
    assert_eq!(folder.read("out/images/pause.svg").matches("stroke-dasharray").count(), 4);
}

#[test]
fn results_that_are_missing_or_damaged_leave_the_page_alone() {
    let folder = Folder::new("damaged");
    folder.write(PAGE, &published(PAGE));
    let refusal = || {
        let output = folder.render(&[]);
        assert_eq!(output.status.code(), Some(1));
        assert!(folder.read(PAGE) == published(PAGE));
        String::from_utf8(output.stderr).unwrap()
    };
    assert_eq!(refusal(), "hutong-compare: there are no results in benches/results\n");
    folder.write(RESULTS, "{\"runs\": [");
    assert!(refusal().contains("compare.json doesn't hold results"));
}
