//! Adds an entry that was read from disk, or received from the leader, to its partitions. (`append`
//! does that for entries which this node builds from requests.)

use crate::journal::format::{Entry, Run, RunKind};
use crate::metadata::Command;
use crate::partition::Partition;
use crate::partition::index::RunPlace;
use crate::replica::Members;
use crate::replicated::Batch;
use crate::shard::log::entry::{AppendedEntry, ControlItem, Grown};
use crate::shard::log::gaps::sequence_of;
use crate::shard::log::partitions::Partitions;
use crate::shard::log::states::{Decided, StateKind};
use crate::shard::log::transactions::{Edge, TransactionEnd};
use hutong_protocol::kafka::control_batch::Marker;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// Appends the runs of `entry` to their partitions, and returns what applying the entry will do.
///
/// A run is skipped if `is_deleted` says that its partition is permanently deleted. If such a
/// partition still exists, it is removed at once. A checkpoint would otherwise hold the partition
/// without the skipped records, and a restart may not know yet that it was deleted.
pub(crate) fn replay(
    entry: &Entry<'_>,
    partitions: &mut Partitions,
    appended_at: Time,
    is_deleted: impl Fn(PartitionKey) -> bool,
) -> AppendedEntry {
    let header = &entry.header;
    let mut appended = AppendedEntry {
        index: header.index,
        term: header.term,
        crc: entry.crc,
        end: entry.end(),
        appended_at,
        grown: Vec::with_capacity(header.run_count as usize),
        ..AppendedEntry::default()
    };
    appended.undecodable = runs(entry, partitions, is_deleted, &mut appended).err();
    appended
}

/// Replays the runs of an entry. It stops at the first run that can't be decoded, and returns the
/// reason.
fn runs(
    entry: &Entry<'_>,
    partitions: &mut Partitions,
    is_deleted: impl Fn(PartitionKey) -> bool,
    appended: &mut AppendedEntry,
) -> Result<(), String> {
    let mut count = 0;
    for (run, data) in entry.runs() {
        count += 1;
        match run.kind {
            RunKind::Records if is_deleted(run.partition) => partitions.remove(run.partition),
            // A run that doesn't begin at offset 0 is skipped if its partition is missing, or is
            // empty because an outdated catalog has created it again. Such a partition was deleted:
            // the node knew that before the leader did, skipped its earlier runs, and took a
            // checkpoint without it.
            RunKind::Records
                if run.base_offset > Offset(0)
                    && partitions
                        .by_key(run.partition)
                        .is_none_or(|partition| partition.log_end() == Offset(0)) => {}
            RunKind::Records => {
                appended.grown.push(records(entry, &run, data, partitions, &mut appended.edges)?);
            }
            RunKind::Command => {
                let command = Command::decode(entry.data(data));
                let command = command.map_err(|why| format!("in a command, {why}"))?;
                appended.control.push(ControlItem::Command { command, request_id: None });
            }
            RunKind::LogStart => appended.control.push(ControlItem::LogStart {
                partition: run.partition,
                offset: run.base_offset,
                request: None,
            }),
            RunKind::Members => {
                let members = Members::decode(&mut entry.data(data));
                let members = members.map_err(|why| format!("in a list of members, {why}"))?;
                appended.control.push(ControlItem::Members(members));
            }
            RunKind::Padding => {}
            other => {
                let kind = StateKind::ALL.into_iter().find(|kind| kind.run() == other);
                let kind = kind.expect("each other run is of a replicated state");
                let batch = Batch { records: entry.data(data).to_vec(), ..Batch::default() };
                appended.control.push(ControlItem::State(Decided::new(kind, batch)));
            }
        }
    }
    if count < entry.header.run_count {
        return Err(format!("run {count} has an unknown kind or a wrong size"));
    }
    Ok(())
}

fn records(
    entry: &Entry<'_>,
    run: &Run,
    data: std::ops::Range<usize>,
    partitions: &mut Partitions,
    edges: &mut Vec<Edge>,
) -> Result<Grown, String> {
    let slot = partitions.slot(run.partition).unwrap_or_else(|| {
        // A missing partition is created, since the catalog is in another group's journal and may
        // lag behind this one.
        partitions.insert(Partition::new(run.partition));
        partitions.slot(run.partition).expect("it was just inserted")
    });
    let partition = partitions.get_mut(slot).expect("it was just ensured");
    // A gap in a partition's offsets returns an error instead of a panic. It can happen after an
    // undecodable run, since the runs after that one were never added to their partitions.
    if run.base_offset != partition.log_end() {
        return Err(format!("the offsets of partition key {} have a gap", run.partition));
    }
    let bytes = entry.data(data.clone());
    let mut read = 0;
    let mut new_producers = 0;
    for (at, batch) in record_batch::batches(bytes) {
        read = at.end;
        if batch.is_transactional() {
            let end = Marker::read(&bytes[at]).map(|marker| TransactionEnd {
                commit: marker.commit,
                coordinator_epoch: marker.coordinator_epoch,
            });
            if batch.is_control() && end.is_none() {
                return Err(format!("partition key {} has an unknown marker", run.partition));
            }
            let producer_id = batch.producer_id;
            let offset = Offset(batch.base_offset);
            edges.push(Edge { partition: run.partition, producer_id, offset, end });
        }
        // A transaction marker has no sequence number.
        if let Some(sequence) = sequence_of(&batch).filter(|_| !batch.is_control()) {
            let offset = Offset(batch.base_offset);
            new_producers += usize::from(partition.remember(&sequence, offset, entry.header.index));
        }
    }
    if read < bytes.len() {
        return Err(format!("partition key {} has bytes that are no batch", run.partition));
    }
    // If no record of the run has a timestamp, they count as old as their entry.
    let undated = run.max_timestamp < 0;
    let max_timestamp = if undated { entry.header.appended_at.0 } else { run.max_timestamp };
    partition.append(
        entry.header.term,
        RunPlace {
            base_offset: run.base_offset,
            last_offset: run.last_offset,
            entry: entry.header.position,
            at: data.start as u32,
            bytes: run.bytes,
            max_timestamp,
        },
    );
    let end = partition.log_end();
    partitions.producers_at_most += new_producers;
    Ok(Grown { partition: slot, key: run.partition, end, bytes: run.bytes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::format::{EntryHeader, write_entry};
    use hutong_protocol::model::ids::NodeId;
    use hutong_protocol::model::position::{LogIndex, Position, Term};
    use hutong_protocol::model::time::Wallclock;

    const KEY: PartitionKey = PartitionKey(4);

    /// An entry with one empty record at this offset.
    fn entry_at(offset: i64) -> Vec<u8> {
        let header = EntryHeader {
            position: Position(4096),
            index: LogIndex(offset as u64 + 1),
            term: Term(1),
            leader: NodeId(1),
            previous_crc: 0,
            flushed: Position(0),
            appended_at: Wallclock(0),
            run_count: 1,
            body_bytes: 0,
        };
        let run = Run {
            kind: RunKind::Records,
            partition: KEY,
            base_offset: Offset(offset),
            last_offset: Offset(offset),
            bytes: 0,
            batches: 0,
            max_timestamp: 0,
        };
        let mut bytes = vec![0; 4096];
        write_entry(&mut bytes, &header, &[run], |_| {});
        bytes
    }

    #[test]
    fn a_deleted_partition_goes_with_the_first_run_that_is_passed_over() {
        let mut partitions = Partitions::default();
        let mut replay_at = |offset, deleted: bool| {
            let bytes = entry_at(offset);
            let entry = Entry::read(&bytes, Position(4096)).expect("it is whole");
            let appended = replay(&entry, &mut partitions, Time(0), |_| deleted);
            (appended.grown.len(), partitions.by_key(KEY).map(Partition::log_end))
        };
        assert_eq!(replay_at(0, false), (1, Some(Offset(1))));
        assert_eq!(replay_at(1, false), (1, Some(Offset(2))));
        assert_eq!(replay_at(2, true), (0, None));
        // A node that doesn't know of the deletion skips the runs that follow, too.
        assert_eq!(replay_at(3, false), (0, None));
    }
}
