//! Checks that acknowledged records survive the failures that their level promises to survive:
//!
//! - Durable records, and all that a consumer has seen, survive everything.
//! - Flushed records survive until another node becomes the leader. Their leader may crash and
//!   restart.
//! - Replicated records survive one crash of any node, if all other nodes take part in the next
//!   election.
//! - Received records survive until their leader crashes, or until another node becomes the leader.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{PartitionId, name};
use crate::kafka::{Fetched, RecordId, SentBatch};
use hutong_protocol::model::ack_level::AckLevel;

/// All promises that nodes have made.
#[derive(Debug, Default)]
pub struct Durability {
    promised: BTreeMap<PartitionId, BTreeMap<i64, Promise>>,
    /// The number of acknowledged records.
    pub acknowledged: u64,
    /// The times at which processes were killed, with their nodes.
    crashes: Vec<(u64, usize)>,
    /// Whether there are promises that don't last forever. Without them, most crashes and elections
    /// need no check.
    has_weak: bool,
    /// The groups that were made for a single replica. Its memory is that of a majority.
    pub single_groups: BTreeSet<u32>,
}

#[derive(Clone, Debug)]
struct Promise {
    record: RecordId,
    level: AckLevel,
    /// The node that made the promise. `group` is the group that holds the record.
    node: usize,
    group: u32,
    /// The number of processes that were killed before.
    crashes: usize,
}

/// The circumstances of an acknowledgement.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledged {
    pub node: usize,
    /// The group that holds the batch.
    pub group: u32,
    pub level: AckLevel,
    /// When the request was sent. The response may have been created long before it arrived,
    /// because it had to wait for earlier ones.
    pub since: u64,
    /// Whether no other node has led the group since then.
    pub still_leads: bool,
}

impl Promise {
    fn is_for_good(&self) -> bool {
        self.level == AckLevel::Durable
    }
}

impl Durability {
    /// A batch was acknowledged with this first offset.
    pub fn acknowledged(
        &mut self,
        batch: &SentBatch,
        base_offset: i64,
        by: Acknowledged,
    ) -> Result<(), String> {
        self.acknowledged += u64::from(batch.count);
        let Acknowledged { node, group, level, since, still_leads } = by;
        let is_single = level == AckLevel::Replicated && self.single_groups.contains(&group);
        let level = if is_single { AckLevel::Received } else { level };
        let crashes = self.crashes.partition_point(|(at, _)| *at < since);
        let is_void = match level {
            AckLevel::Durable => false,
            AckLevel::Replicated => self.crashes.len() - crashes > 1,
            _ => !still_leads,
        };
        if is_void {
            return Ok(());
        }
        self.has_weak |= level != AckLevel::Durable;
        let promised = self.promised.entry(batch.partition).or_default();
        for n in 0..batch.count {
            let offset = base_offset + i64::from(n);
            let sequence = batch.first.sequence + u64::from(n);
            let record = RecordId { producer: batch.first.producer, sequence };
            let promise = Promise { record, level, node, group, crashes };
            match promised.get_mut(&offset) {
                None => drop(promised.insert(offset, promise)),
                Some(known) if known.record != record => {
                    return Err(format!(
                        "durability: {} offset {offset} was acknowledged to {:?} at level {} by \
                         node {}, and to {record:?} at level {} by node {}",
                        name(&batch.partition),
                        known.record,
                        known.level.name(),
                        known.node,
                        level.name(),
                        node
                    ));
                }
                Some(known) if !known.is_for_good() => *known = promise,
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// A consumer has seen a record.
    pub fn seen(&mut self, partition: PartitionId, fetched: &Fetched) -> Result<(), String> {
        let promised = self.promised.entry(partition).or_default();
        // A record that a consumer has seen is committed, so it must survive, too.
        let promise = promised.entry(fetched.offset).or_insert(Promise {
            record: fetched.record,
            level: AckLevel::Durable,
            node: 0,
            group: 0,
            crashes: 0,
        });
        if promise.record == fetched.record {
            promise.level = AckLevel::Durable;
            return Ok(());
        }
        Err(format!(
            "durability: {} offset {} holds {:?}, but {:?} was acknowledged there at level {} by \
             node {}",
            name(&partition),
            fetched.offset,
            fetched.record,
            promise.record,
            promise.level.name(),
            promise.node
        ))
    }

    /// A process was killed. `alone` means that it is the only node.
    pub fn crashed(&mut self, node: usize, alone: bool, now: u64) {
        self.crashes.push((now, node));
        let crashes = self.crashes.len();
        self.keep(|promise| match promise.level {
            AckLevel::Durable | AckLevel::Flushed => true,
            // A single node is a majority.
            AckLevel::Replicated => !alone && crashes - promise.crashes < 2,
            AckLevel::Received | AckLevel::OneWay => promise.node != node,
        });
    }

    /// A node whose process was killed has lost its disk.
    pub fn wiped(&mut self, node: usize) {
        self.keep(|promise| match promise.level {
            AckLevel::Durable | AckLevel::Replicated => true,
            _ => promise.node != node,
        });
    }

    /// A node was elected, and the nodes in `away` may not have taken part. Records that only they
    /// and a killed process had in memory are lost then.
    pub fn elected(&mut self, group: u32, node: usize, away: &[usize]) {
        let crashes = std::mem::take(&mut self.crashes);
        self.keep(|promise| match promise.level {
            AckLevel::Durable => true,
            AckLevel::Replicated => match crashes.get(promise.crashes) {
                Some((_, killed)) => {
                    promise.group != group || away.iter().all(|away| away == killed)
                }
                None => true,
            },
            _ => promise.node == node || promise.group != group,
        });
        self.crashes = crashes;
    }

    fn keep(&mut self, keep: impl Fn(&Promise) -> bool) {
        if !self.has_weak {
            return;
        }
        self.has_weak = false;
        for promised in self.promised.values_mut() {
            promised.retain(|_, promise| keep(promise));
            self.has_weak |= promised.values().any(|promise| !promise.is_for_good());
        }
    }

    /// A partition was fetched completely.
    pub fn audited(
        &mut self,
        partition: PartitionId,
        log_start: i64,
        end: i64,
        records: &[Fetched],
    ) -> Result<(), String> {
        let Some(promised) = self.promised.get(&partition) else { return Ok(()) };
        for (offset, promise) in promised.range(log_start..) {
            let found = usize::try_from(offset - log_start).ok().and_then(|at| records.get(at));
            if found.is_none_or(|found| found.record != promise.record) {
                return Err(format!(
                    "durability: {} offset {offset} should hold {:?}, acknowledged at level {} by \
                     node {}; it holds {found:?}, and the log is {log_start}..{end}",
                    name(&partition),
                    promise.record,
                    promise.level.name(),
                    promise.node
                ));
            }
        }
        Ok(())
    }

    /// A topic is deleted.
    pub fn forget(&mut self, topic: &[u8; 16]) {
        self.promised.retain(|partition, _| partition.0 != *topic);
    }
}
