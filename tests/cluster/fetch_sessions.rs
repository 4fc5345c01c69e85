//! Tests fetch sessions when leaders change, and the level that their setting needs.

#[path = "../common/fetch_session.rs"]
mod fetch_session;

use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{FetchRequest, FetchResponse, IncrementalAlterConfigsRequest};

use crate::rig::Cluster;
use fetch_session::{in_session, news};
use hutong::model::ids::ConnectionId;
use hutong::model::release::FeatureLevel;

fn answer(cluster: &mut Cluster, node: usize, connection: ConnectionId) -> FetchResponse {
    cluster.answer::<FetchRequest>(node, connection, 12, 5).expect("an answer")
}

#[test]
fn idle_partitions_of_a_session_tell_that_their_leader_has_changed() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("t", 1);
    let old = cluster.leader();
    let [polling, resting] = [(); 2].map(|()| {
        let connection = cluster.send(old, 12, &in_session(0, 0, &[(0, 0)]));
        (connection, answer(&mut cluster, old, connection).session_id)
    });
    cluster.send_on(old, polling.0, 12, &in_session(polling.1, 1, &[]).with_max_wait_ms(600_000));
    cluster.run_ms(5);
    cluster.cut_off(old, true);
    cluster.run_ms(3000);
    assert_eq!(news(&answer(&mut cluster, old, polling.0)), "0: NOT_LEADER_OR_FOLLOWER");

    let new = (0..3).find(|node| *node != old && cluster.leads(*node)).expect("a new leader");
    let asked = cluster.send(new, 12, &in_session(resting.1, 1, &[]));
    assert_eq!(news(&answer(&mut cluster, new, asked)), "FETCH_SESSION_ID_NOT_FOUND");
    cluster.cut_off(old, false);
    cluster.run_ms(500);
    cluster.send_on(old, resting.0, 12, &in_session(resting.1, 1, &[]));
    let response = answer(&mut cluster, old, resting.0);
    assert_eq!(news(&response), "0: NOT_LEADER_OR_FOLLOWER");
    let leader = response.responses[0].partitions[0].current_leader.leader_id.0;
    assert_eq!((leader, response.session_id), (new as i32 * 1000, resting.1));
}

#[test]
fn level_2_has_sessions_but_refuses_their_setting() {
    let mut cluster = Cluster::start_with(1, |_, config| config.formed_level = FeatureLevel(2));
    cluster.create_topic("t", 1);
    let config = AlterableConfig::default()
        .with_name("max.incremental.fetch.session.cache.slots".into())
        .with_value(Some("0".into()));
    let brokers = AlterConfigsResource::default().with_resource_type(4).with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![brokers]);
    let asked = cluster.send(0, 1, &request);
    let refusal = cluster.answer::<IncrementalAlterConfigsRequest>(0, asked, 1, 100);
    let message = refusal.expect("an answer").responses.remove(0).error_message.expect("a reason");
    assert!(message.contains("below level 3"), "{message}");
    let asked = cluster.send(0, 12, &in_session(0, 0, &[(0, 0)]));
    assert_ne!(answer(&mut cluster, 0, asked).session_id, 0);
}
