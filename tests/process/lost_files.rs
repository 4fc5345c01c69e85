//! Tests each file and folder of a data directory: missing, empty, and from an older copy than the
//! rest. A node has all of its records then, or says that it hasn't. It never uses an offset twice.

use std::fs;
use std::path::Path;

use crate::broker::{Broker, Scratch};
use crate::disk::{copy, paths_below, remove};
use crate::nodes::Nodes;
use crate::program::{Ran, ask, hutong};
use crate::raw::now_ms;
use crate::records::{create_topic, read_partition};
use crate::released::unpack;
use crate::waiting::{LONG_PATIENCE, wait_until};
use hutong_protocol::kafka::record_batch::{BatchProducer, batches, build_batch};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Missing,
    Empty,
    Older,
}

impl Fault {
    fn plant(self, path: &Path, older: &Path) {
        let is_folder = path.is_dir();
        remove(path);
        match self {
            Fault::Missing => {}
            Fault::Empty if is_folder => fs::create_dir(path).unwrap(),
            Fault::Empty => fs::write(path, b"").unwrap(),
            Fault::Older => copy(older, path),
        }
    }
}

fn back_up(dir: &Path, to: &Path) -> Ran {
    on(to, &["backup", dir.to_str().unwrap()])
}

fn on(dir: &Path, args: &[&str]) -> Ran {
    hutong(&[args, &[dir.to_str().unwrap()]].concat())
}

/// Writes a record to both partitions of a node with one shard. Returns their offsets.
fn produce(broker: &Broker) -> [i64; 2] {
    let mut client = broker.client();
    [0, 1].map(|partition| {
        let batch = build_batch(&[(None, b"value")], now_ms(), BatchProducer::NONE);
        let (error, offset) = client.produce("t", partition, batch);
        assert_eq!(error, 0);
        offset
    })
}

/// A node with two groups, and two records in each. `old` gets a copy with one, and `whole` with
/// both.
fn filled(old: &Path, whole: &Path) -> Broker {
    let mut broker = Broker::small(1, &["--groups", "2"]);
    create_topic(&broker.address(), "t", 2);
    assert_eq!(produce(&broker), [0, 0]);
    broker.stop_cleanly();
    copy(&broker.data_dir(), old);
    broker.restart();
    assert_eq!(produce(&broker), [1, 1]);
    broker.stop_cleanly();
    copy(&broker.data_dir(), whole);
    broker
}

#[test]
fn a_lone_node_has_all_records_or_says_so_whatever_file_is_lost() {
    let scratch = Scratch::new();
    let old = scratch.path.join("old");
    let whole = scratch.path.join("whole");
    let mut broker = filled(&old, &whole);
    let dir = broker.data_dir();
    let mut refused = Vec::new();
    for path in paths_below(&whole) {
        let path = path.strip_prefix(&whole).unwrap();
        for fault in [Fault::Missing, Fault::Empty, Fault::Older] {
            copy(&whole, &dir);
            fault.plant(&dir.join(path), &old.join(path));
            let what = format!("{} {fault:?}", path.display());
            let said_before = broker.said().len();
            if let Err(said) = broker.try_start() {
                let top = path.iter().next().unwrap().to_str().unwrap();
                assert!(said.lines().last().unwrap().contains(top), "{what}: {said}");
                refused.push(what);
                continue;
            }
            let mut client = broker.client();
            for partition in [0, 1] {
                let (error, _, _, records) = client.fetch("t", partition, 1);
                if error != 0 || batches(&records).count() != 1 {
                    assert!(fault == Fault::Older && what.contains("segment"), "{what}");
                    wait_until(&what, LONG_PATIENCE, || {
                        broker.said()[said_before..].contains("ERROR")
                    });
                }
            }
            assert_eq!(produce(&broker), [2, 2], "{what}");
            broker.kill();
        }
    }
    for fault in ["Missing", "Empty", "Older"] {
        for folder in ["group-0", "group-1"] {
            assert!(refused.contains(&format!("{folder} {fault}")), "{refused:?}");
        }
    }
}

#[test]
fn a_lone_node_goes_on_without_a_folder_once_its_records_are_given_up() {
    let scratch = Scratch::new();
    let old = scratch.path.join("old");
    let whole = scratch.path.join("whole");
    let mut broker = filled(&old, &whole);
    let dir = broker.data_dir();
    let recover = ["cluster", "recover", "--give-up-lost-records"];
    remove(&dir.join("group-0"));
    on(&dir, &recover).expect(1, "group 0, which has the catalog, isn't here");

    copy(&whole, &dir);
    remove(&dir.join("group-1"));
    assert!(broker.try_start().unwrap_err().contains("'hutong cluster recover'"));
    assert!(!dir.join("group-1").exists(), "it can be moved back");
    on(&dir, &["journal", "verify"]).expect(1, "group 1: its files are missing");
    assert!(on(&dir, &recover[..2]).expect(1, "group 1: its files").contains(recover[2]));
    assert!(broker.try_start().is_err(), "nothing was given up");
    on(&dir, &recover).expect(0, "empty: t (partition");
    broker.restart();
    let mut offsets = produce(&broker);
    offsets.sort_unstable();
    assert_eq!(offsets, [0, 2]);

    broker.kill();
    copy(&whole, &dir);
    copy(&old.join("group-1"), &dir.join("group-1"));
    on(&dir, &recover).ok();
    broker.restart();
    assert_eq!(produce(&broker).iter().sum::<i64>(), 1 + 2);
}

#[test]
fn a_backup_of_a_lone_node_hides_no_lost_records() {
    let scratch = Scratch::new();
    let [old, whole, backup] = ["old", "whole", "backup"].map(|name| scratch.path.join(name));
    let mut broker = filled(&old, &whole);
    let dir = broker.data_dir();
    let back_up_with = |fault: Fault, path: &str| {
        copy(&whole, &dir);
        fault.plant(&dir.join(path), &old.join(path));
        back_up(&dir, &backup)
    };
    let segment = "group-1/segment-00000000000000000000.journal";
    back_up_with(Fault::Older, segment).expect(1, "group-1 can't be copied: its journal ends");
    back_up_with(Fault::Empty, "group-0").expect(1, "group-0 can't be copied: its files are");
    for fault in [Fault::Missing, Fault::Empty, Fault::Older] {
        back_up_with(fault, "group-1").expect(1, "'hutong cluster recover'");
        assert!(!backup.exists(), "{fault:?}");
        on(&dir, &["cluster", "recover", "--give-up-lost-records"]).ok();
        back_up(&dir, &backup).ok();
        remove(&backup);

        back_up_with(fault, "group-1/vote").ok();
        copy(&backup, &dir);
        remove(&backup);
        broker.restart();
        assert_eq!(produce(&broker), [2, 2], "a lost vote costs no record: {fault:?}");
        broker.kill();
    }
    remove(&whole.join("votes"));
    for fault in [Fault::Missing, Fault::Empty] {
        back_up_with(fault, "group-1").expect(1, "group-1 can't be copied: its files are");
        back_up_with(fault, "group-1/vote").ok();
        remove(&backup);
    }
}

#[test]
fn a_recovery_names_the_partition_that_had_moved_into_lost_files() {
    let scratch = Scratch::new();
    let old = scratch.path.join("old");
    let whole = scratch.path.join("whole");
    let mut broker = filled(&old, &whole);
    broker.restart();
    ask(&broker.address(), "topic move t --to-group 1").ok();
    broker.stop_cleanly();
    let dir = broker.data_dir();
    copy(&whole.join("group-1"), &dir.join("group-1"));
    let said = on(&dir, &["cluster", "recover", "--give-up-lost-records"]).ok();
    assert_eq!(said.matches("had the end of the move of partition").count(), 1, "{said}");
    broker.restart();
    let mut offsets = produce(&broker);
    offsets.sort_unstable();
    assert_eq!(offsets, [0, 2]);
}

#[test]
fn a_missing_folder_is_noticed_in_a_directory_without_copies_of_votes() {
    let mut broker = Broker::start(2, &[]);
    broker.kill();
    let dir = broker.data_dir();
    remove(&dir);
    unpack("ff60e78/lone.tar.zst", &dir);
    remove(&dir.join("group-1"));
    let said = broker.try_start().unwrap_err();
    assert!(said.contains("group-1 is missing"), "{said}");
}

#[test]
fn the_folder_of_an_added_group_is_missed_without_copies_of_votes() {
    let scratch = Scratch::new();
    let [old, whole, backup] = ["old", "whole", "backup"].map(|name| scratch.path.join(name));
    let mut broker = filled(&old, &whole);
    broker.restart();
    ask(&broker.address(), "cluster add-groups 1").ok();
    ask(&broker.address(), "topic move t --partition 1 --to-group 2").ok();
    broker.stop_cleanly();
    let dir = broker.data_dir();
    remove(&dir.join("votes"));
    copy(&dir, &whole);
    broker.restart();
    assert_eq!(produce(&broker), [2, 2], "the copies alone are no loss");
    broker.kill();

    for fault in [Fault::Missing, Fault::Empty] {
        copy(&whole, &dir);
        fault.plant(&dir.join("group-2"), &old);
        back_up(&dir, &backup).expect(1, "group-2 can't be copied: its files are");
        on(&dir, &["journal", "verify"]).expect(1, "group-2");
        let said = broker.try_start().unwrap_err();
        assert!(said.contains("group-2") && said.contains("'hutong cluster recover'"), "{said}");
        on(&dir, &["cluster", "recover", "--give-up-lost-records"]).expect(0, "empty: t (part");
        broker.restart();
        assert_eq!(produce(&broker), [2, 0], "{fault:?}");
        broker.kill();
    }

    copy(&whole, &dir);
    remove(&dir.join("group-2"));
    remove(&dir.join("group-0/vote"));
    let said = broker.try_start().unwrap_err();
    assert!(said.contains("group-2 is missing"), "{said}");
    copy(&whole.join("group-2"), &dir.join("group-2"));
    broker.restart();
    assert_eq!(produce(&broker), [2, 2], "the folder is put back");
    broker.kill();

    copy(&whole, &dir);
    remove(&dir.join("group-2"));
    copy(&old.join("votes"), &dir.join("votes"));
    back_up(&dir, &backup).expect(1, "no folder for partitions of these topics: t (partition 1)");
    assert!(!backup.exists());
}

#[test]
fn a_node_of_a_cluster_installs_snapshots_without_any_of_its_folders() {
    let mut nodes = Nodes::start(3, &[]);
    let all = nodes.bootstrap();
    create_topic(&all, "t", 3);
    let lines = Scratch::new();
    fs::write(lines.path.join("lines"), "one\ntwo\n").unwrap();
    for partition in ["0", "1", "2"] {
        let command = ["produce", "t", "-p", partition, "--bootstrap", &all];
        on(&lines.path.join("lines"), &command).ok();
    }
    let emptied = &mut nodes.all[0];
    let groups = ["group-0", "group-1", "group-2"];
    emptied.kill();
    let from = emptied.data_dir();
    let to = lines.path.join("backup");
    let back_up = || ask(&all, &format!("backup {} {}", from.display(), to.display()));
    for group in groups.iter().rev() {
        remove(&from.join(group));
        back_up().expect_line(1, &format!("{group} is missing"));
    }
    emptied.spawn();
    let count = |node: &Broker, line| node.said().matches(line).count();
    wait_until("it is filled", LONG_PATIENCE, || {
        count(emptied, "goes on from the snapshot of") >= 3
    });
    assert_eq!(count(emptied, "its files are missing"), 3, "{}", emptied.said());
    wait_until("it can be copied", LONG_PATIENCE, || back_up().is_ok());
    emptied.kill_and_restart();
    nodes.all[1].kill();
    for partition in 0..3 {
        assert_eq!(read_partition(&all, "t", partition).len(), 2);
    }
}
