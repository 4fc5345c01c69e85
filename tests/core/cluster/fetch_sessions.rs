//! Tests fetch sessions when leaders change, and the level that their setting needs.

use kafka_protocol::messages::{FetchRequest, FetchResponse};

use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::admin::{On, set};
use hutong_testkit::fetch_session::{in_session, news};
use hutong_testkit::{Call, Cluster};

fn answer(cluster: &mut Cluster, call: Call<FetchRequest>) -> FetchResponse {
    call.within(cluster, 5).expect("an answer")
}

#[test]
fn idle_partitions_of_a_session_tell_that_their_leader_has_changed() {
    let mut cluster = Cluster::with_topic(3);
    let old = cluster.leader();
    let [polling, resting] = [(); 2].map(|()| {
        let call = cluster.send(old, 12, &in_session(0, 0, &[(0, 0)]));
        (call.connection, answer(&mut cluster, call).session_id)
    });
    let poll =
        cluster.send_on(polling.0, 12, &in_session(polling.1, 1, &[]).with_max_wait_ms(600_000));
    cluster.run_ms(5);
    cluster.cut_off(old, true);
    cluster.run_ms(3000);
    assert_eq!(news(&answer(&mut cluster, poll)), "0: NOT_LEADER_OR_FOLLOWER");

    let new = (0..3).find(|node| *node != old && cluster.leads(*node)).expect("a new leader");
    let asked = cluster.send(new, 12, &in_session(resting.1, 1, &[]));
    assert_eq!(news(&answer(&mut cluster, asked)), "FETCH_SESSION_ID_NOT_FOUND");
    cluster.cut_off(old, false);
    cluster.run_ms(500);
    let asked = cluster.send_on(resting.0, 12, &in_session(resting.1, 1, &[]));
    let response = answer(&mut cluster, asked);
    assert_eq!(news(&response), "0: NOT_LEADER_OR_FOLLOWER");
    let leader = response.responses[0].partitions[0].current_leader.leader_id.0;
    assert_eq!((leader, response.session_id), (new as i32 * 1000, resting.1));
}

#[test]
fn level_2_has_sessions_but_refuses_their_setting() {
    let mut cluster = Cluster::with_topic_and(1, |_, config| config.formed_level = FeatureLevel(2));
    let request = set(On::Cluster, "max.incremental.fetch.session.cache.slots", "0");
    let refusal = cluster.call_within(0, 1, &request, 100).responses.remove(0);
    let message = refusal.error_message.expect("a reason");
    assert!(message.contains("below level 3"), "{message}");
    let asked = cluster.send(0, 12, &in_session(0, 0, &[(0, 0)]));
    assert_ne!(answer(&mut cluster, asked).session_id, 0);
}
