//! Tests how a broker stops, and when it refuses to start.

use std::net::TcpListener;
use std::process::{Command, Output, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::broker::{Broker, Scratch, free_ports, serve};
use crate::disk::segment_path;
use crate::full_disk::SmallDisk;
use crate::program::HUTONG;
use crate::raw::{RawClient, batch_of};
use crate::records::read_partition;
use crate::waiting::{PATIENCE, wait_until};

/// A refusal comes at once, unless it concerns a port or a lock that may soon be free.
const REFUSAL_MAX: Duration = Duration::from_secs(60);

#[test]
fn sigterm_in_the_middle_of_a_load_ends_well_and_keeps_what_was_acknowledged() {
    let mut broker = Broker::small(2, &["--groups", "2"]);
    let bootstrap = broker.address();
    RawClient::connect(&bootstrap).create_topic("load", 2, &[]);
    let acknowledged = Mutex::new(vec![Vec::new(); 2]);
    let (status, took) = std::thread::scope(|scope| {
        for shard in 0..2 {
            let address = broker.shard_address(shard);
            let acknowledged = &acknowledged;
            scope.spawn(move || load(&address, acknowledged));
        }
        wait_until("a load on both shards", PATIENCE, || {
            acknowledged.lock().unwrap().iter().all(|values| values.len() > 200)
        });
        broker.stop()
    });
    println!("SIGTERM under load: {status}, after {took:?}");
    assert_eq!(status.code(), Some(0), "{}", broker.said());
    broker.restart();
    for (partition, values) in (0..).zip(acknowledged.into_inner().unwrap()) {
        let read = read_partition(&bootstrap, "load", partition);
        for (offset, value) in values {
            assert_eq!(read[offset as usize], (offset, value));
        }
    }
}

/// Produces to the partition of the shard at `address` until the broker goes away.
fn load(address: &str, acknowledged: &Mutex<Vec<Vec<(i64, String)>>>) {
    let mut client = RawClient::connect(address);
    let mine =
        (0..2).find(|partition| client.produce("load", *partition, batch_of(b"first")).0 == 0);
    let mine = mine.expect("each shard has a partition");
    for number in 0.. {
        let value = format!("{mine}/{number}");
        let request = crate::raw::produce("load", mine, -1, batch_of(value.as_bytes()));
        let Ok(answer) = client.try_call(crate::raw::PRODUCE, &request) else { return };
        let part = &answer.responses[0].partition_responses[0];
        // A record with an error isn't acknowledged. It would have to be sent again, later or to
        // another broker.
        if part.error_code == 0 {
            acknowledged.lock().unwrap()[mine as usize].push((part.base_offset, value));
        }
    }
}

#[test]
fn a_broker_ends_and_acknowledges_nothing_once_its_segment_is_replaced() {
    let mut broker = Broker::small(1, &["--groups", "1"]);
    let mut client = broker.with_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, batch_of(b"kept")).0, 0);
    let segment = segment_path(&broker.data_dir(), 0, 0);
    let copy = segment.with_extension("copy");
    std::fs::copy(&segment, &copy).unwrap();
    std::fs::rename(&copy, &segment).unwrap();
    // A busy file is only checked once in 20 ms.
    std::thread::sleep(Duration::from_millis(21));
    let request = crate::raw::produce("t", 0, -1, batch_of(b"lost"));
    assert!(client.try_call(crate::raw::PRODUCE, &request).is_err(), "no answer comes");
    wait_until("the broker's end", PATIENCE, || broker.ended().is_some());
    broker.wait_for_line("another program has deleted or replaced", PATIENCE);
}

#[test]
fn an_idle_broker_stops_cleanly() {
    Broker::small(1, &[]).stop_cleanly();
}

#[test]
fn a_cluster_level_below_the_floor_is_refused_for_a_new_directory() {
    let dir = Scratch::new();
    let data = dir.path.join("data");
    let said =
        refusal(serve(&data, free_ports(1), 1).args(["--no-pin", "--cluster-level", "5"]), 2);
    assert!(["--cluster-level 5", "at least 6"].iter().all(|it| said.contains(it)), "{said}");
    assert!(!data.exists());
}

#[test]
fn a_second_process_on_the_same_directory_is_refused_by_name() {
    let broker = Broker::small(1, &[]);
    let mut second = serve(&broker.data_dir(), free_ports(1), 1);
    let said = refusal(second.arg("--no-pin"), 1);
    let dir = broker.data_dir().canonicalize().unwrap();
    assert!(said.contains(dir.to_str().unwrap()) && said.contains("in use"), "{said}");
    // The first broker isn't disturbed.
    broker.with_topic("still-there", 1, &[]);
}

#[test]
fn a_port_in_use_is_named_with_the_shard_that_wanted_it() {
    let scratch = Scratch::new();
    let port = free_ports(2);
    let _taken = TcpListener::bind(("127.0.0.1", port + 1)).unwrap();
    let mut command = serve(&scratch.path.join("data"), port, 2);
    let said = refusal(command.args(["--no-pin", "--segment-bytes", "32MiB"]), 1);
    let address = format!("127.0.0.1:{}", port + 1);
    assert!(said.contains(&address) && said.contains("shard 1"), "{said}");
}

#[test]
fn a_disk_too_small_for_its_journals_is_told_before_anything_is_written() {
    let Some(disk) = SmallDisk::mount() else { return };
    let dir = disk.path().join("new/data");
    let mut command = serve(&dir, free_ports(1), 1);
    // The segments would fit, but such journals couldn't go on.
    let said = refusal(command.args(["--no-pin", "--segment-bytes", "32MiB", "--groups", "6"]), 1);
    for part in [dir.to_str().unwrap(), "64MiB", "6 Raft groups", "free some space", "--groups"] {
        assert!(said.contains(part), "{part}: {said}");
    }
    assert!(!dir.join("hutong.json").exists(), "it can be started with smaller ones");
}

#[test]
fn a_failed_lookup_ends_with_code_1_so_that_systemd_tries_again() {
    // No name server is asked for a name with so long a label.
    let scratch = Scratch::new();
    let at = format!("{}.invalid:9092", "a".repeat(64));
    for flag in ["--listen=", "--peers=0@", "--listeners=PLAINTEXT://", "--metrics=", "--page="] {
        let mut command = Command::new(HUTONG);
        command.args(["serve", &format!("{flag}{at}")]);
        command.current_dir(&scratch.path).stderr(Stdio::piped()).stdout(Stdio::null());
        let said = refusal(&mut command, 1);
        assert!(said.contains(&format!("can't look up {at}")), "{said}");
    }
}

#[test]
fn settings_that_cannot_be_meant_are_one_sentence_and_code_2() {
    let scratch = Scratch::new();
    let file = scratch.path.join("hutong.toml");
    let file_name = file.to_str().unwrap();
    let cases: &[(&str, &[&str], &[&str])] = &[
        ("", &["--nonsense"], &["--nonsense"]),
        ("", &["--shards", "0"], &["--shards"]),
        ("", &["--shards", "many"], &["many"]),
        ("", &["--cpus", "0-"], &["--cpus"]),
        ("", &["--cpus", "99999"], &["99999"]),
        ("", &["--segment-bytes", "5MiB"], &["--segment-bytes", "32MiB"]),
        ("", &["--segment-bytes", "a lot"], &["a lot"]),
        ("", &["--compaction-memory", "64"], &["--compaction-memory", "64KiB"]),
        ("", &["--listen", "nowhere"], &["nowhere"]),
        ("", &["--listen", "0.0.0.0:9092"], &["--advertise"]),
        ("", &["--groups", "0"], &["--groups"]),
        ("", &["--journal-sync", "maybe"], &["maybe"]),
        ("", &["--io", "kqueue"], &["kqueue"]),
        ("", &["--peers", "1@a"], &["1@a", "1@host:9092"]),
        ("", &["--peers", "1@127.0.0.1:9092,2@127.0.0.1:9099"], &["1, 2", "--node-id"]),
        ("", &["--peers", "0@127.0.0.1:1024,2@127.0.0.1:9099"], &["--cluster-id"]),
        ("peers = [\"x@a:1\"]", &["--config", file_name], &["x@a:1", file_name]),
        ("", &["--listeners", "SASL_SSL://127.0.0.1:0"], &["--ssl-certificate"]),
        ("", &["--bootstrap-user", "admin"], &["PLAINTEXT:SASL_PLAINTEXT"]),
        ("shrads = 1", &["--config", file_name], &["shrads", file_name]),
        ("shards = \"all\"", &["--config", file_name], &["shards", file_name]),
        ("shards =", &["--config", file_name], &["TOML", file_name]),
        ("", &["--config", "/does/not/exist"], &["/does/not/exist"]),
    ];
    for (settings, flags, parts) in cases {
        std::fs::write(&file, settings).unwrap();
        let mut command = Command::new(HUTONG);
        command.arg("serve").args(*flags);
        // If a bug lets the broker start, it must not write into the source tree.
        command.current_dir(&scratch.path).stderr(Stdio::piped()).stdout(Stdio::null());
        let said = refusal(&mut command, 2);
        for part in *parts {
            assert!(said.contains(part), "{flags:?}: {said}");
        }
    }
    assert!(!scratch.path.join("hutong-data").exists());
}

#[test]
fn a_directory_of_another_node_is_refused_and_its_sizes_stay_what_they_were() {
    let mut broker = Broker::small(1, &[]);
    broker.stop_cleanly();
    let mut command = serve(&broker.data_dir(), broker.port(), 1);
    let said = refusal(command.args(["--no-pin", "--node-id", "7"]), 1);
    assert!(said.contains("node"), "{said}");
    broker.restart_with_flags(&["--no-pin", "--segment-bytes", "64MiB", "--groups", "5"]);
    for flag in ["--segment-bytes 64MiB is not followed", "--groups 5 is not followed"] {
        assert!(broker.said().contains(flag), "{}", broker.said());
    }
}

/// Runs a broker that must refuse to start. Returns its message.
pub fn refusal(command: &mut Command, code: i32) -> String {
    let output = run(command);
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{said}");
    let sentences: Vec<&str> = said.lines().filter(|line| line.starts_with("hutong: ")).collect();
    assert_eq!(sentences.len(), 1, "{said}");
    sentences[0].to_string()
}

/// Runs a command that must end by itself.
fn run(command: &mut Command) -> Output {
    let mut child = command.spawn().unwrap();
    let by = Instant::now() + REFUSAL_MAX;
    while child.try_wait().unwrap().is_none() {
        if Instant::now() > by {
            let _ = child.kill();
            panic!("it started: {:?}", child.wait_with_output());
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    child.wait_with_output().unwrap()
}
