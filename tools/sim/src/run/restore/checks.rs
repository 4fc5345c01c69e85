//! Starts new producers with the run's transactional ids on the restored node, and checks that
//! nothing of an earlier producer is taken for theirs:
//!
//! - They are never refused, and none of their batches counts as a repetition.
//! - Their transactions end as they ask.
//! - No record that the run has aborted counts as committed.
//! - No transaction stays open, and no offset stays staged.

use std::collections::BTreeMap;

use crate::base::{PartitionId, Random, SECOND};
use crate::checkers::Checker;
use crate::kafka::{Batch, Grant, RecordId, Sender, SentBatch, wire};
use crate::run::restore::Backup;
use crate::run::restore::copy::Restored;
use crate::world::World;
use hutong_core::partition::Partition;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{BatchProducer, NewRecord, build_timed_batch};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::schemas::SCHEMAS_TOPIC;

/// A partition to write to.
struct Target {
    topic: String,
    partition: PartitionId,
    key: PartitionKey,
}

/// A record of a transaction, and whether that was committed.
struct Written {
    key: PartitionKey,
    offset: i64,
    producer_id: i64,
    commit: bool,
}

impl Backup {
    /// Restores the backup, if it is complete.
    pub fn restore(self, world: &mut World) -> Result<(), String> {
        let Backup { mut random, node, disk, ended: Some(now), .. } = self else {
            return Ok(());
        };
        let mut copy = Restored::start(&world.plan, node, world.releases.formed, disk, now)?;
        let checker = world.checker();
        let mut written: Vec<_> =
            copy.partitions().flat_map(|partition| aborted(&checker, partition)).collect();
        let counts = &mut world.report.transactions;
        counts.restores += 1;
        counts.restored_aborts += written.len() as u64;
        for id in 0..world.plan.transactions.map_or(0, |load| load.ids) {
            let mut writer = Writer::start(&mut copy, id, random.chance(50))?;
            for _ in 0..random.between(2, 6) {
                written.extend(writer.transact(&mut copy, &mut random)?);
            }
        }
        let ended = copy.until("the end of all transactions", |copy| copy.unended().is_none());
        ended.map_err(|error| format!("{error}: {}", copy.unended().unwrap_or_default()))?;
        written.iter().try_for_each(|written| copy.check(written))
    }
}

/// The records of a restored partition that the run has aborted, be it after the backup.
fn aborted(checker: &Checker<'_>, partition: &Partition) -> Vec<Written> {
    let Some((_, history)) = checker.history(partition.key) else { return Vec::new() };
    let restored = history.records.iter().take(partition.log_end().0 as usize);
    let key = partition.key;
    let commit = false;
    let aborted = restored.filter(|record| history.is_aborted(record));
    aborted
        .map(|record| Written {
            key,
            offset: record.offset,
            producer_id: record.producer.id,
            commit,
        })
        .collect()
}

impl Restored {
    fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.shard.groups().iter().flat_map(|group| group.log.partitions.iter())
    }

    /// Something that an open transaction has written, in words.
    fn unended(&self) -> Option<String> {
        self.shard.groups().iter().find_map(|group| {
            let is_open = |partition: &&Partition| partition.open_transactions().next().is_some();
            let what = match group.log.partitions.iter().find(is_open) {
                Some(partition) => {
                    format!("{:?} in {}", partition.open_transactions().next(), partition.key)
                }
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
        self.partitions()
            .find(|partition| partition.key == key)
            .ok_or(format!("partition key {key} is missing"))
    }

    /// No producer may write to the registry's topic.
    fn targets(&self) -> Vec<Target> {
        let topics = self.shard.catalog().live_topics();
        let targets = topics.filter(|topic| &*topic.name != SCHEMAS_TOPIC).flat_map(|topic| {
            (0..).zip(&topic.partitions).map(move |(number, partition)| Target {
                topic: topic.name.to_string(),
                partition: (topic.id.0, number),
                key: partition.key,
            })
        });
        targets.collect()
    }

    fn check(&self, &Written { key, offset, producer_id, commit }: &Written) -> Result<(), String> {
        let partition = self.partition(key)?;
        let mut around = partition.aborted_by_marker(Offset(offset), Offset(offset + 1));
        let is_aborted = around.any(|aborted| aborted.producer_id == producer_id);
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
    me: Sender,
    sequences: BTreeMap<PartitionKey, i32>,
}

impl Writer {
    fn start(copy: &mut Restored, id: u32, is_modern: bool) -> Result<Writer, String> {
        let id = format!("transactor-{id}");
        let timeout = 60 * SECOND;
        let mut me = Sender { id, is_modern, timeout, ..Sender::default() };
        let given = copy.ask(4, &me.init())?;
        me.grant = Some(grant(given.producer_id.0, given.producer_epoch));
        let writer = Writer { me, sequences: BTreeMap::new() };
        writer.accepted("InitProducerId", ErrorCode(given.error_code)).map(|()| writer)
    }

    fn transact(
        &mut self,
        copy: &mut Restored,
        random: &mut Random,
    ) -> Result<Vec<Written>, String> {
        let commit = random.chance(75);
        let (producer_id, _) = self.me.epoch();
        let mut written = Vec::new();
        let mut has_begun = false;
        for target in copy.targets() {
            if !self.me.is_modern {
                let added =
                    copy.ask(3, &self.me.add_partitions(&target.topic, &[target.partition]))?;
                let added = &added.results_by_topic_v3_and_below[0].results_by_partition[0];
                self.accepted("AddPartitionsToTxn", ErrorCode(added.partition_error_code))?;
            }
            if random.chance(50) {
                let offset = self.send(copy, &target)?;
                written.push(Written { key: target.key, offset, producer_id, commit });
            }
            has_begun = !self.me.is_modern || !written.is_empty();
        }
        if !has_begun {
            return Ok(written);
        }
        let ended = copy.ask(if self.me.is_modern { 5 } else { 3 }, &self.me.end(commit))?;
        self.accepted("EndTxn", ErrorCode(ended.error_code))?;
        if self.me.is_modern {
            self.me.grant = Some(grant(ended.producer_id.0, ended.producer_epoch));
            self.sequences.clear();
        }
        Ok(written)
    }

    /// Writes a record, and returns its offset.
    fn send(&mut self, copy: &mut Restored, target: &Target) -> Result<i64, String> {
        let sequence = self.sequences.entry(target.key).or_default();
        let (id, epoch) = self.me.epoch();
        let producer = BatchProducer { id, epoch, base_sequence: *sequence };
        *sequence += 1;
        let record = NewRecord { key: Some(b"four"), value: Some(b"new"), timestamp_delta_ms: 0 };
        let records = build_timed_batch(&[record], copy.now.wallclock.0, producer);
        let sent = SentBatch { partition: target.partition, first: RecordId::default(), count: 1 };
        let batch = Batch { sent, records: wire::transactional(records) };
        let request = self.me.produce(&target.topic, &[batch]).with_timeout_ms(10_000);
        let end = copy.partition(target.key)?.log_end().0;
        let answer = copy.ask(if self.me.is_modern { 12 } else { 11 }, &request)?;
        let stored = &answer.responses[0].partition_responses[0];
        self.accepted("Produce", ErrorCode(stored.error_code))?;
        match stored.base_offset {
            offset if offset >= end => Ok(offset),
            offset => Err(format!("a new batch of {} is taken for offset {offset}", self.me.id)),
        }
    }

    fn accepted(&self, request: &str, code: ErrorCode) -> Result<(), String> {
        match code {
            ErrorCode::NONE => Ok(()),
            _ => Err(format!("{request} of {} {:?} gets {code}", self.me.id, self.me.epoch())),
        }
    }
}

fn grant(producer_id: i64, epoch: i16) -> Grant {
    Grant { epoch: (producer_id, epoch), ..Grant::default() }
}
