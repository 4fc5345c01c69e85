//! What the tests do with librdkafka: make topics, and read partitions to their end.

use std::time::{Duration, Instant};

use rdkafka::Message;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError::MessageConsumption;
use rdkafka::error::RDKafkaErrorCode::BrokerTransportFailure;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

const READ_TIMEOUT: Duration = Duration::from_secs(60);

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
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, partition, Offset::Beginning).unwrap();
    consumer.assign(&list).unwrap();
    consumer
}

/// The low and the high watermark of a partition.
pub fn watermarks(bootstrap: &str, topic: &str, partition: i32) -> (i64, i64) {
    watermarks_of(&consumer(bootstrap, topic, partition), topic, partition)
}

/// Asks until the leader answers. Leaders move soon after a cluster's start, and this call of
/// librdkafka doesn't follow them.
pub fn watermarks_of(consumer: &BaseConsumer, topic: &str, partition: i32) -> (i64, i64) {
    let by = Instant::now() + READ_TIMEOUT;
    loop {
        match consumer.fetch_watermarks(topic, partition, READ_TIMEOUT) {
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
    let by = Instant::now() + READ_TIMEOUT;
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
