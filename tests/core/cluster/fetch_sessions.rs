//! Tests fetch sessions when leaders change.

use kafka_protocol::messages::{FetchRequest, FetchResponse};

use hutong_testkit::fetch_session::{changes, in_session};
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
    assert_eq!(changes(&answer(&mut cluster, poll)), "0: NOT_LEADER_OR_FOLLOWER");

    let new = (0..3).find(|node| *node != old && cluster.leads(*node)).expect("a new leader");
    let asked = cluster.send(new, 12, &in_session(resting.1, 1, &[]));
    assert_eq!(changes(&answer(&mut cluster, asked)), "FETCH_SESSION_ID_NOT_FOUND");
    cluster.cut_off(old, false);
    cluster.run_ms(500);
    let asked = cluster.send_on(resting.0, 12, &in_session(resting.1, 1, &[]));
    let response = answer(&mut cluster, asked);
    assert_eq!(changes(&response), "0: NOT_LEADER_OR_FOLLOWER");
    let leader = response.responses[0].partitions[0].current_leader.leader_id.0;
    assert_eq!((leader, response.session_id), (new as i32 * 1000, resting.1));
}
