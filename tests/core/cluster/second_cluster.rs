//! Tests a node that founds a cluster while the nodes of another one with the same id still run.

use hutong_core::shard::ShardConfig;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::{Cluster, Outcome};

const LEVELS: [FeatureLevel; 2] = [FeatureLevel::FLOOR, FeatureLevel::NEWEST];

fn founded(count: usize, level: FeatureLevel) -> Cluster {
    Cluster::with_topic_and(count, |_, config| {
        config.formed_level = level;
        config.marked_level = level;
    })
}

fn add_two_nodes(cluster: &mut Cluster) {
    for _ in 0..2 {
        let node = cluster.node_count();
        let add = Change::Add { node: NodeId(node as u32), host: node.to_string(), port: 9092 };
        cluster.change(0, add).expect("it is added");
        cluster.join(node);
        cluster.run_ms(4000);
    }
}

/// Lets a node know only the nodes that its first options have named.
fn forget_added_nodes(config: &mut ShardConfig) {
    let founders = config.formed.clone();
    config.nodes.retain(|address| founders.contains(&address.node));
}

#[test]
fn founders_with_new_disks_stop_when_they_meet_a_node_that_has_joined_their_first_cluster() {
    for level in LEVELS {
        for founders in [1, 2] {
            let mut cluster = founded(founders, level);
            add_two_nodes(&mut cluster);
            let joined = [founders, founders + 1];
            joined.into_iter().for_each(|node| cluster.cut_off(node, true));
            (0..founders).for_each(|node| cluster.kill(node));
            for node in 0..founders {
                cluster.wipe(node);
                cluster.reconfigure(node, forget_added_nodes);
                cluster.restart(node);
            }
            cluster.run_ms(5000);
            assert!((0..founders).any(|node| cluster.leads(node)), "nobody can tell them");

            joined.into_iter().for_each(|node| cluster.cut_off(node, false));
            cluster.run_ms(4000);
            for node in 0..founders {
                assert!(!cluster.runs(node), "{:#?}", cluster.log_of(node));
                cluster.assert_said(node, "This node has founded a second cluster");
                cluster.assert_said(node, &format!("'hutong cluster remove {node}'"));
            }
            assert!(joined.into_iter().all(|node| cluster.runs(node)));
        }
    }
}

#[test]
fn a_restored_node_goes_on_beside_nodes_that_know_it_with_another_directory() {
    for level in LEVELS {
        let mut cluster = founded(1, level);
        assert_eq!(cluster.produce(0, "t", -1), Outcome::At(0));
        let backup = cluster.copy_disk(0);
        add_two_nodes(&mut cluster);
        cluster.kill(0);
        cluster.wipe(0);
        cluster.put_back(0, backup);
        cluster.restore_copy(0).expect("it is restored");
        cluster.restart(0);
        cluster.run_ms(6000);
        cluster.assert_said(0, "refused node 1");
        assert_eq!(cluster.produce(0, "t", -1), Outcome::At(1));
    }
}

#[test]
fn restored_nodes_go_on_if_they_meet_an_old_node_before_each_other() {
    let mut cluster = founded(3, FeatureLevel::NEWEST);
    cluster.run_ms(3000);
    [0, 1].into_iter().for_each(|node| cluster.kill(node));
    for node in [0, 1] {
        cluster.wipe(node);
        cluster.reconfigure(node, |config| config.origin = 7);
        cluster.restart(node);
        cluster.run_ms(4000);
        cluster.assert_said(node, "was restored from a backup");
    }
    assert!((0..3).all(|node| cluster.runs(node)));
}

#[test]
fn a_recovered_node_goes_on_beside_the_nodes_that_it_has_given_up() {
    let mut cluster = founded(1, FeatureLevel::NEWEST);
    add_two_nodes(&mut cluster);
    cluster.kill(0);
    cluster.leave_alone(0).expect("it is recovered");
    cluster.restart(0);
    cluster.run_ms(6000);
    cluster.assert_said(0, "refused node 1");
    assert_eq!(cluster.produce(0, "t", -1), Outcome::At(0));
}

#[test]
fn a_founder_that_has_missed_an_addition_refuses_the_new_node_and_goes_on() {
    let mut cluster = founded(3, FeatureLevel::NEWEST);
    let cut_from_founders = |cluster: &mut Cluster, is_cut| {
        [0, 1].into_iter().for_each(|other| cluster.cut_link(2, other, is_cut));
    };
    cut_from_founders(&mut cluster, true);
    cluster.run_ms(2000);
    cluster.change(0, Change::Add { node: NodeId(3), host: "3".into(), port: 9092 }).unwrap();
    cluster.join(3);
    cluster.run_ms(8000);
    cluster.assert_said(2, "node 3 is not of the cluster that node 2 knows");
    cut_from_founders(&mut cluster, false);
    cluster.run_ms(6000);
    assert!((0..4).all(|node| cluster.runs(node)));
    assert_eq!(cluster.members(), (vec![0, 1, 2, 3], vec![]));
}
