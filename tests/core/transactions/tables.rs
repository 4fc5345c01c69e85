//! Tests the answer to each request in each state of a transactional id, and in each version.

use kafka_protocol::messages::AddPartitionsToTxnResponse;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::Cluster;
use hutong_testkit::transactions::{
    FAR, Layout, NEAR, Producer, Protocol, THIRD, produced, record,
};

/// By how much a request raises the epoch that the coordinator had, or its error.
type Cell = Result<i16, ErrorCode>;

const FENCED: Cell = Err(ErrorCode::PRODUCER_FENCED);
const STATE: Cell = Err(ErrorCode::INVALID_TXN_STATE);
const MAPPING: Cell = Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);

/// The columns of all tables.
const STATES: [&str; 4] = ["Empty", "Ongoing", "CompleteAbort", "CompleteCommit"];

/// What a request says about its producer.
#[derive(Clone, Copy, Debug)]
enum Names {
    Nothing,
    PresentEpoch,
    EpochBefore,
    OlderEpoch,
    LaterEpoch,
    OtherProducer,
}

use Names::{EpochBefore, LaterEpoch, Nothing, OlderEpoch, OtherProducer, PresentEpoch};

/// A new producer in a state. It has raised its own epoch three times before.
fn producer_in(cluster: &mut Cluster, state: &str, protocol: Protocol) -> Producer {
    let name = format!("writer-{}", cluster.now_ms());
    let mut producer = Producer::start_as(cluster, &name, protocol);
    (0..3).for_each(|_| producer.try_init(cluster).expect("a new epoch"));
    if state != "Empty" {
        producer.send(cluster, FAR, "a");
    }
    match state {
        "CompleteAbort" => producer.abort(cluster),
        "CompleteCommit" => producer.commit(cluster),
        _ => {}
    }
    assert_eq!(cluster.state_of(&producer), state);
    producer
}

#[track_caller]
fn check(
    protocol: Protocol,
    table: &[(Names, [Cell; 4])],
    request: impl Fn(&mut Cluster, &mut Producer) -> Result<(), ErrorCode>,
) {
    let cluster = &mut Layout::OneShard.start();
    for (names, expected) in table {
        let row = STATES.map(|state| {
            let mut producer = producer_in(cluster, state, protocol);
            let before = cluster.describe(&producer.name);
            let epoch = producer.epoch;
            match names {
                Nothing => producer.go_on_as(-1, -1),
                PresentEpoch => {}
                EpochBefore => producer.epoch -= 1,
                OlderEpoch => producer.epoch -= 3,
                LaterEpoch => producer.epoch += 1,
                OtherProducer => producer.id += 1,
            }
            let result = request(cluster, &mut producer);
            if result.is_err() {
                assert_eq!(cluster.describe(&producer.name), before, "a refusal changes nothing");
            }
            result.map(|()| producer.epoch - epoch)
        });
        assert_eq!(row, *expected, "{names:?} in {STATES:?}");
    }
}

#[test]
fn trap_25_init_producer_id() {
    let table = [
        (Nothing, [Ok(1); 4]),
        (PresentEpoch, [Ok(1); 4]),
        (OlderEpoch, [FENCED; 4]),
        (LaterEpoch, [FENCED; 4]),
        (OtherProducer, [FENCED; 4]),
    ];
    let init = |cluster: &mut Cluster, producer: &mut Producer| producer.try_init(cluster);
    Protocol::BOTH.into_iter().for_each(|protocol| check(protocol, &table, init));
    // A client that has used the new epoch has got the answer, so the request is no retry.
    check(Protocol::V1, &[(EpochBefore, [Ok(0), FENCED, FENCED, FENCED])], init);
    // A client that has missed the answer to its end may recover.
    check(Protocol::V2, &[(EpochBefore, [Ok(0), FENCED, Ok(0), Ok(0)])], init);
}

#[test]
fn trap_25_add_partitions_and_add_offsets() {
    let table = [
        (PresentEpoch, [Ok(0); 4]),
        (EpochBefore, [FENCED; 4]),
        (LaterEpoch, [FENCED; 4]),
        (OtherProducer, [MAPPING; 4]),
        (Nothing, [MAPPING; 4]),
    ];
    check(Protocol::V1, &table, |cluster, producer| producer.try_add(cluster, &[NEAR, FAR]));
    check(Protocol::V1, &table, |cluster, producer| {
        producer.try_stage(cluster, &producer.offset_request("readers", FAR, 1))
    });
}

#[test]
fn trap_25_end_txn() {
    for (protocol, commit, present, before) in [
        (Protocol::V1, false, [STATE, Ok(0), Ok(0), STATE], [FENCED; 4]),
        (Protocol::V1, true, [STATE, Ok(0), STATE, Ok(0)], [FENCED; 4]),
        (Protocol::V2, false, [Ok(1); 4], [FENCED, FENCED, Ok(0), STATE]),
        (Protocol::V2, true, [STATE, Ok(1), STATE, STATE], [FENCED, FENCED, STATE, Ok(0)]),
    ] {
        eprintln!("{protocol:?}, commit: {commit}");
        let table = [
            (PresentEpoch, present),
            (EpochBefore, before),
            (OlderEpoch, [FENCED; 4]),
            (LaterEpoch, [FENCED; 4]),
            (OtherProducer, [MAPPING; 4]),
            (Nothing, [MAPPING; 4]),
        ];
        check(protocol, &table, |cluster, producer| producer.try_end(cluster, commit));
    }
}

#[test]
fn an_unknown_id_is_refused_by_all_requests_but_init_producer_id() {
    let cluster = &mut Layout::Shards.start();
    for protocol in Protocol::BOTH {
        let name = cluster.id_beside(NEAR, &format!("{protocol:?}"));
        let mut producer = Producer { id: 777_777, epoch: 7, ..Producer::new(&name, protocol) };
        for to in [NEAR, FAR] {
            assert_eq!(producer.try_send(cluster, to, "a").err(), MAPPING.err());
        }
        assert_eq!(producer.try_end(cluster, false).err(), MAPPING.err());
        assert_eq!(producer.try_init(cluster), Ok(()));
        assert!(producer.id != 777_777 && producer.epoch == 0, "{producer:?}");
    }
}

fn codes(answer: &AddPartitionsToTxnResponse) -> Vec<ErrorCode> {
    let results =
        answer.results_by_topic_v3_and_below.iter().flat_map(|it| &it.results_by_partition);
    results.map(|result| ErrorCode(result.partition_error_code)).collect()
}

#[test]
fn one_bad_partition_keeps_all_from_being_added() {
    let cluster = &mut Layout::OneGroup.start();
    let producer = Producer::start(cluster, Protocol::V1);
    for bad in [("t", 3), ("t", -1), ("unknown", 0)] {
        let answer = cluster.call(0, 3, &producer.add_request(&[FAR, bad]));
        let expected = [ErrorCode::OPERATION_NOT_ATTEMPTED, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION];
        assert_eq!(codes(&answer), expected);
    }
    assert_eq!(cluster.state_of(&producer), "Empty");
}

#[test]
fn old_versions_hear_old_codes() {
    let cluster = &mut Layout::OneShard.start();
    let old = Producer::start(cluster, Protocol::V1);
    Producer::start(cluster, Protocol::V1);
    let fenced = |is_known| match is_known {
        true => ErrorCode::PRODUCER_FENCED,
        false => ErrorCode::INVALID_PRODUCER_EPOCH,
    };
    for version in 3..=5 {
        assert_eq!(
            cluster.call(0, version, &old.init_request()).error_code,
            fenced(version >= 4).0
        );
    }
    for version in 0..=5 {
        let expected = fenced(version >= 2);
        assert_eq!(codes(&cluster.call(0, version.min(3), &old.add_request(&[FAR]))), [expected]);
        let add = old.add_offsets_request("readers");
        assert_eq!(cluster.call(0, version.min(4), &add).error_code, expected.0);
        assert_eq!(cluster.call(0, version, &old.end_request(true)).error_code, expected.0);
        let answer = cluster.call(0, version, &old.offset_request("readers", FAR, 1));
        assert_eq!(answer.topics[0].partitions[0].error_code, fenced(false).0);
    }
    for version in 3..=12 {
        let request = old.produce_request(cluster, &[FAR], &[record("a")]);
        assert_eq!(produced(&cluster.call(0, version, &request)), Err(fenced(false)));
    }
}

#[test]
fn only_produce_12_adds_its_partition() {
    for layout in [Layout::OneGroup, Layout::OneShard] {
        let cluster = &mut layout.start();
        let mut producer = Producer::start(cluster, Protocol::V1);
        producer.send(cluster, THIRD, "a");
        let request = producer.produce_request(cluster, &[FAR], &[record("a")]);
        for version in 3..=10 {
            assert_eq!(produced(&cluster.call(0, version, &request)).err(), STATE.err());
        }
        assert_eq!(produced(&cluster.call(0, 11, &request)), Err(ErrorCode::TRANSACTION_ABORTABLE));
        assert_eq!(produced(&cluster.call(0, 12, &request)), Ok(0));
    }
}

#[test]
fn only_the_leader_of_the_coordinator_answers() {
    for layout in [Layout::Shards, Layout::Nodes] {
        let cluster = &mut layout.start();
        let producer = Producer::start(cluster, Protocol::V1);
        let answers = [
            cluster.call(0, 4, &producer.init_request()).error_code,
            codes(&cluster.call(0, 3, &producer.add_request(&[FAR])))[0].0,
            cluster.call(0, 3, &producer.add_offsets_request("readers")).error_code,
            cluster.call(0, 3, &producer.end_request(true)).error_code,
        ];
        assert_eq!(answers.map(ErrorCode), [ErrorCode::NOT_COORDINATOR; 4]);
    }
}
