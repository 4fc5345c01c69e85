//! Tests backups of a cluster that is new, lacks a node or is too fast, and restores that are late.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use super::{back_up, line, restored, run, started};
use crate::broker::{Broker, Scratch};
use crate::disk::paths_below;
use crate::full_disk::SmallDisk;
use crate::nodes::Nodes;
use crate::program::{ask, system};
use crate::waiting::{Background, LONG_PATIENCE, wait_until};

fn lone(flags: &[&str]) -> Nodes {
    Nodes { all: vec![Broker::small(1, &[&["--cluster-id", "test"], flags].concat())] }
}

#[test]
fn a_cluster_that_was_formed_anew_is_refused_and_one_that_was_restored_is_not() {
    let old = lone(&[]);
    let new = lone(&[]);
    let dir = Scratch::new();
    let place = dir.path.join("place");
    let other = dir.path.join("other");
    for nodes in [&old, &new] {
        run(nodes, "seq 3 | hutong produce t");
    }
    back_up(&old, &place, "").ok();
    back_up(&old, &other, "").ok();
    back_up(&new, &place, "--keep 1").expect_line(1, "was formed anew");
    line(format!("cluster verify {}", place.display())).expect(0, "000001 has");
    let heir = started(restored(&[&other]));
    back_up(&heir, &place, "").expect(0, "000002 has");
    run(&heir, "hutong topic delete t");
    back_up(&heir, &other, "").expect(0, "000002 has");
}

#[test]
fn groups_without_a_leader_only_stop_a_backup_if_they_have_partitions() {
    let mut nodes = Nodes::start(3, &["--groups", "2"]);
    let dir = Scratch::new();
    let place = dir.path.join("place");
    run(
        &nodes,
        "hutong cluster config set hutong.replication.factor.exact=true
        seq 3 | hutong produce t; hutong topic create few --replication-factor 2 --partitions 6",
    );
    wait_until("all groups are led", LONG_PATIENCE, || {
        ask(&nodes.bootstrap(), "cluster status").is_ok()
    });
    nodes.all[2].kill();
    run(&nodes, "seq 4 5 | hutong produce t");
    let from = nodes.all[0].data_dir();
    let to = dir.path.join("copy");
    let copy = || ask(&nodes.bootstrap(), &format!("backup {} {}", from.display(), to.display()));
    back_up(&nodes, &place, "").expect_line(1, "has no leader that answers: try again");
    copy().expect_line(1, "has no leader, who would know");
    run(&nodes, "hutong topic delete few");
    back_up(&nodes, &place, "").expect_line(1, "'hutong topic purge few'");
    copy().expect_line(1, "'hutong topic purge few'");
    run(&nodes, "hutong topic purge few");
    back_up(&nodes, &place, "").ok();
    copy().ok();
    let script = "hutong topic create few --replication-factor 2 --partitions 6 >/dev/null
        hutong consume t --until-end | hutong produce few; hutong consume few --until-end | wc -l";
    assert_eq!(run(&started(restored(&[place.as_path(); 2])), script), "5\n");
}

#[test]
fn a_backup_that_fills_its_disk_gives_all_space_back() {
    let Some(disk) = SmallDisk::mount() else { return };
    let nodes = lone(&[]);
    let place = disk.path().join("place");
    let mut client = nodes.all[0].with_topic("t", 1, &[]);
    back_up(&nodes, &place, "").ok();
    let used = || paths_below(&place).iter().map(|it| it.metadata().unwrap().blocks()).sum::<u64>();
    let before = used();
    let ballast = disk.path().join("ballast");
    system("fallocate", &["--length", "1T", ballast.to_str().unwrap()]).unwrap_err();
    let file = File::options().write(true).open(&ballast).unwrap();
    file.set_len(file.metadata().unwrap().len() - (4 << 20)).unwrap();
    drop(file);
    client.append("t", 0..10, 1_000_000);
    back_up(&nodes, &place, "").expect_line(1, "is full");
    assert_eq!(used(), before);
    fs::remove_file(ballast).unwrap();
    back_up(&nodes, &place, "").expect(0, "000002 has");
    line(format!("cluster verify {}/000001", place.display())).ok();
}

#[test]
fn a_backup_that_cannot_catch_up_fails_in_time() {
    let nodes = lone(&["--groups", "1"]);
    let dir = Scratch::new();
    let mut client = nodes.all[0].with_topic("t", 1, &[]);
    let _load = Background::start(move |goes_on| {
        for offset in (0..).take_while(|_| goes_on()) {
            client.append("t", offset..offset + 1, 10);
            std::thread::sleep(Duration::from_millis(20));
        }
    });
    // Each look for new entries reads a mebibyte, and so takes longer than is allowed.
    let ran = back_up(&nodes, &dir.path, "--per-second 512KiB --catch-up-for 1");
    ran.expect_line(1, "hasn't caught up with the producers in 1 s");
    let from = nodes.all[0].data_dir();
    let to = dir.path.join("copy");
    line(format!("backup {} {} --per-second 4MiB --catch-up-for 1", from.display(), to.display()))
        .expect_line(1, "hasn't caught up");
    assert_eq!(paths_below(&dir.path), [dir.path.join("lock")]);
}

#[test]
fn a_restore_names_what_has_expired_and_holds_it_until_the_operator_lets_go() {
    for command in ["cluster backup", "backup DIR"] {
        let dir = Scratch::new();
        let node = Broker::small(1, &[]).with_timings("retention=3600000");
        let command = command.replace("DIR", node.data_dir().to_str().unwrap());
        let top = dir.path.display().to_string();
        let script = format!(
            "hutong topic create old --config retention.ms=1; seq 5 | hutong produce old
            seq 5 | hutong produce young; hutong {command} {top}/backup"
        );
        run(&Nodes { all: vec![node] }, &script);
        let said =
            line(format!("cluster restore {top}/backup {top}/other")).expect(0, "--hold-retention");
        assert!(
            said.contains("old: the oldest 5 of 5 records") && !said.contains("young"),
            "{said}"
        );
        let cure = "hutong cluster config unset hutong.retention.hold";
        line(format!("cluster restore {top}/backup {top}/data --hold-retention")).expect(0, cure);
        let mut nodes = Nodes { all: vec![Broker::start_in(dir, 1, &["--no-pin"])] };
        let count = |nodes: &Nodes| run(nodes, "hutong consume old --until-end").lines().count();
        for starts in 1..=2 {
            // The check of retention writes the line.
            let is_checked = || nodes.all[0].said().matches(cure).count() == starts;
            wait_until("retention is checked", LONG_PATIENCE, is_checked);
            nodes.all[0].stop_cleanly();
            // Without these notes, only the hold keeps the records.
            fs::remove_file(nodes.all[0].data_dir().join("ages.json")).unwrap();
            nodes.all[0].restart();
        }
        assert_eq!(count(&nodes), 5);
        run(
            &nodes,
            &format!("hutong cluster config list retention.hold | grep true; {cure} --execute"),
        );
        wait_until("the records are deleted", LONG_PATIENCE, || count(&nodes) == 0);
    }
}
