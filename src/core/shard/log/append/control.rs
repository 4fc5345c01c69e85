//! The items of a new entry that aren't record batches.

use crate::journal::format::{RUN_BYTES, Run, RunKind};
use crate::shard::log::Log;
use crate::shard::log::entry::ControlItem;
use hutong_protocol::limits::ENTRY_BYTES_TARGET;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

/// Takes as many control items as an entry has room for, and gives commands the entry's `date`.
///
/// The shard that proposes a command can't date it. It may have heard no other node's clock, and so
/// miss that its own is behind. A leader hears the clocks of its followers.
pub(super) fn take_control(log: &mut Log, date: Wallclock) -> (Vec<ControlItem>, Vec<Vec<u8>>) {
    let mut bytes = 0;
    let mut data = Vec::new();
    for item in &mut log.control {
        if let ControlItem::Command { command, .. } = item {
            command.set_date(date);
        }
        data.push(encode_control(item));
        bytes += RUN_BYTES + control_bytes(item);
        if bytes > ENTRY_BYTES_TARGET {
            break;
        }
    }
    let rest = log.control.split_off(data.len());
    (std::mem::replace(&mut log.control, rest), data)
}

fn encode_control(item: &ControlItem) -> Vec<u8> {
    let mut data = Vec::new();
    match item {
        ControlItem::Command { command, .. } => command.encode(&mut data),
        ControlItem::LogStart { .. } => {}
        ControlItem::State(decided) => data.extend_from_slice(&decided.batch.records),
        ControlItem::Members(members) => members.encode(&mut data),
    }
    data
}

/// The most bytes that an item takes in an entry, besides its line in the directory of runs.
pub(super) fn control_bytes(item: &ControlItem) -> usize {
    match item {
        // Records of consumer groups and other replicated state can be large. They are already
        // encoded, so their size is known without encoding them again.
        ControlItem::State(decided) => decided.batch.bytes(),
        item => encode_control(item).len(),
    }
}

pub(super) fn control_run(item: &ControlItem, data: &[u8]) -> Run {
    let (kind, partition, offset) = match item {
        ControlItem::Command { .. } => (RunKind::Command, PartitionKey(0), Offset(0)),
        ControlItem::LogStart { partition, offset, .. } => (RunKind::LogStart, *partition, *offset),
        ControlItem::State(decided) => (decided.kind.run(), PartitionKey(0), Offset(0)),
        ControlItem::Members(_) => (RunKind::Members, PartitionKey(0), Offset(0)),
    };
    Run {
        kind,
        partition,
        bytes: data.len() as u32,
        batches: 0,
        base_offset: offset,
        last_offset: offset,
        max_timestamp: -1,
    }
}
