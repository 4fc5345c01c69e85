//! The sizes of partitions, requested from their leaders.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsPartition;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{DescribeLogDirsRequest, TopicName};

use super::super::cluster::{Cluster, Key};
use super::offsets::{Offsets, by_leader};
use crate::connection::many::in_requests;
use crate::connection::{ClientError, Connection};
use hutong_protocol::kafka::bucket_fields::TieredSize;

/// The sizes of partitions, as far as their leaders have reported them.
#[derive(Debug, Default)]
pub struct Sizes {
    known: BTreeMap<Key, Size>,
    /// Why sizes are missing, if a leader can't be reached.
    pub unreached: Option<String>,
    /// Why sizes are missing, if a leader was reached and the request has failed.
    pub failure: Option<String>,
}

/// The size of one replica of some partitions. With tiered storage, records may be both on the disk
/// and in the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// The size of all records. A record that is both on the disk and in the bucket counts once.
    pub bytes: u64,
    pub disk_bytes: u64,
    pub bucket_bytes: u64,
}

impl Size {
    fn of(partition: &DescribeLogDirsPartition) -> Option<Size> {
        let disk_bytes = u64::try_from(partition.partition_size).ok()?;
        let Some(tiered) = TieredSize::of(partition) else {
            return Some(Size { bytes: disk_bytes, disk_bytes, bucket_bytes: 0 });
        };
        let bucket_bytes = tiered.packed_bytes?;
        let bytes = bucket_bytes.checked_add(tiered.unpacked_bytes)?;
        Some(Size { bytes, disk_bytes, bucket_bytes })
    }

    fn plus(self, other: Size) -> Option<Size> {
        Some(Size {
            bytes: self.bytes.checked_add(other.bytes)?,
            disk_bytes: self.disk_bytes.checked_add(other.disk_bytes)?,
            bucket_bytes: self.bucket_bytes.checked_add(other.bucket_bytes)?,
        })
    }
}

impl Sizes {
    /// Requests the sizes from each leader that has answered with any `offsets`, so that a dead
    /// leader isn't waited for again. A refusal is no error: the request needs a right on the
    /// cluster that most users lack, and some services don't offer it.
    pub fn ask(
        cluster: &mut Cluster,
        topics: &[MetadataResponseTopic],
        offsets: &Offsets,
    ) -> Sizes {
        Sizes::ask_if(cluster, topics, |key| offsets.get(key).is_some_and(Result::is_ok))
    }

    /// Requests the sizes of these topics' partitions from all their leaders.
    pub fn of_all(cluster: &mut Cluster, topics: &[MetadataResponseTopic]) -> Sizes {
        Sizes::ask_if(cluster, topics, |_| true)
    }

    fn ask_if(
        cluster: &mut Cluster,
        topics: &[MetadataResponseTopic],
        answers: impl Fn(&(TopicName, i32)) -> bool,
    ) -> Sizes {
        let mut sizes = Sizes::default();
        for (leader, keys) in by_leader(topics) {
            if !keys.iter().any(&answers) {
                continue;
            }
            let missing =
                |why: String| Some(format!("broker {leader} hasn't told its sizes: {why}"));
            match cluster.broker(leader).map(|connection| sizes.add(connection, &keys)) {
                Ok(Ok(()) | Err(ClientError::Unsupported { .. })) => {}
                Ok(Err(why)) => sizes.failure = missing(why.to_string()),
                Err(why) => sizes.unreached = missing(format!("{why:#}")),
            }
        }
        sizes
    }

    /// Asks a leader for the sizes of its partitions.
    fn add(&mut self, leader: &mut Connection, keys: &[Key]) -> Result<(), ClientError> {
        for some in in_requests(keys) {
            let asked = some.chunk_by(|(left, _), (right, _)| left == right).map(|of_topic| {
                let (name, _) = &of_topic[0];
                DescribableLogDirTopic::default()
                    .with_topic(name.clone())
                    .with_partitions(of_topic.iter().map(|(_, number)| *number).collect())
            });
            let request = DescribeLogDirsRequest::default().with_topics(Some(asked.collect()));
            let answer = leader.send(&request)?;
            if answer.error_code != 0 {
                break;
            }
            for topic in answer.results.iter().flat_map(|directory| &directory.topics) {
                // Kafka also lists copies that are on their way to another of its directories.
                for partition in
                    topic.partitions.iter().filter(|partition| !partition.is_future_key)
                {
                    let key = (topic.name.clone(), partition.partition_index);
                    self.known.extend(Size::of(partition).map(|size| (key, size)));
                }
            }
        }
        Ok(())
    }

    /// The size of one replica of a partition.
    pub fn of_partition(&self, topic: &MetadataResponseTopic, partition: i32) -> Option<Size> {
        self.known.get(&(topic.name.clone()?, partition)).copied()
    }

    /// The size of one replica of each partition together, if all are known.
    pub fn of_topic(&self, topic: &MetadataResponseTopic) -> Option<Size> {
        topic.partitions.iter().try_fold(Size::default(), |sum, partition| {
            sum.plus(self.of_partition(topic, partition.partition_index)?)
        })
    }
}
