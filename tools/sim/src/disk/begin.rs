//! Begins the disk's operations, and checks that the core may ask for them.

use crate::base::Lie;
use crate::disk::{Disk, Operation};
use hutong_core::shard::output::Output::*;
use hutong_protocol::limits::{
    ENTRY_ALIGN_BYTES, JOURNAL_WRITES_IN_FLIGHT_MAX, REPAIRS_IN_FLIGHT_MAX,
};
use hutong_protocol::model::ids::{RaftGroupId, SegmentId, WriteFor, WriteId};

impl Disk {
    /// Starts an operation, and returns its number.
    ///
    /// # Errors
    /// If the core must not ask for it now.
    pub fn begin(&mut self, operation: Operation) -> Result<u64, String> {
        self.check(&operation)?;
        self.next_operation += 1;
        if is_for_helper(&operation) {
            self.helper.push_back(self.next_operation);
        }
        self.operations.insert(self.next_operation, operation);
        Ok(self.next_operation)
    }

    fn check(&self, operation: &Operation) -> Result<(), String> {
        let mut out = self.operations.values();
        if let Some(other) = out.clone().find(|other| excludes(other, operation)) {
            return Err(format!("asked for while one is out: {other:.200?}"));
        }
        match *operation {
            WriteJournal { group, write, segment, at, ref buffer } => {
                self.check_write(group, write, segment, at, buffer.bytes().len() as u64)
            }
            ReadJournal { at, bytes, .. } => {
                let aligned = at.is_multiple_of(4096) && bytes.is_multiple_of(4096) && bytes > 0;
                (aligned && at + bytes as u64 <= self.segment_bytes).then_some(()).ok_or_else(
                    || format!("a read of {bytes} bytes at {at} isn't aligned or leaves its file"),
                )
            }
            CreateGroup { group, .. }
                if self.has_group(group)
                    && !out
                        .any(|op| matches!(op, RemoveGroup { group: of, .. } if *of == group)) =>
            {
                Err(format!("group {group} is to be made, and is there"))
            }
            _ => Ok(()),
        }
    }

    fn check_write(
        &self,
        group: RaftGroupId,
        write: WriteId,
        segment: SegmentId,
        at: u64,
        bytes: u64,
    ) -> Result<(), String> {
        let align = ENTRY_ALIGN_BYTES as u64;
        if !at.is_multiple_of(align) || !bytes.is_multiple_of(align) || bytes == 0 {
            return Err(format!("a write of {bytes} bytes at {at} isn't aligned"));
        }
        if at + bytes > self.segment_bytes {
            return Err(format!("a write of {bytes} bytes at {at} leaves its segment"));
        }
        // Repairs of damaged entries have a limit of their own.
        let mut out = 0;
        for operation in self.operations.values() {
            let WriteJournal { group: of, write: other, segment: file, at: from, buffer } =
                operation
            else {
                continue;
            };
            out += usize::from(*of == group && other.purpose == write.purpose);
            let apart = from + buffer.bytes().len() as u64 <= at || at + bytes <= *from;
            if *of == group && *file == segment && !apart {
                return Err(format!("writes {other} and {write} of one place are out"));
            }
        }
        let out_max = match write.purpose {
            WriteFor::Append => JOURNAL_WRITES_IN_FLIGHT_MAX,
            WriteFor::Repair => REPAIRS_IN_FLIGHT_MAX,
        };
        if out >= out_max && self.lie != Lie::AcknowledgesEarly {
            return Err(format!("{out} journal writes of group {group} are out already"));
        }
        let space = self.groups[&group.0].segments.get(&segment.0).map_or(0, |file| file.space);
        if at + bytes > space {
            return Err(format!("a write at {at} leaves the {space} bytes of segment {segment}"));
        }
        Ok(())
    }

    /// Whether an operation must wait for an earlier one.
    pub fn is_behind(&self, operation: u64) -> bool {
        self.helper.contains(&operation) && self.helper.front() != Some(&operation)
    }
}

/// Whether the helper thread carries out an operation.
pub(super) fn is_for_helper(operation: &Operation) -> bool {
    matches!(operation, CreateSegment { .. } | GrowSegment { .. } | RemoveSegment { .. })
        || matches!(operation, ShrinkSegment { .. })
        || matches!(operation, CreateGroup { .. } | RemoveGroup { .. } | RememberNodes { .. })
}

/// Whether an operation that is under way rules out a new one. A group writes one vote, one
/// checkpoint and one new segment at a time, and isn't removed while its files are being written.
fn excludes(out: &Operation, new: &Operation) -> bool {
    match (out, new) {
        (WriteVote { group: of, .. }, WriteVote { group, .. })
        | (WriteCheckpoint { group: of, .. }, WriteCheckpoint { group, .. })
        | (WriteJournal { group: of, .. }, RemoveGroup { group, .. })
        | (WriteVote { group: of, .. }, RemoveGroup { group, .. })
        | (WriteCheckpoint { group: of, .. }, RemoveGroup { group, .. })
        | (
            CreateSegment { group: of, .. }
            | GrowSegment { group: of, .. }
            | ShrinkSegment { group: of, .. },
            CreateSegment { group, .. } | GrowSegment { group, .. } | ShrinkSegment { group, .. },
        ) => of == group,
        _ => false,
    }
}
