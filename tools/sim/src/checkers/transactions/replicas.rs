//! Checks what the nodes keep about transactions and queues. After the same entry, all replicas
//! have the same bytes, whether they come from leading, following, a snapshot, or a checkpoint and
//! a replay.

use std::collections::BTreeMap;

use crate::base::ShardAddress;
use crate::checkers::Checker;
use crate::checkers::ledger::History;
use crate::machine::replicas;
use hutong_core::journal::format::checksum;
use hutong_core::partition::Partition;
use hutong_core::replicated::Store;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};

/// The states that replicas have had.
#[derive(Debug, Default)]
pub struct Replicas {
    /// The applied index at which each replica was last checked.
    checked: BTreeMap<(usize, RaftGroupId), u64>,
    /// The checksum of each part after each entry, and the node that had it first.
    states: BTreeMap<(RaftGroupId, u64, Part), (u32, usize)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Transactions,
    ConsumerGroups,
    Queues,
    Moves,
    Partition(PartitionKey),
}

impl Replicas {
    /// A process has ended.
    pub fn restarted(&mut self, node: usize) {
        self.checked.retain(|(of, _), _| *of != node);
    }
}

impl Checker<'_> {
    /// Checks a shard after a turn.
    ///
    /// # Errors
    /// If a replica differs from another one, or from the committed records.
    pub fn check_replicas(
        &mut self,
        ShardAddress { node, shard }: ShardAddress,
    ) -> Result<(), String> {
        let Some(process) = &self.hosts[node].node else { return Ok(()) };
        for group in process.shards[usize::from(shard)].shard.groups().iter() {
            let id = group.log.id;
            let index = group.log.applied().index.0;
            let checked = &mut self.checks.transactions.replicas.checked;
            if group.is_installing() || checked.insert((node, id), index) == Some(index) {
                continue;
            }
            let wrong =
                |why| Err(format!("replicas: node {node}, group {id}, entry {index}: {why}"));
            let mut parts = vec![
                (Part::Transactions, sum(|out| group.log.stores.transactions.encode(out))),
                (Part::ConsumerGroups, sum(|out| group.log.stores.consumer_groups.encode(out))),
                (Part::Queues, sum(|out| group.log.stores.queues.encode(out))),
                (Part::Moves, sum(|out| group.log.stores.moves.encode(out))),
            ];
            for partition in group.log.partitions.iter() {
                let Some((topic, history)) = self.history(partition.key) else { continue };
                if let Some(why) = difference(partition, history) {
                    return wrong(format!("partition key {} {why}", partition.key));
                }
                // Each member compacts at its own pace, and then forgets aborted transactions.
                if topic.keyed.is_none() {
                    parts.push((
                        Part::Partition(partition.key),
                        sum(|out| partition.encode_transactions(out)),
                    ));
                }
            }
            for (part, sum) in parts {
                let states = &mut self.checks.transactions.replicas.states;
                let (known, other) = *states.entry((id, index, part)).or_insert((sum, node));
                if known != sum {
                    return wrong(format!("{part:?} differs from what node {other} had"));
                }
            }
        }
        Ok(())
    }

    /// Whether all replicas of each group have applied the same entries.
    pub fn replicas_have_caught_up(&self) -> bool {
        let mut applied = BTreeMap::new();
        replicas(self.hosts).all(|(_, group)| {
            let index = group.log.applied().index;
            *applied.entry(group.log.id).or_insert(index) == index
        })
    }

    /// Checks that no leader has an open transaction or an unconfirmed outcome.
    pub(super) fn leaders_at_rest(&self) -> Result<(), String> {
        for (node, group) in replicas(self.hosts).filter(|(_, group)| group.log.is_serving()) {
            let numbers =
                group.log.transaction_numbers(self.hosts[node].clocks(self.now).wallclock);
            if numbers.open + numbers.hanging + numbers.unconfirmed > 0 {
                return Err(format!(
                    "transactions: group {} is left with {numbers:?}",
                    group.log.id
                ));
            }
        }
        Ok(())
    }
}

/// How a partition's transactions differ from those in the committed records.
fn difference(partition: &Partition, history: &History) -> Option<String> {
    let start = partition.log_start();
    let end = partition.high_watermark();
    let stable = partition.stable_offset().0;
    let expected = history.stable_offset(end.0).max(start.0);
    if stable != expected {
        return Some(format!("is stable up to {stable} in place of {expected}"));
    }
    let from = start.max(partition.forgotten());
    let kept = || {
        partition.aborted_by_marker(from, end).map(|aborted| (aborted.first.0, aborted.marker.0))
    };
    kept()
        .ne(history.aborted(from.0..end.0))
        .then(|| format!("has the wrong aborted transactions {:?}", kept().collect::<Vec<_>>()))
}

fn sum(encode: impl FnOnce(&mut Vec<u8>)) -> u32 {
    let mut bytes = Vec::with_capacity(1000);
    encode(&mut bytes);
    checksum(&bytes)
}
