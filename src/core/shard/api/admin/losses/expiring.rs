//! Predicts which records the next check of retention would delete under other settings.

use std::ops::Range;

use super::Figure;
use crate::metadata::settings::retention_rules::{Limit, RetentionRules};
use crate::metadata::{Catalog, Topic};
use crate::partition::Partition;
use crate::partition::index::Retention;
use crate::shard::api::admin::Admin;
use crate::shard::log::Log;
use crate::shard::log::retention::Retained;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::{Now, Wallclock};

impl Admin<'_> {
    /// How many records of a partition the rules `before` keep, and those `after` delete at the
    /// next check of retention. `None` if this node's catalog doesn't know the partition yet.
    pub(super) fn expiring(
        &self,
        log: &Log,
        partition: &Partition,
        [before, after]: [RetentionRules; 2],
    ) -> Option<Figure> {
        let clock = &self.read_barrier.clock;
        let stored = Retained::of(log, partition, &self.control.catalog)?;
        let then = self.next_retention();
        let start_under = |rules: RetentionRules| {
            let ago = |ms| clock.expired_before(then, ms, &stored, rules);
            let measure = |Limit { ms, bytes }| Retention { timestamp: ms.and_then(ago), bytes };
            stored.cut(rules, measure).start
        };
        let from = start_under(before);
        let to = start_under(after);
        // A follower or a new leader knows neither the ages nor the sizes of single packs. So it
        // counts all records in the bucket, as an upper bound.
        if to < stored.packed_end && log.settled.packed.whole_list().is_none() {
            return Some(Figure {
                is_bound: true,
                ..records_in(partition, from..stored.packed_end)
            });
        }
        Some(records_in(partition, from..to))
    }

    /// Whether a topic is in the trash of this catalog, and the next check of retention purges it.
    pub(super) fn purges(&self, catalog: &Catalog, topic: &Topic) -> bool {
        let Some(trashed) = catalog.trash().get(&topic.id) else { return false };
        !catalog.broker_config().holds_retention
            && self.read_barrier.clock.has_expired(self.next_retention(), trashed)
    }

    /// The time by which retention will have been checked again.
    fn next_retention(&self) -> Now {
        let interval = self.config.retention_interval;
        let wallclock = Wallclock(self.now.wallclock.0 + interval.as_millis() as i64);
        Now { time: self.now.time + interval, wallclock }
    }
}

/// How many records a partition has at these offsets. With transactions it is only an upper bound,
/// since their markers have offsets, too.
pub(super) fn records_in(partition: &Partition, offsets: Range<Offset>) -> Figure {
    let end = offsets.end.min(partition.records_end());
    Figure { value: end.0 - offsets.start.0, is_bound: partition.has_transactions_to_encode() }
}
