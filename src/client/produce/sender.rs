//! Sends records to the leaders of their partitions, once each, whichever brokers fail meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest};

use super::backlog::{BATCH_BYTES_MAX, Backlog};
use super::entry::OutgoingRecord;
use crate::cluster::{Cluster, topic};
use crate::connection::{check, in_words};
use crate::records::leaders::Leaders;
use crate::records::now_ms;
use crate::records::retry::{RetryTimeout, is_final};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::partitioner::partition_of_key;
use hutong_protocol::kafka::record_batch::{BATCH_HEADER_BYTES, BatchProducer};

/// The last version of Produce that names topics. Later ones take their ids.
const PRODUCE_BY_NAME: i16 = 12;
const ACKS_ALL: i16 = -1;

/// How many times a new topic is looked up. Kafka reports a topic as unknown while it is creating
/// it, so that answer is only believed after 5 seconds.
const CREATION_TRIES: u32 = 50;
const CREATION_PAUSE: Duration = Duration::from_millis(100);

/// Where and how records are written.
#[derive(Clone, Copy, Debug)]
pub struct SendOptions<'a> {
    pub topic: &'a str,
    /// A partition that the topic must have, so that a mistake shows before any record is read.
    pub needed_partition: Option<i32>,
    /// The codec's number in a batch.
    pub codec: u8,
}

/// The callbacks through which a [`Sender`] reports acknowledged and refused records to its caller.
pub trait Receipts {
    /// The caller's note of where a record came from, such as a line number.
    type Origin;

    /// Names a record in an error.
    fn describe(&self, origin: &Self::Origin) -> String;

    /// Takes the records of an acknowledged batch. The offset is negative if the broker got the
    /// batch twice and no longer knows where it is.
    fn acknowledged(&mut self, origins: &[Self::Origin], partition: i32, base_offset: i64);
}

/// An idempotent producer for one topic.
pub struct Sender<'a, R: Receipts> {
    options: SendOptions<'a>,
    receipts: R,
    pub cluster: &'a mut Cluster,
    retry_timeout: RetryTimeout,
    leaders: Leaders,
    producer: BatchProducer,
    backlogs: BTreeMap<i32, Backlog<R::Origin>>,
    /// Records without keys fill a batch of one partition before they move to the next, so a short
    /// input keeps its order. `keyless_start`, modulo the partition count, is the first partition
    /// that they go to. `keyless_bytes` is their total size so far.
    keyless_start: usize,
    keyless_bytes: usize,
    acknowledged: usize,
}

impl<'a, R: Receipts> Sender<'a, R> {
    /// Finds or makes the topic, and gets a producer id.
    pub fn new(
        cluster: &'a mut Cluster,
        options: SendOptions<'a>,
        retry_timeout: RetryTimeout,
        receipts: R,
    ) -> Result<Self> {
        let leaders = find_or_create(cluster, options.topic, &retry_timeout)?;
        options.needed_partition.map_or(Ok(()), |partition| leaders.check_partition(partition))?;
        let producer = retry_timeout.retry(|| new_producer(cluster, &retry_timeout))?;
        Ok(Sender {
            options,
            receipts,
            cluster,
            retry_timeout,
            leaders,
            producer,
            backlogs: BTreeMap::new(),
            keyless_start: now_ms() as usize,
            keyless_bytes: 0,
            acknowledged: 0,
        })
    }

    /// Writes as a producer that the caller has got from [`new_producer`]. If another sender has
    /// sent the same records as that producer, the brokers don't write them again.
    pub fn writing_as(self, producer: BatchProducer) -> Self {
        Sender { producer, ..self }
    }

    /// How many records the cluster has acknowledged.
    pub fn acknowledged(&self) -> usize {
        self.acknowledged
    }

    /// Returns when all these records are acknowledged.
    pub fn send(&mut self, entries: Vec<OutgoingRecord<R::Origin>>) -> Result<()> {
        if self.leaders.is_old() {
            self.refresh()?;
        }
        let placed = entries.into_iter().try_for_each(|entry| self.place(entry));
        while self.backlogs.values().any(|backlog| backlog.first().is_some()) {
            match self.send_round() {
                Ok(()) => self.retry_timeout.reset(),
                Err(error) => {
                    self.retry_timeout.on_failure(error)?;
                    self.refresh()?;
                }
            }
        }
        placed
    }

    fn refresh(&mut self) -> Result<()> {
        loop {
            match Leaders::ask(self.cluster, self.options.topic, false) {
                Ok(leaders) => {
                    self.leaders = leaders;
                    return Ok(());
                }
                Err(error) => self.retry_timeout.on_failure(error)?,
            }
        }
    }

    fn place(&mut self, entry: OutgoingRecord<R::Origin>) -> Result<()> {
        let count = self.leaders.count() as usize;
        let partition = match (entry.partition, &entry.key) {
            (Some(chosen), _) => chosen,
            (None, Some(key)) => partition_of_key(key, count) as i32,
            (None, None) => {
                self.keyless_bytes += entry.bytes().min(BATCH_BYTES_MAX);
                ((self.keyless_start + self.keyless_bytes / BATCH_BYTES_MAX) % count) as i32
            }
        };
        self.leaders
            .check_partition(partition)
            .with_context(|| self.receipts.describe(&entry.origin))?;
        self.backlogs.entry(partition).or_insert_with(|| Backlog::new(self.producer)).push(entry);
        Ok(())
    }

    /// Sends one batch of each partition that has records waiting.
    fn send_round(&mut self) -> Result<()> {
        let mut by_leader: BTreeMap<i32, Vec<PartitionProduceData>> = BTreeMap::new();
        for (&partition, backlog) in
            self.backlogs.iter_mut().filter(|(_, backlog)| backlog.first().is_some())
        {
            let batch = backlog.batch(self.options.codec)?;
            let data = PartitionProduceData::default().with_index(partition);
            let batches = by_leader.entry(self.leaders.of(partition)?).or_default();
            batches.push(data.with_records(Some(batch)));
        }
        by_leader.into_iter().try_for_each(|(leader, batches)| self.send_to(leader, batches))
    }

    fn send_to(&mut self, leader: i32, batches: Vec<PartitionProduceData>) -> Result<()> {
        let sent: Vec<i32> = batches.iter().map(|batch| batch.index).collect();
        let data = TopicProduceData::default().with_name(topic(self.options.topic));
        let request = ProduceRequest::default()
            .with_acks(ACKS_ALL)
            .with_timeout_ms(self.cluster.timeout_ms())
            .with_topic_data(vec![data.with_partition_data(batches)]);
        let answer = self.cluster.broker(leader)?.send_up_to(&request, PRODUCE_BY_NAME)?;
        let answers = answer.responses.iter().flat_map(|topic| &topic.partition_responses);
        let answers: BTreeMap<_, _> = answers.map(|answer| (answer.index, answer)).collect();
        // The result of every partition is processed, even after an error, so that the count of
        // acknowledged records is right.
        let errors = sent.iter().filter_map(|partition| {
            let answer = answers.get(partition).context("the answer leaves out a partition");
            answer.and_then(|answer| self.take_answer(answer)).err()
        });
        errors.max_by_key(is_final).map_or(Ok(()), Err)
    }

    fn take_answer(&mut self, answer: &PartitionProduceResponse) -> Result<()> {
        let backlog =
            self.backlogs.get_mut(&answer.index).context("the partition wasn't written to")?;
        let code = ErrorCode(answer.error_code);
        match code {
            ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
                let origins = backlog.acknowledge();
                self.acknowledged += origins.len();
                self.receipts.acknowledged(&origins, answer.index, answer.base_offset);
                Ok(())
            }
            // The broker has forgotten this producer, as it does after a long silence.
            ErrorCode::UNKNOWN_PRODUCER_ID | ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => {
                backlog.restart(new_producer(self.cluster, &self.retry_timeout)?);
                bail!("partition {}: {}", answer.index, in_words(code.0))
            }
            // Halving the batch again and again finds a size that the topic accepts, or else the
            // single record that it refuses.
            ErrorCode::MESSAGE_TOO_LARGE
            | ErrorCode::RECORD_LIST_TOO_LARGE
            | ErrorCode::INVALID_RECORD
            | ErrorCode::INVALID_TIMESTAMP
                if backlog.halve() =>
            {
                Ok(())
            }
            _ => {
                let first = backlog.first().context("no record was sent")?;
                let refused = check(code.0, answer.error_message.as_ref());
                let place = self.receipts.describe(&first.origin);
                refused.with_context(|| blame(place, self.options.topic, first.bytes(), code))
            }
        }
    }
}

/// Names a record that was refused, with the cure if it is too large.
fn blame(place: String, topic: &str, bytes: usize, code: ErrorCode) -> String {
    if code != ErrorCode::MESSAGE_TOO_LARGE {
        return place;
    }
    let bytes = (bytes + BATCH_HEADER_BYTES).next_multiple_of(1 << 20);
    format!("{place} needs 'hutong topic alter {topic} --config max.message.bytes={bytes}'")
}

fn find_or_create(
    cluster: &mut Cluster,
    topic: &str,
    retry_timeout: &RetryTimeout,
) -> Result<Leaders> {
    for _ in 0..CREATION_TRIES {
        if let Some(leaders) = retry_timeout.retry(|| Leaders::find(cluster, topic, true))? {
            return Ok(leaders);
        }
        std::thread::sleep(CREATION_PAUSE);
    }
    bail!("it doesn't exist, and the cluster hasn't made it: run 'hutong topic create {topic}'")
}

/// Gets the id and the epoch of an idempotent producer.
pub fn new_producer(cluster: &mut Cluster, retry_timeout: &RetryTimeout) -> Result<BatchProducer> {
    // The metadata request switches to another broker if the last one has failed.
    cluster.metadata(Some(&[]))?;
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    let answer = cluster.any().send(&request)?;
    // Before Kafka 2.8, the right to write to a topic wasn't enough for an id.
    if ErrorCode(answer.error_code) == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
        retry_timeout.warn("this user gets no producer id, so a retry may write a record twice");
        return Ok(BatchProducer::NONE);
    }
    check(answer.error_code, None).context("can't get a producer id")?;
    Ok(BatchProducer { id: *answer.producer_id, epoch: answer.producer_epoch, base_sequence: 0 })
}
