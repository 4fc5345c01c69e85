//! A leader that resigns only reports the batches as not written that it hasn't appended.

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::Cluster;

use super::{Client, ELSEWHERE, T};

#[test]
fn a_batch_that_commits_after_its_leader_has_resigned_was_reported_as_in_doubt() {
    let cluster = &mut Cluster::with_topic(3);
    let client = Client::connect(cluster, 0);
    [1, 2].into_iter().for_each(|node| cluster.pause(node, true));
    assert_eq!(client.send(cluster, 0), Err(ErrorCode::REQUEST_TIMED_OUT));
    assert_eq!(client.send(cluster, 1), ELSEWHERE);
    cluster.pause(1, false);
    cluster.until(5000, |cluster| cluster.leads(0) || cluster.leads(1));
    cluster.run_ms(100);
    assert_eq!(cluster.written(T), ["0"]);
}
