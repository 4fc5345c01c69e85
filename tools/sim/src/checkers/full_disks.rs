//! Checks that a full disk gets emptier by itself.
//!
//! A disk that is full when the faults stop stays so. It only has the room that a node leaves for
//! checkpoints and for one dense file. Each group that lacks a segment must then give back all
//! segments but the one in use, and the dense files whose records have expired.

use crate::base::SECOND;
use crate::checkers::Checker;
use crate::checkers::liveness::PATIENCE;
use crate::machine::{Replica, replicas};
use hutong_core::dense::Block;
use hutong_protocol::model::ids::DenseId;
use hutong_protocol::model::release::FeatureLevel;

/// A dense file may be a little larger than the segment whose records it takes.
const MARGIN_BYTES: u64 = 256 << 10;

impl Checker<'_> {
    /// Keeps the full disks full for longer than the check waits. Returns whether there are any.
    pub fn keep_disks_full(&mut self) -> bool {
        // Below the floor nothing settles, and a full disk may hold the rise up.
        if !self.plan.settling.is_on() || self.checks.consensus.level() < FeatureLevel::FLOOR {
            return false;
        }
        let until = self.now + PATIENCE + 10 * SECOND;
        for host in self.hosts.iter_mut().filter(|host| host.full_until > self.now) {
            host.full_until = until;
            host.full_last = until;
            host.disk.has_room_for_checkpoints = true;
            host.disk.dense.reserve = self.plan.segment_bytes + MARGIN_BYTES;
        }
        self.hosts.iter().any(|host| host.full_until == until)
    }

    /// Something on a full disk that its node should remove.
    pub fn waste_on_full_disks(&self) -> Option<String> {
        replicas(self.hosts).find_map(|(node, group)| {
            let host = &self.hosts[node];
            let is_full = host.full_until > self.now && group.log.space_deadline().is_some();
            // Repairs and snapshots need room, and a node may need them before it can serve.
            if !is_full || !host.is_ready() || host.is_damaged() || group.is_installing() {
                return None;
            }
            let first = group.log.journal.locate(group.log.journal.start()).0;
            let waste = match group.log.applied().end.0 > (first.0 + 1) * self.plan.segment_bytes {
                true => format!("segment {first}"),
                false => format!("the expired dense file {}", self.expired_file(group)?),
            };
            Some(format!("node {node}, group {}: the full disk keeps {waste}", group.log.id))
        })
    }

    /// A file of a leader in which `retention.ms` has ended all records.
    pub(super) fn expired_file(&self, group: &Replica) -> Option<DenseId> {
        let now = self.wallclock_ms() - self.clock_slack_ms();
        let mut expired: Vec<DenseId> =
            group.log.settled.manifest.files().keys().copied().collect();
        for (key, blocks) in group.log.settled.manifest.partitions() {
            let retention_ms = self.history(key).and_then(|(topic, _)| topic.policies.longest_ms());
            let oldest = retention_ms.map_or(i64::MIN, |ms| now - ms);
            let is_old = |block: &&Block| {
                let arrival = group.log.stores.arrival_times.latest_before(key, block.next);
                block.max_timestamp < oldest && arrival.is_none_or(|arrival| arrival.0 < oldest)
            };
            for kept in blocks.iter().skip_while(is_old) {
                expired.retain(|file| *file != kept.file);
            }
        }
        expired.first().copied().filter(|_| group.log.is_serving())
    }
}
