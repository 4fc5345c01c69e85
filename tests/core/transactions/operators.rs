//! Tests the requests by which operators find transactions and abort them.

use kafka_protocol::messages::ListTransactionsRequest;
use kafka_protocol::messages::describe_producers_response::ProducerState;

use hutong_protocol::kafka::admin_fields::{BEGAN_TAG, began_field};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::requests::{describe_producers, text};
use hutong_testkit::transactions::{
    ABORT, ALL, COMMIT, COORDINATOR, FAR, LAYOUTS, Layout, MEMBER, NEAR, Partition, Producer,
    Protocol, in_each, marker_request,
};
use hutong_testkit::{Cluster, unless};

fn producers(
    cluster: &mut Cluster,
    node: usize,
    of: Partition,
) -> Result<Vec<ProducerState>, ErrorCode> {
    let mut request = describe_producers(&[of.0]);
    request.topics[0].partition_indexes = vec![of.1];
    let partition = cluster.call(node, 0, &request).topics.remove(0).partitions.remove(0);
    unless(partition.error_code, partition.active_producers)
}

/// The ids that all brokers list together, sorted.
fn list(cluster: &mut Cluster, request: ListTransactionsRequest) -> Vec<String> {
    let answers = (0..cluster.node_count()).map(|node| cluster.call(node, 2, &request));
    let states =
        answers.flat_map(|it| unless(it.error_code, it.transaction_states).expect("a list"));
    let mut ids: Vec<_> = states.map(|state| state.transactional_id.to_string()).collect();
    ids.sort();
    ids
}

#[test]
fn an_abort_by_id_that_comes_after_the_commit_is_refused_and_fences_nobody() {
    in_each(&[Layout::OneGroup], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        let mut tool = Producer { protocol: Protocol::V2, ..producer.clone() };
        producer.commit(cluster);
        assert_eq!(tool.try_end(cluster, false), Err(ErrorCode::INVALID_TXN_STATE));
        assert_eq!(cluster.state_of(&producer), "CompleteCommit");
        producer.send(cluster, FAR, "b");
        // A producer that changes to version 2 may abort before it has written anything.
        let own = cluster.new_connection(0);
        let first = if producer.protocol == Protocol::V1 { 3 } else { 5 };
        let ended = cluster.send_on(own, first, &producer.end_request(true)).answer(cluster);
        if producer.protocol == Protocol::V2 {
            producer.go_on_as(ended.producer_id.0, ended.producer_epoch);
        }
        let abort = cluster.send_on(own, 5, &producer.end_request(false));
        assert_eq!((ended.error_code, abort.answer(cluster).error_code), (0, 0));
    });
}

#[test]
fn an_abort_by_id_that_names_a_start_spares_the_next_transaction() {
    in_each(&[Layout::OneGroup, Layout::Shards], |cluster, mut producer| {
        let [shown, next] = ["a", "b"].map(|value| {
            producer.send(cluster, FAR, value);
            cluster.run_ms(20);
            let began = cluster.describe(&producer.name).transaction_start_time_ms;
            if value == "a" {
                producer.commit(cluster);
            }
            began
        });
        let tool = Producer { protocol: Protocol::V2, ..producer.clone() };
        let abort = |cluster: &mut Cluster, began| {
            let request = tool.end_request(false);
            let request = request.with_unknown_tagged_field(BEGAN_TAG, began_field(began));
            ErrorCode(tool.ask_coordinator(cluster, &request).answer(cluster).error_code)
        };
        assert_eq!(abort(cluster, shown), ErrorCode::INVALID_TXN_STATE);
        assert_eq!(cluster.state_of(&producer), "Ongoing");
        assert_eq!(abort(cluster, next), ErrorCode::NONE);
        assert_eq!(abort(cluster, next), ErrorCode::NONE, "a repetition gets the same answer");
        cluster.until(1000, |cluster| cluster.written(FAR) == ["a", COMMIT, "b", ABORT]);
    });
}

#[test]
fn a_marker_that_names_a_start_offset_spares_the_next_transaction() {
    in_each(&[Layout::OneGroup, Layout::Shards], |cluster, mut producer| {
        let shown = producer.send(cluster, FAR, "a");
        producer.commit(cluster);
        let next = producer.send(cluster, FAR, "b");
        let abort = |cluster: &mut Cluster, start| {
            let mut request = marker_request(&producer, FAR, false);
            request.markers[0].unknown_tagged_fields.insert(BEGAN_TAG, began_field(start));
            let node = cluster.leader_of(FAR);
            ErrorCode(cluster.call(node, 1, &request).markers[0].topics[0].partitions[0].error_code)
        };
        assert_eq!(abort(cluster, shown), ErrorCode::INVALID_TXN_STATE);
        assert_eq!(cluster.state_of(&producer), "Ongoing");
        assert_eq!(abort(cluster, next), ErrorCode::NONE);
        cluster.until(1000, |cluster| cluster.written(FAR) == ["a", COMMIT, "b", ABORT]);
    });
}

/// Kafka's tool calls a transaction hanging if the coordinator doesn't name its partition.
#[test]
fn a_description_has_the_producer_the_times_and_the_partitions() {
    in_each(&[Layout::OneGroup, Layout::Shards], |cluster, mut producer| {
        assert_eq!(cluster.describe(&producer.name).transaction_start_time_ms, -1);
        let began = cluster.clocks().wallclock.0;
        for to in [NEAR, FAR] {
            producer.send(cluster, to, "a");
            cluster.run_ms(100);
        }
        let mut told = cluster.describe(&producer.name);
        assert_eq!((told.producer_id.0, told.producer_epoch), (producer.id, producer.epoch));
        assert_eq!((&*told.transaction_state, told.transaction_timeout_ms), ("Ongoing", 60_000));
        assert!((began..began + 20).contains(&told.transaction_start_time_ms));
        told.topics[0].partitions.sort_unstable();
        assert_eq!(
            (told.topics[0].topic.as_str(), &*told.topics[0].partitions),
            ("t", &[1, 2][..])
        );
        producer.commit(cluster);
        assert_eq!(cluster.describe(&producer.name).topics, []);
        assert_eq!(cluster.describe("nobody").error_code, ErrorCode::TRANSACTIONAL_ID_NOT_FOUND.0);
    });
}

#[test]
fn the_brokers_together_list_each_id_once_and_apply_all_filters() {
    for layout in [Layout::OneShard, Layout::Nodes] {
        let cluster = &mut layout.start();
        let names = ["done", "idle", "open-long", "open-short"];
        let [mut done, idle, mut long, mut short] =
            names.map(|name| Producer::start_as(cluster, name, Protocol::V2));
        long.send(cluster, FAR, "a");
        cluster.run_ms(1000);
        short.send(cluster, FAR, "a");
        done.send(cluster, FAR, "a");
        done.commit(cluster);
        let all = ListTransactionsRequest::default;
        let in_state = |state| all().with_state_filters(vec![text(state)]);
        let like = |pattern| all().with_transactional_id_pattern(Some(text(pattern)));
        assert_eq!(list(cluster, all()), names);
        assert_eq!(list(cluster, in_state("Ongoing")), names[2..]);
        assert_eq!(list(cluster, in_state("Ongoing").with_duration_filter(500)), ["open-long"]);
        assert_eq!(list(cluster, all().with_producer_id_filters(vec![idle.id.into()])), ["idle"]);
        assert_eq!(list(cluster, like("open-.*")), names[2..]);
        assert_eq!(list(cluster, like("")), names);
        assert!(list(cluster, like("open")).is_empty(), "a pattern is for the whole id");
        assert!(list(cluster, in_state("Asleep")).is_empty());
        assert_eq!(cluster.call(0, 0, &in_state("Asleep")).unknown_state_filters.len(), 1);
        assert!(cluster.call(0, 0, &in_state("PrepareAbort")).unknown_state_filters.is_empty());
        assert_eq!(
            cluster.call(0, 2, &like("(")).error_code,
            ErrorCode::INVALID_REGULAR_EXPRESSION.0
        );
    }
}

#[test]
fn a_partition_tells_where_the_open_transaction_of_each_producer_begins() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        let mut other = Producer::start_as(cluster, "other", producer.protocol);
        other.send(cluster, FAR, "a");
        assert_eq!(["b", "c"].map(|value| producer.send(cluster, FAR, value)), [1, 2]);
        other.commit(cluster);
        let states = producers(cluster, MEMBER, FAR).expect("it leads");
        let told = [&producer, &other].map(|producer| {
            let state = states.iter().find(|it| it.producer_id.0 == producer.id).expect("listed");
            (state.last_sequence, state.current_txn_start_offset)
        });
        assert_eq!(told, [(1, 1), (0, -1)]);
        assert_eq!(producers(cluster, COORDINATOR, NEAR), Ok(vec![]));
        assert_eq!(producers(cluster, COORDINATOR, FAR), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        for unknown in [("t", 3), ("t", -1), ("unknown", 0)] {
            assert_eq!(
                producers(cluster, COORDINATOR, unknown),
                Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            );
        }
    });
}

/// Java's `abortTransaction` needs this epoch.
#[test]
fn a_producer_has_the_coordinator_s_epoch_from_its_first_marker_on() {
    in_each(&[Layout::Nodes], |cluster, mut producer| {
        let epochs = |cluster: &mut Cluster| {
            cluster.run_ms(500);
            let told =
                (0..cluster.node_count()).filter_map(|node| producers(cluster, node, FAR).ok());
            told.map(|states| states[0].coordinator_epoch).collect::<Vec<_>>()
        };
        producer.send(cluster, FAR, "a");
        assert_eq!(epochs(cluster), [-1; 3]);
        producer.commit(cluster);
        let marked = epochs(cluster);
        assert!(marked[0] > 0 && marked == [marked[0]; 3], "{marked:?}");
        producer.send(cluster, FAR, "b");
        assert_eq!(epochs(cluster), marked);
        cluster.stop(0);
        cluster.restart(0);
        cluster.run_ms(2000);
        assert_eq!(epochs(cluster), [0, marked[1], marked[2]], "node 0 has read a checkpoint");
    });
}

#[test]
fn an_operators_marker_aborts_the_whole_transaction() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        let earlier = producer.clone();
        producer.try_init(cluster).expect("a new epoch");
        assert_eq!(ALL.map(|to| producer.send(cluster, to, "a")), [0; 3]);
        assert!(cluster.write_marker(&producer, FAR, true).is_err(), "only the producer commits");
        assert_eq!(
            cluster.write_marker(&earlier, FAR, false),
            Err(ErrorCode::INVALID_PRODUCER_EPOCH)
        );
        assert_eq!(cluster.state_of(&producer), "Ongoing");
        assert_eq!(cluster.write_marker(&producer, FAR, false), Ok(()));
        assert_eq!(producer.try_end(cluster, true), Err(ErrorCode::PRODUCER_FENCED));
        cluster.run_ms(20);
        assert_eq!(ALL.map(|of| cluster.written(of)), [["a", ABORT]; 3]);
    });
}

#[test]
fn an_operators_marker_cannot_undo_a_commit_that_the_member_has_not_heard_of() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        let abort = marker_request(&producer, FAR, false);
        cluster.mute(COORDINATOR);
        producer.commit(cluster);
        cluster.unmute(COORDINATOR);
        producer.send(cluster, NEAR, "next");
        cluster.call(MEMBER, 1, &abort);
        cluster.until(1000, |cluster| cluster.written(FAR) == ["a", COMMIT]);
        producer.commit(cluster);
    });
}

#[test]
fn a_pattern_that_costs_too_much_work_is_refused() {
    let cluster = &mut Layout::OneShard.start();
    for number in 1..=40u64 {
        let bits = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Producer::start_as(cluster, &format!("{bits:064b}").repeat(15), Protocol::V2);
    }
    let like = |pattern| {
        ListTransactionsRequest::default().with_transactional_id_pattern(Some(text(pattern)))
    };
    assert_eq!(list(cluster, like("[01]+")).len(), 40);
    let refused = cluster.call(0, 2, &like("(?:.*1.{20}){0,40}.*"));
    assert_eq!(refused.error_code, ErrorCode::INVALID_REGULAR_EXPRESSION.0);
}
