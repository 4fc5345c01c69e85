//! Begins the disk's operations, and checks that the core may ask for them.

use std::ops::Range;

use bytes::Bytes;
use hutong_core::journal::page::{MemoryPage, Page};
use hutong_core::shard::NodeAddress;
use hutong_protocol::limits::{
    ENTRY_ALIGN_BYTES, JOURNAL_WRITES_IN_FLIGHT_MAX, REPAIRS_IN_FLIGHT_MAX,
};
use hutong_protocol::model::ids::{RaftGroupId, ReadId, SegmentId, WriteFor, WriteId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::release::FeatureLevel;

use crate::disk::{Disk, Journal, Operation};
use crate::lie::Lie;

impl Disk {
    fn begin(&mut self, operation: Operation) -> u64 {
        self.next_operation += 1;
        self.operations.insert(self.next_operation, operation);
        self.next_operation
    }

    /// Starts a journal write.
    ///
    /// # Errors
    /// If the core must not ask for this write.
    pub fn write_journal(
        &mut self,
        group: RaftGroupId,
        write: WriteId,
        segment: SegmentId,
        at: u64,
        page: MemoryPage,
    ) -> Result<u64, String> {
        let bytes = page.bytes().len() as u64;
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
            let Operation::Journal(other) = operation else { continue };
            let is_alike = other.write.purpose == write.purpose;
            out += usize::from(other.group == group && is_alike);
            let apart = other.at + other.page.bytes().len() as u64 <= at || at + bytes <= other.at;
            if other.group == group && other.segment == segment && !apart {
                return Err(format!("writes {} and {write} of one place are out", other.write));
            }
        }
        let out_max = match write.purpose {
            WriteFor::Append => JOURNAL_WRITES_IN_FLIGHT_MAX,
            WriteFor::Repair => REPAIRS_IN_FLIGHT_MAX,
        };
        if out >= out_max && self.lie != Lie::AcknowledgesEarly {
            return Err(format!("{out} journal writes of group {group} are out already"));
        }
        let space = self.files(group).segments.get(&segment.0).map_or(0, |file| file.space);
        if at + bytes > space {
            return Err(format!("a write at {at} leaves the {space} bytes of segment {segment}"));
        }
        let before = Vec::new();
        Ok(self.begin(Operation::Journal(Journal { group, write, segment, at, page, before })))
    }

    /// Starts a journal read.
    pub fn read_journal(
        &mut self,
        group: RaftGroupId,
        read: ReadId,
        segment: SegmentId,
        at: u64,
        bytes: usize,
    ) -> Result<u64, String> {
        let aligned = at.is_multiple_of(4096) && bytes.is_multiple_of(4096) && bytes > 0;
        if !aligned || at + bytes as u64 > self.segment_bytes {
            return Err(format!(
                "a read of {bytes} bytes at {at} isn't aligned or leaves its file"
            ));
        }
        Ok(self.begin(Operation::Read { group, read, segment, at, bytes }))
    }

    /// Starts to write a vote.
    ///
    /// # Errors
    /// If another vote is being written.
    pub fn write_vote(
        &mut self,
        group: RaftGroupId,
        at: u64,
        page: MemoryPage,
    ) -> Result<u64, String> {
        self.alone(|other| matches!(other, Operation::Vote { group: of, .. } if *of == group))?;
        Ok(self.begin(Operation::Vote { group, at, page }))
    }

    /// Starts to replace a checkpoint.
    ///
    /// # Errors
    /// If another checkpoint is being written.
    pub fn write_checkpoint(
        &mut self,
        group: RaftGroupId,
        position: Position,
        bytes: Bytes,
    ) -> Result<u64, String> {
        self.alone(
            |other| matches!(other, Operation::Checkpoint { group: of, .. } if *of == group),
        )?;
        Ok(self.begin(Operation::Checkpoint { group, position, bytes }))
    }

    /// Starts to create a segment, or a part of one.
    ///
    /// # Errors
    /// If another segment is being created.
    pub fn create_segment(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        part: Range<u64>,
        header: Bytes,
    ) -> Result<u64, String> {
        self.alone(|other| matches!(other, Operation::Create { group: of, .. } if *of == group))?;
        let operation = self.begin(Operation::Create { group, segment, part, header });
        self.helper.push_back(operation);
        Ok(operation)
    }

    /// Starts to remove a segment.
    pub fn remove_segment(&mut self, group: RaftGroupId, segment: SegmentId) -> u64 {
        let operation = self.begin(Operation::Remove { group, segment });
        self.helper.push_back(operation);
        operation
    }

    /// Starts to create a group's directory.
    ///
    /// # Errors
    /// If it exists and isn't being deleted.
    pub fn create_group(&mut self, group: RaftGroupId, checkpoint: Bytes) -> Result<u64, String> {
        let deletes =
            |it: &Operation| matches!(it, Operation::RemoveGroup { group: of, .. } if *of == group);
        let is_here = self.groups_here().any(|here| here == group);
        if is_here && !self.operations.values().any(deletes) {
            return Err(format!("group {group} is to be made, and is there"));
        }
        let operation = self.begin(Operation::CreateGroup { group, checkpoint });
        self.helper.push_back(operation);
        Ok(operation)
    }

    /// Starts to delete a group.
    ///
    /// # Errors
    /// If any of its files is being written.
    pub fn remove_group(&mut self, group: RaftGroupId, checkpoint: Bytes) -> Result<u64, String> {
        self.alone(|other| match other {
            Operation::Journal(Journal { group: of, .. })
            | Operation::Vote { group: of, .. }
            | Operation::Checkpoint { group: of, .. } => *of == group,
            _ => false,
        })?;
        let operation = self.begin(Operation::RemoveGroup { group, checkpoint });
        self.helper.push_back(operation);
        Ok(operation)
    }

    /// Starts to store the nodes of the cluster for the next start.
    pub fn remember(&mut self, nodes: Vec<NodeAddress>) -> u64 {
        let operation = self.begin(Operation::Remember { nodes });
        self.helper.push_back(operation);
        operation
    }

    /// Starts to mark the disk for a level. The shard that runs `group` gets the result.
    pub fn begin_mark(&mut self, group: RaftGroupId, level: FeatureLevel) -> u64 {
        self.begin(Operation::Mark { group, level })
    }

    fn alone(&self, other: impl Fn(&Operation) -> bool) -> Result<(), String> {
        match self.operations.values().find(|operation| other(operation)) {
            Some(operation) => Err(format!("asked for while one is out: {operation:.200?}")),
            None => Ok(()),
        }
    }

    /// Whether an operation must wait for an earlier one.
    pub fn is_behind(&self, operation: u64) -> bool {
        self.helper.contains(&operation) && self.helper.front() != Some(&operation)
    }
}
