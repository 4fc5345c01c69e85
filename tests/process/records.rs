//! Uses librdkafka to make topics, to produce, and to read partitions and committed offsets.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError::{MessageConsumption, MetadataFetch};
use rdkafka::error::RDKafkaErrorCode::{BrokerTransportFailure, NotCoordinator, QueueFull};
use rdkafka::producer::{BaseRecord, DeliveryResult, ProducerContext, ThreadedProducer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use rdkafka::{ClientContext, Message};

use crate::waiting::{LONG_PATIENCE, PATIENCE, wait_for};

/// The settings that every client begins with.
pub fn config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("reconnect.backoff.ms", "20")
        .set("reconnect.backoff.max.ms", "200");
    config
}

pub fn create_topic(bootstrap: &str, name: &str, partitions: i32) {
    let admin: AdminClient<DefaultClientContext> = config(bootstrap).create().unwrap();
    let topics = [NewTopic::new(name, partitions, TopicReplication::Fixed(-1))];
    let options = AdminOptions::new().operation_timeout(Some(Duration::from_secs(30)));
    let created = admin.create_topics(&topics, &options);
    let results = futures_lite::future::block_on(created).unwrap();
    assert_eq!(results, vec![Ok(name.to_string())]);
}

/// The outcomes of the records that producers have sent.
#[derive(Clone, Default)]
pub struct Ledger {
    /// The partition, offset and value of each record that was acknowledged.
    pub acknowledged: Arc<Mutex<Vec<(i32, i64, String)>>>,
    failures: Arc<Mutex<Vec<String>>>,
}

/// Values by partition and offset.
pub type Records = BTreeMap<(i32, i64), String>;

impl Ledger {
    /// The number of acknowledged records.
    pub fn count(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    /// The acknowledged records.
    pub fn records(&self) -> Records {
        let all = self.acknowledged.lock().unwrap();
        all.iter()
            .map(|(partition, offset, value)| ((*partition, *offset), value.clone()))
            .collect()
    }

    #[track_caller]
    pub fn assert_no_failure(&self) {
        assert_eq!(*self.failures.lock().unwrap(), Vec::<String>::new());
    }
}

impl ClientContext for Ledger {}

impl ProducerContext for Ledger {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        match result {
            Ok(it) => {
                let value = String::from_utf8(it.payload().unwrap().to_vec()).unwrap();
                self.acknowledged.lock().unwrap().push((it.partition(), it.offset(), value));
            }
            Err((error, it)) => self.failures.lock().unwrap().push(format!("{it:?}: {error}")),
        }
    }
}

/// The settings of a producer that waits until its broker is back, and gives up no record.
pub const IDEMPOTENT: [(&str, &str); 2] =
    [("enable.idempotence", "true"), ("message.timeout.ms", "300000")];

/// A producer that notes its outcomes in a ledger.
pub fn producer(at: &str, settings: &[(&str, &str)], ledger: &Ledger) -> ThreadedProducer<Ledger> {
    let mut config = config(at);
    config.extend(settings.iter().map(|(key, value)| (key.to_string(), value.to_string())));
    config.create_with_context(ledger.clone()).unwrap()
}

/// Hands a record to a producer. It waits while the producer's queue is full.
pub fn send(producer: &ThreadedProducer<Ledger>, topic: &str, partition: i32, value: &str) {
    let record = || BaseRecord::<(), str>::to(topic).partition(partition).payload(value);
    while let Err((error, _)) = producer.send(record()) {
        assert_eq!(error.rdkafka_error_code(), Some(QueueFull), "{error}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// A consumer that reads and commits the offsets of a group, without joining it.
pub fn member(bootstrap: &str, group: &str) -> BaseConsumer {
    config(bootstrap).set("group.id", group).create().unwrap()
}

/// Partitions of a topic, each with an offset.
pub fn places(topic: &str, all: impl IntoIterator<Item = (i32, Offset)>) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in all {
        list.add_partition_offset(topic, partition, offset).unwrap();
    }
    list
}

/// The offsets that a group has committed in the first partitions of a topic, or -1 for none.
pub fn committed(bootstrap: &str, group: &str, topic: &str, partitions: i32) -> Vec<i64> {
    let consumer = member(bootstrap, group);
    let list = places(topic, (0..partitions).map(|partition| (partition, Offset::Invalid)));
    let found = wait_for("a coordinator answers", LONG_PATIENCE, || {
        match consumer.committed_offsets(list.clone(), LONG_PATIENCE) {
            // Leadership may just be moving, as after a node's return.
            Err(MetadataFetch(NotCoordinator)) => None,
            found => Some(found.unwrap()),
        }
    });
    found.elements().iter().map(|it| it.offset().to_raw().unwrap().max(-1)).collect()
}

/// A consumer that is assigned one partition and reads it from its beginning.
pub fn consumer(bootstrap: &str, topic: &str, partition: i32) -> BaseConsumer {
    let consumer: BaseConsumer = config(bootstrap)
        // librdkafka requires a group's name here, but no group is joined.
        .set("group.id", "none")
        .set("enable.auto.commit", "false")
        .set("check.crcs", "true")
        .set("auto.offset.reset", "error")
        .create()
        .unwrap();
    consumer.assign(&places(topic, [(partition, Offset::Beginning)])).unwrap();
    consumer
}

/// The low and the high watermark of a partition.
pub fn watermarks(bootstrap: &str, topic: &str, partition: i32) -> (i64, i64) {
    watermarks_of(&consumer(bootstrap, topic, partition), topic, partition)
}

/// Asks until the leader answers. Leaders move soon after a cluster's start, and this call of
/// librdkafka doesn't follow them. It waits for a leader that has died, so each attempt is short.
pub fn watermarks_of(consumer: &BaseConsumer, topic: &str, partition: i32) -> (i64, i64) {
    let by = Instant::now() + PATIENCE;
    loop {
        match consumer.fetch_watermarks(topic, partition, Duration::from_secs(5)) {
            Ok(found) => return found,
            Err(error) => assert!(Instant::now() < by, "{topic}/{partition}: {error}"),
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// All records of a partition with their offsets, up to the present high watermark.
pub fn read_partition(bootstrap: &str, topic: &str, partition: i32) -> Vec<(i64, String)> {
    let consumer = consumer(bootstrap, topic, partition);
    let (_, end) = watermarks_of(&consumer, topic, partition);
    let by = Instant::now() + PATIENCE;
    let mut read: Vec<(i64, String)> = Vec::new();
    while read.last().map_or(0, |(offset, _)| offset + 1) < end {
        assert!(Instant::now() < by, "partition {partition}: {} of {end}", read.len());
        match consumer.poll(Duration::from_millis(500)) {
            Some(Ok(message)) => {
                let text = String::from_utf8(message.payload().unwrap().to_vec()).unwrap();
                read.push((message.offset(), text));
            }
            // librdkafka reports each node that is down, and goes on with the others.
            None | Some(Err(MessageConsumption(BrokerTransportFailure))) => {}
            Some(Err(error)) => panic!("partition {partition}: {error}"),
        }
    }
    read
}
