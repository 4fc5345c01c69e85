//! The subscriptions and assignments that members of a classic group send each other.
//!
//! Brokers pass them on unchecked. They are read by hand, because `kafka-protocol` allocates by the
//! counts in them. Later versions only add fields at the end.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicName,
};
use kafka_protocol::protocol::Encodable;

use crate::cluster::{text, topic};
use hutong_protocol::limits::TOPIC_NAME_BYTES_MAX;

/// Every client reads the first version of an assignment.
const ASSIGNMENT_VERSION: i16 = 0;
/// The version of today's clients, which groups of the consumer protocol take from classic members.
const SUBSCRIPTION_VERSION: i16 = 3;

/// Partition numbers by topic name, such as the partitions that are assigned to one member.
pub type TopicPartitions = BTreeMap<String, Vec<i32>>;

/// The data that a member of a consumer group sends when it joins.
#[derive(Debug, Default)]
pub struct JoinSubscription {
    /// The topics that the member subscribes to.
    pub topics: BTreeSet<String>,
    /// The partitions that the member is still reading.
    pub owned: TopicPartitions,
}

impl JoinSubscription {
    /// Decodes a member's subscription. Bytes that can't be decoded give an empty one.
    pub fn read(mut bytes: &[u8]) -> JoinSubscription {
        take_subscription(&mut bytes).unwrap_or_default()
    }
}

/// The partitions in an assignment. There are none if it can't be decoded.
pub fn assigned(assignment: &[u8]) -> Vec<(TopicName, i32)> {
    let share = assignment.get(2..).and_then(|mut rest| take_share(&mut rest));
    let keys =
        |(name, partitions): (String, Vec<i32>)| std::iter::repeat(topic(&name)).zip(partitions);
    share.into_iter().flatten().flat_map(keys).collect()
}

/// The subscription of a member that wants these topics and holds no partitions.
pub fn subscription_bytes(topics: &[String]) -> anyhow::Result<Bytes> {
    let topics = topics.iter().map(|topic| text(topic)).collect();
    let subscription = ConsumerProtocolSubscription::default().with_topics(topics);
    with_version(&subscription, SUBSCRIPTION_VERSION)
}

/// The assignment of these partitions.
pub fn assignment_bytes(share: TopicPartitions) -> anyhow::Result<Bytes> {
    let topics = share.into_iter().map(|(name, partitions)| {
        TopicPartition::default().with_topic(topic(&name)).with_partitions(partitions)
    });
    let assignment =
        ConsumerProtocolAssignment::default().with_assigned_partitions(topics.collect());
    with_version(&assignment, ASSIGNMENT_VERSION)
}

fn with_version(data: &impl Encodable, version: i16) -> anyhow::Result<Bytes> {
    let mut bytes = BytesMut::new();
    bytes.put_i16(version);
    data.encode(&mut bytes, version)?;
    Ok(bytes.freeze())
}

fn take_subscription(bytes: &mut &[u8]) -> Option<JoinSubscription> {
    let version = bytes.try_get_i16().ok()?;
    let topics = take_array(bytes, take_name)?;
    let user_data_bytes = usize::try_from(bytes.try_get_i32().ok()?).unwrap_or(0);
    bytes.split_off(..user_data_bytes)?;
    let owned = take_share(bytes).filter(|_| version >= 1).unwrap_or_default();
    Some(JoinSubscription { topics, owned })
}

fn take_share(bytes: &mut &[u8]) -> Option<TopicPartitions> {
    let mut share = TopicPartitions::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let partitions = share.entry(take_name(bytes)?).or_default();
        partitions.append(&mut take_array(bytes, |bytes| bytes.try_get_i32().ok())?);
    }
    Some(share)
}

fn take_array<T, All: FromIterator<T>>(
    bytes: &mut &[u8],
    take: fn(&mut &[u8]) -> Option<T>,
) -> Option<All> {
    (0..bytes.try_get_i32().ok()?).map(|_| take(bytes)).collect()
}

fn take_name(bytes: &mut &[u8]) -> Option<String> {
    let length = usize::try_from(bytes.try_get_i16().ok()?).ok();
    let length = length.filter(|length| *length <= TOPIC_NAME_BYTES_MAX)?;
    String::from_utf8(bytes.split_off(..length)?.to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_is_read_and_rubbish_is_none() {
        let bytes = b"\0\x01\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\0\0\0\0\x03\xff\xff\xff\xff";
        let keys = assigned(&Bytes::from_static(bytes));
        let keys: Vec<(&str, i32)> = keys.iter().map(|(t, p)| (t.0.as_str(), *p)).collect();
        assert_eq!(keys, [("t", 0), ("t", 3)]);
        assert!(assigned(b"\0\0\x7f\xff\xff\xff").is_empty());
        assert!(assigned(&Bytes::from_static(b"\0")).is_empty());
        assert!(assigned(&Bytes::from_static(b"\xff\xffabc")).is_empty());
    }
}
