//! Tests how many replicas a topic gets that asks for two.

use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;

use super::{create, described, three_nodes};
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::admin::{On, replace};
use hutong_testkit::requests::create_topic;
use hutong_testkit::{Cluster, Outcome};

const EXACT: &str = "hutong.replication.factor.exact";

fn replicas_for_two(cluster: &mut Cluster, name: &str) -> usize {
    let told = create(cluster, name, 1, 2) as usize;
    assert_eq!(described(cluster, 0, name)[0].replica_nodes.len(), told);
    told
}

#[test]
fn in_a_new_cluster_of_three_nodes_it_outlasts_each_of_them() {
    let cluster = &mut three_nodes(FeatureLevel::NEWEST);
    assert_eq!(replicas_for_two(cluster, "t"), 3);
    cluster.assert_said(0, "topic t: of 2 copies asked for there will be 3");
    for node in 0..3 {
        cluster.stop(node);
        let leader = cluster.leader_of(("t", 0));
        assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(node as i64));
        cluster.restart(node);
        cluster.run_ms(4000);
    }
    assert_eq!(cluster.set(None, EXACT, "true"), Ok(()));
    assert_eq!(replicas_for_two(cluster, "exact"), 2);
    assert_eq!(replicas_for_two(&mut Cluster::start(2), "t"), 2);
}

#[test]
fn an_upgraded_cluster_gives_two_until_its_operator_says_otherwise() {
    let cluster = &mut three_nodes(FeatureLevel(4));
    let reset = cluster.call(0, 2, &replace(On::Cluster, "num.partitions", "2"));
    assert_eq!(reset.responses[0].error_code, 0);
    assert_eq!(super::settings::of_broker(cluster, 0)[EXACT], "true");
    assert_eq!(replicas_for_two(cluster, "raised"), 2);
    assert_eq!(cluster.set(None, EXACT, "false"), Ok(()));
    assert_eq!(replicas_for_two(cluster, "allowed"), 3);
}

#[test]
fn a_list_of_replicas_keeps_its_length() {
    let cluster = &mut three_nodes(FeatureLevel::NEWEST);
    for (length, replicas) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
        let name = format!("t{length}");
        let brokers = (0..length).map(|node| BrokerId(node * 1000)).collect();
        let mut request = create_topic(&name, -1, -1, &[]);
        request.topics[0].assignments =
            vec![CreatableReplicaAssignment::default().with_broker_ids(brokers)];
        assert_eq!(cluster.call(0, 7, &request).topics[0].replication_factor, replicas);
        assert_eq!(described(cluster, 0, &name)[0].replica_nodes.len(), replicas as usize);
    }
}
