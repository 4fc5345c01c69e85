//! Detects that the first segments of a journal are lost, though their records aren't deleted.
//!
//! Recovery can't tell lost segments from trimmed ones. The entry that deleted their records may
//! come after the checkpoint, be in another group, or be on other nodes' disks only. So a shard
//! checks for lost segments once it serves clients, and has caught up.

use crate::shard::Shard;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::GroupIndex;
use hutong_protocol::model::ids::SegmentId;
use hutong_protocol::model::time::Now;

impl Shard {
    /// Checks all groups for missing segments. In a cluster, a node only acts if two checks in a
    /// row find one. By then it has learned of any deletion that the other nodes know.
    pub(crate) fn check_for_lost_segments(&mut self, now: Now) {
        let checks_needed = if self.cluster.has_others() { 2 } else { 1 };
        for index in self.groups.indexes() {
            let group = self.groups.at_mut(index);
            let Some(segment) = lost_segment(group) else {
                group.lacked_segments = 0;
                continue;
            };
            group.lacked_segments = group.lacked_segments.saturating_add(1);
            if group.lacked_segments == checks_needed {
                self.on_segment_lost(index, segment, now);
            }
        }
    }

    fn on_segment_lost(&mut self, index: GroupIndex, segment: SegmentId, now: Now) {
        let group = self.groups.at_mut(index);
        let id = group.log.id;
        let can_get_snapshot = group.log.replica.voters().len() > 2;
        let cure = match can_get_snapshot {
            true => "This node takes no part in the group until it has a snapshot",
            false => "Their consumers get KAFKA_STORAGE_ERROR until the file is put back",
        };
        let line = format!(
            "Raft group {id}: segment {segment} is missing in {}/group-{id}, and has records that \
             are still wanted. {cure}",
            self.config.data_directory
        );
        self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
        if can_get_snapshot {
            // The group takes one more turn before it waits for a snapshot. Only a normal turn
            // drives Raft, which ends the leadership and fails the waiting requests of clients.
            group.log.replica.give_way();
            self.turn_group(index, now);
            self.groups.at_mut(index).wants_snapshot();
            self.refuse_all(index);
        }
    }
}

/// The first segment that has records of a partition, if it lies before the journal's start.
fn lost_segment(group: &RaftGroup) -> Option<SegmentId> {
    let segment = |position| group.log.journal.locate(position).0;
    let first = group.log.partitions.first_wanted().map(segment)?;
    (group.is_current() && first < segment(group.log.journal.start())).then_some(first)
}
