//! Fetches records from any Kafka broker, and hands out those that a consumer may see.
//!
//! The modules below have what producers and consumers share.

pub mod leaders;
pub mod retry;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};

use super::cluster::{self, Key};
use crate::connection::{Connection, check};
use crate::records::leaders::TopicIds;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::fetch::{ARRIVAL_TAG, AbortedTransaction, UNDELAYED_TAG};
use hutong_protocol::kafka::record_batch::{BatchHeader, batches, has_old_format};
pub use hutong_protocol::kafka::unpack::Record;
use hutong_protocol::kafka::unpack::{UnpackError, Unpacked};
use hutong_protocol::model::time::Wallclock;

/// How many bytes a consumer decompresses at a time. It can't read a batch that holds more.
pub const FETCH_DECOMPRESSED_BYTES_MAX: u64 = 256 << 20;

/// The last version of Fetch that names topics. Later ones take their ids.
pub(crate) const FETCH_BY_NAME: i16 = 12;

/// How to fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchOptions {
    /// How long the broker may wait for records. It must be less than the connection's timeout.
    pub wait: Duration,
    /// The size of the response. The first batch comes whole even if it is larger.
    pub bytes: i32,
    /// Whether to leave out the records of open and aborted transactions.
    pub committed_only: bool,
    /// Whether records are held back until the topic's delay (`hutong.delay.ms`) has passed, as
    /// they are for consumers.
    pub is_delayed: bool,
}

/// One partition's data from a Fetch response.
#[derive(Debug)]
pub struct Fetched {
    pub topic: TopicName,
    pub partition: i32,
    /// With an error, the other fields mean nothing.
    pub code: ErrorCode,
    /// The offset after the last one that can be read now.
    pub end: i64,
    pub(crate) high_watermark: i64,
    /// The offset that was asked for. The first batch may begin before it.
    pub from: i64,
    /// The time by which the records with old timestamps have arrived, if the broker tells it.
    pub(crate) arrived_by: Option<Wallclock>,
    batches: Bytes,
    /// The aborted transactions among the batches, sorted by their first offsets.
    aborted: Vec<AbortedTransaction>,
}

/// A complete batch from a Fetch response.
pub(crate) struct FetchedBatch<'a> {
    pub bytes: &'a [u8],
    pub header: BatchHeader,
    /// False for a transaction marker or an aborted batch, which consumers don't get to see.
    pub is_visible: bool,
}

/// The current time in milliseconds since 1970, as in a record's timestamp.
pub fn now_ms() -> i64 {
    (time::OffsetDateTime::now_utc().unix_timestamp_nanos() / 1_000_000) as i64
}

/// Fetches from the leader of some partitions. `from` has the number and the offset of each.
pub fn fetch(
    leader: &mut Connection,
    topic: &str,
    from: &[(i32, i64)],
    options: FetchOptions,
) -> anyhow::Result<Vec<Fetched>> {
    let topic = cluster::topic(topic);
    let from = from.iter().map(|&(partition, offset)| ((topic.clone(), partition), offset));
    fetch_all(leader, &Vec::from_iter(from), options)
}

/// Fetches partitions of any topics from their leader. The broker fills its response in the order
/// of `from`.
pub fn fetch_all(
    leader: &mut Connection,
    from: &[(Key, i64)],
    options: FetchOptions,
) -> anyhow::Result<Vec<Fetched>> {
    fetch_by_id(leader, from, &TopicIds::new(), options)
}

/// Like [`fetch_all`], but a topic that was made anew is refused. That needs an id for each topic,
/// and a broker that takes ids.
pub fn fetch_by_id(
    leader: &mut Connection,
    from: &[(Key, i64)],
    ids: &TopicIds,
    options: FetchOptions,
) -> anyhow::Result<Vec<Fetched>> {
    let request = fetch_request(from, ids, options)?;
    // The version of Fetch after `FETCH_BY_NAME` has topic ids instead of names.
    let has_ids = !ids.is_empty() && request.topics.iter().all(|topic| !topic.topic_id.is_nil());
    let answer = leader.send_up_to(&request, FETCH_BY_NAME + i16::from(has_ids))?;
    fetched(&request, answer, from)
}

/// The request of [`fetch_by_id`], for a caller that sends it itself.
pub fn fetch_request(
    from: &[(Key, i64)],
    ids: &TopicIds,
    options: FetchOptions,
) -> anyhow::Result<FetchRequest> {
    let uuid = |name: &TopicName| ids.get(name).map(|id| uuid::Uuid::from_bytes(id.0));
    let topics = from.chunk_by(|((left, _), _), ((right, _), _)| left == right).map(|own| {
        let ((name, _), _) = &own[0];
        let partitions = own.iter().map(|((_, partition), offset)| {
            FetchPartition::default()
                .with_partition(*partition)
                .with_fetch_offset(*offset)
                .with_partition_max_bytes(options.bytes)
        });
        FetchTopic::default()
            .with_topic(name.clone())
            .with_topic_id(uuid(name).unwrap_or_default())
            .with_partitions(partitions.collect())
    });
    let request = FetchRequest::default()
        .with_max_wait_ms(i32::try_from(options.wait.as_millis())?)
        .with_min_bytes(1)
        .with_max_bytes(options.bytes)
        .with_isolation_level(i8::from(options.committed_only))
        .with_topics(topics.collect());
    Ok(if options.is_delayed { request } else { undelayed(request) })
}

/// Takes the partitions out of the response to a [`fetch_request`].
pub fn fetched(
    request: &FetchRequest,
    answer: FetchResponse,
    from: &[(Key, i64)],
) -> anyhow::Result<Vec<Fetched>> {
    let names = request.topics.iter().map(|topic| (topic.topic_id, &topic.topic));
    let names = BTreeMap::from_iter(names);
    let committed_only = request.isolation_level == 1;
    check(answer.error_code, None)?;
    let asked = BTreeMap::from_iter(from.iter().cloned());
    let mut all = Vec::new();
    for mut told in answer.responses {
        if told.topic.is_empty()
            && let Some(name) = names.get(&told.topic_id)
        {
            told.topic = (*name).clone();
        }
        all.extend(told.partitions.into_iter().filter_map(|data| {
            let offset = asked.get(&(told.topic.clone(), data.partition_index))?;
            Some(Fetched {
                topic: told.topic.clone(),
                ..Fetched::new(data, *offset, committed_only)
            })
        }));
    }
    Ok(all)
}

/// Lets a request get the batches that a topic's delay keeps from consumers.
pub(crate) fn undelayed(request: FetchRequest) -> FetchRequest {
    request.with_unknown_tagged_field(UNDELAYED_TAG, Bytes::new())
}

impl Fetched {
    pub(crate) fn new(data: PartitionData, from: i64, committed_only: bool) -> Fetched {
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted = aborted.map(|transaction| AbortedTransaction {
            first_offset: transaction.first_offset,
            producer_id: *transaction.producer_id,
        });
        let mut aborted = Vec::from_iter(aborted);
        aborted.sort_unstable();
        let stable = Some(data.last_stable_offset).filter(|end| committed_only && *end >= 0);
        let arrival = data.unknown_tagged_fields.get(&ARRIVAL_TAG).and_then(|ms| ms.first_chunk());
        Fetched {
            arrived_by: arrival.map(|ms| Wallclock(i64::from_be_bytes(*ms))),
            topic: TopicName::default(),
            partition: data.partition_index,
            code: ErrorCode(data.error_code),
            end: stable.unwrap_or(data.high_watermark),
            high_watermark: data.high_watermark,
            from,
            batches: data.records.unwrap_or_default(),
            aborted,
        }
    }

    /// The partition with its topic.
    pub fn key(&self) -> Key {
        (self.topic.clone(), self.partition)
    }

    /// Whether the response has no batch for this partition.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// The bytes of the fetched batches. The last batch may be cut off.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.batches
    }

    /// Returns the complete batches that were fetched, and leaves out one that is cut off.
    pub(crate) fn batches(&self) -> impl Iterator<Item = FetchedBatch<'_>> {
        let mut aborted = self.aborted.iter().peekable();
        let mut aborting = BTreeSet::new();
        batches(&self.batches).map(move |(range, header)| {
            while let Some(begun) =
                aborted.next_if(|next| next.first_offset <= header.last_offset())
            {
                aborting.insert(begun.producer_id);
            }
            if header.is_control() {
                // A producer has one transaction at a time, and this marker ends it.
                aborting.remove(&header.producer_id);
            }
            let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id);
            let is_visible = !header.is_control() && !is_aborted;
            FetchedBatch { bytes: &self.batches[range], header, is_visible }
        })
    }

    /// Calls `each` with the records until it breaks, and returns the offset to fetch next, which
    /// lies after the record at which it broke. Decompressed bytes are subtracted from
    /// `bytes_left`.
    ///
    /// # Errors
    /// The first batch is damaged, or too large. Reading just ends before a later batch of that
    /// kind, which is the first of the next fetch.
    pub fn read(
        &self,
        bytes_left: &mut u64,
        mut each: impl FnMut(&Record<'_>) -> ControlFlow<()>,
    ) -> anyhow::Result<i64> {
        let partition = self.partition;
        let mut next = self.from;
        ensure!(
            !has_old_format(&self.batches),
            "offset {next} of partition {partition} has a format from before Kafka 0.11: begin at \
             a later offset"
        );
        for FetchedBatch { bytes: batch, header, is_visible } in self.batches() {
            let after = header.last_offset().saturating_add(1);
            if is_visible {
                match read_batch(batch, bytes_left, &mut next, &mut each) {
                    Ok(ControlFlow::Continue(())) => {}
                    Err(why) if next == self.from => {
                        return Err(anyhow!(
                            "the batch at offset {next} of partition {partition} {why}: the next \
                             one begins at offset {after}"
                        ));
                    }
                    Ok(ControlFlow::Break(())) | Err(_) => break,
                }
            }
            // Compaction may have taken out the last records of the batch.
            next = next.max(after);
        }
        Ok(next)
    }
}

/// Hands out the records from `next` on, and moves `next` behind each.
fn read_batch(
    batch: &[u8],
    bytes_left: &mut u64,
    next: &mut i64,
    each: &mut impl FnMut(&Record<'_>) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, UnpackError> {
    let unpacked = Unpacked::new(batch, bytes_left)?;
    for record in unpacked.records() {
        let record = record?;
        if record.offset >= *next {
            *next = record.offset.saturating_add(1);
            if each(&record).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
    }
    Ok(ControlFlow::Continue(()))
}
