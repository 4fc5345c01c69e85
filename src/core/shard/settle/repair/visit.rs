//! A *repair session* asks one member for missing records, in as many requests as needed, and
//! gathers the batch ranges that it sends. It refuses a range that could bring a deleted or aborted
//! value back.

use std::collections::{BTreeMap, VecDeque};

use crate::dense::jobs::copy::Parcel;
use crate::dense::manifest::Flaw;
use crate::shard::peers::settled_wire::{SettledAnswer, SettledQuestion, Wanted};
use crate::shard::settle::context::Context;
use hutong_protocol::limits::SETTLED_QUESTION_ITEMS_MAX;
use hutong_protocol::model::ids::{DenseId, NodeId, PartitionKey};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// For each partition whose blocks may be stale, the offset up to which it is fetched again.
pub(super) type Replacing = BTreeMap<PartitionKey, Offset>;

/// A repair session that is under way.
#[derive(Debug)]
pub(super) struct Visit {
    pub member: NodeId,
    /// The ranges that the member hasn't answered for yet.
    pub wanted: VecDeque<Wanted>,
    /// The number of the last request. It is the time of that request, so that a late answer to an
    /// earlier session can't be mistaken for the awaited one.
    pub number: u64,
    /// Until when the answer is awaited.
    pub deadline: Time,
    pub parcels: Vec<Parcel>,
    parcel_bytes: usize,
    /// Salvaged batches: those that look intact in the member's damaged blocks.
    pub spares: Vec<Parcel>,
    spare_bytes: usize,
    /// The records that the member lacks too, and is about to delete.
    pub being_deleted: Vec<Wanted>,
    /// The file that the fetched records should replace, if this session is a refetch.
    pub refetches: Option<DenseId>,
}

impl Visit {
    pub fn new(member: NodeId, wanted: Vec<Wanted>, refetches: Option<DenseId>) -> Visit {
        Visit {
            member,
            wanted: wanted.into(),
            number: 0,
            deadline: Time::default(),
            parcels: Vec::new(),
            parcel_bytes: 0,
            spares: Vec::new(),
            spare_bytes: 0,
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
        let SettledAnswer::Records { parcels, done, next } = answer else { return false };
        let is_plan_valid = parcels.into_iter().all(|parcel| self.take(context, replacing, parcel));
        self.wanted.drain(..self.wanted.len().min(done as usize));
        if let Some((_, offsets)) = self.wanted.front_mut() {
            offsets.start = offsets.start.max(next);
        }
        is_plan_valid && self.parcel_bytes < memory_bytes(context) && !self.wanted.is_empty()
    }

    /// Keeps a fetched batch range, unless it could bring a deleted or aborted value back. Returns
    /// false if the range shows that more is missing than this session asks for.
    fn take(
        &mut self,
        context: &mut Context<'_>,
        replacing: &mut Replacing,
        mut parcel: Parcel,
    ) -> bool {
        let key = parcel.key;
        let bytes = parcel.batches.len() + size_of::<Parcel>();
        if let Some(offsets) = parcel.offsets_being_deleted() {
            self.parcel_bytes += bytes;
            self.being_deleted.push((key, offsets));
            return true;
        }
        if parcel.has_spares() {
            // Batches from the other node's damaged blocks have a memory limit of their own. They
            // may be useless, and must not crowd out intact records.
            if self.spare_bytes < memory_bytes(context) && self.refetches.is_none() {
                self.spare_bytes += bytes;
                self.spares.push(parcel);
            }
            return true;
        }
        let forgotten = context.forgotten(key).end;
        let settled = &mut context.group.log.settled;
        if parcel.is_packed() {
            settled.packed.hear_of(key, parcel.offsets.end);
            return true;
        }
        let own = settled.manifest.cleaned(key).cloned().unwrap_or_default();
        let replaced_until = replacing.get(&key).copied().unwrap_or_default();
        // This node no longer has the tombstones and abort markers before the offset `dropped`.
        // Fetched records are refused if they may include values that those had deleted or aborted.
        let dropped = own.dropped.max(replaced_until).max(forgotten);
        if parcel.offsets.start < dropped && parcel.purged < dropped {
            return true;
        }
        if parcel.offsets.start < forgotten {
            // This node has forgotten the aborted transactions of these records. So their new file
            // must say that they are compacted, even if the sender still has the abort markers.
            parcel.dropped = parcel.dropped.max(forgotten);
        }
        if parcel.dropped > own.purged().max(replaced_until) {
            // The member has dropped tombstones of values that this node may still have. So this
            // node's blocks up to there are stale, and must be fetched again.
            replacing.insert(key, parcel.dropped);
            let mut stale = settled.manifest.blocks_from(key, Offset(0)).to_vec();
            stale.retain(|block| block.first < parcel.dropped);
            for block in &stale {
                settled.may_lack |= settled.manifest.set_flaw(key, block, Flaw::Stale);
            }
            let mut gathered = self.parcels.iter().rev().take_while(|earlier| earlier.key == key);
            if !stale.is_empty() || gathered.any(|earlier| earlier.purged < parcel.dropped) {
                self.parcels.retain(|earlier| earlier.key != key);
                return false;
            }
        }
        self.parcel_bytes += bytes;
        self.parcels.push(parcel);
        true
    }
}

/// The most bytes of batch ranges that a repair session gathers. It may gather as many bytes of
/// salvaged batches.
fn memory_bytes(context: &Context<'_>) -> usize {
    context.config.memory.settled_gather / context.group_count
}
