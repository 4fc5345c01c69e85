//! A batch that skips sequence numbers is only taken once it is known to be its producer's oldest.

use uuid::Uuid;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::{GAPS_REMEMBERED, GAPS_REMEMBERED_MS};
use hutong_testkit::Cluster;
use hutong_testkit::requests::with_ids;
use hutong_testkit::transactions::produced;

use super::{Answer, Client, ELSEWHERE, OUT_OF_ORDER, SEND_AGAIN, T};

const UNKNOWN: Answer = Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);

/// A version of Produce that only clients use which never send to two leaders at once, and a newer
/// one.
const VERSIONS: [i16; 2] = [7, 11];

#[test]
fn an_old_refusal_lets_no_batch_overtake_another_after_the_producer_has_expired() {
    for version in VERSIONS {
        let cluster = &mut Cluster::with_topic(3);
        cluster.configure(None, "producer.id.expiration.ms", "15000");
        let client = Client { version, ..Client::connect(cluster, 1) };
        assert_eq!(client.send(cluster, 0), ELSEWHERE);
        cluster.hand_over(T, 1);
        assert_eq!(client.send(cluster, 0), Ok(0));
        cluster.run_coarsely_ms(60_000);
        cluster.hand_over(T, 1);
        assert_eq!(client.burst(cluster, [1, 2, 3, 4, 5]), [SEND_AGAIN; 5]);
        assert_eq!(client.burst(cluster, [1, 2, 3, 4, 5]), [1, 2, 3, 4, 5].map(Ok));
        assert_eq!(client.send(cluster, 6), Ok(6));
    }
}

#[test]
fn no_number_of_later_batches_gets_past_a_refused_one() {
    for version in VERSIONS {
        let cluster = &mut Cluster::with_topic(3);
        let client = Client { version, ..Client::connect(cluster, 1) };
        assert_eq!(client.send(cluster, 10), ELSEWHERE);
        cluster.hand_over(T, 1);
        for sequence in 11..40 {
            assert_eq!(client.send(cluster, sequence), SEND_AGAIN);
        }
        assert_eq!(client.burst(cluster, [10, 11]), [Ok(0), Ok(1)]);
    }
}

#[test]
fn a_batch_that_has_met_no_topic_is_not_overtaken_in_the_next_topic() {
    for version in VERSIONS {
        let cluster = &mut Cluster::with_topic(1);
        let client = Client { version, ..Client::connect(cluster, 0) };
        assert_eq!(client.send(cluster, 0), Ok(0));
        cluster.delete_topic(0, "t");
        assert_eq!(client.send(cluster, 1), UNKNOWN);
        cluster.create_topic("t", 1);
        assert_eq!(client.send(cluster, 2), SEND_AGAIN);
        assert_eq!(client.burst(cluster, [1, 2, 3]), [0, 1, 2].map(Ok));
        assert_eq!(cluster.written(T), ["1", "2", "3"]);
    }
}

#[test]
fn the_second_resent_batch_does_not_pass_for_the_oldest_if_the_first_is_refused_again() {
    let cluster = &mut Cluster::with_topic(1);
    let client = Client::connect(cluster, 0);
    assert_eq!(client.burst(cluster, [5, 6]), [SEND_AGAIN; 2]);
    cluster.delete_topic(0, "t");
    assert_eq!(client.send(cluster, 5), UNKNOWN);
    cluster.create_topic("t", 1);
    assert_eq!(client.send(cluster, 6), SEND_AGAIN);
    assert_eq!(client.burst(cluster, [5, 6]), [Ok(0), Ok(1)]);
}

#[test]
fn nor_does_it_if_the_first_names_its_topic_by_an_id_that_is_gone() {
    let cluster = &mut Cluster::with_topic(1);
    let client = Client::connect(cluster, 0);
    let send = |cluster: &mut Cluster, sequence, id| {
        let request = with_ids(client.request(cluster, sequence, "x"), &[id]);
        produced(&cluster.send_on(client.connection, 13, &request).answer(cluster))
    };
    let id = cluster.topic_id("t");
    assert_eq!([5, 6].map(|sequence| send(cluster, sequence, id)), [SEND_AGAIN; 2]);
    assert_eq!(send(cluster, 5, Uuid::from_u128(9)), Err(ErrorCode::UNKNOWN_TOPIC_ID));
    assert_eq!([6, 5, 6].map(|sequence| send(cluster, sequence, id)), [SEND_AGAIN, Ok(0), Ok(1)]);
}

#[test]
fn a_first_batch_that_went_to_a_silent_leader_is_not_overtaken() {
    let cluster = &mut Cluster::with_topic(3);
    cluster.produce(0, "t", -1);
    let to_old = Client::connect(cluster, 0);
    cluster.pause(0, true);
    to_old.begin(cluster, 0);
    cluster.run_ms(2000);
    let leader = cluster.first_that([1, 2], Cluster::leads);
    let to_new = Client::connect(cluster, leader);
    assert_eq!(
        [1, 0, 1].map(|sequence| to_new.send(cluster, sequence)),
        [SEND_AGAIN, Ok(1), Ok(2)]
    );
}

#[test]
fn a_client_that_reconnects_for_each_retry_gets_through() {
    let cluster = &mut Cluster::with_topic(1);
    let answers = [5, 5, 6].map(|sequence| Client::connect(cluster, 0).send(cluster, sequence));
    assert_eq!(answers, [SEND_AGAIN, Ok(0), Ok(1)]);
}

#[test]
fn a_late_batch_on_an_abandoned_connection_proves_nothing_about_the_next_connection() {
    let cluster = &mut Cluster::with_topic(3);
    let abandoned = Client::connect(cluster, 1);
    let client = Client::connect(cluster, 1);
    assert_eq!(client.send(cluster, 5), ELSEWHERE);
    cluster.hand_over(T, 1);
    assert_eq!(abandoned.send(cluster, 6), SEND_AGAIN);
    assert_eq!(client.send(cluster, 6), SEND_AGAIN);
    assert_eq!(client.burst(cluster, [5, 6]), [Ok(0), Ok(1)]);
}

#[test]
fn a_client_that_never_sends_to_two_leaders_needs_no_retry_on_a_healthy_connection() {
    let cluster = &mut Cluster::with_topic(1);
    let client = Client { version: 7, ..Client::connect(cluster, 0) };
    assert_eq!(client.burst(cluster, [5, 6]), [Ok(0), Ok(1)]);
}

#[test]
fn what_the_shard_forgets_only_costs_a_retry() {
    let cluster = &mut Cluster::with_topic(1);
    let others = Client::connect(cluster, 0);
    let calls = Vec::from_iter(
        (0..GAPS_REMEMBERED as i64).map(|id| Client { id: 100 + id, ..others }.begin(cluster, 5)),
    );
    calls.iter().for_each(|call| assert_eq!(produced(&call.answer(cluster)), SEND_AGAIN));
    let client = Client::connect(cluster, 0);
    assert_eq!([5, 6, 5, 6].map(|sequence| client.send(cluster, sequence)), [SEND_AGAIN; 4]);
    cluster.run_coarsely_ms(2 * u64::from(GAPS_REMEMBERED_MS));
    assert_eq!(client.burst(cluster, [5, 6]), [SEND_AGAIN; 2]);
    assert_eq!(client.burst(cluster, [5, 6]), [Ok(0), Ok(1)]);
}

#[test]
fn only_a_known_producers_oldest_batch_is_out_of_order() {
    let cluster = &mut Cluster::with_topic(3);
    let first = Client::connect(cluster, 0);
    assert_eq!(first.send(cluster, 0), Ok(0));
    let client = Client::connect(cluster, 1);
    assert_eq!(client.send(cluster, 1), ELSEWHERE);
    cluster.hand_over(T, 1);
    assert_eq!(client.burst(cluster, [2, 3, 4, 5, 6, 7]), [SEND_AGAIN; 6]);
    assert_eq!(client.burst(cluster, [1, 2]), [Ok(1), Ok(2)]);
    assert_eq!([9, 9].map(|sequence| client.send(cluster, sequence)), [SEND_AGAIN, OUT_OF_ORDER]);
    assert_eq!(Client::connect(cluster, 1).send(cluster, 9), OUT_OF_ORDER);
}

#[test]
fn producers_go_on_in_a_restored_cluster() {
    let cluster = &mut Cluster::with_topic(1);
    let known = Client::connect(cluster, 0);
    assert_eq!(known.send(cluster, 0), Ok(0));
    cluster.run_ms(20);
    let backup = cluster.copy_disk(0);
    assert_eq!(known.burst(cluster, [1, 2]), [Ok(1), Ok(2)]);
    assert_eq!(Client { id: 8, ..known }.burst(cluster, [0, 1, 2]), [3, 4, 5].map(Ok));
    cluster.kill(0);
    cluster.put_back(0, backup);
    cluster.restore_copy(0).expect("it has the catalog");
    cluster.restart(0);
    cluster.run_ms(100);
    for (id, end) in [(7, 1), (8, 4)] {
        let client = Client { id, ..Client::connect(cluster, 0) };
        assert_eq!(client.burst(cluster, [3, 4]), [SEND_AGAIN; 2]);
        assert_eq!(client.burst(cluster, [3, 4]), [Ok(end), Ok(end + 1)]);
        assert_eq!(client.send(cluster, 5), Ok(end + 2));
    }
}
