//! Gives settled records to a member that lacks them.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use crate::dense::jobs::Task;
use crate::dense::jobs::copy::{Give, Given, Parcel};
use crate::dense::manifest::Flaw;
use crate::dense::{Block, Cleaned};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::settled_wire::{SettledAnswer, Wanted};
use crate::shard::settle::Settle;
use hutong_protocol::limits::{
    SETTLED_ANSWER_BYTES, SETTLED_QUESTION_ITEMS_MAX, SETTLED_QUESTIONS_MAX,
};
use hutong_protocol::model::ids::{NodeId, PartitionKey};
use hutong_protocol::model::position::Offset;

/// The questions that have no answer yet.
#[derive(Debug, Default)]
pub(crate) struct Questions {
    waiting: VecDeque<(NodeId, Vec<Wanted>, ReplyTo)>,
    /// The question whose blocks are being read, and where its answer ends.
    current: Option<(ReplyTo, u32, Offset)>,
}

impl Settle<'_> {
    pub(super) fn on_records_wanted(&mut self, from: NodeId, wanted: Vec<Wanted>, reply: ReplyTo) {
        let waiting = &mut self.plan.questions.waiting;
        if waiting.len() >= SETTLED_QUESTIONS_MAX || self.group.following.is_closed() {
            return self.peers.answer(reply, |out| SettledAnswer::Nothing.encode(out));
        }
        waiting.push_back((from, wanted, reply));
        if self.plan.questions.current.is_none() {
            self.give_next();
        }
    }

    fn give_next(&mut self) {
        let Some((from, wanted, reply)) = self.plan.questions.waiting.pop_front() else { return };
        let (mut parcels, mut bytes, mut done, mut next) = (Vec::new(), 0, 0, Offset(0));
        'ranges: for (key, offsets) in wanted {
            // What is still in the journal here is given when the member asks again.
            self.urge_settling(key, offsets.end);
            for (parcel, block) in self.parcels(from, key, offsets) {
                if bytes >= SETTLED_ANSWER_BYTES || parcels.len() == SETTLED_QUESTION_ITEMS_MAX {
                    next = parcel.offsets.start;
                    break 'ranges;
                }
                bytes += block.map_or(0, |block| block.bytes as usize);
                parcels.push((parcel, block));
            }
            done += 1;
        }
        self.group.snapshots.gives_settled(from, bytes);
        self.plan.questions.current = Some((reply, done, next));
        self.run(Task::Give(Give::new(parcels)), true);
    }

    /// Empty parcels for what this node knows of these offsets, each with its block.
    fn parcels(
        &self,
        asker: NodeId,
        key: PartitionKey,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = (Parcel, Option<Block>)> {
        let manifest = &self.group.log.settled.manifest;
        let start = match self.group.log.partitions.by_key(key) {
            _ if self.catalog.was_deleted(key) => offsets.end,
            Some(partition) => partition.log_start().clamp(offsets.start, offsets.end),
            None => offsets.start,
        };
        // The member will learn from its own journal that these records were deleted.
        let deleted = Parcel {
            key,
            offsets: offsets.start..start,
            max_timestamp: i64::MIN,
            purged: Offset(i64::MAX),
            dropped: Offset(0),
            batches: Bytes::new(),
        };
        // And that these are in the bucket. The leader knows that, and only asks if they are lost.
        let is_rescue = self.group.log.replica.leader() == Some(asker);
        let packed_end = if is_rescue { start } else { self.group.log.stores.packs.end(key) };
        let packed = Parcel::packed(key, start..packed_end.clamp(start, offsets.end));
        let start = packed.offsets.end;
        let purged = manifest.cleaned(key).map_or(Offset(0), Cleaned::purged);
        let dropped = manifest.cleaned(key).map_or(Offset(0), |cleaned| cleaned.dropped);
        let blocks = manifest.blocks_from(key, start).iter();
        let blocks = blocks.take_while(move |block| block.first < offsets.end);
        let kept =
            blocks.filter(|block| manifest.flaw(block) != Some(Flaw::Stale)).map(move |block| {
                let block @ Block { first, next, max_timestamp, .. } =
                    block.within(start..offsets.end);
                let (offsets, batches) = (first..next, Bytes::new());
                (Parcel { key, offsets, max_timestamp, purged, dropped, batches }, Some(block))
            });
        [(deleted, None), (packed, None)]
            .into_iter()
            .chain(kept)
            .filter(|(it, _)| !it.offsets.is_empty())
    }

    pub(super) fn on_given(&mut self, Given { parcels, rotten }: Given) {
        if let Some((reply, done, next)) = self.plan.questions.current.take() {
            let answer = SettledAnswer::Records { parcels, done, next };
            self.peers.answer(reply, |out| answer.encode(out));
        }
        for (key, block) in rotten {
            self.on_rotten(key, &block);
        }
        self.give_next();
    }
}
