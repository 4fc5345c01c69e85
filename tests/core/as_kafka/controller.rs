//! Tests that admin requests outlast the loss of the controller.

use kafka_protocol::messages::CreateTopicsRequest;

use hutong_core::shard::input::Input;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::admin::{On, set};
use hutong_testkit::requests::{create_partitions, create_topic, delete_topics};
use hutong_testkit::{Cluster, errors};

const TIMEOUT_MS: i32 = 10_000;

fn create(name: &str) -> CreateTopicsRequest {
    create_topic(name, 1, -1, &[]).with_timeout_ms(TIMEOUT_MS)
}

/// The controller is lost before it has the commands, or after the third node has got them, too.
#[test]
fn each_change_is_made_once_and_confirmed_whenever_the_controller_dies() {
    for is_replicated in [false, true] {
        let cluster = &mut Cluster::with_topic(3);
        cluster.create_topic("doomed", 1);
        cluster.run_ms(100);
        let controller = cluster.leader();
        let asked = (controller + 1) % 3;
        cluster.pause(controller, !is_replicated);
        cluster.stall_disk(controller, true);
        cluster.stall_disk(asked, true);
        let created = cluster.send(asked, 7, &create("new"));
        let grown = create_partitions(&["t"], 2).with_timeout_ms(TIMEOUT_MS);
        let grown = cluster.send(asked, 3, &grown);
        let deleted = delete_topics(6, &["doomed"]).with_timeout_ms(TIMEOUT_MS);
        let deleted = cluster.send(asked, 6, &deleted);
        let altered = cluster.send(asked, 1, &set(On::Topic("t"), "retention.ms", "77777777"));
        cluster.run_ms(20);
        assert!(created.take(cluster).is_none());
        cluster.kill(controller);
        cluster.stall_disk(asked, false);

        let created = created.answer(cluster).topics.remove(0);
        assert_eq!(created.error_code, 0, "{is_replicated}: {:?}", created.error_message);
        assert_eq!(grown.answer(cluster).results[0].error_code, 0);
        assert_eq!(deleted.answer(cluster).responses[0].error_code, 0);
        assert_eq!(altered.answer(cluster).responses[0].error_code, 0);
        cluster.run_ms(100);
        assert_eq!(cluster.topic_id("new"), created.topic_id);
        let topic = cluster.catalog().topic(b"t").expect("it stays");
        assert_eq!((topic.partitions.len(), topic.config.retention_ms), (2, Some(77_777_777)));
        assert!(cluster.catalog().topic(b"doomed").is_none());
    }
}

#[test]
fn topics_are_created_all_the_time_while_the_controller_stops_in_order() {
    let cluster = &mut Cluster::start(3);
    let controller = cluster.leader();
    cluster.tell(controller, Input::Shutdown);
    let calls = Vec::from_iter((0..200).map(|number| {
        let call =
            cluster.send((controller + 1 + number % 2) % 3, 7, &create(&format!("t{number}")));
        cluster.run_ms(1);
        call
    }));
    for call in calls {
        assert_eq!(errors(&call.answer(cluster)), [] as [i16; 0]);
    }
}

#[test]
fn without_a_majority_the_request_times_out() {
    let cluster = &mut Cluster::start(3);
    let controller = cluster.leader();
    cluster.pause(controller, true);
    let call = cluster.send((controller + 1) % 3, 7, &create("t").with_timeout_ms(3000));
    cluster.run_ms(20);
    cluster.kill(controller);
    cluster.kill((controller + 2) % 3);
    assert!(call.within(cluster, 2900).is_none());
    let code = call.within(cluster, 200).expect("an answer").topics[0].error_code;
    assert_eq!(ErrorCode(code), ErrorCode::REQUEST_TIMED_OUT);
}
