//! Sets the runs of compacted topics apart in a new entry, so that they share no disk block with
//! other records. They come last and together, so one write erases them all.

use super::Workspace;
use super::own::OwnBatch;
use crate::journal::buffer::align_up;
use crate::journal::format::{ENTRY_HEADER_BYTES, RUN_BYTES, Run, RunKind};
use crate::shard::log::erasures::Erasures;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// The most bytes that padding adds to an entry. Padding separates the runs of compacted topics
/// from other runs, which splits an entry into up to three parts. Each border between two parts
/// also needs a line in the entry's directory of runs.
pub(super) const BYTES_MAX: usize = 3 * ENTRY_ALIGN_BYTES;

const PADDING: Run = Run {
    kind: RunKind::Padding,
    partition: PartitionKey(0),
    bytes: 0,
    batches: 0,
    base_offset: Offset(0),
    last_offset: Offset(0),
    max_timestamp: -1,
};

/// Sorts the runs of records by how they must be erased, and adds them to the entry's directory,
/// with padding at each border between two parts.
#[inline(never)]
pub(super) fn add_lines(workspace: &mut Workspace, erasures: &Erasures) {
    let Workspace { runs, lines, run_of_slot, own, .. } = workspace;
    for run in runs.iter_mut() {
        run.part = erasures.part_of(run.line.partition);
    }
    // The batches in `own` refer to their runs by index, and sorting the runs changes those
    // indexes. So during the sort they refer to their partitions' slots instead.
    for (run, _) in own.iter_mut() {
        *run = runs[*run as usize].partition.0;
    }
    runs.sort_by_key(|run| run.part);
    for (index, run) in (0..).zip(&*runs) {
        run_of_slot[run.partition.0 as usize] = index;
    }
    for (slot, _) in own.iter_mut() {
        *slot = run_of_slot[*slot as usize];
    }
    let borders = runs.windows(2).filter(|pair| pair[0].part != pair[1].part).count();
    let mut at = ENTRY_HEADER_BYTES + (lines.len() + runs.len() + borders) * RUN_BYTES;
    at += lines.iter().map(|line| line.bytes as usize).sum::<usize>();
    let mut part = None;
    for (index, run) in (0..).zip(runs) {
        if part.replace(run.part).is_some_and(|before| before != run.part) {
            run.padding = (align_up(at) - at) as u16;
            lines.push(Run { bytes: run.padding.into(), ..PADDING });
            own.insert(0, (index, OwnBatch::Padding(run.padding)));
        }
        lines.push(run.line);
        at += usize::from(run.padding) + run.line.bytes as usize;
    }
    own.sort_by_key(|(run, _)| *run);
}
