//! Tests transactions with the real process and librdkafka. `tools` tests what our own commands,
//! the metrics and the web UI make of them.

mod tools;

use std::time::Duration;

use futures_lite::future::block_on;
use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use crate::broker::Broker;
use crate::console::{Tool, consume, produce, run};
use crate::group_members::PATIENCE;
use crate::records::{config, consumer, create_topic, member, places};
use crate::released::{check, lone_node_of_ff60e78};
use crate::waiting::wait_until;

/// It has a partition on each of two shards. So one of them is away from any transaction's
/// coordinator.
const TOPIC: &str = "t";
const GROUP: &str = "readers";

fn start(flags: &[&str]) -> (Broker, String) {
    let broker = Broker::small(2, flags);
    let at = broker.address();
    create_topic(&at, TOPIC, 2);
    (broker, at)
}

/// A transactional producer whose time-out never comes within a test.
struct Writer(FutureProducer);

impl Writer {
    fn new(at: &str, id: &str) -> Writer {
        let producer: FutureProducer = config(at)
            .set("transactional.id", id)
            .set("transaction.timeout.ms", "900000")
            .set("message.timeout.ms", PATIENCE.as_millis().to_string())
            .create()
            .unwrap();
        // Left alone, librdkafka waits a second before it asks for the topic.
        producer.client().fetch_metadata(Some(TOPIC), PATIENCE).unwrap();
        producer.init_transactions(PATIENCE).unwrap();
        Writer(producer)
    }

    fn begin(&self, value: &str) -> &Writer {
        self.0.begin_transaction().unwrap();
        self.send(value)
    }

    /// Writes the value to both partitions.
    fn send(&self, value: &str) -> &Writer {
        let record = |number| FutureRecord::<(), _>::to(TOPIC).partition(number).payload(value);
        for sent in [0, 1].map(|number| self.0.send_result(record(number)).unwrap()) {
            block_on(sent).unwrap().unwrap();
        }
        self
    }

    /// Adds the group's offset of partition 0.
    fn stage(&self, member: &BaseConsumer, offset: i64) -> &Writer {
        let group = member.group_metadata().unwrap();
        self.0.send_offsets_to_transaction(&place(offset), &group, PATIENCE).unwrap();
        self
    }

    fn commit(&self) {
        self.0.commit_transaction(PATIENCE).unwrap();
    }

    fn abort(&self) {
        self.0.abort_transaction(PATIENCE).unwrap();
    }

    fn assert_fenced(&self) {
        let error = self.0.commit_transaction(PATIENCE).unwrap_err();
        assert_eq!(error.rdkafka_error_code(), Some(RDKafkaErrorCode::Fenced), "{error}");
    }
}

fn place(offset: i64) -> TopicPartitionList {
    places(TOPIC, [(0, Offset::Offset(offset))])
}

/// The group's offset of partition 0, once no transaction may change it.
fn offset(member: &BaseConsumer) -> Offset {
    member.committed_offsets(place(0), PATIENCE).unwrap().elements()[0].offset()
}

/// A consumer of committed records gets just these from each partition, up to the last of them.
#[track_caller]
fn assert_committed(at: &str, expected: &[&str]) {
    for consumer in [0, 1].map(|partition| consumer(at, TOPIC, partition)) {
        let mut read = Vec::new();
        wait_until("the records come", PATIENCE, || {
            if let Some(message) = consumer.poll(Duration::from_millis(100)) {
                read.push(message.unwrap().payload_view::<str>().unwrap().unwrap().to_owned());
            }
            read.len() == expected.len()
        });
        assert_eq!(read, expected);
    }
}

/// The command must fail with one line that has this part.
#[track_caller]
fn assert_refused(at: &str, line: &str, part: &str) {
    let mut tool = Tool::start(at, line);
    tool.ends_with(1);
    let said = tool.said();
    assert!(said.contains(part) && said.lines().count() == 1, "{line}: {said}");
}

#[test]
fn records_and_offsets_count_if_committed_and_not_if_aborted_or_fenced() {
    let (_broker, at) = &start(&[]);
    let old = Writer::new(at, "writer");
    let member = &member(at, GROUP);
    old.begin("first").stage(member, 1).commit();
    assert_eq!(offset(member), Offset::Offset(1));
    old.begin("aborted").stage(member, 2).abort();
    assert_eq!(offset(member), Offset::Offset(1));
    old.begin("fenced").stage(member, 3);
    let new = Writer::new(at, "writer");
    new.begin("last");
    old.assert_fenced();
    new.commit();
    assert_eq!(offset(member), Offset::Offset(1));
    assert_committed(at, &["first", "last"]);
    assert_eq!(consume(at, "t -p 0 --uncommitted"), "first\naborted\nfenced\nlast\n");
}

#[test]
fn open_transactions_outlive_a_kill_and_a_stop() {
    let (broker, at) = &mut start(&[]);
    let [kept, lost] = ["kept", "lost"].map(|id| Writer::new(at, id));
    kept.begin("aborted").abort();
    kept.begin("before").stage(&member(at, GROUP), 7);
    lost.begin("lost");
    produce(at, "t -p 0", "plain\n");
    produce(at, "t -p 1", "plain\n");
    broker.kill_and_restart();
    assert_eq!(consume(at, TOPIC), "");
    kept.send("after").commit();

    // This time the state comes from checkpoints, and not from the journals.
    broker.stop_and_restart();
    assert_committed(at, &["before"]);
    assert_eq!(consume(at, TOPIC), "before\nbefore\n");
    assert_eq!(offset(&member(at, GROUP)), Offset::Offset(7));
    Writer::new(at, "lost");
    lost.assert_fenced();
    assert_committed(at, &["before", "plain", "after"]);
}

/// A copy by release 0.2.0 has the transactions of its node as they were, and the file `copy`.
#[test]
fn the_first_start_on_a_copy_fences_its_producers() {
    let (broker, at) = &mut start(&[]);
    let old = Writer::new(at, "writer");
    old.begin("first").commit();
    old.begin("open");
    broker.stop_cleanly();
    std::fs::write(broker.data_dir().join("copy"), "").unwrap();
    broker.restart();
    produce(at, "t -p 0", "plain\n");
    produce(at, "t -p 1", "plain\n");
    assert_committed(at, &["first", "plain"]);
    assert!(old.0.commit_transaction(PATIENCE).is_err());
}

#[test]
fn a_node_of_ff60e78_offers_transactions() {
    let mut broker = lone_node_of_ff60e78(2, &[]);
    let at = &broker.address();
    create_topic(at, TOPIC, 2);
    assert_eq!(run(at, "transaction list"), "there are no transactions\n");
    let writer = Writer::new(at, "writer");
    writer.begin("aborted").abort();
    writer.begin("committed").commit();
    broker.kill_and_restart();
    assert_committed(at, &["committed"]);
    check(at, "ff60e78/lone.json.gz");
}
