//! A mirror's Fetch requests.
//!
//! A mirror's Fetch requests name a topic by its id and a leader by its epoch. So they fail if the
//! topic was deleted and created again, or if another leader may have changed its records.

use std::collections::BTreeMap;

use anyhow::Result;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, TopicName};
use uuid::Uuid;

use super::survey::{Location, by_leader};
use crate::cluster::{Cluster, Key};
use crate::connection::{ClientError, Connection, check, explained};
use crate::records::{FETCH_BY_NAME, Fetched, undelayed};

/// How many partitions, and bytes of each, a Fetch request asks for in one attempt of [`peek`].
struct PeekSize {
    partitions: usize,
    bytes_per_partition: i32,
}

/// The passes of [`peek`]. A broker only exceeds the byte limit for the first partition of a
/// request, so a partition whose batch didn't fit is asked for again in the next pass.
const PEEKS: [PeekSize; 3] = [
    PeekSize { partitions: 256, bytes_per_partition: 16 << 10 },
    PeekSize { partitions: 4, bytes_per_partition: 1 << 20 },
    PeekSize { partitions: 1, bytes_per_partition: 1 },
];

/// A partition to fetch from, and the offset to fetch.
#[derive(Clone, Copy)]
pub(super) struct FetchPosition<'a> {
    pub key: &'a Key,
    pub location: Location,
    pub offset: i64,
}

impl FetchPosition<'_> {
    fn topic(&self) -> &TopicName {
        let (topic, _) = self.key;
        topic
    }

    fn partition(&self) -> i32 {
        let (_, partition) = self.key;
        *partition
    }
}

/// Maps the partitions of a Fetch response to their indexes in the caller's list of partitions.
#[derive(Default)]
pub(super) struct Expected {
    by_name: bool,
    numbers: BTreeMap<(Uuid, i32, TopicName), usize>,
}

impl Expected {
    /// Indexes these partitions, by topic id if the broker supports that and by topic name
    /// otherwise.
    pub(super) fn new(connection: &Connection, all: &[FetchPosition<'_>]) -> Result<Expected> {
        let by_name = connection.version::<FetchRequest>()? <= FETCH_BY_NAME
            || all.iter().any(|wanted| wanted.location.topic_id.is_nil());
        let keys = all.iter().map(|wanted| match by_name {
            true => (Uuid::nil(), wanted.partition(), wanted.topic().clone()),
            false => (wanted.location.topic_id, wanted.partition(), TopicName::default()),
        });
        Ok(Expected { by_name, numbers: keys.zip(0..).collect() })
    }

    /// Sends a Fetch request. Returns the id of the fetch session, and the data of each partition
    /// by its index.
    pub(super) fn fetch(
        &self,
        connection: &mut Connection,
        request: &FetchRequest,
    ) -> Result<(i32, BTreeMap<usize, PartitionData>)> {
        let version_max = if self.by_name { FETCH_BY_NAME } else { i16::MAX };
        let answer = connection.send_up_to(request, version_max)?;
        let mut found = BTreeMap::new();
        check(answer.error_code, None)?;
        for topic in answer.responses {
            for data in topic.partitions {
                let key = (topic.topic_id, data.partition_index, topic.topic.clone());
                found.extend(self.numbers.get(&key).map(|number| (*number, data)));
            }
        }
        Ok((answer.session_id, found))
    }
}

/// Builds a Fetch request for committed records that doesn't wait, with a limit of `bytes` for each
/// partition.
pub(super) fn request(wanted: &[FetchPosition<'_>], bytes: i32) -> FetchRequest {
    let topics = wanted.chunk_by(|left, right| left.topic() == right.topic()).map(|own| {
        let partitions = own.iter().map(|wanted| {
            FetchPartition::default()
                .with_partition(wanted.partition())
                .with_current_leader_epoch(wanted.location.epoch)
                .with_fetch_offset(wanted.offset)
                .with_partition_max_bytes(bytes)
        });
        let topic = FetchTopic::default()
            .with_topic(own[0].topic().clone())
            .with_topic_id(own[0].location.topic_id);
        topic.with_partitions(partitions.collect())
    });
    let request = FetchRequest::default().with_min_bytes(1).with_isolation_level(1);
    undelayed(request.with_topics(topics.collect()))
}

/// Fetches at least one batch of each partition, unless the partition has none at that offset.
/// Calls `visit` with the index that the caller gave the partition, and the fetched data or an
/// error.
pub(super) fn peek(
    cluster: &mut Cluster,
    wanted: Vec<(usize, FetchPosition<'_>)>,
    visit: &mut dyn FnMut(usize, Result<&Fetched, String>),
) {
    let wanted =
        wanted.into_iter().map(|(number, wanted)| (wanted.location.leader, (number, wanted)));
    for (leader, mut left) in by_leader(wanted) {
        // A broker that has failed isn't waited for again.
        let mut failure = None;
        for PeekSize { partitions: count, bytes_per_partition: bytes } in PEEKS {
            for some in std::mem::take(&mut left).chunks(count) {
                let asked = Vec::from_iter(some.iter().map(|(_, wanted)| *wanted));
                let mut told = failure.clone().map_or(Ok(()), Err).and_then(|()| {
                    peek_once(cluster, leader, &asked, bytes).map_err(|error| {
                        // One huge batch must not hold up the other partitions.
                        let may_be_one =
                            matches!(error.downcast_ref(), Some(ClientError::Unreadable { .. }));
                        failure = (!may_be_one).then(|| format!("{error:#}"));
                        format!("{error:#}")
                    })
                });
                for (at, &(number, wanted)) in some.iter().enumerate() {
                    let data = told.as_mut().map_err(|why| why.clone()).and_then(|all| {
                        all.remove(&at).ok_or("its leader leaves it out of its answer".into())
                    });
                    match data.map(|data| Fetched::new(data, wanted.offset, true)) {
                        Ok(fetched) if !fetched.code.is_none() => {
                            visit(number, Err(explained(fetched.code.0)))
                        }
                        Ok(fetched)
                            if fetched.batches().next().is_some()
                                || fetched.from >= fetched.end =>
                        {
                            visit(number, Ok(&fetched));
                        }
                        _ if count > 1 => left.push((number, wanted)),
                        last => visit(number, last.as_ref().map_err(Clone::clone)),
                    }
                }
            }
        }
    }
}

fn peek_once(
    cluster: &mut Cluster,
    leader: i32,
    wanted: &[FetchPosition<'_>],
    bytes: i32,
) -> Result<BTreeMap<usize, PartitionData>> {
    let connection = cluster.broker(leader)?;
    let expected = Expected::new(connection, wanted)?;
    let (_session_id, partitions) = expected.fetch(connection, &request(wanted, bytes))?;
    Ok(partitions)
}
