//! Tests what Metadata says while a node is down.

use super::{create, described, three_nodes};
use hutong_protocol::model::release::FeatureLevel;

#[test]
fn a_stopped_node_keeps_its_place_among_the_replicas_and_no_epoch_falls() {
    let cluster = &mut three_nodes(FeatureLevel::NEWEST);
    create(cluster, "t", 3, 3);
    create(cluster, "single", 3, 1);
    cluster.run_ms(3000);
    let before = ["t", "single"].map(|name| (name, described(cluster, 0, name)));
    cluster.stop(1);
    cluster.run_ms(2000);
    for (name, before) in before {
        assert!(before.iter().any(|partition| *partition.replica_nodes[0] == 1000));
        for (old, new) in before.iter().zip(described(cluster, 0, name)) {
            assert_eq!(new.replica_nodes, old.replica_nodes);
            let (stopped, running): (Vec<_>, Vec<_>) =
                old.replica_nodes.iter().copied().partition(|broker| **broker == 1000);
            assert_eq!(*new.leader_id < 0, running.is_empty());
            assert_eq!((new.offline_replicas, new.isr_nodes), (stopped, running));
            assert!(new.leader_epoch >= old.leader_epoch && old.leader_epoch > 0);
        }
    }
}
