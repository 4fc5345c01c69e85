//! Tests reads with a cursor.

use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::json;

use super::caller::values;
use super::start;
use crate::console::{produce, run};
use crate::waiting::{PATIENCE, wait_for};

#[test]
fn a_cursor_gives_each_record_once_and_partitions_take_turns() {
    let (broker, caller, mut client) = start(2, "");
    client.create_topic("t", 3, &[]);
    for partition in 0..3 {
        let lines = String::from_iter((0..4).map(|number| format!("{partition}.{number}\n")));
        produce(&broker.address(), &format!("t -p {partition} -z zstd"), lines);
    }
    let mut query = "from=beginning".to_owned();
    let mut got = Vec::new();
    for limit in ["max_records=1", "max_bytes=1"].repeat(3) {
        let read = caller.get(&format!("t/records?{query}&{limit}")).ok();
        got.extend_from_slice(read["records"].as_array().unwrap());
        query = format!("cursor={}", read["next"].as_str().unwrap());
    }
    assert_eq!(values(&got), ["0.0", "1.0", "2.0", "0.1", "1.1", "2.1"]);
    let (rest, end) = caller.read_all("t", &query);
    assert_eq!(values(&rest), ["0.2", "0.3", "1.2", "1.3", "2.2", "2.3"]);
    for (query, wanted) in [
        ("from=-1", &["0.3", "1.3", "2.3"][..]),
        ("from=2&partition=1", &["1.2", "1.3"]),
        ("from=1h&partition=2", &["2.0", "2.1", "2.2", "2.3"]),
        ("from=end", &[]),
    ] {
        assert_eq!(values(&caller.read_all("t", query).0), wanted, "{query}");
    }
    for (query, status, words) in [
        (&end[..end.len() - 1], 400, "cursor can't be read"),
        (&format!("{end}&from=end"), 400, "leave from"),
        ("from=1799210491", 400, "write @ before a time"),
        ("wait=1h", 400, "at most 30s"),
        ("partition=3", 404, "no partition 3"),
    ] {
        caller.get(&format!("t/records?{query}")).expect(status, words);
    }
    caller.get("absent/records").expect(404, "no topic absent");

    // A long poll finds a record in a partition that is added while it waits.
    std::thread::scope(|scope| {
        let poll = || Some(caller.get(&format!("t/records?{end}&wait=20s")).ok()["records"].take());
        let waiting = scope.spawn(move || {
            wait_for("it", PATIENCE, || poll().filter(|records| records[0].is_object()))
        });
        run(&broker.address(), "topic alter t --partitions 4");
        caller.post("t/records?partition=3", "late").ok();
        assert_eq!(values(waiting.join().unwrap().as_array().unwrap()), ["late"]);
    });
}

#[test]
fn a_position_that_is_gone_is_told_with_a_cursor_to_go_on() {
    let (broker, caller, mut client) = start(1, "");
    client.create_topic("t", 1, &[]);
    let (_, start) = caller.read_all("t", "");
    produce(&broker.address(), "t", "0\n1\n2\n");
    assert_eq!(client.delete_records(1, "t", 2), (0, 2));
    let go_on = |query: &str, words: &str| {
        let gone = caller.get(&format!("t/records?{query}"));
        gone.expect(410, words);
        (
            caller.read_all("t", &format!("cursor={}", gone.body["next"].as_str().unwrap())),
            gone.body,
        )
    };
    let ((records, end), gone) = go_on(&start, "offsets 0 to 1 of partition 0");
    assert_eq!(gone["gaps"], json!([{ "partition": 0, "offset": 0, "next_offset": 2 }]));
    assert_eq!(values(&records), ["2"]);
    go_on("from=1", "offsets 1 to 1");
    assert_eq!(values(&caller.read_all("t", "from=beginning").0), ["2"]);

    run(&broker.address(), "topic delete t");
    caller.get(&format!("t/records?{end}")).expect(404, "no topic t");
    produce(&broker.address(), "t", "a\nb\nc\nd\n");
    let ((records, _), gone) = go_on(&end, "another topic");
    assert_eq!(values(&records), ["a", "b", "c", "d"]);
    let same = format!("cursor={}", gone["same_offsets"].as_str().unwrap());
    assert_eq!(values(&caller.read_all("t", &same).0), ["d"]);
}

#[test]
fn only_committed_records_are_read() {
    let (broker, caller, mut client) = start(1, "");
    client.create_topic("t", 1, &[]);
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", broker.address()).set("transactional.id", "x");
    let producer: BaseProducer = config.set("transaction.timeout.ms", "600000").create().unwrap();
    producer.init_transactions(PATIENCE).unwrap();
    let begin = |value: &str| {
        producer.begin_transaction().unwrap();
        producer.send(BaseRecord::<(), _>::to("t").payload(value)).unwrap();
        producer.flush(PATIENCE).unwrap();
    };
    begin("aborted");
    producer.abort_transaction(PATIENCE).unwrap();
    begin("committed");
    caller.post("t/records", "behind").ok();
    let [(none, early), (_, at_end)] = ["", "from=end"].map(|query| caller.read_all("t", query));
    assert!(none.is_empty());
    producer.commit_transaction(PATIENCE).unwrap();
    for cursor in [early, at_end] {
        let read = || Some(caller.read_all("t", &cursor).0).filter(|all| !all.is_empty());
        assert_eq!(values(&wait_for("the commit", PATIENCE, read)), ["committed", "behind"]);
    }
}
