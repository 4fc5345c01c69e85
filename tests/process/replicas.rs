//! Tests what the commands make of a topic that asks for two replicas and gets three.

use std::fs;

use crate::broker::Scratch;
use crate::nodes::Nodes;
use crate::program::ask;

#[test]
fn a_file_that_asks_for_two_replicas_is_content_with_three() {
    let nodes = Nodes::start(3, &[]);
    let dir = Scratch::new();
    let at = nodes.bootstrap();
    let file = dir.path.join("topics.toml");
    ask(&at, "topic create first --replication-factor 2").expect(0, "3 replicas");
    fs::write(&file, "topics.first.replication-factor = 2\ntopics.second.replication-factor = 2")
        .unwrap();
    let apply = format!("apply {}", file.display());
    ask(&at, &apply).expect(0, "1 change made");
    ask(&at, &apply).expect_line(0, "nothing to change");
}
