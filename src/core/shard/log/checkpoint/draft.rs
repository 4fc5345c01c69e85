//! Encodes a large checkpoint in time slices, while entries are appended and applied. The
//! unfinished checkpoint is a *draft*.
//!
//! Only partitions and consumer groups are encoded in time slices. As in copy-on-write, one that is
//! about to change is encoded first. So the checkpoint has the state of a single moment. The order
//! of partitions doesn't matter.

use super::schedule::Draft;
use super::{Content, end_sized, seal, sections};
use crate::coordinator::store;
use crate::metadata::Catalog;
use crate::shard::log::Log;
use crate::shard::log::partitions::{PartitionSlot, PartitionsDraft};
use crate::shard::log::states::StateKind;
use hutong_protocol::model::release::FeatureLevel;

/// The bytes that are reserved in a checkpoint's buffer for each partition, since a large vector
/// takes long to grow. Unused pages cost no memory.
const PARTITION_BYTES: usize = 384;
const ITEM_BYTES: usize = 192;

impl Log {
    /// Takes a checkpoint after the last applied entry. If the group has more than `slice_items`
    /// partitions and items of consumer groups, `step_checkpoint` encodes them later.
    pub(crate) fn take_checkpoint(
        &mut self,
        catalog: Option<&Catalog>,
        level: FeatureLevel,
        slice_items: usize,
    ) {
        self.settled.on_checkpoint_taken();
        self.settled.packed.on_checkpoint_taken(&self.stores.packs);
        let content = Content::of(self, catalog, level);
        let applied = self.applied();
        let groups = &self.stores.consumer_groups;
        let count = self.partitions.len();
        let items: usize = groups.groups().map(|(_, group)| group.items()).sum();
        if count + items <= slice_items {
            let bytes = content.encode();
            return self.checkpoint.take(applied, bytes.into());
        }
        let mut out = content.header();
        let mut middle = Vec::new();
        let mut consumer_groups_at = 0;
        let mut tail = Vec::new();
        let [first, later @ ..] = StateKind::ALL;
        sections::encode_middle(&content, &mut middle);
        sections::encode_stores(&content, &later, &mut tail);
        let unapplied = content.unapplied;
        let is_missing = vec![true; self.partitions.slot_count()];
        self.stores.draft = (!groups.is_empty()).then(|| {
            consumer_groups_at = sections::begin(&mut middle, first as u32);
            store::Draft::begin(groups, &mut middle)
        });
        out.reserve(count * PARTITION_BYTES + items * ITEM_BYTES + middle.len() + tail.len());
        let section_at = sections::begin(&mut out, sections::PARTITIONS);
        out.extend((count as u64).to_le_bytes());
        self.partitions.draft = Some(Box::new(PartitionsDraft { out, is_missing, unapplied }));
        let draft = Draft {
            applied,
            out: Vec::new(),
            section_at,
            next_slot: 0,
            middle,
            consumer_groups_at,
            tail,
        };
        self.checkpoint.draft = Some(Box::new(draft));
    }

    /// Encodes more of the checkpoint that was taken.
    pub(crate) fn step_checkpoint(&mut self, items: usize) {
        let Some(draft) = &mut self.checkpoint.draft else { return };
        if self.partitions.draft.is_some() {
            let slots = draft.next_slot..draft.next_slot + items;
            draft.next_slot = slots.end;
            slots.for_each(|slot| self.partitions.add_to_draft(PartitionSlot(slot as u32)));
            let whole = self
                .partitions
                .draft
                .take_if(|partitions| draft.next_slot >= partitions.is_missing.len());
            if let Some(whole) = whole {
                draft.out = whole.out;
                end_sized(&mut draft.out, draft.section_at);
                draft.section_at = draft.out.len() + draft.consumer_groups_at;
                draft.out.append(&mut draft.middle);
            }
        } else if let Some(groups) = &mut self.stores.draft {
            if groups.step(&self.stores.consumer_groups, items, &mut draft.out) {
                end_sized(&mut draft.out, draft.section_at);
                self.stores.draft = None;
            }
        } else if let Some(mut draft) = self.checkpoint.draft.take() {
            draft.out.append(&mut draft.tail);
            self.checkpoint.take(draft.applied, seal(draft.out).into());
        }
    }

    /// Drops a checkpoint that isn't written yet, because the group's journal is discarded.
    pub(crate) fn drop_checkpoint(&mut self) {
        self.partitions.draft = None;
        self.stores.draft = None;
        self.checkpoint.draft = None;
        self.checkpoint.taken = None;
    }
}
