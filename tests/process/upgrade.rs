//! Tests that a cluster rises from one level to the next while clients notice nothing, and what a
//! data directory says to a release that can't read it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::broker::{Broker, free_ports};
use crate::disk::paths_below;
use crate::nodes::Nodes;
use crate::program::{ask, hutong};
use crate::progress::{PERSISTENT, finish_whole, start_load, wait_for_records};
use crate::released::{check, unpack};
use crate::waiting::{LONG_PATIENCE, wait_until};

/// How many records must be acknowledged and read between two events in the cluster.
const RECORDS: u64 = 1_000;

fn facts(data_dir: &Path) -> Value {
    serde_json::from_slice(&fs::read(data_dir.join("hutong.json")).unwrap()).unwrap()
}

/// Runs `hutong cluster upgrade` on nodes that may have just started. Only the timeout for a slow
/// disk may make it fail.
fn raise_level(bootstrap: &str) {
    wait_until("the level rises", LONG_PATIENCE, || {
        let ran = ask(bootstrap, "cluster upgrade");
        let is_late = ran.err.contains("haven't marked their data directories in time");
        if !is_late {
            ran.expect(0, "the cluster is at level 7 now");
        }
        !is_late
    });
}

#[test]
fn the_level_rises_while_the_leader_of_group_0_is_moved() {
    let nodes = Nodes::start(3, &["--cluster-level", "6"]);
    let all = nodes.bootstrap();
    std::thread::scope(|scope| {
        for node in ["2", "3"] {
            let line = format!("cluster transfer 0 {node} --wait 0");
            let all = &all;
            scope.spawn(move || {
                // The other transfer may be in the way.
                wait_until("the transfer is accepted", LONG_PATIENCE, || ask(all, &line).is_ok());
            });
        }
        raise_level(&all);
    });
}

#[test]
fn a_cluster_rises_to_the_newest_level_under_load_and_its_nodes_start_again_there() {
    let mut nodes = Nodes::start(3, &["--cluster-level", "6"]);
    let all = nodes.bootstrap();
    let running = start_load(&all, &format!("--partitions 3 --rate 2000 {PERSISTENT}"));
    wait_for_records(&running, RECORDS);
    // The previous release must still be able to open the data directory.
    for node in &nodes.all {
        let facts = facts(&node.data_dir());
        assert_eq!((&facts["format_version"], &facts["level"]), (&Value::from(3), &Value::from(6)));
    }
    let said = ask(&all, "cluster status").said();
    assert!(said.contains("level 6\n") && said.contains("'hutong cluster upgrade'"), "{said}");

    nodes.all[2].kill();
    ask(&all, "cluster upgrade").expect(1, "node 3 can't be reached");
    nodes.all[2].restart();
    raise_level(&all);
    for node in &nodes.all {
        let facts = facts(&node.data_dir());
        assert_eq!((&facts["format_version"], &facts["level"]), (&Value::from(3), &Value::from(7)));
    }
    wait_for_records(&running, RECORDS);
    for node in &mut nodes.all {
        node.stop_and_restart();
        wait_for_records(&running, RECORDS);
    }
    let said = ask(&all, "cluster status").said();
    assert!(said.contains("level 7\n") && !said.contains("hutong cluster upgrade"), "{said}");
    finish_whole(running);
}

#[test]
fn old_data_stays_unmarked_and_unserved_until_all_nodes_run() {
    let ports = [(); 3].map(|()| free_ports(1));
    let mut nodes = [0, 1, 2].map(|at| Broker::member(at, &ports).with_flags(&["--groups=3"]));
    for (id, node) in (1..).zip(&nodes) {
        unpack(&format!("ff60e78/node-{id}.tar.zst"), &node.data_dir());
    }
    let stored = |node: &Broker| fs::read_to_string(node.data_dir().join("hutong.json")).unwrap();
    let before = nodes.each_ref().map(stored);

    nodes[..2].iter_mut().for_each(Broker::spawn);
    for node in &nodes[..2] {
        wait_until("the missing node is named", LONG_PATIENCE, || {
            node.said().lines().any(|line| line.contains("node 3") && line.contains("level 6"))
        });
    }
    for node in &nodes[..2] {
        assert!(!node.said().contains("hutong ready"), "{}", node.said());
    }
    assert_eq!(nodes.each_ref().map(stored), before);

    nodes[2].spawn();
    for node in &nodes {
        node.wait_for_line("hutong ready", LONG_PATIENCE);
        assert_eq!(facts(&node.data_dir())["level"], 6);
    }
    check(&nodes[0].address(), "ff60e78/three.json.gz");
}

#[test]
fn a_directory_of_a_later_release_is_refused_and_left_as_it_was() {
    let mut broker = Broker::small(1, &[]);
    broker.stop_cleanly();
    let dir = broker.data_dir();
    let mut later = facts(&dir);
    later["level"] = Value::from(900);
    later["marked_by"] = Value::from("9.0.0 (abc)");
    fs::write(dir.join("hutong.json"), serde_json::to_vec(&later).unwrap()).unwrap();
    let before = listed(&dir);
    let shown = dir.to_str().unwrap();
    for command in [&["serve", "--no-pin", "--data-dir", shown][..], &["journal", "verify", shown]]
    {
        let said = hutong(command).expect(1, "is at level 900, which release");
        assert!(said.contains("start it with release 9.0.0 (abc), or with a later one"), "{said}");
        assert_eq!(said.lines().filter(|it| !it.contains("runs on epoll")).count(), 1, "{said}");
    }
    assert_eq!(listed(&dir), before);
}

/// The files below a directory, with their sizes and when they were last written.
fn listed(dir: &Path) -> BTreeSet<String> {
    let files = paths_below(dir).into_iter().map(|path| (path.metadata().unwrap(), path));
    let files = files.filter(|(facts, _)| !facts.is_dir());
    files.map(|(it, path)| format!("{path:?} {} {:?}", it.len(), it.modified().unwrap())).collect()
}
