//! `--render` writes each page from its own results, and leaves the other page alone.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

/// The results behind `docs/benchmarks.md`.
fn published() -> Value {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/benchmarks/results.json");
    serde_json::from_slice(&fs::read(file).unwrap()).unwrap()
}

/// Puts `results` into the file `raw`, and returns the one page that is written from it.
fn render(results: &Value, raw: &str, flags: &[&str], page: &str) -> String {
    let out = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{page}-{}", std::process::id()));
    fs::create_dir_all(out.join("benchmarks")).unwrap();
    fs::write(out.join("benchmarks").join(raw), results.to_string()).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_hutong-compare"));
    assert!(command.args(flags).args(["--render", "--out"]).arg(&out).status().unwrap().success());
    assert_eq!(fs::read_dir(&out).unwrap().count(), 2, "the results and one page");
    let text = fs::read_to_string(out.join(page)).unwrap();
    fs::remove_dir_all(out).unwrap();
    text
}

#[test]
fn the_published_results_can_be_read() {
    let page = render(&published(), "results.json", &[], "benchmarks.md");
    assert!(page.contains("| Hutong / Kafka |") && !page.contains("TLS"), "{page}");
}

#[test]
fn the_page_about_tls_has_three_ratios_and_tells_what_failed() {
    let mut results = published();
    let rates = [("hutong", 1000), ("kafka", 400), ("hutong-tls", 800), ("kafka-tls", 200)];
    let mut runs = rates.map(|(system, rate)| {
        let mut run = results["runs"][0].clone();
        run["workload"] = json!("batches");
        run["system"] = json!(system);
        run["figures"]["requests_per_second"] = json!(rate);
        run
    });
    runs[3]["failures"] = json!(["the broker died"]);
    results["runs"] = json!(runs);
    results["args"]["systems"] = json!(rates.map(|(system, _)| system));
    let page = render(&results, "results-tls.json", &["--tls"], "benchmarks-tls.md");
    for wanted in [
        " --tls\n",
        "| Batches of 64 KiB | 800 | 200 | 4.00x | 0.800x | 0.500x |",
        "| One request in flight | failed | failed | - | - | - |",
        "- Kafka with TLS, round 1, **failed**: the broker died",
    ] {
        assert!(page.contains(wanted), "no {wanted} in {page}");
    }
}

#[test]
fn the_page_about_transactions_has_the_ratios_of_medians() {
    let mut results = published();
    let runs = [
        ("txn-one", "hutong", 9000),
        ("txn-one", "hutong", 3000),
        ("txn-one", "hutong", 2900),
        ("txn-wide", "hutong", 2000),
        ("txn-one", "hutong-two-shards", 1500),
        ("txn-one", "kafka-flush", 500),
    ];
    let runs = runs.map(|(workload, system, rate)| {
        let mut run = results["runs"][0].clone();
        (run["workload"], run["system"]) = (json!(workload), json!(system));
        run["figures"]["requests_per_second"] = json!(rate);
        run
    });
    results["runs"] = json!(runs);
    results["args"]["systems"] = json!(["hutong", "hutong-two-shards", "kafka", "kafka-flush"]);
    results["args"]["transactions"] = json!(true);
    let (raw, page) = ("results-transactions.json", "benchmarks-transactions.md");
    let page = render(&results, raw, &["--transactions"], page);
    for wanted in [
        " --transactions\n",
        "Kafka, flushing | at least 5x | 6.00x | 3.00x |",
        "| at most 2x | 1.50x | - |",
        "| One producer, one record | 3,000 (2,900 to 9,000) | 1,500 | failed | 500 |",
    ] {
        assert!(page.contains(wanted), "no {wanted} in {page}");
    }
}
