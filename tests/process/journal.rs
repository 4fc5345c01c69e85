//! Tests `hutong journal` and damaged journals. A real broker writes the journals and is stopped,
//! and then they are inspected.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::broker::{Broker, Scratch, serve};
use crate::program::HUTONG;
use crate::raw::now_ms;
use hutong_node::config::{Config, RawConfig};
use hutong_node::data_dir::DataDir;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_testkit::requests::delete_before;

const SEGMENT_BYTES: u64 = 32 << 20;

/// A data directory.
struct TestDir {
    path: PathBuf,
}

impl TestDir {
    fn journal(&self, command: &str, more: &[&str]) -> Output {
        let mut journal = Command::new(HUTONG);
        journal.args(["journal", command]).arg(&self.path).args(more).output().unwrap()
    }

    /// Runs the command, and returns its JSON output and exit code.
    fn journal_json(&self, command: &str, more: &[&str]) -> (Value, i32) {
        let output = self.journal(command, &[&["--json"], more].concat());
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        let value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{error}"));
        (value, output.status.code().unwrap())
    }

    /// Flips a bit of the byte at this position in group 0's journal.
    fn flip(&self, position: u64) {
        let name = format!("group-0/segment-{:020}.journal", position / SEGMENT_BYTES);
        let file = File::options().read(true).write(true).open(self.path.join(name)).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, position % SEGMENT_BYTES).unwrap();
        file.write_all_at(&[byte[0] ^ 1], position % SEGMENT_BYTES).unwrap();
    }

    /// All files with their contents, except for incomplete ones, which every start deletes.
    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        for dir in [self.path.clone(), self.path.join("group-0")] {
            for entry in fs::read_dir(dir).unwrap() {
                let path = entry.unwrap().path();
                if path.is_file() && path.extension().is_none_or(|kind| kind != "tmp") {
                    files.insert(path.clone(), fs::read(&path).unwrap());
                }
            }
        }
        files
    }
}

/// Produces a batch of two records to partition 0 with `acks=-1`. Returns its offset.
fn produce(broker: &Broker, topic: &str) -> i64 {
    let records = [(Some(&b"key"[..]), &b"value"[..]), (None, b"another value")];
    let batch = build_batch(&records, now_ms(), BatchProducer::NONE);
    let (error, offset) = broker.client().produce(topic, 0, batch);
    assert_eq!(error, 0);
    offset
}

/// The positions of the entries with records of a topic.
fn positions(inspected: &Value, topic: &str) -> Vec<u64> {
    let entries = inspected["groups"][0]["entries"].as_array().unwrap();
    let of_topic = entries.iter().filter(|entry| entry["runs"][0]["topic"] == topic);
    of_topic.map(|entry| entry["position"].as_u64().unwrap()).collect()
}

fn partition<'a>(inspected: &'a Value, topic: &str) -> &'a Value {
    let partitions = inspected["groups"][0]["partitions"].as_array().unwrap();
    partitions.iter().find(|partition| partition["topic"] == topic).unwrap()
}

fn assert_refused(output: &Output, parts: &[&str]) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    for part in parts {
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn a_journal_is_inspected_verified_and_its_damage_named() {
    let mut broker = Broker::small(1, &[]);
    let dir = TestDir { path: broker.data_dir() };
    broker.with_topic("orders", 1, &[]);
    broker.with_topic("audit", 1, &[]);
    produce(&broker, "audit");
    for n in 0..10 {
        assert_eq!(produce(&broker, "orders"), n * 2);
    }
    let deleted = broker.client().call(0, &delete_before("orders", 0, 16).with_timeout_ms(60_000));
    assert_eq!(deleted.topics[0].partitions[0].error_code, 0);
    for command in ["inspect", "verify"] {
        assert_refused(&dir.journal(command, &[]), &["in use", "stop that node first"]);
    }
    broker.stop_cleanly();
    let before = dir.files();

    let (inspected, code) = dir.journal_json("inspect", &["--entries"]);
    assert_eq!(code, 0, "{inspected:#}");
    let orders = positions(&inspected, "orders");
    assert_inspected(&inspected);
    let (few, _) = dir
        .journal_json("inspect", &["--entries", "--from", &orders[4].to_string(), "--limit", "2"]);
    assert_eq!(positions(&few, "orders"), orders[4..6]);

    let (verified, code) = dir.journal_json("verify", &[]);
    assert_eq!(code, 0, "{verified:#}");
    assert_eq!(verified["ok"], true);
    assert_eq!(verified["groups"][0]["batches"], 11);
    assert_eq!(verified["groups"][0]["records"], 22);
    assert_eq!(verified["groups"][0]["torn_tail"], Value::Null);
    assert!(dir.files() == before, "looking changes nothing");

    dir.flip(orders[3] + 200);
    let place = json!({ "group": 0, "segment": 0, "position": orders[3] });
    for command in ["verify", "inspect"] {
        let (found, code) = dir.journal_json(command, &[]);
        assert_eq!(code, 1);
        for field in ["group", "segment", "position"] {
            assert_eq!(found["groups"][0]["bad"][field], place[field], "{found:#}");
        }
    }
    let said = dir.journal("verify", &[]);
    assert!(String::from_utf8_lossy(&said.stdout).contains("BAD: Raft group 0"));
}

fn assert_inspected(inspected: &Value) {
    let group = &inspected["groups"][0];
    let orders = positions(inspected, "orders");
    assert_eq!(group["bad"], Value::Null);
    assert_eq!(group["checkpoint"]["position"], group["append_position"]);
    assert_eq!(group["vote"]["voted_for"], 0);
    assert_eq!(orders.len(), 11, "ten batches and the log start");
    let entries = group["entries"].as_array().unwrap();
    assert!(entries.iter().all(|entry| entry["crc_ok"] == true && entry["term"] == 1));
    let of_audit = positions(inspected, "audit");
    let run = &entries.iter().find(|entry| entry["position"] == of_audit[0]).unwrap()["runs"][0];
    assert_eq!((&run["base_offset"], &run["last_offset"]), (&json!(0), &json!(1)));
    let batch_bytes = run["bytes"].as_u64().unwrap();
    // Eight of the ten batches of `orders` aren't needed any more. They stay on disk because
    // `audit`, which comes before them, is still needed.
    let kept = partition(inspected, "audit");
    let trimmed = partition(inspected, "orders");
    assert_eq!(kept["pins_bytes"], 8 * batch_bytes);
    assert_eq!(kept["needed_from"], of_audit[0]);
    assert_eq!((&trimmed["log_start"], &trimmed["log_end"]), (&json!(16), &json!(20)));
    assert_eq!((&trimmed["bytes"], &trimmed["pins_bytes"]), (&json!(2 * batch_bytes), &json!(0)));
    assert_eq!(group["kept_from"]["by"], "audit-0");
    let segment = &group["segments"][0];
    assert_eq!(segment["record_bytes"], 11 * batch_bytes);
    assert_eq!(segment["needed_bytes"], 3 * batch_bytes);
    assert_eq!(segment["topics"][0]["topic"], "orders");
    assert_eq!(segment["topics"][0]["needed_bytes"], 2 * batch_bytes);
}

#[test]
fn a_node_with_damage_in_the_middle_does_not_start_and_changes_nothing() {
    let mut broker = Broker::small(1, &[]);
    let dir = TestDir { path: broker.data_dir() };
    broker.with_topic("orders", 1, &[]);
    for _ in 0..8 {
        produce(&broker, "orders");
    }
    // The broker is killed, so that no checkpoint covers the entries.
    broker.kill();
    let (inspected, code) = dir.journal_json("inspect", &["--entries"]);
    assert_eq!(code, 0, "{inspected:#}");
    assert_eq!(inspected["groups"][0]["checkpoint"], Value::Null);
    assert_eq!(partition(&inspected, "orders")["log_end"], 16);
    let orders = positions(&inspected, "orders");
    dir.flip(orders[2] + 150);
    let before = dir.files();
    let position = format!("position {}", orders[2]);
    let refused = serve(&dir.path, 0, 1).arg("--no-pin").output().unwrap();
    assert_refused(&refused, &["group 0", "segment 0", &position, "as it is: they give it"]);
    assert!(dir.files() == before, "nothing was changed");
    // Once the damage is undone, the node works again.
    dir.flip(orders[2] + 150);
    broker.restart();
    assert_eq!(produce(&broker, "orders"), 16);
    broker.stop_cleanly();
}

#[test]
fn what_is_no_data_directory_is_refused_and_left_alone() {
    let scratch = Scratch::new();
    let dir = TestDir { path: scratch.path.join("data") };
    assert_refused(&dir.journal("verify", &[]), &["can't open"]);
    fs::create_dir(&dir.path).unwrap();
    for command in ["inspect", "verify"] {
        assert_refused(&dir.journal(command, &[]), &["is no data directory", "hutong.json"]);
    }
    assert_eq!(names(&dir.path), Vec::<String>::new());
}

#[test]
fn of_a_cluster_there_are_the_groups_of_the_node() {
    let scratch = Scratch::new();
    let dir = TestDir { path: scratch.path.join("data") };
    let settings = RawConfig {
        data_dir: Some(dir.path.clone()),
        cluster_id: Some("c1".into()),
        peers: Some("0@127.0.0.1:9092,1@b:9092,2@c:9092,3@d:9092".parse().unwrap()),
        groups: Some(5),
        shards: Some(1),
        ..RawConfig::default()
    };
    drop(
        DataDir::open(&Config::new(settings, &[0]).unwrap(), |_| unreachable!("it joins nobody"))
            .unwrap(),
    );
    let numbers = |report: &Value| -> Vec<Value> {
        report["groups"].as_array().unwrap().iter().map(|group| group["group"].clone()).collect()
    };
    let (verified, code) = dir.journal_json("verify", &[]);
    assert_eq!((code, numbers(&verified)), (0, vec![json!(0), json!(2), json!(3), json!(4)]));
    let (inspected, code) = dir.journal_json("inspect", &[]);
    assert_eq!((code, numbers(&inspected)), (0, numbers(&verified)));
    assert_eq!(inspected["nodes"], json!([0, 1, 2, 3]));
    let (one, code) = dir.journal_json("inspect", &["--group", "3"]);
    assert_eq!((code, numbers(&one)), (0, vec![json!(3)]));
    let elsewhere = dir.journal("inspect", &["--group", "1"]);
    assert_eq!(elsewhere.status.code(), Some(2));
    let said = String::from_utf8_lossy(&elsewhere.stderr);
    assert!(said.contains("group 1") && said.contains("0, 2, 3, 4"), "{said}");
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}
