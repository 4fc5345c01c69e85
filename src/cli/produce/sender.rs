//! Sends records to the leaders of their partitions, once each, whichever brokers fail meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest};

use super::ProduceArgs;
use super::input::{Entry, Origin};
use super::lane::Lane;
use crate::cli::complain;
use crate::cli::output::{StdoutClosed, print};
use hutong_client::cluster::{Cluster, topic};
use hutong_client::connection::{check, error_name};
use hutong_client::records::leaders::Leaders;
use hutong_client::records::now_ms;
use hutong_client::records::retry::{Patience, is_final};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::partitioner::partition_of_key;
use hutong_protocol::kafka::record_batch::{BATCH_HEADER_BYTES, Producer};
use hutong_protocol::limits::CONSOLE_BATCH_BYTES_MAX;

/// The last version of Produce that names topics. Later ones take their ids.
const PRODUCE_BY_NAME: i16 = 12;
const ACKS_ALL: i16 = -1;

/// Kafka calls a topic unknown while it makes it. So that answer is believed only after 5 seconds.
const CREATION_TRIES: u32 = 50;
const CREATION_PAUSE: Duration = Duration::from_millis(100);

/// An idempotent producer for one topic.
pub struct Sender<'a> {
    args: &'a ProduceArgs,
    cluster: Cluster,
    patience: Patience,
    leaders: Leaders,
    producer: Producer,
    lanes: BTreeMap<i32, Lane>,
    /// Records without keys fill one batch after the other, so a short input keeps its order.
    /// These say at which partition they began, and how much of them there was.
    keyless_start: usize,
    keyless_bytes: usize,
    acknowledged: usize,
    print_offsets: bool,
}

impl<'a> Sender<'a> {
    /// Finds or makes the topic, and gets a producer id.
    pub fn new(mut cluster: Cluster, args: &'a ProduceArgs) -> Result<Sender<'a>> {
        let patience = Patience::new(&args.retry, Arc::default(), complain);
        let leaders = find_or_create(&mut cluster, &args.topic, &patience)?;
        args.partition.map_or(Ok(()), |partition| leaders.check_partition(partition))?;
        let producer = patience.retry(|| new_producer(&mut cluster))?;
        Ok(Sender {
            args,
            cluster,
            patience,
            leaders,
            producer,
            lanes: BTreeMap::new(),
            keyless_start: now_ms() as usize,
            keyless_bytes: 0,
            acknowledged: 0,
            print_offsets: args.print_offsets,
        })
    }

    /// How many records the cluster has acknowledged.
    pub fn acknowledged(&self) -> usize {
        self.acknowledged
    }

    /// Returns when all these records are acknowledged.
    pub fn send(&mut self, entries: Vec<Entry>) -> Result<()> {
        if self.leaders.is_old() {
            self.refresh()?;
        }
        let placed = entries.into_iter().try_for_each(|entry| self.place(entry));
        while self.lanes.values().any(|lane| lane.first().is_some()) {
            match self.send_round() {
                Ok(()) => self.patience.reset(),
                Err(error) => {
                    self.patience.bear(error)?;
                    self.refresh()?;
                }
            }
        }
        placed
    }

    fn refresh(&mut self) -> Result<()> {
        loop {
            match Leaders::ask(&mut self.cluster, &self.args.topic, false) {
                Ok(leaders) => {
                    self.leaders = leaders;
                    return Ok(());
                }
                Err(error) => self.patience.bear(error)?,
            }
        }
    }

    fn place(&mut self, entry: Entry) -> Result<()> {
        let count = self.leaders.count() as usize;
        let partition = match (entry.partition, &entry.key) {
            (Some(chosen), _) => chosen,
            (None, Some(key)) => partition_of_key(key, count) as i32,
            (None, None) => {
                self.keyless_bytes += entry.bytes().min(CONSOLE_BATCH_BYTES_MAX);
                ((self.keyless_start + self.keyless_bytes / CONSOLE_BATCH_BYTES_MAX) % count) as i32
            }
        };
        self.leaders
            .check_partition(partition)
            .with_context(|| entry.origin.describe(self.args))?;
        self.lanes.entry(partition).or_insert_with(|| Lane::new(self.producer)).push(entry);
        Ok(())
    }

    /// Sends one batch of each partition that has records waiting.
    fn send_round(&mut self) -> Result<()> {
        let mut by_leader: BTreeMap<i32, Vec<PartitionProduceData>> = BTreeMap::new();
        for (&partition, lane) in self.lanes.iter_mut().filter(|(_, lane)| lane.first().is_some()) {
            let batch = lane.batch(self.args.compression as u8)?;
            let data = PartitionProduceData::default().with_index(partition);
            let batches = by_leader.entry(self.leaders.of(partition)?).or_default();
            batches.push(data.with_records(Some(batch)));
        }
        by_leader.into_iter().try_for_each(|(leader, batches)| self.send_to(leader, batches))
    }

    fn send_to(&mut self, leader: i32, batches: Vec<PartitionProduceData>) -> Result<()> {
        let sent: Vec<i32> = batches.iter().map(|batch| batch.index).collect();
        let data = TopicProduceData::default().with_name(topic(&self.args.topic));
        let request = ProduceRequest::default()
            .with_acks(ACKS_ALL)
            .with_timeout_ms(self.cluster.timeout_ms())
            .with_topic_data(vec![data.with_partition_data(batches)]);
        let answer = self.cluster.broker(leader)?.send_up_to(&request, PRODUCE_BY_NAME)?;
        let answers = answer.responses.iter().flat_map(|topic| &topic.partition_responses);
        let answers: BTreeMap<_, _> = answers.map(|answer| (answer.index, answer)).collect();
        // Each answer is taken, also behind an error, so that the count of records is right.
        let errors = sent.iter().filter_map(|partition| {
            let answer = answers.get(partition).context("the answer leaves out a partition");
            answer.and_then(|answer| self.take_answer(answer)).err()
        });
        errors.max_by_key(is_final).map_or(Ok(()), Err)
    }

    fn take_answer(&mut self, answer: &PartitionProduceResponse) -> Result<()> {
        let lane = self.lanes.get_mut(&answer.index).context("the partition wasn't written to")?;
        let code = ErrorCode(answer.error_code);
        match code {
            ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
                let origins = lane.acknowledge();
                self.report(&origins, answer);
                Ok(())
            }
            // The broker has forgotten this producer, as it does after a long silence.
            ErrorCode::UNKNOWN_PRODUCER_ID | ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => {
                lane.restart(new_producer(&mut self.cluster)?);
                bail!("partition {} answers {}", answer.index, error_name(code.0))
            }
            // Halving finds the size that the topic takes, or else the record that it refuses.
            ErrorCode::MESSAGE_TOO_LARGE
            | ErrorCode::RECORD_LIST_TOO_LARGE
            | ErrorCode::INVALID_RECORD
            | ErrorCode::INVALID_TIMESTAMP
                if lane.halve() =>
            {
                Ok(())
            }
            _ => {
                let first = lane.first().context("no record was sent")?;
                let refused = check(code.0, answer.error_message.as_ref());
                refused.with_context(|| blame(self.args, first, code))
            }
        }
    }

    fn report(&mut self, origins: &[Origin], answer: &PartitionProduceResponse) {
        self.acknowledged += origins.len();
        if !self.print_offsets {
            return;
        }
        let line = |(origin, delta): (&Origin, i64)| {
            // A broker may no longer know the offset of a batch that it has got twice.
            let base = answer.base_offset;
            let offset = if base < 0 { -1 } else { base.saturating_add(delta) };
            format!("{} {} {offset}\n", origin.line, answer.index)
        };
        // The records matter more than the list of them, so sending goes on.
        if let Err(error) = print(&origins.iter().zip(0..).map(line).collect::<String>()) {
            self.print_offsets = false;
            if !error.is::<StdoutClosed>() {
                complain(&format!("{error:#}"));
            }
        }
    }
}

/// Names a record that was refused, with the cure if it is too large.
fn blame(args: &ProduceArgs, entry: &Entry, code: ErrorCode) -> String {
    let place = entry.origin.describe(args);
    if code != ErrorCode::MESSAGE_TOO_LARGE {
        return place;
    }
    let bytes = (entry.bytes() + BATCH_HEADER_BYTES).next_multiple_of(1 << 20);
    format!("{place} needs 'hutong topic alter {} --config max.message.bytes={bytes}'", args.topic)
}

fn find_or_create(cluster: &mut Cluster, topic: &str, patience: &Patience) -> Result<Leaders> {
    for _ in 0..CREATION_TRIES {
        if let Some(leaders) = patience.retry(|| Leaders::find(cluster, topic, true))? {
            return Ok(leaders);
        }
        std::thread::sleep(CREATION_PAUSE);
    }
    bail!("it doesn't exist, and the cluster hasn't made it: run 'hutong topic create {topic}'")
}

fn new_producer(cluster: &mut Cluster) -> Result<Producer> {
    // This turns to another broker if the last one has failed.
    cluster.metadata(Some(&[]))?;
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    let answer = cluster.any().send(&request)?;
    // Before Kafka 2.8, the right to write to a topic wasn't enough for an id.
    if ErrorCode(answer.error_code) == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
        complain("this user gets no producer id, so a retry may write a record twice");
        return Ok(Producer::NONE);
    }
    check(answer.error_code, None).context("can't get a producer id")?;
    Ok(Producer { id: *answer.producer_id, epoch: answer.producer_epoch, base_sequence: 0 })
}
