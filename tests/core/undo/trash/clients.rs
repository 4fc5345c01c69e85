//! Consumers and producers that run through a deletion and its undoing.

use uuid::Uuid;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::requests::{
    fetch_from, leader_epochs, list_offsets_at, metadata, produce, with_ids,
};
use hutong_testkit::transactions::{Layout, Partition};
use hutong_testkit::{Cluster, Outcome};

use super::{create, delete, put, put_as, replace, restore};
use crate::moves::relocate;
use crate::producers::SEND_AGAIN;

const T: Partition = ("t", 0);
const OUT_OF_ORDER: Result<i64, ErrorCode> = Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);

fn epoch(cluster: &mut Cluster) -> i32 {
    let leader = cluster.leader_of(T);
    cluster.call(leader, 12, &metadata(&["t"])).topics[0].partitions[0].leader_epoch
}

/// The end of an epoch, as a consumer asks for it before it goes on at its position.
fn end_of(cluster: &mut Cluster, epoch: i32) -> i64 {
    let leader = cluster.leader_of(T);
    let mut request = leader_epochs(&["t"]);
    let asked = &mut request.topics[0].partitions[0];
    (asked.leader_epoch, asked.current_leader_epoch) = (epoch, -1);
    let answer = cluster.call(leader, 4, &request).topics.remove(0).partitions.remove(0);
    assert_eq!(answer.error_code, 0);
    answer.end_offset
}

fn send(cluster: &mut Cluster, epoch: i16, base_sequence: i32) -> Result<i64, ErrorCode> {
    put_as(cluster, T, "record", BatchProducer { id: 7, epoch, base_sequence })
}

#[test]
fn a_waiting_fetch_hears_of_the_deletion_at_once_also_in_a_session() {
    for session_epoch in [-1, 0] {
        let cluster = &mut Cluster::with_topic(1);
        let request = fetch_from("t", &[(0, 0)]).with_session_epoch(session_epoch);
        let connection = cluster.new_connection(0);
        let session = cluster.send_on(connection, 12, &request).answer(cluster).session_id;
        let mut next = request.with_max_wait_ms(10_000);
        if session != 0 {
            next = next.with_topics(Vec::new()).with_session_id(session).with_session_epoch(1);
        }
        let waiting = cluster.send_on(connection, 12, &next);
        assert!(waiting.within(cluster, 50).is_none());
        delete(cluster, "t");
        let answer = waiting.take(cluster).expect("it is answered");
        assert_eq!(answer.responses[0].partitions[0].error_code, 3, "{session}");
    }
}

#[test]
fn epochs_rise_and_only_a_position_in_the_replaced_topic_is_sent_back() {
    for layout in [Layout::Replicated, Layout::Shards] {
        let cluster = &mut layout.start();
        put(cluster, T, &["a", "b"]);
        let first = epoch(cluster);
        cluster.restart_all();
        put(cluster, T, &["c"]);
        let second = epoch(cluster);
        let id = delete(cluster, "t");
        create(cluster, "t", &[]);
        put(cluster, T, &["x"]);
        let foreign = epoch(cluster);
        assert_eq!(replace(cluster, id, "t", "t.replaced"), ErrorCode::NONE);
        assert!(second < foreign && foreign < epoch(cluster));

        // A search tells the epoch of the record that it has found.
        let leader = cluster.leader_of(T);
        let found = cluster.call(leader, 7, &list_offsets_at(&["t"], 0));
        let told = found.topics[0].partitions[0].leader_epoch;
        assert!(end_of(cluster, told) >= 2);
        let ends = |cluster: &mut Cluster| [first, second, foreign].map(|it| end_of(cluster, it));
        assert_eq!(ends(cluster), [3, 3, 0]);
        cluster.restart_all();
        assert_eq!(ends(cluster), [3, 3, 0]);
        if layout == Layout::Shards {
            relocate(cluster, T, RaftGroupId(1));
            assert_eq!(ends(cluster), [3, 3, 0]);
        }
    }
}

#[test]
fn an_idempotent_producer_jumps_once_over_what_it_has_sent_to_the_replaced_topic() {
    for (restarts, epoch) in [(false, 0), (true, 0), (false, 1)] {
        let cluster = &mut Layout::Replicated.start();
        assert_eq!([0, 1].map(|sequence| send(cluster, 0, sequence)), [Ok(0), Ok(1)]);
        let id = delete(cluster, "t");
        create(cluster, "t", &[]);
        assert_eq!(
            [2, 2, 3].map(|sequence| send(cluster, 0, sequence)),
            [SEND_AGAIN, Ok(0), Ok(1)]
        );
        assert_eq!(replace(cluster, id, "t", "t.replaced"), ErrorCode::NONE);
        if restarts {
            cluster.restart_all();
        }
        assert_eq!(send(cluster, 0, 1), Ok(1), "a repeated batch is still known");
        assert_eq!(send(cluster, epoch, 4), SEND_AGAIN);
        assert_eq!(send(cluster, epoch, 4), Ok(2));
        assert_eq!(send(cluster, epoch, 6), OUT_OF_ORDER);
        assert_eq!(send(cluster, epoch, 5), Ok(3));
    }
}

/// Its earlier batch was refused while the topic was gone, and will come again.
#[test]
fn no_batch_overtakes_another_if_no_topic_has_had_the_name_meanwhile() {
    let cluster = &mut Layout::OneGroup.start();
    assert_eq!(send(cluster, 0, 0), Ok(0));
    let id = delete(cluster, "t");
    restore(cluster, id, "t");
    assert_eq!([2, 1, 2].map(|sequence| send(cluster, 0, sequence)), [SEND_AGAIN, Ok(1), Ok(2)]);
}

#[test]
fn a_producer_also_jumps_if_its_topic_has_come_back_twice_since() {
    let cluster = &mut Layout::OneGroup.start();
    assert_eq!(send(cluster, 0, 0), Ok(0));
    let id = delete(cluster, "t");
    create(cluster, "t", &[]);
    assert_eq!([1, 1].map(|sequence| send(cluster, 0, sequence)), [SEND_AGAIN, Ok(0)]);
    assert_eq!(replace(cluster, id, "t", "t.replaced"), ErrorCode::NONE);
    delete(cluster, "t");
    restore(cluster, id, "t");
    assert_eq!([2, 2, 3].map(|sequence| send(cluster, 0, sequence)), [SEND_AGAIN, Ok(1), Ok(2)]);
}

#[test]
fn a_client_that_goes_by_id_does_not_follow_a_topic_to_another_name() {
    let cluster = &mut Cluster::with_topic(1);
    let old = delete(cluster, "t");
    let new = create(cluster, "t", &[]);
    let waiting = cluster.send_fetch(0, "t", 0, 10_000);
    assert_eq!(replace(cluster, old, "t", "t.replaced"), ErrorCode::NONE);
    let gone = Outcome::Error(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let told = cluster.fetched(&waiting, 0).expect("it is answered");
    assert!(told == gone || told == Outcome::Elsewhere(0), "{told:?}");
    let codes = [new, old].map(|id| {
        let request = with_ids(produce(&[""], 1), &[Uuid::from_bytes(id.0)]);
        ErrorCode(cluster.call(0, 13, &request).responses[0].partition_responses[0].error_code)
    });
    assert_eq!(codes, [ErrorCode::UNKNOWN_TOPIC_ID, ErrorCode::NONE]);
}
