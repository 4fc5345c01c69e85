//! Writes a Metadata response partition by partition.
//!
//! The crate's message has three vectors for each partition. With 100,000 partitions, building and
//! freeing them would hold a shard up for much longer than writing their bytes.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::MetadataResponse;
use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::protocol::buf::ByteBufMut;
use kafka_protocol::protocol::{Encodable, HeaderVersion};

use super::response_errors::ErrorCodes;
use super::varint::put_unsigned;
use super::wire::{put_count, put_nullable_string};

/// The first version with compact fields and tagged ones.
const FLEXIBLE_FROM: i16 = 9;

/// The topics of a response, as bytes.
#[derive(Debug)]
pub struct EncodedTopics {
    version: i16,
    count: usize,
    bytes: Vec<u8>,
    /// The error codes other than 0, of topics and partitions.
    errors: Vec<i16>,
}

/// A response whose topics are already encoded.
#[derive(Debug)]
pub struct EncodedMetadata {
    /// All fields but the topics.
    pub response: MetadataResponse,
    pub topics: EncodedTopics,
}

impl EncodedTopics {
    /// An empty list, for a version of Metadata that the broker offers.
    pub fn new(version: i16) -> EncodedTopics {
        EncodedTopics { version, count: 0, bytes: Vec::new(), errors: Vec::new() }
    }

    /// Begins a topic. In place of its own partitions, it gets those of the next `partitions` calls
    /// of `add_partition`. Then `end_topic` must follow.
    pub fn begin_topic(&mut self, topic: &MetadataResponseTopic, partitions: usize) {
        self.count += 1;
        self.note(topic.error_code);
        let out = &mut self.bytes;
        let flexible = self.version >= FLEXIBLE_FROM;
        out.extend(topic.error_code.to_be_bytes());
        put_nullable_string(out, flexible, topic.name.as_ref().map(|name| name.as_str()));
        if self.version >= 10 {
            out.extend(topic.topic_id.as_bytes());
        }
        if self.version >= 1 {
            out.push(topic.is_internal.into());
        }
        put_count(out, flexible, partitions);
    }

    /// Adds a partition to the topic that was begun last.
    pub fn add_partition(&mut self, partition: &MetadataResponsePartition) {
        self.note(partition.error_code);
        partition.encode(&mut self.bytes, self.version).expect("the version is offered");
    }

    /// Ends the topic that was begun last.
    pub fn end_topic(&mut self, topic: &MetadataResponseTopic) {
        if self.version >= 8 {
            self.bytes.extend(topic.topic_authorized_operations.to_be_bytes());
        }
        put_tagged_fields(&mut self.bytes, self.version, &topic.unknown_tagged_fields);
    }

    fn note(&mut self, error: i16) {
        if error != 0 {
            self.errors.push(error);
        }
    }
}

impl EncodedMetadata {
    /// The bytes before the first topic, and those behind the last.
    fn around_topics(&self, version: i16) -> Result<[Vec<u8>; 2]> {
        ensure!(version == self.topics.version, "the topics have another version");
        let response = &self.response;
        let flexible = version >= FLEXIBLE_FROM;
        let mut head = Vec::new();
        let mut tail = Vec::new();
        if version >= 3 {
            head.extend(response.throttle_time_ms.to_be_bytes());
        }
        put_count(&mut head, flexible, response.brokers.len());
        for broker in &response.brokers {
            broker.encode(&mut head, version)?;
        }
        if version >= 2 {
            put_nullable_string(&mut head, flexible, response.cluster_id.as_deref());
        }
        if version >= 1 {
            head.extend(response.controller_id.0.to_be_bytes());
        }
        put_count(&mut head, flexible, self.topics.count);
        if (8..=10).contains(&version) {
            tail.extend(response.cluster_authorized_operations.to_be_bytes());
        }
        if version >= 13 {
            tail.extend(response.error_code.to_be_bytes());
        }
        put_tagged_fields(&mut tail, version, &response.unknown_tagged_fields);
        Ok([head, tail])
    }
}

fn put_tagged_fields(out: &mut Vec<u8>, version: i16, fields: &BTreeMap<i32, Bytes>) {
    if version >= FLEXIBLE_FROM {
        put_unsigned(out, fields.len() as u32);
        for (tag, bytes) in fields {
            put_unsigned(out, *tag as u32);
            put_unsigned(out, bytes.len() as u32);
            out.extend_from_slice(bytes);
        }
    }
}

impl Encodable for EncodedMetadata {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        let [head, tail] = self.around_topics(version)?;
        [&head, &self.topics.bytes, &tail].into_iter().for_each(|part| buf.put_slice(part));
        Ok(())
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        let [head, tail] = self.around_topics(version)?;
        Ok(head.len() + self.topics.bytes.len() + tail.len())
    }
}

impl HeaderVersion for EncodedMetadata {
    fn header_version(version: i16) -> i16 {
        MetadataResponse::header_version(version)
    }
}

impl ErrorCodes for EncodedMetadata {
    fn error_codes(&self, found: &mut dyn FnMut(i16)) {
        self.response.error_codes(found);
        self.topics.errors.iter().for_each(|code| found(*code));
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
    use kafka_protocol::messages::{BrokerId, TopicName};
    use kafka_protocol::protocol::Message;
    use uuid::Uuid;

    use super::*;
    use crate::kafka::text;

    fn example(version: i16) -> MetadataResponse {
        let fields = BTreeMap::from([(7, vec![1; 200].into()), (30_000, Bytes::new())]);
        let partition = |number: i32| {
            MetadataResponsePartition::default()
                .with_partition_index(number)
                .with_error_code(number as i16 % 2 * 5)
                .with_replica_nodes(vec![BrokerId(1000), BrokerId(2001)])
        };
        let topic = MetadataResponseTopic::default()
            .with_name(Some(TopicName(text("orders"))))
            .with_topic_id(Uuid::from_u128(77))
            .with_topic_authorized_operations(if version >= 8 { 12 } else { i32::MIN })
            .with_partitions((0..130).map(partition).collect())
            .with_unknown_tagged_fields(fields.clone());
        let missing = MetadataResponseTopic::default().with_name(None).with_error_code(3);
        MetadataResponse::default()
            .with_throttle_time_ms(5)
            .with_brokers(vec![MetadataResponseBroker::default().with_host(text("here"))])
            .with_cluster_id(Some(text("demo")))
            .with_controller_id(BrokerId(1000))
            .with_cluster_authorized_operations(if version == 9 { 6 } else { i32::MIN })
            .with_topics(vec![topic, missing])
            .with_unknown_tagged_fields(fields)
    }

    fn bytes_and_errors(
        message: &(impl Encodable + ErrorCodes),
        version: i16,
    ) -> (Vec<u8>, Vec<i16>) {
        let mut bytes = Vec::new();
        let mut errors = Vec::new();
        message.encode(&mut bytes, version).unwrap();
        assert_eq!(message.compute_size(version).unwrap(), bytes.len());
        message.error_codes(&mut |code| errors.push(code));
        errors.retain(|code| *code != 0);
        errors.sort_unstable();
        (bytes, errors)
    }

    #[test]
    fn each_version_has_the_bytes_and_the_errors_of_the_crates_message() {
        for version in MetadataResponse::VERSIONS.min..=MetadataResponse::VERSIONS.max {
            let mut response = example(version);
            let mut topics = EncodedTopics::new(version);
            let expected = bytes_and_errors(&response, version);
            for topic in std::mem::take(&mut response.topics) {
                topics.begin_topic(&topic, topic.partitions.len());
                topic.partitions.iter().for_each(|partition| topics.add_partition(partition));
                topics.end_topic(&topic);
            }
            let encoded = EncodedMetadata { response, topics };
            assert_eq!(bytes_and_errors(&encoded, version), expected, "version {version}");
        }
    }
}
