//! Tests backups whose files are missing, short or changed.

use std::fs::{self, File};
use std::path::Path;

use super::{line, run};
use crate::broker::{Broker, Scratch};
use crate::disk::{FilePosition, copy, numbered_files, paths_below};
use crate::nodes::Nodes;
use crate::program::ask;
use crate::released::unpack;
use crate::waiting::{LONG_PATIENCE, wait_until};

const HARMS: [fn(&Path); 3] = [
    |path| fs::remove_file(path).unwrap(),
    |path| {
        let file = File::options().write(true).open(path).unwrap();
        file.set_len(file.metadata().unwrap().len() / 2).unwrap();
    },
    |path| {
        let is_segment = path.extension().is_some_and(|it| it == "journal");
        FilePosition { path: path.into(), at: if is_segment { 4096 + 20 } else { 0 } }.flip();
    },
];

/// A node with a small dense file.
fn settled_node() -> Nodes {
    let nodes = Nodes { all: vec![Broker::small(1, &["--groups", "1"])] };
    run(&nodes, "hutong topic create t --config cleanup.policy=compact --config segment.ms=100");
    wait_until("a record is settled", LONG_PATIENCE, || {
        run(&nodes, r#"echo '{"key":"k","value":"v"}' | hutong produce t --json"#);
        !numbered_files(&nodes.all[0].data_dir(), 0, "dense-", ".records").is_empty()
    });
    nodes
}

/// Harms each file of the backup in each way, in a copy of `top`. Then calls `after` with that.
fn each_harm(top: &Path, backup: &str, after: impl Fn(&Path)) {
    let harmed = top.with_file_name("harmed");
    let to = top.with_file_name("restored");
    line(format!("cluster verify {}", top.display())).expect(0, "is whole");
    let files = paths_below(&top.join(backup)).into_iter().filter(|path| path.is_file());
    for file in files {
        let name = file.strip_prefix(top.join(backup)).unwrap().to_str().unwrap();
        let is_empty = file.metadata().unwrap().len() == 0;
        for harm in &HARMS[..if is_empty { 1 } else { 3 }] {
            copy(top, &harmed);
            harm(&harmed.join(backup).join(name));
            let named = format!("is damaged: {name} ");
            line(format!("cluster verify {}", harmed.display())).expect_line(1, &named);
            line(format!("cluster restore {} {}", harmed.display(), to.display()))
                .expect_line(1, &named);
            assert!(!to.exists());
            after(&harmed);
        }
    }
}

#[test]
fn each_damaged_file_is_named_and_the_next_backup_is_whole() {
    let nodes = settled_node();
    let dir = Scratch::new();
    let place = dir.path.join("place");
    super::back_up(&nodes, &place, "").ok();
    assert!(place.join("000001/checksums").exists());
    each_harm(&place, "000001", |place| {
        super::back_up(&nodes, place, "").expect(0, "000001 is damaged");
        line(format!("cluster verify {}", place.display())).expect(0, "000002 has");
    });
}

#[test]
fn each_kind_of_damaged_file_is_named_in_an_old_backup_without_checksums() {
    let dir = Scratch::new();
    let place = dir.path.join("backup");
    let to = dir.path.join("restored");
    unpack("ad09c57/backup.tar.zst", &place);
    assert!(!place.join("000001/checksums").exists());
    for name in [
        "backup.json",
        "group-0/checkpoint",
        "group-0/vote",
        "group-0/dense-00000000000000000019.records",
        "group-0/segment-00000000000000000005.journal",
    ] {
        let path = place.join("000001").join(name);
        let whole = fs::read(&path).unwrap();
        let named = format!("is damaged: {name} ");
        for harm in HARMS {
            harm(&path);
            line(format!("cluster verify {}", place.display())).expect_line(1, &named);
            line(format!("cluster restore {} {}", place.display(), to.display()))
                .expect_line(1, &named);
            assert!(!to.exists());
            fs::write(&path, &whole).unwrap();
        }
    }
}

#[test]
fn each_damaged_file_of_the_copy_of_a_node_is_named() {
    let nodes = settled_node();
    let dir = Scratch::new();
    let from = nodes.all[0].data_dir();
    let to = dir.path.join("copy");
    line(format!("backup {} {}", from.display(), to.display())).ok();
    each_harm(&to, "", |_| ());
    fs::write(to.join("checksums"), "rot").unwrap();
    line(format!("cluster verify {} --ignore-checksums-file", to.display())).ok();
}

#[test]
fn a_backup_of_an_earlier_release_is_verified_and_restored_and_its_place_takes_the_next() {
    let dir = Scratch::new();
    let place = dir.path.join("backup");
    let data = dir.path.join("data");
    unpack("ad09c57/backup.tar.zst", &place);
    let shown = place.display();
    line(format!("cluster verify {shown}")).expect(0, "is whole");
    line(format!("cluster restore {shown} {} --hold-retention", data.display()))
        .expect(0, "level 6");
    let node = Broker::start_in(dir, 1, &["--no-pin", "--super-users", "User:ANONYMOUS"]);
    ask(&node.address(), "cluster config set hutong.authorizer=false").ok();
    // This one is a kept segment, whose blocks are scattered.
    let name = "group-1/dense-00000000000000000012.records";
    FilePosition { path: place.join("000001").join(name), at: 1_000_000 }.flip();
    ask(&node.address(), &format!("cluster backup {shown}")).expect(0, name);
    line(format!("cluster verify {shown}")).expect(0, "000002 has");
}
