//! Writes the batches that a mirror has fetched to the target, with one thread for each of the
//! target's brokers.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

use super::stream::{Flow, Load};
use super::survey::{Ends, PartitionPair, by_leader};
use crate::cluster::{Cluster, Dialer};
use crate::connection::{Connection, check};
use hutong_protocol::kafka::mirror::{CopiedRange, FROM_BYTES, MIRROR_ACKS};

/// Once a Produce request has this many bytes, no further batches are added to it.
const REQUEST_BYTES: usize = 4 << 20;
/// How long the target may take to make a request durable.
const TIMEOUT_MS: i32 = 10_000;

/// Runs a writer thread until all senders of its queue are gone. Batches that arrive while a
/// request is in flight go into the next request.
pub(super) fn run(dialer: &Dialer, queue: &Receiver<Load>, flow: &Arc<Flow>) {
    let goes_on = |load: &Load| load.stream.goes_on();
    let mut connection = None;
    while let Some(first) = queue.iter().find(goes_on) {
        let mut bytes = first.copied_range.len();
        let mut loads = vec![first];
        while bytes < REQUEST_BYTES
            && let Some(load) = queue.try_iter().find(goes_on)
        {
            bytes += load.copied_range.len();
            loads.push(load);
        }
        let all =
            Vec::from_iter(loads.iter().map(|load| (&load.stream.part, load.copied_range.clone())));
        let open = connection.take().map_or_else(|| dialer.open(), Ok);
        let outcomes = open.and_then(|open| write(connection.insert(open), &all));
        for (at, load) in loads.iter().enumerate() {
            let bytes = (load.copied_range.len() - FROM_BYTES) as u64;
            match outcomes.as_ref().and_then(|all| all[at].as_ref()) {
                Ok(()) => {
                    flow.written_bytes.fetch_add(bytes, Ordering::Relaxed);
                    load.stream.written.store(load.end, Ordering::Relaxed);
                }
                Err(error) => load.stream.end(&format!("at the target, {error:#}")),
            }
        }
    }
}

/// Sends batches for several partitions in one Produce request. Returns the outcome for each entry
/// of `all`.
fn write(connection: &mut Connection, all: &[(&PartitionPair, Bytes)]) -> Result<Vec<Result<()>>> {
    let topics = all.iter().map(|(part, copied_range)| {
        let data = PartitionProduceData::default().with_index(part.number());
        TopicProduceData::default()
            .with_name(part.topic().clone())
            .with_topic_id(part.copy.map(|location| location.topic_id).unwrap_or_default())
            .with_partition_data(vec![data.with_records(Some(copied_range.clone()))])
    });
    let request = ProduceRequest::default().with_acks(MIRROR_ACKS).with_timeout_ms(TIMEOUT_MS);
    let answer = connection.send(&request.with_topic_data(topics.collect()))?;
    let told = answer.responses.iter().flat_map(|topic| &topic.partition_responses);
    let outcomes = Vec::from_iter(
        told.map(|partition| check(partition.error_code, partition.error_message.as_ref())),
    );
    ensure!(outcomes.len() == all.len(), "the answer doesn't name each partition");
    Ok(outcomes)
}

/// Deletes the records at the target that the source has deleted, by moving each partition's start
/// offset up to the source's. A partition that isn't copied up to that offset is skipped.
pub fn trim<'a>(
    target: &mut Cluster,
    all: impl Iterator<Item = (&'a PartitionPair, Ends)>,
) -> Result<()> {
    let behind =
        all.filter(|(_, ends)| ends.start < ends.source_start && ends.source_start <= ends.end);
    let moves = behind.filter_map(|(part, ends)| {
        Some((part.copy?.leader, (part, CopiedRange::new(ends.source_start, 0).finish())))
    });
    let done = by_leader(moves).into_iter().map(|(leader, own)| -> Result<()> {
        write(target.broker(leader)?, &own)?.into_iter().collect()
    });
    // All requests are sent before an error is returned, so that one failing leader doesn't hold up
    // the others.
    Result::from_iter(Vec::from_iter(done)).context("can't delete the first records of a copy")
}
