//! The transactions that are open in partitions, as their leaders know them.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::ProducerState;
use kafka_protocol::messages::{DescribeProducersRequest, ListTransactionsRequest};

use super::ids::{self, OPEN_STATES};
use crate::cluster::{Cluster, Key, text, topic};
use crate::connection::{check, code_of};
use crate::group::coordinator::retry_while;
use crate::records::leaders::Leaders;
use hutong_protocol::kafka::error_code::ErrorCode;

/// The most partitions in one DescribeProducers request, whose response lists all producers of
/// each.
const PARTITIONS_PER_REQUEST: usize = 100;

/// A producer's open transaction in one partition.
pub struct OpenTransaction {
    pub partition: i32,
    pub leader: i32,
    pub producer: ProducerState,
}

/// The open transactions of a topic, by partition and start offset. An empty list of `partitions`
/// stands for all.
pub fn open_in(
    cluster: &mut Cluster,
    name: &str,
    partitions: &[i32],
) -> Result<Vec<OpenTransaction>> {
    let has_moved = |asked: &Result<_>| {
        asked.as_ref().err().and_then(code_of) == Some(ErrorCode::NOT_LEADER_OR_FOLLOWER)
    };
    retry_while(|| Ok(ask_leaders(cluster, name, partitions)), has_moved)?
}

fn ask_leaders(
    cluster: &mut Cluster,
    name: &str,
    partitions: &[i32],
) -> Result<Vec<OpenTransaction>> {
    let leaders = Leaders::find(cluster, name, false)?
        .context("the topic doesn't exist; 'hutong topic list' shows those that do")?;
    let all: Vec<i32> = (0..leaders.count()).collect();
    let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for &partition in if partitions.is_empty() { &all } else { partitions } {
        leaders.check_partition(partition)?;
        by_leader.entry(leaders.of(partition)?).or_default().push(partition);
    }
    let mut found = Vec::new();
    for (leader, led) in by_leader {
        for some in led.chunks(PARTITIONS_PER_REQUEST) {
            found.extend(ask_leader(cluster, leader, name, some)?);
        }
    }
    found.sort_by_key(|open| (open.partition, open.producer.current_txn_start_offset));
    Ok(found)
}

fn ask_leader(
    cluster: &mut Cluster,
    leader: i32,
    name: &str,
    led: &[i32],
) -> Result<Vec<OpenTransaction>> {
    let asked = TopicRequest::default().with_name(topic(name)).with_partition_indexes(led.into());
    let request = DescribeProducersRequest::default().with_topics(vec![asked]);
    let answer = cluster.broker(leader)?.send(&request)?;
    let mut found = Vec::new();
    for told in answer.topics.into_iter().flat_map(|topic| topic.partitions) {
        let partition = told.partition_index;
        check(told.error_code, told.error_message.as_ref())
            .with_context(|| format!("partition {partition}"))?;
        let open = told
            .active_producers
            .into_iter()
            .filter(|producer| producer.current_txn_start_offset >= 0);
        found.extend(open.map(|producer| OpenTransaction { partition, leader, producer }));
    }
    Ok(found)
}

/// The ids of the oldest open transactions in these partitions, as far as the user may know them.
pub fn holders<'a>(
    cluster: &mut Cluster,
    keys: impl Iterator<Item = &'a Key>,
) -> BTreeMap<Key, String> {
    let mut by_topic = BTreeMap::<_, Vec<_>>::new();
    keys.for_each(|(name, number)| by_topic.entry(name).or_default().push(*number));
    let mut producers = BTreeMap::new();
    for (name, numbers) in by_topic {
        for open in open_in(cluster, name, &numbers).unwrap_or_default() {
            producers.entry((name.clone(), open.partition)).or_insert(open.producer.producer_id);
        }
    }
    if producers.is_empty() {
        return BTreeMap::new();
    }
    let request =
        ListTransactionsRequest::default().with_state_filters(OPEN_STATES.map(text).into());
    let listed = ids::list(cluster, &request).unwrap_or_default();
    let named = BTreeMap::from_iter(
        listed.into_iter().map(|(id, transaction)| (transaction.producer_id, id)),
    );
    producers
        .into_iter()
        .filter_map(|(key, producer)| Some((key, named.get(&*producer)?.clone())))
        .collect()
}
