//! Runs `transactions` and `verify --transactions` against a broker with two shards.

use std::process::Output;
use std::time::{Duration, Instant};

use crate::common::{Scratch, Server, complaints, json, load};
use hutong_load::verify::Running;

fn run(broker: &Server, line: &str) -> Output {
    load(&line.split(' ').chain(["--bootstrap", &broker.address, "--json"]).collect::<Vec<_>>())
}

#[test]
fn the_transactions_that_are_counted_are_in_the_topic() {
    let scratch = Scratch::default();
    let Some(broker) = Server::broker(&scratch, 2) else { return };
    for (version, aborts) in [(1, 0), (2, 0), (2, 100)] {
        let topic = format!("--topic t{version}-{aborts}");
        let line = format!(
            "transactions {topic} --partitions 4 --transaction-partitions 3 --batch-records 2 \
             --producers 7 --connections 2 --threads 2 --warmup 0s --duration 300ms \
             --transaction-version {version} --abort-percent {aborts}"
        );
        let output = run(&broker, &line);
        assert!(output.status.success(), "{:?}", complaints(&output));
        let result = json(&output);
        let ended = result["latency"]["txn"]["count"].as_u64().unwrap();
        assert_eq!(result["transactions"]["aborted"], ended * aborts / 100);
        assert_eq!(result["produced"]["records"], ended * 6);
        // A new instance begins only when all markers of the one before are written.
        run(&broker, "transactions --producers 7 --warmup 0s --duration 1ms");
        let read = json(&run(&broker, &format!("consume {topic} --from start --until-end")));
        assert_eq!(read["consumed"]["batches"], ended * 6, "a batch and a marker in 3 partitions");
    }
    let line = "transactions --topic t1-0 --transaction-partitions 3 --avoid-coordinator";
    let said = complaints(&run(&broker, line));
    assert!(said.len() == 1 && said[0].contains("has 2 of the 3 partitions"), "{said:?}");
}

#[test]
fn verify_finds_nothing_until_the_outcomes_are_swapped() {
    let scratch = Scratch::default();
    let Some(broker) = Server::broker(&scratch, 2) else { return };
    let state = scratch.file("state");
    let line = "--transactions --partitions 4 --producers 4 --batch-records 1 --duration 1h";
    let line = line.split(' ').chain(["--bootstrap", &broker.address, "--state", &state]);
    let running = Running::start(line).unwrap();
    let began = Instant::now();
    while running.progress.read() < 1000 && !running.is_finished() {
        assert!(began.elapsed() < Duration::from_secs(120), "{:?}", running.progress);
        std::thread::sleep(Duration::from_millis(20));
    }
    running.stop_sending();
    let report = running.finish().unwrap();
    assert!(report.is_clean() && report.transactions.unwrap().aborted > 0, "{report}");
    assert_eq!(report.read, report.acknowledged + report.unknown_but_there, "{report}");

    let kept = std::fs::read_to_string(&state).unwrap();
    std::fs::write(&state, kept.replace("Committed", "Aborted")).unwrap();
    let output = load(&["verify", "--bootstrap", &broker.address, "--check", &state, "--json"]);
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(json(&output)["anomalies"]["aborted_read"]["records"], report.acknowledged);
}
