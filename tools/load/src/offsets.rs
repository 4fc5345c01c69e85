//! Where consumers are: the next offset of each partition. All consumers that read the topic
//! together share it, so that partitions can move between them during a run.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use anyhow::{Context, bail};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest};

use crate::routes::{ANSWER_TIMEOUT, Routes, TopicWish};
use hutong_client::cluster::topic;
use hutong_client::connection::{Connection, Endpoint, explained};
use hutong_client::login::Login;

/// The replica id of consumers.
const NO_REPLICA: BrokerId = BrokerId(-1);
/// The position of a partition while its offset is being requested.
const UNKNOWN: i64 = -1;

/// Which end of a partition, as ListOffsets calls it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum End {
    /// The first record there is
    Start = -2,
    /// What comes from now on
    End = -1,
}

/// The next offset of each partition.
#[derive(Debug)]
pub struct Positions(Vec<AtomicI64>);

impl Positions {
    /// Positions with the given offset for each partition.
    pub fn new(offsets: &[i64]) -> Arc<Positions> {
        Arc::new(Positions(offsets.iter().map(|&offset| AtomicI64::new(offset)).collect()))
    }

    /// The next offset to read. `None` while it isn't known.
    pub fn next(&self, partition: u32) -> Option<i64> {
        let next = self.0[partition as usize].load(Ordering::Relaxed);
        (next != UNKNOWN).then_some(next)
    }

    /// Moves a partition's position from `from` to `to`. Returns false if another consumer has
    /// already moved it, because that one has counted the records.
    pub fn advance(&self, partition: u32, from: i64, to: i64) -> bool {
        let position = &self.0[partition as usize];
        position.compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// Forgets a partition's position, because the partition doesn't have that offset. Returns true
    /// only for the first consumer that says so.
    pub fn forget(&self, partition: u32, from: i64) -> bool {
        self.advance(partition, from, UNKNOWN)
    }
}

/// Asks the leaders for the first or last offset of each partition.
///
/// # Errors
/// A message, if a leader can't be reached or doesn't know.
pub fn offsets(wish: &TopicWish, routes: &Routes, end: End) -> anyhow::Result<Vec<i64>> {
    let mut found = vec![UNKNOWN; routes.partitions()];
    for broker in routes.brokers() {
        let led: Vec<u32> = routes.led_by(broker).collect();
        for (partition, offset) in ask(broker, wish, &led, end)? {
            *found
                .get_mut(partition as usize)
                .context("it named a partition that isn't there")? = offset;
        }
    }
    match found.iter().position(|&offset| offset < 0) {
        Some(partition) => bail!("nobody tells the offsets of {}-{partition}", wish.name),
        None => Ok(found),
    }
}

/// Sets a partition's position to the first record that exists.
///
/// # Errors
/// A message, if the partition's leader can't be asked.
pub fn reset(
    wish: &TopicWish,
    routes: &Routes,
    partition: u32,
    positions: &Positions,
) -> anyhow::Result<()> {
    let leader = routes.leader(partition).context("the partition has no leader")?;
    for (found, offset) in ask(leader, wish, &[partition], End::Start)? {
        if found == partition {
            positions.advance(partition, UNKNOWN, offset);
            return Ok(());
        }
    }
    bail!("{leader} doesn't tell the offsets of {}-{partition}", wish.name)
}

fn ask(at: &Endpoint, wish: &TopicWish, led: &[u32], end: End) -> anyhow::Result<Vec<(u32, i64)>> {
    let name = &wish.name;
    let partition = |&partition: &u32| {
        ListOffsetsPartition::default()
            .with_partition_index(partition as i32)
            .with_current_leader_epoch(-1)
            .with_timestamp(end as i64)
    };
    let asked = ListOffsetsTopic::default()
        .with_name(topic(name))
        .with_partitions(led.iter().map(partition).collect());
    let request = ListOffsetsRequest::default()
        .with_replica_id(NO_REPLICA)
        .with_timeout_ms(ANSWER_TIMEOUT.as_millis() as i32)
        .with_topics(vec![asked]);
    let answer = Connection::open_as(at, ANSWER_TIMEOUT, &wish.login)?.send(&request)?;
    let mut found = Vec::new();
    for partition in answer.topics.into_iter().flat_map(|topic| topic.partitions) {
        if partition.error_code != 0 {
            let (number, why) = (partition.partition_index, explained(partition.error_code));
            bail!("{at} doesn't tell the offsets of {name}-{number}: {why}");
        }
        found.push((partition.partition_index as u32, partition.offset));
    }
    Ok(found)
}

/// The highest version of Fetch that all these brokers know.
///
/// # Errors
/// A message, if a broker can't be reached or doesn't know Fetch.
pub fn fetch_version(brokers: &[&Endpoint], login: &Login) -> anyhow::Result<i16> {
    let mut version = i16::MAX;
    for broker in brokers {
        let connection = Connection::open_as(broker, ANSWER_TIMEOUT, login)?;
        version = version.min(connection.version::<FetchRequest>()?);
    }
    Ok(version)
}
