//! The contents of a journal entry, and the events that applying it causes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::metadata::Command;
use crate::partition::Partition;
use crate::replica::Members;
use crate::shard::boundary::request_ids::{CommandId, LogStartRequest};
use crate::shard::log::partitions::PartitionSlot;
use crate::shard::log::states::{Decided, StateKind};
use crate::shard::log::transactions::Edge;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{LogIndex, Offset, Position, Term};
use hutong_protocol::model::time::Time;

/// Something other than record batches that goes into a journal.
#[derive(Clone, Debug)]
pub enum ControlItem {
    /// A change of the catalog, and the id of the request that waits for it.
    Command { command: Command, request_id: Option<CommandId> },
    /// A partition's log start moves.
    LogStart { partition: PartitionKey, offset: Offset, request: Option<LogStartRequest> },
    /// The members of the group from this entry on.
    Members(Members),
    /// Records about consumer groups, transactions or queues.
    State(Decided),
}

impl ControlItem {
    /// An item that changes nothing: it moves a partition's log start to where it is.
    pub(crate) fn filler(partition: &Partition) -> ControlItem {
        let offset = partition.log_start();
        ControlItem::LogStart { partition: partition.key, offset, request: None }
    }

    /// Whether followers must hear at once that this item is committed. A client that has just
    /// created a topic may use it on any node.
    pub(crate) fn is_for_all(&self) -> bool {
        matches!(self, ControlItem::Command { .. } | ControlItem::Members(_))
    }
}

/// The contents of an appended entry, remembered until the entry is applied.
#[derive(Debug, Default)]
pub struct AppendedEntry {
    pub index: LogIndex,
    pub term: Term,
    pub crc: u32,
    pub end: Position,
    pub appended_at: Time,
    pub flushed_at: Option<Time>,
    /// How many produce requests the entry holds.
    pub requests: u32,
    /// The partitions that the entry has records for, with their ends after it.
    pub grown: Vec<Grown>,
    /// The batches of the entry that begin or end a transaction in their partition.
    pub edges: Vec<Edge>,
    pub control: Vec<ControlItem>,
    /// Why the entry must not be applied, if a part of it can't be decoded.
    pub undecodable: Option<String>,
}

/// How long an entry took, from its append on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EntryTimes {
    /// Until it was on this node's disk, or committed if that came first.
    pub flush: Duration,
    pub commit: Duration,
}

/// A committed entry that this program can't decode. No later entry can be applied either.
#[derive(Debug, thiserror::Error)]
#[error("entry {index} can't be decoded: {why}")]
pub struct Undecodable {
    pub index: LogIndex,
    pub why: String,
}

/// The end of a partition after an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grown {
    pub partition: PartitionSlot,
    pub key: PartitionKey,
    pub end: Offset,
    pub bytes: u32,
}

/// How many bytes these entries have of each partition.
pub(crate) fn bytes_grown<'a>(
    entries: impl IntoIterator<Item = &'a AppendedEntry>,
) -> BTreeMap<PartitionKey, u64> {
    let mut bytes = BTreeMap::new();
    for grown in entries.into_iter().flat_map(|entry| &entry.grown) {
        *bytes.entry(grown.key).or_default() += u64::from(grown.bytes);
    }
    bytes
}

/// An event that an applied entry causes, and that the shard must act on.
#[derive(Debug)]
pub enum LogEvent {
    /// Consumers of the partition may now read this many more bytes.
    Committed { partition: PartitionKey, bytes: u32 },
    /// Apply this command of group 0 to the catalog. The command is boxed to keep the enum small,
    /// since each run of records causes an event.
    Command { command: Box<Command>, request_id: Option<CommandId> },
    /// A partition's log start has moved.
    LogStart { partition: PartitionKey, request: Option<LogStartRequest> },
    /// A numbered batch of records about consumer groups, transactions or queues was applied. This
    /// node has led the group without a break since it made the batch.
    State { kind: StateKind, batch: u64 },
}
