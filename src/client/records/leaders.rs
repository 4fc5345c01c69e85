//! The partitions of one topic and the brokers that lead them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use crate::cluster::Cluster;
use crate::connection::{check, code_of};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::TopicId;

/// How long it may take until new partitions are noticed.
pub const REFRESH: Duration = Duration::from_secs(5);

/// Topic ids by topic name. A topic for which the broker reports no id is left out.
pub type TopicIds = BTreeMap<TopicName, TopicId>;

/// The leaders of a topic's partitions, as the metadata has named them. The topic has at least one
/// partition.
#[derive(Debug)]
pub struct Leaders {
    /// The topic's id, which tells it from earlier topics of the same name. Old brokers report
    /// none.
    pub id: Option<TopicId>,
    brokers: Vec<i32>,
    asked: Instant,
}

/// The id in a topic's metadata, if there is one.
pub fn id_of(found: &MetadataResponseTopic) -> Option<TopicId> {
    (!found.topic_id.is_nil()).then(|| TopicId(*found.topic_id.as_bytes()))
}

impl Leaders {
    /// Asks the cluster. With `create`, it makes a missing topic if its settings allow that.
    pub fn ask(cluster: &mut Cluster, topic: &str, create: bool) -> Result<Leaders> {
        let answer = cluster.ask_metadata(Some(&[topic.to_owned()]), create)?;
        Leaders::new(answer.topics.into_iter().next().context("the answer names no topic")?)
    }

    /// Takes a topic's metadata.
    pub fn new(mut found: MetadataResponseTopic) -> Result<Leaders> {
        check(found.error_code, None).context(match ErrorCode(found.error_code) {
            ErrorCode::INVALID_TOPIC_EXCEPTION => "a name has up to 249 of a-z A-Z 0-9 . _ -",
            _ => "the topic isn't available",
        })?;
        ensure!(!found.partitions.is_empty(), "the topic has no partitions yet");
        found.partitions.sort_by_key(|partition| partition.partition_index);
        let brokers = found.partitions.iter().map(|partition| *partition.leader_id).collect();
        Ok(Leaders { id: id_of(&found), brokers, asked: Instant::now() })
    }

    /// Like [`ask`](Leaders::ask), but a missing topic is `None`.
    pub fn find(cluster: &mut Cluster, topic: &str, create: bool) -> Result<Option<Leaders>> {
        match Leaders::ask(cluster, topic, create) {
            Err(error) if code_of(&error) == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                Ok(None)
            }
            asked => asked.map(Some),
        }
    }

    /// The number of partitions.
    pub fn count(&self) -> i32 {
        self.brokers.len() as i32
    }

    /// The broker that leads a partition.
    pub fn of(&self, partition: i32) -> Result<i32> {
        let broker = self.brokers.get(partition as usize).filter(|broker| **broker >= 0);
        broker.copied().with_context(|| format!("partition {partition} has no leader"))
    }

    /// Fails if the topic lacks a partition that the user has named.
    pub fn check_partition(&self, partition: i32) -> Result<()> {
        let last = self.count() - 1;
        ensure!(
            (0..=last).contains(&partition),
            "there is no partition {partition}: the topic's last partition is {last}"
        );
        Ok(())
    }

    /// Whether the leaders are old enough that the metadata should be requested again.
    pub fn is_old(&self) -> bool {
        self.asked.elapsed() >= REFRESH
    }
}
