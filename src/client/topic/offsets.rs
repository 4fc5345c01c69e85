//! The earliest and latest offsets of partitions, requested from their leaders.

use std::collections::BTreeMap;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, TopicName};

use super::super::cluster::Cluster;
use crate::connection::in_words;
use crate::connection::many::in_requests;
use hutong_protocol::kafka::records_end;

/// The timestamp that stands for the end of a partition.
pub const LATEST: i64 = -1;
/// The timestamp by which ListOffsets asks for the start of a partition.
pub const EARLIEST: i64 = -2;

/// The replica id that clients send.
const NO_REPLICA: BrokerId = BrokerId(-1);

/// The offsets of partitions, or why they aren't known.
pub type Offsets = BTreeMap<(TopicName, i32), Result<Ends, String>>;

/// Where a partition begins and ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ends {
    /// The first offset that can be read.
    pub earliest: i64,
    /// The offset after the last one that can be read.
    pub latest: i64,
    /// The offset after the last record, not counting transaction markers at the end. It equals
    /// `latest` if the broker doesn't report it.
    pub records_end: i64,
}

/// Asks each leader for the ends of its partitions. If a leader can't be asked, the others' offsets
/// are still returned, and its partitions say why theirs are missing.
pub fn offsets(cluster: &mut Cluster, topics: &[MetadataResponseTopic]) -> Offsets {
    let mut found = Offsets::new();
    for (leader, partitions) in by_leader(topics) {
        let earliest = ask(cluster, leader, &partitions, EARLIEST);
        let latest = ask(cluster, leader, &partitions, LATEST);
        for key in partitions {
            let ends = match (end(&earliest, &key), end(&latest, &key)) {
                (Ok(earliest), Ok(latest)) => Ok(Ends {
                    earliest: earliest.offset,
                    latest: latest.offset,
                    records_end: records_end::of(latest),
                }),
                (Err(error), _) | (_, Err(error)) => Err(error),
            };
            found.insert(key, ends);
        }
    }
    found
}

/// For each partition, the offset of the first record with this timestamp or a later one. `None` if
/// there is no such record. `time` is in milliseconds since 1970.
pub fn at_time(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
    time: i64,
) -> BTreeMap<(TopicName, i32), Result<Option<i64>, String>> {
    let mut found = BTreeMap::new();
    for (leader, partitions) in by_leader(topics) {
        let answers = ask(cluster, leader, &partitions, time);
        for key in partitions {
            let offset =
                end(&answers, &key).map(|answer| (answer.offset >= 0).then_some(answer.offset));
            found.insert(key, offset);
        }
    }
    found
}

/// Returns the last stable offset of each partition in which an open transaction keeps it below the
/// end offset. `ends` must have been requested earlier, since partitions grow.
pub fn held_back(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
    ends: &Offsets,
) -> BTreeMap<(TopicName, i32), i64> {
    let latest = |key: &(TopicName, i32)| Some(ends.get(key)?.as_ref().ok()?.latest);
    let mut found = BTreeMap::new();
    for (leader, partitions) in by_leader(topics) {
        // A leader that has just failed isn't waited for again.
        if partitions.iter().all(|key| latest(key).is_none()) {
            continue;
        }
        let stable = list_offsets(cluster, leader, &partitions, LATEST, true).unwrap_or_default();
        for (key, answer) in stable {
            if answer.error_code == 0 && latest(&key).is_some_and(|latest| answer.offset < latest) {
                found.insert(key, answer.offset);
            }
        }
    }
    found
}

type Keys = Vec<(TopicName, i32)>;
type Answers = Result<BTreeMap<(TopicName, i32), ListOffsetsPartitionResponse>, String>;

/// The partitions that each broker leads, in the order of `topics`.
pub fn by_leader(topics: &[MetadataResponseTopic]) -> BTreeMap<i32, Keys> {
    let mut leaders: BTreeMap<i32, Keys> = BTreeMap::new();
    for topic in topics {
        let Some(name) = &topic.name else { continue };
        for partition in topic.partitions.iter().filter(|partition| *partition.leader_id >= 0) {
            let key = (name.clone(), partition.partition_index);
            leaders.entry(*partition.leader_id).or_default().push(key);
        }
    }
    leaders
}

fn ask(cluster: &mut Cluster, leader: i32, partitions: &Keys, time: i64) -> Answers {
    list_offsets(cluster, leader, partitions, time, false).map_err(|error| format!("{error:#}"))
}

/// Asks one leader for the offsets at a time. `committed_only` leaves out open transactions.
pub fn list_offsets(
    cluster: &mut Cluster,
    leader: i32,
    partitions: &[(TopicName, i32)],
    time: i64,
    committed_only: bool,
) -> anyhow::Result<BTreeMap<(TopicName, i32), ListOffsetsPartitionResponse>> {
    let mut found = BTreeMap::new();
    for some in in_requests(partitions) {
        let request = request(some, time, committed_only).with_timeout_ms(cluster.timeout_ms());
        for topic in cluster.broker(leader)?.send(&request)?.topics {
            for partition in topic.partitions {
                found.insert((topic.name.clone(), partition.partition_index), partition);
            }
        }
    }
    Ok(found)
}

fn request(partitions: &[(TopicName, i32)], time: i64, committed_only: bool) -> ListOffsetsRequest {
    let mut topics: BTreeMap<&TopicName, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for (name, partition) in partitions {
        let asked = ListOffsetsPartition::default()
            .with_partition_index(*partition)
            .with_current_leader_epoch(-1)
            .with_timestamp(time);
        topics.entry(name).or_default().push(asked);
    }
    let topic = |(name, partitions): (&TopicName, _)| {
        ListOffsetsTopic::default().with_name(name.clone()).with_partitions(partitions)
    };
    ListOffsetsRequest::default()
        .with_replica_id(NO_REPLICA)
        .with_isolation_level(i8::from(committed_only))
        .with_unknown_tagged_field(records_end::TAG, bytes::Bytes::new())
        .with_topics(topics.into_iter().map(topic).collect())
}

fn end<'a>(
    answers: &'a Answers,
    key: &(TopicName, i32),
) -> Result<&'a ListOffsetsPartitionResponse, String> {
    match answers.as_ref().map_err(Clone::clone)?.get(key) {
        Some(partition) if partition.error_code == 0 => Ok(partition),
        Some(partition) => Err(in_words(partition.error_code)),
        None => Err("its leader left it out of its answer".to_owned()),
    }
}
