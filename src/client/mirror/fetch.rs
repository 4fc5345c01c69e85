//! A mirror's Fetch requests.
//!
//! They name a topic by its id and a leader by its epoch. So they fail if the topic was made anew,
//! or if another leader may have changed its records.

use std::collections::BTreeMap;

use anyhow::Result;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, TopicName};
use uuid::Uuid;

use super::survey::{Place, by_leader};
use crate::cluster::{Cluster, Key};
use crate::connection::{ClientError, Connection, check, explained};
use crate::records::{FETCH_BY_NAME, Fetched, undelayed};

/// How many partitions a peek asks for at once, and how many bytes of each. Only the first one gets
/// a batch that is larger, so the others are asked for again in the next way.
const PEEKS: [(usize, i32); 3] = [(256, 16 << 10), (4, 1 << 20), (1, 1)];

/// A partition, and the offset to fetch.
pub(super) type Wanted<'a> = (&'a Key, Place, i64);

/// The partitions that a response may have, each with a number of the caller's.
#[derive(Default)]
pub(super) struct Expected {
    by_name: bool,
    numbers: BTreeMap<(Uuid, i32, TopicName), usize>,
}

impl Expected {
    /// Numbers these partitions from 0.
    pub(super) fn new(connection: &Connection, all: &[Wanted<'_>]) -> Result<Expected> {
        let by_name = connection.version::<FetchRequest>()? <= FETCH_BY_NAME
            || all.iter().any(|(_, place, _)| place.topic_id.is_nil());
        let keys = all.iter().map(|((name, number), place, _)| match by_name {
            true => (Uuid::nil(), *number, name.clone()),
            false => (place.topic_id, *number, TopicName::default()),
        });
        Ok(Expected { by_name, numbers: keys.zip(0..).collect() })
    }

    /// Sends a request. Returns the id of its session, and each partition with its number.
    pub(super) fn fetch(
        &self,
        connection: &mut Connection,
        request: &FetchRequest,
    ) -> Result<(i32, BTreeMap<usize, PartitionData>)> {
        let version_max = if self.by_name { FETCH_BY_NAME } else { i16::MAX };
        let (answer, mut found) = (connection.send_up_to(request, version_max)?, BTreeMap::new());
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

/// A request for committed records that doesn't wait, with so many bytes for each partition.
pub(super) fn request(wanted: &[Wanted<'_>], bytes: i32) -> FetchRequest {
    let topics = wanted.chunk_by(|a, b| a.0.0 == b.0.0).map(|own| {
        let partitions = own.iter().map(|((_, number), place, offset)| {
            FetchPartition::default()
                .with_partition(*number)
                .with_current_leader_epoch(place.epoch)
                .with_fetch_offset(*offset)
                .with_partition_max_bytes(bytes)
        });
        let ((name, _), place, _) = own[0];
        let topic = FetchTopic::default().with_topic(name.clone()).with_topic_id(place.topic_id);
        topic.with_partitions(partitions.collect())
    });
    let request = FetchRequest::default().with_min_bytes(1).with_isolation_level(1);
    undelayed(request.with_topics(topics.collect()))
}

/// Shows `visit` at least one batch of each partition, unless that has none to give. Each comes
/// with the number that the caller gave it.
pub(super) fn peek(
    cluster: &mut Cluster,
    wanted: Vec<(usize, Wanted<'_>)>,
    visit: &mut dyn FnMut(usize, Result<&Fetched, String>),
) {
    for (leader, mut left) in by_leader(wanted.into_iter().map(|it| (it.1.1.leader, it))) {
        // A broker that has failed isn't waited for again.
        let mut failure = None;
        for (count, bytes) in PEEKS {
            for some in std::mem::take(&mut left).chunks(count) {
                let asked = Vec::from_iter(some.iter().map(|it| it.1));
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
                    match data.map(|data| Fetched::new(data, wanted.2, true)) {
                        Ok(it) if !it.code.is_none() => visit(number, Err(explained(it.code.0))),
                        Ok(it) if it.batches().next().is_some() || it.from >= it.end => {
                            visit(number, Ok(&it));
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
    wanted: &[Wanted<'_>],
    bytes: i32,
) -> Result<BTreeMap<usize, PartitionData>> {
    let connection = cluster.broker(leader)?;
    Ok(Expected::new(connection, wanted)?.fetch(connection, &request(wanted, bytes))?.1)
}
