//! Tests work that time alone asks for. Neither load nor restarts may put it off.

use hutong::kafka::record_batch::Producer;

use crate::rig::Cluster;
use crate::rig::clients::{Outcome, produce_request};

#[test]
fn records_without_a_response_outlast_their_timeout_in_the_queue() {
    let mut cluster = Cluster::start(1);
    cluster.create_topic("t", 1);
    cluster.stall_disk(0, true);
    for timeout_ms in [0, 0, -1, 100] {
        let request = produce_request(Producer::NONE, b"record", "t", 0);
        cluster.send(0, 11, &request.with_timeout_ms(timeout_ms));
        cluster.run_ms(200);
    }
    cluster.stall_disk(0, false);
    assert_eq!(cluster.produce(0, "t", -1), Outcome::At(4));
}
