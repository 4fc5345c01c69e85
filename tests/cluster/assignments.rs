//! Tests requests that name the brokers for new partitions.

use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::{BrokerId, CreatePartitionsRequest, CreateTopicsRequest};

use crate::rig::Cluster;
use crate::rig::clients::topic_name;

const TOLD: &str = "topic t: the replica assignment has no effect";

#[test]
fn a_replica_assignment_is_accepted_and_logged_if_it_makes_partitions() {
    let mut cluster = Cluster::start(3);
    let brokers = || vec![BrokerId(2000), BrokerId(1000)];
    let topic = CreatableTopic::default()
        .with_name(topic_name("t"))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![CreatableReplicaAssignment::default().with_broker_ids(brokers())]);
    let create = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000);
    // The last request is refused, because the topic exists.
    for (validate_only, works, lines) in [(true, true, 0), (false, true, 1), (false, false, 1)] {
        let asked = cluster.send(0, 7, &create.clone().with_validate_only(validate_only));
        let answer = cluster.answer::<CreateTopicsRequest>(0, asked, 7, 1000).expect("an answer");
        assert_eq!((answer.topics[0].error_code == 0, cluster.said(0, TOLD)), (works, lines));
    }

    let named = Some(vec![CreatePartitionsAssignment::default().with_broker_ids(brokers())]);
    for (count, assignments, lines) in [(2, None, 1), (3, named, 2)] {
        let topic = CreatePartitionsTopic::default()
            .with_name(topic_name("t"))
            .with_count(count)
            .with_assignments(assignments);
        let grow = CreatePartitionsRequest::default().with_topics(vec![topic]);
        let asked = cluster.send(0, 3, &grow.with_timeout_ms(1000));
        let answer = cluster.answer::<CreatePartitionsRequest>(0, asked, 3, 1000);
        let code = answer.expect("an answer").results[0].error_code;
        assert_eq!((code, cluster.said(0, TOLD)), (0, lines));
    }
}
