//! Tests that a cluster rises from one level to the next while clients notice nothing, and what a
//! data directory says to a release that can't read it.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use hutong_load::verify::Running;
use serde_json::Value;

use crate::broker::{Broker, wait_until};
use crate::nodes::Nodes;
use crate::progress::wait_for_records;

/// How many records must be acknowledged and read between two events in the cluster.
const RECORDS: u64 = 1_000;
const TIMEOUT: Duration = Duration::from_secs(120);

fn hutong(args: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_hutong")).args(args).output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(said).unwrap())
}

fn facts(data_dir: &Path) -> Value {
    serde_json::from_slice(&fs::read(data_dir.join("hutong.json")).unwrap()).unwrap()
}

#[test]
fn a_cluster_rises_to_the_newest_level_under_load_and_its_nodes_start_again_there() {
    let mut nodes = Nodes::start(3, &["--cluster-level", "1"]);
    let addresses: Vec<String> = nodes.all.iter().map(Broker::address).collect();
    let all = addresses.join(",");
    let line = ["--brokers", &all, "--partitions", "3", "--rate", "2000", "--duration", "1h"];
    let more = ["--request-timeout", "1s", "--delivery-timeout", "10m", "--idempotent"];
    let running = Running::start(line.into_iter().chain(more)).unwrap();
    wait_for_records(&running, RECORDS);
    // At this level an earlier release can still open the data directory, so its facts must look as
    // that release wrote them.
    for node in &nodes.all {
        let facts = facts(&node.data_dir());
        assert_eq!((&facts["format_version"], &facts["level"]), (&Value::from(2), &Value::Null));
    }
    let (_, said) = hutong(&["cluster", "status", "--bootstrap", &all]);
    assert!(said.contains("level 1\n") && said.contains("'hutong cluster upgrade'"), "{said}");

    nodes.all[2].kill();
    let (is_done, said) = hutong(&["cluster", "upgrade", "--bootstrap", &all]);
    assert!(!is_done && said.contains("node 3 can't be reached"), "{said}");
    nodes.all[2].restart();
    // The upgrade fails until the restarted node is connected to all others.
    wait_until("the level rises", TIMEOUT, || {
        let (is_done, said) = hutong(&["cluster", "upgrade", "--bootstrap", &all]);
        is_done && said.contains("the cluster is at level 3")
    });
    for node in &nodes.all {
        let facts = facts(&node.data_dir());
        assert_eq!((&facts["format_version"], &facts["level"]), (&Value::from(3), &Value::from(3)));
    }
    wait_for_records(&running, RECORDS);
    for node in &mut nodes.all {
        assert!(node.stop().0.success());
        node.restart();
        wait_for_records(&running, RECORDS);
    }
    let (_, said) = hutong(&["cluster", "status", "--bootstrap", &all]);
    assert!(said.contains("level 3\n") && !said.contains("hutong cluster upgrade"), "{said}");
    running.stop_sending();
    let report = running.finish().unwrap();
    assert!(report.is_clean(), "{report}");
    assert_eq!((report.acknowledged, report.read), (report.sent, report.sent), "{report}");
}

#[test]
fn a_directory_of_a_later_release_is_refused_and_left_as_it_was() {
    let mut broker = Broker::start(1, &["--segment-bytes", "32MiB"]);
    assert!(broker.stop().0.success());
    let dir = broker.data_dir();
    let mut later = facts(&dir);
    later["level"] = Value::from(900);
    later["marked_by"] = Value::from("9.0.0 (abc)");
    fs::write(dir.join("hutong.json"), serde_json::to_vec(&later).unwrap()).unwrap();
    let before = listed(&dir);
    let shown = dir.to_str().unwrap();
    for command in [&["serve", "--no-pin", "--data-dir", shown][..], &["journal", "verify", shown]]
    {
        let (is_done, said) = hutong(command);
        let why = "is at level 900, which release";
        assert!(!is_done && said.contains(why), "{said}");
        assert!(said.contains("start it with release 9.0.0 (abc), or with a later one"), "{said}");
        assert_eq!(said.lines().filter(|it| !it.contains("runs on epoll")).count(), 1, "{said}");
    }
    assert_eq!(listed(&dir), before);
}

/// The files below a directory, with their sizes and when they were last written.
fn listed(dir: &Path) -> Vec<String> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => files.extend(listed(&path)),
            false => {
                let facts = path.metadata().unwrap();
                files.push(format!("{path:?} {} {:?}", facts.len(), facts.modified().unwrap()));
            }
        }
    }
    files.sort_unstable();
    files
}
