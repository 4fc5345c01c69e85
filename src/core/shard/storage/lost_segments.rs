//! Detects that the first segments of a journal are lost, though their records aren't deleted.
//!
//! Recovery can't tell lost segments from trimmed ones. The entry that deleted their records may
//! come after the checkpoint, be in another group, or be on other nodes' disks only. So a shard
//! checks for lost segments once it serves clients, and has caught up.

use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::GroupIndex;
use crate::shard::storage::work::StorageWork;
use hutong_protocol::model::ids::SegmentId;

impl StorageWork<'_> {
    /// Checks a group for missing segments. In a cluster, a node only acts if two checks in a row
    /// find one. By then it has learned of any deletion that the other nodes know. Returns whether
    /// the group must get a snapshot.
    pub(crate) fn check_for_lost_segments(&mut self, index: GroupIndex) -> bool {
        let checks_needed = if self.cluster.view.has_others() { 2 } else { 1 };
        let group = self.groups.at_mut(index);
        let Some(segment) = lost_segment(group) else {
            group.lacked_segments = 0;
            return false;
        };
        group.lacked_segments = group.lacked_segments.saturating_add(1);
        group.lacked_segments == checks_needed && self.on_segment_lost(index, segment)
    }

    fn on_segment_lost(&mut self, index: GroupIndex, segment: SegmentId) -> bool {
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
        can_get_snapshot
    }
}

/// The first segment that has records of a partition, if it lies before the journal's start.
fn lost_segment(group: &RaftGroup) -> Option<SegmentId> {
    let segment = |position| group.log.journal.locate(position).0;
    let first = group.log.partitions.first_wanted().map(segment)?;
    (group.is_current() && first < segment(group.log.journal.start())).then_some(first)
}
