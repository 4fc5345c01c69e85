//! Moves requests from the queue to the journal, by group commit.
//!
//! Everything that waits, up to a limit, becomes one entry. It holds the batches of a partition
//! side by side, so that consumers get them as one piece. While a write is under way more
//! requests arrive, and these make the next entry.

use crate::dense::dead_extents::Erasure;
use crate::journal::Blocked;
use crate::journal::buffer::align_up;
use crate::journal::format::{ENTRY_HEADER_BYTES, RUN_BYTES, Run, RunKind};
use crate::metadata::Catalog;
use crate::partition::Partition;
use crate::partition::index::RunPlace;
use crate::partition::producers::SequenceCheck;
use crate::replica::Descriptor;
use crate::shard::log::Log;
use crate::shard::log::arrival_times::PRECISION_MS;
use crate::shard::log::duplicates::{Duplicate, Fingerprint};
use crate::shard::log::entry::{AppendedEntry, ControlItem, Grown};
use crate::shard::log::gaps::{Gaps, sequence_of};
use crate::shard::log::outcome::{Appended, PendingProduce, ProduceOutcome};
use crate::shard::log::partitions::PartitionSlot;
use crate::shard::log::request_queue::{ProduceAnswer, QueuedBatch, RequestQueue};
use crate::shard::log::transactions::Edge;
use control::{control_bytes, control_run, take_control};
use hutong_protocol::kafka::record_batch::{
    BatchHeader, set_append_time, set_base_offset_and_epoch,
};
use hutong_protocol::limits::ENTRY_BYTES_TARGET;
use hutong_protocol::model::ack_level::AckLevel;
use hutong_protocol::model::position::{LogIndex, Offset, Position, Term};
use hutong_protocol::model::time::Now;

mod arrival_times;
mod control;
mod mirror;
mod moves;
mod own;
mod padding;
mod transactions;

/// Buffers that are reused in every turn, so that requests need no allocations.
#[derive(Debug, Default)]
pub struct Workspace {
    /// The decision about each batch at the front of the queue. The batches stay in the queue until
    /// the entry is made, as they are copied from there.
    fates: Vec<BatchFate>,
    runs: Vec<RunInProgress>,
    lines: Vec<Run>,
    /// For each partition slot, the index of its run in this entry, or `NONE`.
    run_of_slot: Vec<u32>,
    /// The batches of this entry whose offsets are already set: transaction markers, dead letters
    /// and copied ranges. They are keyed and sorted by the index of their run.
    own: Vec<(u32, own::OwnBatch)>,
    edges: Vec<Edge>,
    /// The encoded arrival marks for the late records of this entry.
    arrival_times: Vec<u8>,
    /// The index of this entry.
    index: LogIndex,
    /// How many of this entry's batches are the first of their producers in a partition.
    new_producers: usize,
}

#[derive(Clone, Copy, Debug)]
enum BatchFate {
    /// The batch goes into the entry at this offset. `next` is the next batch of the same run.
    Append {
        base_offset: Offset,
        next: u32,
    },
    /// A mirror's batches have their offsets, and are copied from `Workspace::own`.
    Placed {
        base_offset: Offset,
    },
    /// A batch with the same sequence numbers is in the journal, at this offset.
    Duplicate {
        base_offset: Offset,
    },
    Refused(ProduceOutcome),
}

#[derive(Debug)]
struct RunInProgress {
    partition: PartitionSlot,
    /// The queue indexes of the run's first and last batch. Both are `NONE` while the run has no
    /// batch of a producer.
    first: u32,
    last: u32,
    line: Run,
    /// How many offsets of the run have no record.
    unused: i64,
    /// The run's part of the entry. An entry's runs are grouped into parts by how their records
    /// must be erased from the disk after compaction. `padding` is the number of zero bytes in
    /// front of the run.
    part: Erasure,
    padding: u16,
}

impl RunInProgress {
    fn new(partition: PartitionSlot, first: u32, line: Run) -> RunInProgress {
        let last = first;
        RunInProgress { partition, first, last, line, unused: 0, part: Erasure::Never, padding: 0 }
    }
}

const NONE: u32 = u32::MAX;

/// Appends entries until the queue is empty or there is no room. Batches that are refused go to
/// `answered` at once.
pub fn append(
    log: &mut Log,
    workspace: &mut Workspace,
    gaps: &mut Gaps,
    catalog: &Catalog,
    now: Now,
    mut answered: impl FnMut(QueuedBatch, ProduceOutcome),
) {
    log.waits_for_room = false;
    if !log.queue.is_empty() && log.has_closed(catalog.version) {
        for batch in moves::take_closed(log, catalog.version) {
            answered(batch, ProduceOutcome::Elsewhere);
        }
    }
    loop {
        // Control items (committed offsets, commands and the ends of transactions) are never held
        // back by the write throttle or by the limit on uncommitted bytes. They may be needed for
        // the next commit.
        let is_held = log.settled.write_throttle.holds(now.time) || log.is_too_far_ahead();
        if (is_held || log.queue.is_empty()) && log.control.is_empty() {
            return;
        }
        let Some((term, index)) = log.replica.next_entry() else { return };
        if log.has_enough_under_way() {
            return;
        }
        let padding = if log.settled.erasures.pads() { padding::BYTES_MAX } else { 0 };
        let EntrySize { batches: count, bytes_max: unpadded } = next_entry_size(log, is_held);
        let bytes = unpadded + padding;
        match log.room_for_requests(bytes) {
            Ok(()) => {}
            Err(Blocked::NoSegment) if log.refuses_records(bytes) => {}
            Err(_) => {
                log.waits_for_room = true;
                return;
            }
        }
        if log.refuses_records(bytes) {
            let outcome = ProduceOutcome::NoSpace;
            for batch in log.queue.take_if(|_| true) {
                answered(batch, outcome);
            }
            if log.control.is_empty()
                || log.room_for_requests(next_entry_size(log, is_held).bytes_max + padding).is_err()
            {
                return;
            }
        }
        let plan = EntryPlan { term, index, count, now };
        append_entry(log, workspace, gaps, catalog, plan, &mut answered);
        if count > 0 {
            log.settled.write_throttle.charge(unpadded, now.time);
        }
    }
}

/// The size of the next entry.
struct EntrySize {
    /// How many batches the entry takes from the request queue.
    batches: usize,
    /// An upper bound of the entry's length, without the padding between runs.
    bytes_max: usize,
}

/// Measures the next entry. If producers are held back (`is_held`), the entry takes none of their
/// batches, but only the broker's own items, such as moved log starts.
fn next_entry_size(log: &Log, is_held: bool) -> EntrySize {
    let mut count = 0;
    let mut bytes = ENTRY_HEADER_BYTES;
    for item in &log.control {
        bytes += RUN_BYTES + control_bytes(item);
        if bytes > ENTRY_BYTES_TARGET {
            break;
        }
    }
    // A control item can be as large as the state of a consumer group. Such an item gets an entry
    // of its own. Together with the largest batch it would exceed the size limit of an entry.
    let alone = bytes > ENTRY_BYTES_TARGET;
    for next in log.queue.sizes() {
        if alone || is_held || (count > 0 && bytes + next > ENTRY_BYTES_TARGET) {
            break;
        }
        count += 1;
        bytes += RUN_BYTES + next;
    }
    EntrySize { batches: count, bytes_max: align_up(bytes + arrival_times::bytes_max(count)) }
}

struct EntryPlan {
    term: Term,
    index: LogIndex,
    /// How many batches the new entry takes from the request queue.
    count: usize,
    now: Now,
}

fn append_entry(
    log: &mut Log,
    workspace: &mut Workspace,
    gaps: &mut Gaps,
    catalog: &Catalog,
    plan: EntryPlan,
    answered: &mut impl FnMut(QueuedBatch, ProduceOutcome),
) {
    let count = plan.count.min(log.queue.len());
    let (mut control, mut commands) = take_control(log, plan.now.wallclock);
    workspace.run_of_slot.resize(log.partitions.slot_count(), NONE);
    if !control.is_empty() {
        let epochs = own::Epochs { catalog, term: plan.term };
        own::place_all(&control, &log.partitions, workspace, epochs, plan.now);
    }
    workspace.index = plan.index;
    decide(log, workspace, gaps, count, catalog, plan.now);
    log.partitions.producers_at_most += std::mem::take(&mut workspace.new_producers);
    if !workspace.arrival_times.is_empty() {
        arrival_times::add(workspace, &mut control, &mut commands);
    }
    workspace.lines.clear();
    let control_runs = control.iter().zip(&commands).map(|(item, data)| control_run(item, data));
    workspace.lines.extend(control_runs);
    if log.settled.erasures.pads() {
        padding::add_lines(workspace, &log.settled.erasures);
    } else {
        workspace.lines.extend(workspace.runs.iter().map(|run| run.line));
    }
    if !workspace.lines.is_empty() {
        write_entry(log, workspace, &plan, control, &commands);
    }
    dequeue_decided(log, workspace, plan.now, answered);
}

/// Decides for each of the first `count` batches of the queue whether it is appended or refused.
/// Those that are appended get their offsets and runs.
fn decide(
    log: &mut Log,
    workspace: &mut Workspace,
    gaps: &mut Gaps,
    count: usize,
    catalog: &Catalog,
    now: Now,
) {
    workspace.fates.clear();
    for number in 0..count {
        let batch = log.queue.get(number);
        let fate = match log.partitions.get_live(batch.partition, batch.key) {
            Some(partition) if batch.pass.is_some() => {
                let leader = log.leaders.transactions.leader.as_deref_mut();
                let bytes = log.queue.bytes_of(batch);
                let number = number as u32;
                let to = Destination { partition, gaps, catalog };
                transactions::place_batch(leader, to, workspace, batch, bytes, number, now)
            }
            Some(_) if batch.is_mirrored => mirror::place(log, workspace, number, now),
            Some(partition) => {
                let header = BatchHeader::read(log.queue.bytes_of(batch));
                let header = header.expect("only batches that were checked are queued");
                let to = Destination { partition, gaps, catalog };
                place(to, workspace, batch, &header, number as u32, now)
            }
            None => BatchFate::Refused(ProduceOutcome::UnknownPartition),
        };
        workspace.fates.push(fate);
    }
}

/// A batch's partition, with what decides about a gap in its sequence numbers.
struct Destination<'a> {
    partition: &'a mut Partition,
    gaps: &'a mut Gaps,
    catalog: &'a Catalog,
}

#[inline(always)]
fn place(
    Destination { partition, gaps, catalog }: Destination<'_>,
    workspace: &mut Workspace,
    batch: &QueuedBatch,
    header: &BatchHeader,
    number: u32,
    now: Now,
) -> BatchFate {
    let slot = &mut workspace.run_of_slot[batch.partition.0 as usize];
    let base_offset = match *slot {
        NONE => partition.log_end(),
        run => Offset(workspace.runs[run as usize].line.last_offset.0 + 1),
    };
    let sequence = sequence_of(header);
    if let Some(sequence) = sequence {
        if partition.is_in_transaction(sequence.producer_id) && batch.pass.is_none() {
            return BatchFate::Refused(transactions::OUTSIDE);
        }
        match partition.producers.judge(&sequence) {
            SequenceCheck::Append => {}
            SequenceCheck::Duplicate(base_offset) => return BatchFate::Duplicate { base_offset },
            SequenceCheck::Gap => {
                if let Err(outcome) = gaps.judge(batch, sequence, partition, catalog, now.time) {
                    return BatchFate::Refused(outcome);
                }
            }
            SequenceCheck::Fenced => return BatchFate::Refused(ProduceOutcome::Fenced),
        }
    }
    // A batch without timestamps counts as old as its entry.
    let undated = batch.append_time || header.max_timestamp < 0;
    let max_timestamp = if undated { now.wallclock.0 } else { header.max_timestamp };
    let last_offset = Offset(base_offset.0 + i64::from(header.record_count) - 1);
    if let Some(sequence) = &sequence {
        let is_new = partition.remember(sequence, base_offset, workspace.index);
        workspace.new_producers += usize::from(is_new);
    }
    if *slot == NONE {
        *slot = workspace.runs.len() as u32;
        let line = Run {
            kind: RunKind::Records,
            partition: batch.key,
            bytes: batch.place.bytes,
            batches: 1,
            base_offset,
            last_offset,
            max_timestamp,
        };
        workspace.runs.push(RunInProgress::new(batch.partition, number, line));
    } else {
        let run = &mut workspace.runs[*slot as usize];
        match workspace.fates.get_mut(run.last as usize) {
            Some(BatchFate::Append { next, .. }) => *next = number,
            _ => run.first = number,
        }
        run.last = number;
        run.line.bytes += batch.place.bytes;
        run.line.batches += 1;
        run.line.last_offset = last_offset;
        run.line.max_timestamp = run.line.max_timestamp.max(max_timestamp);
    }
    if arrival_times::oldest(header) < now.wallclock.0 - PRECISION_MS && !undated {
        arrival_times::note_late(partition, base_offset, workspace, now.wallclock);
    }
    BatchFate::Append { base_offset, next: NONE }
}

/// Builds the entry, and hands it to the journal, Raft and its partitions.
fn write_entry(
    log: &mut Log,
    workspace: &mut Workspace,
    plan: &EntryPlan,
    control: Vec<ControlItem>,
    commands: &[Vec<u8>],
) {
    let stamp = log.stamp(plan.term, plan.index, plan.now.wallclock);
    let queue = &log.queue;
    let appended = log.journal.append(stamp, &workspace.lines, |into| {
        let mut at = 0;
        for data in commands {
            into[at..at + data.len()].copy_from_slice(data);
            at += data.len();
        }
        copy_batches(queue, workspace, &mut into[at..], plan);
    });
    let directory_bytes = workspace.lines.len() * RUN_BYTES;
    let command_bytes: usize = commands.iter().map(Vec::len).sum();
    let data_at = ENTRY_HEADER_BYTES + directory_bytes + command_bytes;
    let requests = workspace.fates.len() as u32;
    let bytes = (appended.end.0 - appended.position.0) as u32;
    let descriptor = Descriptor { position: appended.position, bytes, crc: appended.crc };
    let entry = AppendedEntry {
        index: plan.index,
        term: plan.term,
        crc: appended.crc,
        end: appended.end,
        appended_at: plan.now.time,
        flushed_at: None,
        requests,
        grown: grow_partitions(log, workspace, appended.position, data_at, plan.term),
        edges: std::mem::take(&mut workspace.edges),
        control,
        undecodable: None,
    };
    workspace.own.clear();
    log.appended(entry, descriptor);
    log.metrics.entry(requests, bytes);
}

/// Copies the payloads from the received frames to the buffer that goes to disk. This is their only
/// copy.
fn copy_batches(queue: &RequestQueue, workspace: &Workspace, into: &mut [u8], plan: &EntryPlan) {
    let term = plan.term.0 as i32;
    let mut at = 0;
    let mut own = &workspace.own[..];
    for (index, run) in workspace.runs.iter().enumerate() {
        while let [(of, batch), rest @ ..] = own
            && *of as usize == index
        {
            at = at + batch.copy_to(&mut into[at..], term);
            own = rest;
        }
        let mut number = run.first;
        while let Some(BatchFate::Append { base_offset, next }) =
            workspace.fates.get(number as usize)
        {
            let queued = queue.get(number as usize);
            let records = queue.bytes_of(queued);
            let batch = &mut into[at..at + records.len()];
            batch.copy_from_slice(records);
            set_base_offset_and_epoch(batch, base_offset.0, queued.epoch_base.wrapping_add(term));
            if queued.append_time {
                set_append_time(batch, plan.now.wallclock.0);
            }
            at += records.len();
            number = *next;
        }
    }
}

fn grow_partitions(
    log: &mut Log,
    workspace: &mut Workspace,
    entry: Position,
    mut at: usize,
    term: Term,
) -> Vec<Grown> {
    let mut grown = Vec::with_capacity(workspace.runs.len());
    for run in workspace.runs.drain(..) {
        workspace.run_of_slot[run.partition.0 as usize] = NONE;
        let partition = log.partitions.get_mut(run.partition).expect("it was just seen");
        at += usize::from(run.padding);
        partition.append(
            term,
            RunPlace {
                base_offset: run.line.base_offset,
                last_offset: run.line.last_offset,
                entry,
                at: at as u32,
                bytes: run.line.bytes,
                max_timestamp: run.line.max_timestamp,
            },
        );
        at += run.line.bytes as usize;
        let records = run.line.last_offset.0 - run.line.base_offset.0 + 1 - run.unused;
        log.metrics.run(records, run.line.bytes);
        grown.push(Grown {
            partition: run.partition,
            key: partition.key,
            end: partition.log_end(),
            bytes: run.line.bytes,
        });
    }
    grown
}

/// Removes the decided batches from the queue. Refused ones are answered at once, and the others
/// when their acknowledgement level is reached. A duplicate waits until its original is committed,
/// since only then can that be read and compared.
fn dequeue_decided(
    log: &mut Log,
    workspace: &mut Workspace,
    now: Now,
    answered: &mut impl FnMut(QueuedBatch, ProduceOutcome),
) {
    let end = log.journal.append_position();
    for fate in &workspace.fates {
        let batch = match fate {
            BatchFate::Duplicate { .. } => pop_duplicate(&mut log.queue),
            _ => log.queue.pop().expect("it was decided on"),
        };
        log.metrics.queue_stage(now.time.0.saturating_sub(batch.queued_at.0));
        let (base_offset, append_time) = match *fate {
            BatchFate::Append { base_offset, .. } if batch.append_time => {
                (base_offset, now.wallclock.0)
            }
            BatchFate::Append { base_offset, .. }
            | BatchFate::Placed { base_offset }
            | BatchFate::Duplicate { base_offset } => (base_offset, -1),
            BatchFate::Refused(outcome) => {
                answered(batch, outcome);
                continue;
            }
        };
        if matches!(batch.answer, ProduceAnswer::None) {
            continue;
        }
        let log_start =
            log.partitions.get(batch.partition).map_or(-1, |partition| partition.log_start().0);
        let outcome = Appended { base_offset: base_offset.0, append_time, log_start };
        let pending = PendingProduce { answer: batch.answer, queued_at: batch.queued_at, outcome };
        log.pending.push(batch.ack_level, end, batch.deadline, pending);
    }
    log.metrics.end_of_entry();
}

/// Takes a repeated batch from the front of the queue, and sends its answer through the comparison
/// with the stored batch.
#[cold]
#[inline(never)]
fn pop_duplicate(queue: &mut RequestQueue) -> QueuedBatch {
    let bytes = queue.shared_bytes_of(queue.get(0));
    let batch = queue.pop().expect("it was decided on");
    if matches!(batch.answer, ProduceAnswer::None) {
        return batch;
    }
    let fingerprint = Fingerprint::of(&bytes, &mut 0);
    let duplicate =
        Duplicate { key: batch.key, fingerprint, deadline: batch.deadline, answer: batch.answer };
    let answer = ProduceAnswer::Duplicate(Box::new(duplicate));
    QueuedBatch { ack_level: AckLevel::Durable, answer, ..batch }
}
