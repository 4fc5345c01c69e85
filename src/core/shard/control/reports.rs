//! The sizes and the traffic of all Raft groups, as their leaders report them.
//!
//! The traffic is an exponentially weighted moving average (EWMA). A leader reports where its
//! journal ends, and not a rate. A position is the same on every node, so the average continues
//! when another node takes the group over. Every node gets the reports, so a new leader of group 0
//! has the averages at once.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::metadata::Catalog;
use crate::metadata::layout::loads::{GroupLoad, Loads, PartitionLoad};
use crate::shard::boundary::gossip::{GroupReport, ShardReport};
use hutong_protocol::model::ids::{RaftGroupId, ShardId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

/// The time constant of the average: traffic of this age counts about a third as much as new
/// traffic.
const WINDOW_SECONDS: f64 = 120.0;
/// For how long a reported end of a journal counts as current.
pub(crate) const REPORT_LIFE: Duration = Duration::from_secs(3);

/// The latest reports.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    segment_bytes: u64,
    /// The reports of this node's shards.
    own: BTreeMap<ShardId, ShardReport>,
    groups: BTreeMap<RaftGroupId, Traffic>,
}

#[derive(Debug)]
struct Traffic {
    last: GroupReport,
    heard_at: Time,
    /// The bytes between the last two reports.
    last_written: u64,
    /// The total size of the gaps that segments which were closed early have left in the positions.
    skipped: u64,
    /// The bytes that were written, and the seconds that this took. Both decay exponentially, and
    /// their quotient is the average rate.
    written: f64,
    seconds: f64,
}

impl Traffic {
    /// Estimates how many bytes between the last report and `end` were skipped, and not written. A
    /// journal that is idle or on a small disk closes a segment early, and no report says where. So
    /// the rest of the segment counts as traffic only up to twice the traffic before or after it.
    fn skipped_before(&self, end: Position, segment_bytes: u64) -> u64 {
        let next_segment = self.last.end.0.next_multiple_of(segment_bytes);
        let Some(after) = end.0.checked_sub(next_segment) else { return 0 };
        (next_segment - self.last.end.0).saturating_sub(2 * self.last_written.max(after))
    }
}

impl Reports {
    /// The reports of a cluster whose segments have this size.
    pub fn new(segment_bytes: u64) -> Reports {
        Reports { segment_bytes, own: BTreeMap::new(), groups: BTreeMap::new() }
    }

    /// Stores the report of one of this node's shards.
    pub fn hear_shard(&mut self, shard: ShardId, report: ShardReport) {
        self.own.insert(shard, report);
    }

    /// Whether any shard of this node lacks disk space.
    pub fn lacks_space(&self) -> bool {
        self.own.values().any(|report| report.lacks_space)
    }

    /// The reports of the groups that this node leads. Each group is in one of them at most.
    pub fn own_groups(&self) -> Vec<GroupReport> {
        self.own.values().flat_map(|report| &report.groups).copied().collect()
    }

    /// The busiest partitions that this node leads.
    pub fn own_partitions(&self) -> impl Iterator<Item = PartitionLoad> {
        self.own.values().flat_map(|report| &report.partitions).copied()
    }

    /// Takes in the reports of a node.
    pub fn hear(&mut self, reports: &[GroupReport], now: Time) {
        for &report in reports {
            let first = Traffic {
                last: report,
                heard_at: now,
                last_written: 0,
                skipped: 0,
                written: 0.0,
                seconds: 0.0,
            };
            let traffic = self.groups.entry(report.group).or_insert(first);
            // A former leader's report may come after that of its successor.
            let Some(passed) = report.end.0.checked_sub(traffic.last.end.0) else { continue };
            let skipped = traffic.skipped_before(report.end, self.segment_bytes);
            let written = passed - skipped;
            traffic.skipped += skipped;
            // Each gossip repeats a report until its shard makes the next one. Ignore such repeats.
            if written > 0 {
                traffic.last_written = written;
            }
            let seconds = now.since(traffic.heard_at).as_secs_f64();
            let kept = WINDOW_SECONDS / (WINDOW_SECONDS + seconds);
            traffic.written = traffic.written * kept + written as f64;
            traffic.seconds = traffic.seconds * kept + seconds;
            (traffic.last, traffic.heard_at) = (report, now);
        }
    }

    /// The end of a group's journal minus the skipped bytes, so that it only grows with real
    /// traffic. `None` unless the group was reported within `REPORT_LIFE`.
    pub fn end_of(&self, group: RaftGroupId, now: Time) -> Option<Position> {
        let traffic = self.groups.get(&group)?;
        (now.since(traffic.heard_at) <= REPORT_LIFE)
            .then_some(Position(traffic.last.end.0 - traffic.skipped))
    }

    /// The loads of the catalog's groups. While any group with partitions has never been reported,
    /// all sizes and rates are 0, since that group would otherwise seem lighter than the others.
    pub fn loads(&self, catalog: &Catalog) -> Loads {
        let groups = || catalog.layout().group_ids();
        let is_complete = groups()
            .all(|group| catalog.partitions_in(group) == 0 || self.groups.contains_key(&group));
        let load = |group| {
            let traffic = self.groups.get(&group).filter(|_| is_complete);
            GroupLoad {
                partitions: catalog.partitions_in(group),
                bytes: traffic.map_or(0, |traffic| traffic.last.bytes),
                bytes_per_second: traffic
                    .map_or(0, |traffic| (traffic.written / traffic.seconds.max(1.0)) as u64),
            }
        };
        Loads::of_groups(groups().map(load).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::model::ids::NodeId;
    use hutong_protocol::model::release::FeatureLevel;

    #[test]
    fn the_traffic_is_an_average_that_fades_and_ignores_former_leaders() {
        let catalog = Catalog::new(1, &[NodeId(1)], FeatureLevel::NEWEST);
        let mut reports = Reports::new(128 << 20);
        let mut hear = |second: u32, end: u64| {
            let report = GroupReport { group: RaftGroupId(0), end: Position(end), bytes: end / 2 };
            reports.hear(&[report], Time(0).after_ms(second * 1000));
            reports.loads(&catalog).of(RaftGroupId(0))
        };
        assert_eq!(hear(0, 5_000_000).bytes_per_second, 0, "the history has no date");
        for second in 1..=60 {
            let load = hear(second, 5_000_000 + 1000 * u64::from(second));
            assert!((999..=1000).contains(&load.bytes_per_second), "{load:?}");
        }
        assert_eq!(hear(60, 7).bytes, 2_530_000);
        let quiet = (61..=600).map(|second| hear(second, 5_060_000).bytes_per_second);
        let quiet = Vec::from_iter(quiet);
        assert!(quiet[0] > 950 && quiet[539] < 10, "{quiet:?}");
    }

    #[test]
    fn the_rest_of_a_segment_that_was_closed_early_is_no_traffic() {
        const MIB: u64 = 1 << 20;
        let counted = |ends_mib: &[u64]| {
            let mut reports = Reports::new(128 * MIB);
            let group = RaftGroupId(0);
            for end in ends_mib {
                reports.hear(&[GroupReport { group, end: Position(end * MIB), bytes: 0 }], Time(0));
            }
            reports.end_of(group, Time(0)).expect("it was reported").0 / MIB
        };
        assert_eq!(counted(&[30, 31, 32, 129, 130]), 36);
        assert_eq!(counted(&[60, 110, 160, 460]), 460, "a busy journal fills its segments");
    }
}
