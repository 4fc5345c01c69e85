//! A *repair session* asks one member for missing records, in as many requests as needed, and
//! gathers the batch ranges that it sends. It refuses a range that could bring a deleted or aborted
//! value back.

use std::collections::{BTreeMap, VecDeque};

use crate::dense::jobs::copy::BatchRange;
use crate::dense::manifest::Flaw;
use crate::shard::peers::wire::settled::{SettledAnswer, SettledQuestion, WantedRange};
use crate::shard::storage::settle::context::Context;
use hutong_protocol::limits::SETTLED_QUESTION_ITEMS_MAX;
use hutong_protocol::model::ids::{DenseId, NodeId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// For each partition whose blocks may be stale, the offset up to which it is fetched again.
pub(super) type Replacing = BTreeMap<PartitionKey, Offset>;

/// A repair session that is under way.
#[derive(Debug)]
pub(super) struct RepairSession {
    pub member: NodeId,
    /// The ranges that the member hasn't answered for yet.
    pub wanted: VecDeque<WantedRange>,
    /// The number of the last request. It is the time of that request, so that a late answer to an
    /// earlier session can't be mistaken for the awaited one.
    pub number: u64,
    /// Until when the answer is awaited.
    pub deadline: Time,
    pub batch_ranges: Vec<BatchRange>,
    range_bytes: usize,
    /// Salvaged batches: those that look intact in the member's damaged blocks.
    pub salvaged_batches: Vec<BatchRange>,
    salvaged_bytes: usize,
    /// The records that the member lacks too, and is about to delete.
    pub being_deleted: Vec<WantedRange>,
    /// The file that the fetched records should replace, if this session is a refetch.
    pub refetches: Option<DenseId>,
}

impl RepairSession {
    pub fn new(
        member: NodeId,
        wanted: Vec<WantedRange>,
        refetches: Option<DenseId>,
    ) -> RepairSession {
        RepairSession {
            member,
            wanted: wanted.into(),
            number: 0,
            deadline: Time::default(),
            batch_ranges: Vec::new(),
            range_bytes: 0,
            salvaged_batches: Vec::new(),
            salvaged_bytes: 0,
            being_deleted: Vec::new(),
            refetches,
        }
    }

    /// Sends the next question. Returns false if the member can't be reached.
    pub fn ask(&mut self, context: &mut Context<'_>, deadline: Time) -> bool {
        let wanted = self.wanted.iter().take(SETTLED_QUESTION_ITEMS_MAX).cloned();
        let question = SettledQuestion::Records(wanted.collect());
        self.number = context.now.time.0.max(self.number + 1);
        self.deadline = deadline;
        context.group.log.settled.plan_by(deadline);
        context.peers.ask_settled(self.member, context.group.log.id, self.number, question)
    }

    /// Takes the member's answer. Returns whether another question should follow.
    pub fn on_answer(
        &mut self,
        context: &mut Context<'_>,
        replacing: &mut Replacing,
        answer: SettledAnswer,
    ) -> bool {
        let SettledAnswer::Records { batch_ranges, done, next } = answer else { return false };
        let is_plan_valid =
            batch_ranges.into_iter().all(|batch_range| self.take(context, replacing, batch_range));
        self.wanted.drain(..self.wanted.len().min(done as usize));
        if let Some((_, offsets)) = self.wanted.front_mut() {
            offsets.start = offsets.start.max(next);
        }
        is_plan_valid && self.range_bytes < memory_bytes(context) && !self.wanted.is_empty()
    }

    /// Keeps a fetched batch range, unless it could bring a deleted or aborted value back. Returns
    /// false if the range shows that more is missing than this session asks for.
    fn take(
        &mut self,
        context: &mut Context<'_>,
        replacing: &mut Replacing,
        mut batch_range: BatchRange,
    ) -> bool {
        let key = batch_range.key;
        let bytes = batch_range.batches.len() + size_of::<BatchRange>();
        if let Some(offsets) = batch_range.offsets_being_deleted() {
            self.range_bytes += bytes;
            self.being_deleted.push((key, offsets));
            return true;
        }
        if batch_range.is_salvaged() {
            // Batches from the other node's damaged blocks have a memory limit of their own. They
            // may be useless, and must not crowd out intact records.
            if self.salvaged_bytes < memory_bytes(context) && self.refetches.is_none() {
                self.salvaged_bytes += bytes;
                self.salvaged_batches.push(batch_range);
            }
            return true;
        }
        let forgotten = context.forgotten(key).end;
        let settled = &mut context.group.log.settled;
        if batch_range.is_packed() {
            settled.packed.hear_of(key, batch_range.offsets.end);
            return true;
        }
        let own = settled.manifest.cleaned(key).cloned().unwrap_or_default();
        let replaced_until = replacing.get(&key).copied().unwrap_or_default();
        // This node no longer has the tombstones and abort markers before the offset `dropped`.
        // Fetched records are refused if they may include values that those had deleted or aborted.
        let dropped = own.dropped.max(replaced_until).max(forgotten);
        if batch_range.offsets.start < dropped && batch_range.purged < dropped {
            return true;
        }
        if batch_range.offsets.start < forgotten {
            // This node has forgotten the aborted transactions of these records. So their new file
            // must say that they are compacted, even if the sender still has the abort markers.
            batch_range.dropped = batch_range.dropped.max(forgotten);
        }
        if batch_range.dropped > own.purged().max(replaced_until) {
            // The member has dropped tombstones of values that this node may still have. So this
            // node's blocks up to there are stale, and must be fetched again.
            replacing.insert(key, batch_range.dropped);
            let mut stale = settled.manifest.blocks_from(key, Offset(0)).to_vec();
            stale.retain(|block| block.first < batch_range.dropped);
            for block in &stale {
                settled.may_lack |= settled.manifest.set_flaw(key, block, Flaw::Stale);
            }
            let mut gathered =
                self.batch_ranges.iter().rev().take_while(|earlier| earlier.key == key);
            if !stale.is_empty() || gathered.any(|earlier| earlier.purged < batch_range.dropped) {
                self.batch_ranges.retain(|earlier| earlier.key != key);
                return false;
            }
        }
        self.range_bytes += bytes;
        self.batch_ranges.push(batch_range);
        true
    }
}

/// The most bytes of batch ranges that a repair session gathers. It may gather as many bytes of
/// salvaged batches.
fn memory_bytes(context: &Context<'_>) -> usize {
    context.config.memory.settled_gather / context.group_count
}
