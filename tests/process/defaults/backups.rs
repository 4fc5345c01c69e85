//! Tests of backups that lack records or wait.

use crate::broker::{Broker, Scratch};
use crate::console::{Tool, produce, run};
use crate::disk::FilePosition;
use crate::nodes::Nodes;
use crate::program::ask;
use crate::waiting::{PATIENCE, wait_until};

const ROTTEN: &str = "the-record-that-rots";

fn fill(at: &str) {
    for record in ["early", ROTTEN, "late"] {
        produce(at, "t -p 0", format!("{record}\n"));
    }
}

#[test]
fn the_backup_of_a_damaged_single_node_waits_for_no_repair() {
    let broker = Broker::small(1, &[]);
    let dir = Scratch::new();
    let at = &broker.address();
    fill(at);
    FilePosition::find(&broker.data_dir(), ROTTEN).flip();
    for scheme in ["", "file://"] {
        let line = format!("cluster backup {scheme}{}", dir.path.display());
        ask(at, &line).expect_line(1, "is damaged, and no other node can repair it");
    }
}

#[test]
fn a_backup_says_that_it_waits_for_a_repair() {
    let nodes = Nodes::start(3, &[]);
    let dir = Scratch::new();
    let at = &nodes.bootstrap();
    fill(at);
    wait_until("all nodes have the record", PATIENCE, || {
        nodes.all.iter().all(|node| FilePosition::look_for(&node.data_dir(), ROTTEN).is_some())
    });
    for node in &nodes.all {
        FilePosition::find(&node.data_dir(), ROTTEN).flip();
    }
    let backup = Tool::start(at, &format!("cluster backup {}", dir.path.display()));
    backup.wait_for_words("the backup waits up to 20 s for its repair");
}

#[test]
fn the_copy_of_a_node_that_lacks_a_partition_fails_unless_it_may_be_partial() {
    let nodes = Nodes::start(3, &[]);
    let dir = Scratch::new();
    let at = &nodes.bootstrap();
    run(at, "cluster config set hutong.replication.factor.exact=true");
    run(at, "topic create few --replication-factor 1 --partitions 6");
    fill(at);
    let copy = |name: &str, options: &str| {
        let from = nodes.all[0].data_dir();
        let to = dir.path.join(name);
        ask(at, &format!("backup {} {} {options}", from.display(), to.display()))
    };
    wait_until("all groups are led", PATIENCE, || ask(at, "cluster status").is_ok());
    copy("whole", "").expect(1, "lacks partitions, since this node has only a part of the cluster");
    copy("partial", "--partial").expect(0, "few (partition");
}
