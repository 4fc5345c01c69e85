//! Tests that partitions move between Raft groups while clients go on.

use crate::nodes::Nodes;
use crate::program::ask;
use crate::progress::{PERSISTENT, finish_whole, start_load, wait_for_records};
use crate::waiting::{LONG_PATIENCE, wait_until};

#[test]
fn partitions_move_under_load_and_through_a_kill_and_no_record_is_lost_or_doubled() {
    let mut nodes = Nodes::start(3, &["--groups", "4"]);
    let all = nodes.bootstrap();
    let load = start_load(&all, &format!("{PERSISTENT} --partitions 3 --rate 3000"));
    wait_for_records(&load, 3000);
    ask(&all, "topic move verify --to-group 1").expect(0, "done: 3 partitions of topic verify");
    wait_for_records(&load, 300);

    ask(&all, "topic move verify --to-group 2 --wait 0").expect(0, "of topic verify");
    nodes.all[1].kill();
    nodes.all[1].restart();
    let are_over = || ask(&all, "topic moves").out == "no partition is moving\n";
    wait_until("the moves end", LONG_PATIENCE, are_over);
    ask(&all, "cluster balance --dry-run").expect(0, "an operator has chosen the place");
    ask(&all, "topic move verify --unpin").expect(0, "unpinned 3 partitions of topic verify");
    ask(&all, "cluster balance --dry-run").expect(0, "other shards lead less of the topic");

    ask(&all, "topic move verify -p 0 --to-nodes 3,1").expect(0, "done: 1 partition of");
    wait_for_records(&load, 300);
    ask(&all, "topic move verify --replication-factor 3").expect(0, "done: 3 partitions of");
    ask(&all, "topic move verify --cancel").expect(1, "none of its partitions is moving");
    ask(&all, "topic move verify --to-group 99").expect(1, "There is no Raft group 99");
    wait_for_records(&load, 300);
    finish_whole(load);
}
