//! Tests requests that name the brokers for new partitions.

use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsAssignment;
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;

use hutong_testkit::Cluster;
use hutong_testkit::requests::{create_partitions, create_topic};

const TOLD: &str = "topic t: the replica assignment has no effect";

#[test]
fn a_replica_assignment_is_accepted_and_logged_if_it_makes_partitions() {
    let mut cluster = Cluster::start(3);
    let brokers = || vec![BrokerId(2000), BrokerId(1000)];
    let mut create = create_topic("t", -1, -1, &[]);
    create.topics[0].assignments =
        vec![CreatableReplicaAssignment::default().with_broker_ids(brokers())];
    // The last request is refused, because the topic exists.
    for (validate_only, works, lines) in [(true, true, 0), (false, true, 1), (false, false, 1)] {
        let answer =
            cluster.call_within(0, 7, &create.clone().with_validate_only(validate_only), 1000);
        assert_eq!((answer.topics[0].error_code == 0, cluster.said(0, TOLD)), (works, lines));
    }

    let named = Some(vec![CreatePartitionsAssignment::default().with_broker_ids(brokers())]);
    for (count, assignments, lines) in [(2, None, 1), (3, named, 2)] {
        let mut grow = create_partitions(&["t"], count);
        grow.topics[0].assignments = assignments;
        let code = cluster.call_within(0, 3, &grow, 1000).results[0].error_code;
        assert_eq!((code, cluster.said(0, TOLD)), (0, lines));
    }
}
