//! Forgets the longest idle producers of a Raft group when they outgrow their memory (LRU
//! eviction). Each member does that for itself, as it does for producers that expire.
//!
//! A sample of the producers gives the age above which they go. A *sweep* then goes through the
//! partitions, over several turns.

use std::time::Duration;

use crate::partition::producers::LastUse;
use crate::shard::boundary::log_limiter::LogLimiter;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::log::partitions::{PartitionSlot, Partitions};
use crate::shard::log::state_budget::StateBudget;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Time;

/// About the memory of one producer in one partition.
const PRODUCER_BYTES: usize = 256;
/// An eviction leaves this share of the limit free.
const FREED_DIVISOR: usize = 8;
/// About how many producers the sample has.
const SAMPLE_SIZE: usize = 1024;
/// The shortest time between two warnings.
const WARNING_PAUSE: Duration = Duration::from_secs(3600);

/// The state of a group's eviction of producers.
#[derive(Debug, Default)]
pub(super) struct ProducerEviction {
    /// The next slot of the running sweep, and the last use of the newest producer that goes.
    sweep: Option<(usize, LastUse)>,
    /// No sweep begins up to this many producers. Those with open transactions can't be evicted,
    /// and mustn't cause one sweep after the other.
    tolerated: usize,
    warnings: LogLimiter,
}

impl ProducerEviction {
    /// Whether a sweep is under way.
    pub fn is_sweeping(&self) -> bool {
        self.sweep.is_some()
    }

    /// Whether a sweep is under way, or the producers may have outgrown their budget.
    #[inline]
    pub fn is_needed(&self, partitions: &Partitions, budget: StateBudget) -> bool {
        partitions.producers_at_most > producers_max(budget).max(self.tolerated)
            || self.is_sweeping()
    }

    /// Counts the producers, and begins a sweep unless enough of them have gone by themselves.
    /// Returns a warning now and then.
    pub fn begin(
        &mut self,
        group: RaftGroupId,
        partitions: &mut Partitions,
        budget: StateBudget,
        now: Time,
    ) -> Option<Output> {
        let most = producers_max(budget);
        let count = partitions.iter().map(|partition| partition.producers.len()).sum();
        partitions.producers_at_most = count;
        self.tolerated = 0;
        let surplus = count.saturating_sub(most - most / FREED_DIVISOR);
        if surplus == 0 {
            return None;
        }
        let stride = count.div_ceil(SAMPLE_SIZE);
        let mut sample = Vec::new();
        let mut passed = 0;
        for producers in partitions.iter().map(|partition| &partition.producers) {
            passed += producers.len();
            sample.extend(producers.last_uses().take(passed.div_ceil(stride) - sample.len()));
        }
        let (_, newest, _) = sample.select_nth_unstable((surplus - 1) / stride);
        self.sweep = Some((0, *newest));
        let line = format!(
            "Raft group {group}: the longest idle producers are forgotten, since the smallest \
             node's memory allows {most} in all its partitions. A batch that such a producer \
             repeats is stored twice: reuse producers, or give the nodes more memory"
        );
        let is_due = self.warnings.allows(now, WARNING_PAUSE);
        is_due.then_some(Output::Log { level: LogLevel::Warn, line })
    }

    /// Continues the sweep, until it has looked at about `items` producers.
    pub fn sweep(&mut self, partitions: &mut Partitions, budget: StateBudget, mut items: usize) {
        let Some((mut slot, newest)) = self.sweep.take() else { return };
        while slot < partitions.slot_count() && items > 0 {
            if let Some(partition) = partitions.get_mut(PartitionSlot(slot as u32)) {
                items = items.saturating_sub(1 + partition.producers.len());
                let evicted = partition.evict_producers(newest);
                partitions.producers_at_most = partitions.producers_at_most.saturating_sub(evicted);
            }
            slot += 1;
        }
        let left = partitions.producers_at_most;
        if slot < partitions.slot_count() {
            self.sweep = Some((slot, newest));
        } else if left > producers_max(budget) {
            self.tolerated = left + left / FREED_DIVISOR;
        }
    }
}

fn producers_max(budget: StateBudget) -> usize {
    budget.producer_bytes / PRODUCER_BYTES
}
