//! Tests that logs and journals don't grow with time alone.

use hutong_protocol::model::ids::NodeId;
use hutong_testkit::Cluster;

#[test]
fn a_dead_or_frozen_node_is_logged_when_it_goes_and_when_it_is_back() {
    let mut cluster = Cluster::with_topic(3);
    // Node 0 dials node 1, which dials node 2.
    let told = |cluster: &Cluster| {
        [0, 2].map(|node| {
            let is_up = cluster.snapshot(node).others.contains(&(NodeId(1), true));
            let gone = cluster.said(node, "can't reach node 1");
            (is_up, gone, cluster.said(node, "node 1 can be reached now"))
        })
    };
    assert_eq!(told(&cluster), [(true, 0, 0); 2]);
    cluster.kill(1);
    cluster.run_coarsely_ms(60_000);
    assert_eq!(told(&cluster), [(false, 1, 0); 2]);
    cluster.restart(1);
    cluster.run_ms(3000);
    assert_eq!(told(&cluster), [(true, 1, 1); 2]);
    cluster.pause(1, true);
    cluster.run_coarsely_ms(60_000);
    assert_eq!(told(&cluster), [(false, 2, 1); 2]);
    cluster.pause(1, false);
    cluster.run_ms(3000);
    assert_eq!(told(&cluster), [(true, 2, 2); 2]);
}

#[test]
fn a_journal_with_nothing_to_settle_keeps_its_size() {
    let mut cluster = Cluster::with_topic_and(1, |_, config| {
        (config.journal_bytes, config.checkpoint_bytes) = (config.segment_bytes, 1 << 40);
    });
    let segment_bytes = cluster.config_of(0).segment_bytes;
    let value = vec![7; 900_000];
    for offset in 1..(6 * segment_bytes / value.len() as u64) as i64 {
        cluster.produce_value(0, "t", -1, &value);
        cluster.delete_records(0, "t", offset);
    }
    cluster.run_ms(100);
    assert!(cluster.first_segment(0) >= 3, "{}", cluster.first_segment(0));
}
