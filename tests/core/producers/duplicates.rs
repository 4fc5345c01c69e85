//! A batch with the sequence numbers of a stored one is compared with it.

use kafka_protocol::messages::ProduceRequest;

use hutong_core::shard::output::Output;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{
    BatchProducer, CODEC_NONE, CODEC_ZSTD, NewRecord, build_full_batch,
};
use hutong_protocol::limits::DUPLICATE_READ_MS;
use hutong_testkit::Cluster;
use hutong_testkit::requests::produce_batch;
use hutong_testkit::transactions::produced;

use super::{Answer, Client, OUT_OF_ORDER, T};

type KeyAndValue<'a> = (Option<&'a str>, Option<&'a str>);

const RECORDS: [KeyAndValue<'_>; 2] = [(Some("ab"), Some("c")), (None, Some(""))];

/// The first batch of a producer, dated now.
fn request(cluster: &Cluster, records: [KeyAndValue<'_>; 2], codec: u8) -> ProduceRequest {
    let records = records.into_iter().map(|(key, value)| {
        let key = key.map(str::as_bytes);
        (NewRecord { key, value: value.map(str::as_bytes), timestamp_delta_ms: 0 }, &[][..])
    });
    let producer = BatchProducer { id: 7, epoch: 0, base_sequence: 0 };
    let batch = build_full_batch(records, cluster.clocks().wallclock.0, producer, codec);
    produce_batch(T.0, T.1, batch.expect("it compresses"))
}

fn send(cluster: &mut Cluster, records: [KeyAndValue<'_>; 2], codec: u8) -> Answer {
    let leader = cluster.leader_of(T);
    produced(&cluster.call(leader, 11, &request(cluster, records, codec)))
}

#[test]
fn only_the_same_keys_and_values_are_a_duplicate_in_memory_on_disk_and_at_the_next_leader() {
    let cluster = &mut Cluster::with_topic(3);
    assert_eq!(send(cluster, RECORDS, CODEC_ZSTD), Ok(0));
    let changes: [fn(&mut Cluster); 3] =
        [|cluster| cluster.run_ms(50), |cluster| cluster.hand_over(T, 1), Cluster::restart_all];
    for change in changes {
        change(cluster);
        assert_eq!(send(cluster, RECORDS, CODEC_ZSTD), Ok(0));
        assert_eq!(send(cluster, RECORDS, CODEC_NONE), Ok(0));
        for other in [
            [(Some("a"), Some("bc")), RECORDS[1]],
            [RECORDS[0], (Some(""), Some(""))],
            [RECORDS[0], (None, None)],
            [RECORDS[1], RECORDS[0]],
        ] {
            assert_eq!(send(cluster, other, CODEC_ZSTD), OUT_OF_ORDER, "{other:?}");
        }
    }
    assert_eq!(cluster.ends(T), (2, 2));
}

#[test]
fn a_batch_is_compared_with_one_that_is_not_committed_yet() {
    let cluster = &mut Cluster::with_topic(3);
    let client = Client::connect(cluster, 0);
    let calls = ["first", "other", "first"].map(|value| {
        let request = client.request(cluster, 0, value).with_acks(2);
        cluster.send_on(client.connection, 11, &request)
    });
    assert_eq!(calls.map(|call| produced(&call.answer(cluster))), [Ok(0), OUT_OF_ORDER, Ok(0)]);
}

#[test]
fn a_batch_whose_original_is_deleted_counts_as_a_duplicate() {
    let cluster = &mut Cluster::with_topic(1);
    assert_eq!(send(cluster, RECORDS, CODEC_NONE), Ok(0));
    cluster.delete_records(0, "t", 2);
    assert_eq!(send(cluster, [RECORDS[1], RECORDS[0]], CODEC_NONE), Ok(0));
}

#[test]
fn so_does_one_whose_original_lies_on_a_disk_that_hangs() {
    let cluster = &mut Cluster::with_topic(1);
    assert_eq!(send(cluster, RECORDS, CODEC_NONE), Ok(0));
    cluster.restart_all();
    cluster.hang(0, |output| matches!(output, Output::ReadJournal { .. }));
    let hurried = request(cluster, RECORDS, CODEC_NONE).with_timeout_ms(100);
    let answer = cluster.call_within(0, 11, &hurried, 110);
    assert_eq!(produced(&answer), Err(ErrorCode::REQUEST_TIMED_OUT), "its own timeout holds");
    let began = cluster.now_ms();
    assert_eq!(send(cluster, RECORDS, CODEC_NONE), Ok(0));
    assert!(cluster.now_ms() - began >= u64::from(DUPLICATE_READ_MS), "it has waited for the disk");
    cluster.hang(0, |_| false);
    cluster.take_hanging(0).into_iter().for_each(|output| cluster.carry_out(0, output));
    assert_eq!(send(cluster, [RECORDS[1], RECORDS[0]], CODEC_NONE), OUT_OF_ORDER);
}

#[test]
fn a_duplicate_gets_the_append_time_of_the_stored_batch() {
    let cluster = &mut Cluster::with_topic(1);
    cluster.configure(Some("t"), "message.timestamp.type", "LogAppendTime");
    let client = Client::connect(cluster, 0);
    let [first, second] = [(); 2].map(|()| {
        cluster.run_ms(50);
        client.begin(cluster, 0).answer(cluster).responses.remove(0).partition_responses.remove(0)
    });
    assert!(first.log_append_time_ms > 0);
    assert_eq!(first, second);
}
