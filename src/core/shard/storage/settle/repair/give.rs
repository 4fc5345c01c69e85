//! Sends settled records to a member that lacks them.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use crate::dense::jobs::Task;
use crate::dense::jobs::copy::{BatchRange, Give, Given};
use crate::dense::manifest::Flaw;
use crate::dense::{Block, Cleaned};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::wire::settled::{SettledAnswer, WantedRange};
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::job_slots::Proposal;
use crate::shard::storage::settle::repair::damage::on_rotten;
use crate::shard::storage::settle::repair::pending_deletions::PendingDeletions;
use hutong_protocol::limits::{
    SETTLED_ANSWER_BYTES, SETTLED_QUESTION_ITEMS_MAX, SETTLED_QUESTIONS_MAX,
};
use hutong_protocol::model::ids::{NodeId, PartitionKey};
use hutong_protocol::model::position::Offset;

/// Answers the other members' requests for records, one at a time.
#[derive(Debug, Default)]
pub(in crate::shard::storage::settle) struct Giver {
    waiting: VecDeque<RangesQuestion>,
    /// The answer whose blocks are being read.
    current: Option<PendingAnswer>,
}

#[derive(Debug)]
struct RangesQuestion {
    from: NodeId,
    wanted: Vec<WantedRange>,
    reply: ReplyTo,
}

#[derive(Debug)]
struct PendingAnswer {
    reply: ReplyTo,
    /// How many of the offset ranges that the other node has asked for are answered in full.
    done: u32,
    /// The offset at which the answer ends, within the first requested range that it doesn't cover
    /// in full.
    next: Offset,
}

impl Giver {
    /// Queues another member's request for records, and starts reading for it if no other is being
    /// answered.
    pub fn on_question(
        &mut self,
        context: &mut Context<'_>,
        from: NodeId,
        wanted: Vec<WantedRange>,
        reply: ReplyTo,
    ) -> Option<Proposal> {
        if self.waiting.len() >= SETTLED_QUESTIONS_MAX || context.group.following.is_closed() {
            context.peers.answer(reply, |out| SettledAnswer::Nothing.encode(out));
            return None;
        }
        self.waiting.push_back(RangesQuestion { from, wanted, reply });
        if self.current.is_some() { None } else { self.read_next(context) }
    }

    /// Sends the current answer once a job has read its blocks, and begins the next one.
    pub fn on_given(&mut self, context: &mut Context<'_>, given: Given) -> Option<Proposal> {
        context.group.snapshots.reads_settled_for = None;
        if let Some(PendingAnswer { reply, done, next }) = self.current.take() {
            let answer = SettledAnswer::Records { batch_ranges: given.batch_ranges, done, next };
            context.peers.answer(reply, |out| answer.encode(out));
        }
        for (key, block) in given.rotten {
            on_rotten(context, key, &block);
        }
        self.read_next(context)
    }

    /// Proposes to read the blocks for the oldest question, as many as fit into one answer.
    fn read_next(&mut self, context: &mut Context<'_>) -> Option<Proposal> {
        let RangesQuestion { from, wanted, reply } = self.waiting.pop_front()?;
        let mut answer = PendingAnswer { reply, done: 0, next: Offset(0) };
        let mut batch_ranges = Vec::new();
        let mut bytes = 0;
        let deletions = PendingDeletions::for_member(context, from);
        'ranges: for (key, offsets) in wanted {
            // Records that are still in the journal here are settled first, and sent when the
            // member asks again.
            context.group.log.urge_settling(key, offsets.end);
            for (batch_range, block) in empty_ranges(context, from, key, offsets.clone()) {
                if bytes >= SETTLED_ANSWER_BYTES || batch_ranges.len() == SETTLED_QUESTION_ITEMS_MAX
                {
                    answer.next = batch_range.offsets.start;
                    break 'ranges;
                }
                bytes += block.map_or(0, |block| block.bytes as usize);
                batch_ranges.push((batch_range, block));
            }
            answer.done += 1;
            // Notices of records that are about to be deleted may not fit into the answer. They are
            // then sent when the other node asks again, for fewer records.
            let room = SETTLED_QUESTION_ITEMS_MAX - batch_ranges.len();
            let being_deleted =
                deletions.batch_ranges(context, key, offsets).into_iter().take(room);
            batch_ranges.extend(being_deleted.map(|batch_range| (batch_range, None)));
        }
        context.group.snapshots.gives_settled(from, bytes);
        self.current = Some(answer);
        Some(Proposal::start(Task::Give(Give::new(batch_ranges)), true))
    }
}

/// Lists in order all that this node can tell another one about a partition's `offsets`, without
/// reading any batches. Each part that has records comes with the block from which a job reads
/// them.
fn empty_ranges(
    context: &Context<'_>,
    asker: NodeId,
    key: PartitionKey,
    offsets: Range<Offset>,
) -> impl Iterator<Item = (BatchRange, Option<Block>)> {
    let log = &context.group.log;
    let deleted_end = match log.partitions.by_key(key) {
        _ if context.catalog.was_deleted(key) => offsets.end,
        Some(partition) => partition.log_start().clamp(offsets.start, offsets.end),
        None => offsets.start,
    };
    // Deleted records are sent as an empty range. The member will learn from its own journal that
    // they were deleted.
    let deleted = BatchRange {
        key,
        offsets: offsets.start..deleted_end,
        max_timestamp: i64::MIN,
        purged: Offset(i64::MAX),
        dropped: Offset(0),
        batches: Bytes::new(),
    };
    // Other askers are only told which records are in the bucket. But the leader knows that, and
    // only asks for such records if the bucket has lost them. So it gets the blocks on this disk.
    let is_rescue = log.replica.leader() == Some(asker);
    let packed_end = if is_rescue { deleted_end } else { log.stores.packs.end(key) };
    let packed = BatchRange::packed(key, deleted_end..packed_end.clamp(deleted_end, offsets.end));

    let rest = packed.offsets.end..offsets.end;
    let manifest = &log.settled.manifest;
    let purged = manifest.cleaned(key).map_or(Offset(0), Cleaned::purged);
    let dropped = manifest.cleaned(key).map_or(Offset(0), |cleaned| cleaned.dropped);
    let blocks = manifest.blocks_from(key, rest.start).iter();
    let blocks = blocks.take_while(move |block| block.first < offsets.end);
    let blocks = blocks.filter(|block| manifest.flaw(block) != Some(Flaw::Stale));
    let with_batches = blocks.map(move |block| {
        let block @ Block { first, next, max_timestamp, .. } = block.within(rest.clone());
        let offsets = first..next;
        let batches = Bytes::new();
        (BatchRange { key, offsets, max_timestamp, purged, dropped, batches }, Some(block))
    });
    let all = [(deleted, None), (packed, None)].into_iter().chain(with_batches);
    all.filter(|(batch_range, _)| !batch_range.offsets.is_empty())
}
