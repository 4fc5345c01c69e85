//! Starts new producers with the run's transactional ids on the restored node, and checks that
//! nothing of an earlier producer is taken for theirs:
//!
//! - They are never refused, and none of their batches counts as a repetition.
//! - Their transactions end as they ask.
//! - No record that the run has aborted counts as committed.
//! - No transaction stays open, and no offset stays staged.

use std::collections::BTreeMap;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, ProduceRequest, TopicName,
    TransactionalId,
};

use super::Backup;
use super::copy::Restored;
use crate::clients::group_requests::text;
use crate::random::Random;
use crate::wire;
use crate::world::World;
use hutong_core::partition::Partition;
use hutong_protocol::kafka::record_batch::{NewRecord, Producer, build_timed_batch};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// A partition's topic, number and key.
type Place = (TopicName, i32, PartitionKey);

/// A record of a transaction, and whether that was committed.
struct Written {
    key: PartitionKey,
    offset: i64,
    producer_id: i64,
    commit: bool,
}

impl World {
    /// Restores the backup, if the run has made one.
    ///
    /// # Errors
    /// The broken rule.
    pub(crate) fn restore(&mut self) -> Result<(), String> {
        let Some(Backup { mut random, node, disk, ended: Some(now), .. }) = self.backup.take()
        else {
            return Ok(());
        };
        let mut copy = Restored::start(&self.plan, (node, self.releases.formed), disk, now)?;
        let mut written: Vec<Written> = copy.partitions().flat_map(|it| self.aborted(it)).collect();
        let counts = &mut self.checks.transactions.counts;
        counts.restores += 1;
        counts.restored_aborts += written.len() as u64;
        // The catalog may be from before the rise of the level.
        if copy.shard.catalog().offers_transactions() {
            for id in 0..self.plan.transactions.map_or(0, |load| load.ids) {
                let mut writer = Writer::start(&mut copy, id, random.chance(50))?;
                for _ in 0..random.between(2, 6) {
                    written.extend(writer.transact(&mut copy, &mut random)?);
                }
            }
        }
        let ended = copy.until("the end of all transactions", |copy| copy.unended().is_none());
        ended.map_err(|error| format!("{error}: {}", copy.unended().unwrap_or_default()))?;
        written.iter().try_for_each(|written| copy.check(written))
    }

    /// The records of a restored partition that the run has aborted, be it after the backup.
    fn aborted(&self, partition: &Partition) -> Vec<Written> {
        let Some((_, history)) = self.history(partition.key) else { return Vec::new() };
        let restored = history.records.iter().take(partition.log_end().0 as usize);
        let (aborted, key) = (restored.filter(|it| history.is_aborted(it)), partition.key);
        aborted
            .map(|it| Written {
                key,
                offset: it.offset,
                producer_id: it.producer.id,
                commit: false,
            })
            .collect()
    }
}

impl Restored {
    fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.shard.groups().iter().flat_map(|group| group.log.partitions.iter())
    }

    /// Something that an open transaction has written, in words.
    fn unended(&self) -> Option<String> {
        self.shard.groups().iter().find_map(|group| {
            let is_open = |it: &&Partition| it.open_transactions().next().is_some();
            let what = match group.log.partitions.iter().find(is_open) {
                Some(it) => format!("{:?} in {}", it.open_transactions().next(), it.key),
                None if group.log.stores.consumer_groups.staged_bytes() > 0 => {
                    "staged offsets".to_owned()
                }
                None => return None,
            };
            let opened = Vec::from_iter(group.log.stores.transactions.all_opened());
            Some(format!("group {} has {what}, and has opened {opened:?}", group.log.id))
        })
    }

    fn partition(&self, key: PartitionKey) -> Result<&Partition, String> {
        self.partitions().find(|it| it.key == key).ok_or(format!("partition key {key} is missing"))
    }

    fn places(&self) -> Vec<Place> {
        let places = self.shard.catalog().topics().flat_map(|topic| {
            let name = TopicName(text(&topic.name));
            (0..).zip(&topic.partitions).map(move |(number, it)| (name.clone(), number, it.key))
        });
        places.collect()
    }

    fn check(&self, &Written { key, offset, producer_id, commit }: &Written) -> Result<(), String> {
        let partition = self.partition(key)?;
        let mut around = partition.aborted_by_marker(Offset(offset), Offset(offset + 1));
        let is_aborted = around.any(|it| it.producer_id == producer_id);
        let is_gone = Offset(offset) < partition.log_start().max(partition.forgotten());
        let (is, was) = if commit { ("aborted", "committed") } else { ("committed", "aborted") };
        match is_gone || is_aborted != commit {
            true => Ok(()),
            false => Err(format!("offset {offset} of partition key {key} is {is}, and was {was}")),
        }
    }
}

/// A producer that has started after the restore. It has no reason to expect any error.
struct Writer {
    id: TransactionalId,
    is_modern: bool,
    producer: (i64, i16),
    sequences: BTreeMap<PartitionKey, i32>,
}

impl Writer {
    fn start(copy: &mut Restored, id: u32, is_modern: bool) -> Result<Writer, String> {
        let id = TransactionalId(text(&format!("transactor-{id}")));
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(60_000);
        let given = copy.ask(4, &request)?;
        let producer = (given.producer_id.0, given.producer_epoch);
        let writer = Writer { id, is_modern, producer, sequences: BTreeMap::new() };
        writer.accepted("InitProducerId", given.error_code).map(|()| writer)
    }

    fn transact(
        &mut self,
        copy: &mut Restored,
        random: &mut Random,
    ) -> Result<Vec<Written>, String> {
        let (commit, (producer_id, epoch)) = (random.chance(75), self.producer);
        let (mut written, mut has_begun) = (Vec::new(), false);
        for place in copy.places() {
            if !self.is_modern {
                self.add(copy, &place)?;
            }
            if random.chance(50) {
                let offset = self.send(copy, &place)?;
                written.push(Written { key: place.2, offset, producer_id, commit });
            }
            has_begun = !self.is_modern || !written.is_empty();
        }
        if !has_begun {
            return Ok(written);
        }
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(producer_id.into())
            .with_producer_epoch(epoch)
            .with_committed(commit);
        let ended = copy.ask(if self.is_modern { 5 } else { 3 }, &request)?;
        self.accepted("EndTxn", ended.error_code)?;
        if self.is_modern {
            self.producer = (ended.producer_id.0, ended.producer_epoch);
            self.sequences.clear();
        }
        Ok(written)
    }

    fn add(&self, copy: &mut Restored, (topic, number, _): &Place) -> Result<(), String> {
        let topic = AddPartitionsToTxnTopic::default().with_name(topic.clone());
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(self.producer.0.into())
            .with_v3_and_below_producer_epoch(self.producer.1)
            .with_v3_and_below_topics(vec![topic.with_partitions(vec![*number])]);
        let added = &copy.ask(3, &request)?.results_by_topic_v3_and_below[0];
        self.accepted("AddPartitionsToTxn", added.results_by_partition[0].partition_error_code)
    }

    /// Writes a record, and returns its offset.
    fn send(&mut self, copy: &mut Restored, (topic, number, key): &Place) -> Result<i64, String> {
        let (sequence, (id, epoch)) = (self.sequences.entry(*key).or_default(), self.producer);
        let producer = Producer { id, epoch, base_sequence: *sequence };
        *sequence += 1;
        let record = NewRecord { key: Some(b"four"), value: Some(b"new"), timestamp_delta_ms: 0 };
        let batch = build_timed_batch(&[record], copy.now.wallclock.0, producer);
        let data = PartitionProduceData::default().with_index(*number);
        let topic = TopicProduceData::default()
            .with_name(topic.clone())
            .with_partition_data(vec![data.with_records(Some(wire::transactional(batch)))]);
        let request = ProduceRequest::default()
            .with_transactional_id(Some(self.id.clone()))
            .with_acks(-1)
            .with_timeout_ms(10_000)
            .with_topic_data(vec![topic]);
        let end = copy.partition(*key)?.log_end().0;
        let answer = copy.ask(if self.is_modern { 12 } else { 11 }, &request)?;
        let stored = &answer.responses[0].partition_responses[0];
        self.accepted("Produce", stored.error_code)?;
        match stored.base_offset {
            offset if offset >= end => Ok(offset),
            offset => Err(format!("a new batch of {:?} is taken for offset {offset}", self.id)),
        }
    }

    fn accepted(&self, request: &str, code: i16) -> Result<(), String> {
        match code {
            0 => Ok(()),
            _ => Err(format!("{request} of {:?} {:?} gets error {code}", self.id, self.producer)),
        }
    }
}
