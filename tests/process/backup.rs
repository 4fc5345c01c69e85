//! Tests backups: a node is copied while clients use it, and the copy is started.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{Producer, ThreadedProducer};
use rdkafka::topic_partition_list::Offset;

use crate::broker::{Broker, Scratch};
use crate::console::{self, run};
use crate::full_disk::SmallDisk;
use crate::nodes::Nodes;
use crate::program::{HUTONG, Ran, ask};
use crate::raw::{RawClient, one_record};
use crate::records::{
    IDEMPOTENT, Ledger, Records, committed, config, member, places, producer, read_partition, send,
};
use crate::waiting::{Background, LONG_PATIENCE, wait_until};

const TOPIC: &str = "kept";
const GROUP: &str = "readers";
const PARTITIONS: i32 = 4;

/// The group's offset in each partition, as of the last commit that succeeded.
type Committed = BTreeMap<i32, i64>;

/// The state of a load at one moment.
struct Seen {
    committed: Committed,
    acknowledged: Records,
}

/// A producer, and a consumer that commits whatever it has read.
struct Load {
    ledger: Ledger,
    committed: Arc<Mutex<Committed>>,
    threads: [Background; 2],
}

impl Load {
    fn start(bootstrap: &str) -> Load {
        let ledger = Ledger::default();
        let committed = Arc::<Mutex<Committed>>::default();
        let producer = producer(bootstrap, &IDEMPOTENT, &ledger);
        let at = bootstrap.to_owned();
        let noted = Arc::clone(&committed);
        let produces = Background::start(move |goes_on| produce(&producer, goes_on));
        let consumes = Background::start(move |goes_on| consume(&at, &noted, goes_on));
        Load { ledger, committed, threads: [produces, consumes] }
    }

    /// Waits until this many more records are acknowledged and offsets are committed in every
    /// partition.
    fn goes_on(&self, records: usize) -> Seen {
        let before = self.ledger.count();
        wait_until("records are acknowledged and read", LONG_PATIENCE, || {
            let is_read = self.committed.lock().unwrap().len() == PARTITIONS as usize;
            is_read && self.ledger.count() >= before + records
        });
        // Offsets first: a record is acknowledged before its offset is committed, so no offset lies
        // behind the acknowledged records.
        let committed = self.committed.lock().unwrap().clone();
        Seen { committed, acknowledged: self.ledger.records() }
    }

    fn stop(self) -> Records {
        self.threads.into_iter().for_each(Background::stop);
        self.ledger.records()
    }
}

fn produce(producer: &ThreadedProducer<Ledger>, goes_on: &dyn Fn() -> bool) {
    for number in (0..).take_while(|_| goes_on()) {
        let value = format!("{number} {}", "filling".repeat(number % 300));
        send(producer, TOPIC, number as i32 % PARTITIONS, &value);
        if number % 50 == 0 {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
    producer.flush(LONG_PATIENCE).unwrap();
}

fn consume(bootstrap: &str, committed: &Mutex<Committed>, goes_on: &dyn Fn() -> bool) {
    let mut settings = config(bootstrap);
    settings.set("group.id", GROUP).set("enable.auto.commit", "false");
    let consumer: BaseConsumer = settings.create().unwrap();
    consumer.assign(&places(TOPIC, (0..PARTITIONS).map(|it| (it, Offset::Beginning)))).unwrap();
    let mut read = BTreeMap::new();
    while goes_on() {
        for _ in 0..20 {
            let Some(Ok(message)) = consumer.poll(Duration::from_millis(20)) else { break };
            read.insert(message.partition(), message.offset() + 1);
        }
        let list = places(TOPIC, read.iter().map(|(it, next)| (*it, Offset::Offset(*next))));
        if !read.is_empty() && consumer.commit(&list, CommitMode::Sync).is_ok() {
            committed.lock().unwrap().extend(read.clone());
        }
    }
}

fn backup(from: &Path, to: &Path, more: &[&str]) -> Command {
    let mut command = Command::new(HUTONG);
    command.arg("backup").args([from, to]).args(more).env_remove("HUTONG_BOOTSTRAP");
    command
}

/// Runs a backup that must fail, and returns its error message.
fn refused(from: &Path, to: &Path, more: &[&str]) -> String {
    let ran = Ran::of(&mut backup(from, to, more));
    assert!(matches!(ran.code, 1 | 2), "{ran:?}");
    ran.err
}

/// The topic's id and settings.
fn facts(bootstrap: &str) -> (serde_json::Value, serde_json::Value) {
    let told = ask(bootstrap, &format!("topic describe {TOPIC} --json")).ok();
    let told: serde_json::Value = serde_json::from_str(&told).unwrap();
    let id = told[0]["id"].clone();
    let settings = told[0]["configs"].clone();
    assert!(id.is_string() && !settings.is_null(), "{told}");
    (id, settings)
}

/// Checks what a broker has that was started from a copy. It must have every record that was
/// acknowledged `before` the copy was made, and no record that wasn't there at the `end`. The
/// committed offsets must lie between those of `before` and the ends of the partitions. Returns
/// these ends.
fn compare(bootstrap: &str, before: &Seen, end: &Records) -> BTreeMap<i32, i64> {
    let mut here = Records::new();
    let mut ends = BTreeMap::new();
    for partition in 0..PARTITIONS {
        let read = read_partition(bootstrap, TOPIC, partition);
        ends.insert(partition, read.len() as i64);
        here.extend(read.into_iter().map(|(offset, value)| ((partition, offset), value)));
    }
    for (place, value) in &here {
        assert_eq!(end.get(place), Some(value), "{place:?}");
    }
    let missing = before.acknowledged.keys().find(|place| !here.contains_key(place));
    assert_eq!(missing, None, "it was acknowledged before the copy was made");
    for (partition, offset) in (0..).zip(committed(bootstrap, GROUP, TOPIC, PARTITIONS)) {
        let least = before.committed[&partition];
        let most = ends[&partition];
        assert!(least <= offset && offset <= most, "{least} <= {offset} <= {most}");
    }
    ends
}

#[test]
fn a_node_is_copied_under_load_and_the_copy_has_all_that_was_acknowledged() {
    let mut broker = Broker::small(2, &[]);
    let settings = [("retention.ms", "86400000"), ("max.message.bytes", "2000000")];
    broker.with_topic(TOPIC, PARTITIONS, &settings);
    let load = Load::start(&broker.address());
    let before = load.goes_on(3000);
    let copy = Scratch::new();
    let to = copy.path.join("data");
    let told = Ran::of(&mut backup(&broker.data_dir(), &to, &[])).ok();
    assert!(told.starts_with("node 0 is copied to "), "{told}");
    assert!(told.contains(": 1 topic, ") && told.ends_with(" in 2 journals\n"), "{told}");
    load.goes_on(1000);
    let end = load.stop();
    let original = facts(&broker.address());
    broker.kill();

    let mut copy = Broker::start_in(copy, 2, &["--no-pin"]);
    assert_eq!(facts(&copy.address()), original);
    let ends = compare(&copy.address(), &before, &end);
    // The copy is a broker like any other: it accepts records, and still has them after a kill.
    let load = Load::start(&copy.address());
    load.goes_on(1000);
    let more = load.stop();
    for (partition, end) in ends {
        let first = more.range((partition, 0)..).next();
        assert_eq!(first.map(|(place, _)| *place), Some((partition, end)));
    }
    copy.kill_and_restart();
    for partition in 0..PARTITIONS {
        let held = read_partition(&copy.address(), TOPIC, partition);
        let last = more.range((partition, 0)..(partition + 1, 0)).next_back().unwrap();
        assert_eq!(held.last().map(|(offset, value)| (*offset, value)), Some((last.0.1, last.1)));
    }
}

#[test]
fn one_node_of_three_is_copied_and_the_copy_goes_on_alone_but_not_among_the_others() {
    let mut nodes = Nodes::start(3, &[]);
    let all = nodes.bootstrap();
    nodes.all[0].with_topic(TOPIC, PARTITIONS, &[]);
    let load = Load::start(&all);
    let before = load.goes_on(1000);
    let copy = Scratch::new();
    let from = nodes.all[1].data_dir();
    let to = copy.path.join("data");
    let other = Broker::small(1, &[]);
    let why = refused(&from, &to, &["--bootstrap", &other.address()]);
    assert!(why.contains("is of the cluster") && why.contains("and"), "{why}");
    assert!(!to.exists(), "nothing is left of it");
    let told = Ran::of(&mut backup(&from, &to, &["--bootstrap", &all])).ok();
    assert!(told.starts_with("node 2 is copied to "), "{told}");
    load.goes_on(500);

    // A copy must not take the place of its original while the other nodes live.
    nodes.all[1].kill();
    nodes.all[1].lose_disk(copy);
    nodes.all[1].spawn();
    wait_until("it ends", LONG_PATIENCE, || nodes.all[1].ended().is_some());
    let why = "is a copy of node 2, and node 1@";
    nodes.all[1].wait_for_line(why, LONG_PATIENCE);
    nodes.all[1].kill();
    load.goes_on(500);
    let end = load.stop();

    nodes.all[0].kill();
    nodes.all[2].kill();
    nodes.all[1].restart();
    compare(&nodes.all[1].address(), &before, &end);
}

#[test]
fn a_copy_of_one_node_of_four_names_the_partitions_and_consumer_groups_that_it_lacks() {
    let nodes = Nodes::start(4, &[]);
    let at = &nodes.all[0].address();
    RawClient::connect(at).create_topic(TOPIC, 8, &[]);
    let groups: Vec<String> = (0..8).map(|number| format!("group-{number}")).collect();
    let list = places(TOPIC, [(0, Offset::Offset(0))]);
    for group in &groups {
        let consumer = member(at, group);
        wait_until("it commits", LONG_PATIENCE, || {
            consumer.commit(&list, CommitMode::Sync).is_ok()
        });
    }
    let lacks_one =
        |node: &&Broker| (1..4).any(|it| !node.data_dir().join(format!("group-{it}")).exists());
    let from = nodes.all.iter().find(lacks_one).expect("each group has three nodes").data_dir();
    let empty = Scratch::new();
    let copy = Scratch::new();
    let why = refused(&from, &empty.path.join("data"), &["--bootstrap", at]);
    assert!(why.contains("has no record at all") && empty.path.join("data").exists(), "{why}");

    let lines = (0..8).map(|it| format!("{{\"partition\":{it},\"value\":\"{it}\"}}\n"));
    console::produce(at, "kept --json --keep-partitions", lines.collect::<String>());
    let options = ["--bootstrap", at, "--partial"];
    let told = Ran::of(&mut backup(&from, &copy.path.join("data"), &options)).ok();
    let node = told.split(' ').nth(1).unwrap();
    let copy = Broker::start_in(copy, 1, &["--no-pin", "--node-id", node]);
    let lacking = |all: Vec<String>, found: String| {
        let lacking = all.into_iter().filter(|it| !found.split_whitespace().any(|word| word == it));
        lacking.collect::<Vec<_>>().join(", ")
    };
    let numbers = (0..8).map(|number| number.to_string()).collect();
    let partitions = lacking(numbers, console::consume(&copy.address(), TOPIC));
    assert!(told.contains(&format!(": kept (partitions {partitions})\n")), "{told}");
    let groups = lacking(groups, run(&copy.address(), "group list"));
    assert!(told.ends_with(&format!("it lacks these consumer groups: {groups}\n")), "{told}");
}

#[test]
fn what_can_be_no_copy_is_refused_and_one_that_was_cut_off_is_none() {
    let broker = Broker::small(1, &[]);
    let mut client = broker.with_topic(TOPIC, 1, &[]);
    client.append(TOPIC, 0..20, 1_000_000);
    let from = broker.data_dir();
    let scratch = Scratch::new();
    let refuses = |to: &Path, why: &str| {
        let said = refused(&from, to, &[]);
        assert!(said.contains(why) && said.lines().count() == 1, "{said}");
    };
    refuses(&from.join("copy"), "lies in the data directory itself");
    refuses(&scratch.path.join("missing/copy"), "mount the disk that belongs there");
    refuses(&from, "lies in the data directory itself");
    fs::write(scratch.path.join("file"), "").unwrap();
    refuses(&scratch.path, "isn't empty");
    assert!(refused(&scratch.path, &from, &[]).contains("is no data directory"));

    // The backup is so slow that it can be killed before its end, however busy the machine is.
    let to = scratch.path.join("copy");
    let mut slow = backup(&from, &to, &["--per-second", "1MiB"]);
    let mut slow = slow.stdout(Stdio::null()).spawn().unwrap();
    wait_until("something is copied", LONG_PATIENCE, || to.join("group-0").exists());
    slow.kill().unwrap();
    slow.wait().unwrap();
    refuses(&to, "has a copy that was cut off");
    let mut serve = crate::broker::serve(&to, crate::broker::free_ports(1), 1);
    let ran = Ran::of(serve.arg("--no-pin"));
    assert!(!ran.is_ok() && ran.err.contains("holds Raft groups but no hutong.json"), "{ran:?}");
}

#[test]
fn a_full_disk_ends_a_copy_of_which_nothing_is_left() {
    let Some(disk) = SmallDisk::mount() else { return };
    let broker = Broker::small(1, &[]);
    let mut client = broker.with_topic(TOPIC, 1, &[]);
    client.append(TOPIC, 0..320, 1_000_000);
    let why = refused(&broker.data_dir(), &disk.path().join("copy"), &[]);
    assert!(why.contains("is full: free some space") && why.lines().count() == 1, "{why}");
    assert!(!disk.path().join("copy").exists());
    // A new file system has a directory `lost+found`. The target counts as empty all the same.
    let why = refused(&broker.data_dir(), disk.path(), &[]);
    assert!(why.contains("is full: free some space"), "{why}");
    let left: Vec<_> =
        fs::read_dir(disk.path()).unwrap().map(|it| it.unwrap().file_name()).collect();
    assert_eq!(left, ["lost+found"]);
    assert_eq!(client.produce(TOPIC, 0, one_record(10)), (0, 320));
}
