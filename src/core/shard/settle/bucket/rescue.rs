//! The leader uploads the records of lost objects again, from whichever member still has them.
//!
//! It goes by offsets. So it doesn't matter which other records a lost pack had, or that its index
//! is lost with it. A lost object counts until all its records are in other packs, or are deleted.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::dense::{Block, Lane};
use crate::packs::record::NO_PACK;
use crate::packs::{PackList, Record};
use crate::shard::boundary::output::LogLevel;
use crate::shard::peers::settled_wire::Wanted;
use crate::shard::settle::{PAUSE, Settle, named};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// The pause between two searches after all members were asked in vain. One may have been down.
const VAIN_PAUSE: Duration = Duration::from_secs(30);

/// How many ranges of lost records the log names.
const NAMED_MAX: usize = 128;

/// The state of a leader's search for lost records.
#[derive(Debug, Default)]
pub(super) struct Rescue {
    not_before: Time,
    /// How many searches in a row have found nothing on this disk.
    in_vain: usize,
}

impl Settle<'_> {
    /// Takes the next step, if objects are lost.
    pub(super) fn rescue(&mut self) {
        if self.group.log.settled.packed.lost.is_empty()
            || self.plan.bucket.lead.uploads.has_chore()
            || !self.may_pack()
            || !self.has_come(self.plan.bucket.lead.rescue.not_before)
        {
            return;
        }
        let Some(lost) = self.lost_records() else { return };
        let found = self.found_on_disk(&lost);
        if !found.is_empty() {
            self.plan.bucket.lead.rescue.in_vain = 0;
            self.renew_indexes_of(&found);
            return self.make_pack(found, Some(NO_PACK), None);
        }
        self.plan.bucket.lead.rescue.not_before = self.now.time + PAUSE;
        self.group.log.settled.plan_by(self.now.time + PAUSE);
        if lost.is_empty() { self.drop_lost_index() } else { self.search_elsewhere(lost) }
    }

    /// The list, once all indexes were read that can be.
    fn readable_list(&self) -> Option<&PackList> {
        let packed = &self.group.log.settled.packed;
        packed
            .list
            .as_ref()
            .filter(|list| list.lacking.iter().all(|index| packed.lost.contains_key(index)))
    }

    /// The packed records that can't be read from the bucket. `None` while that isn't known.
    fn lost_records(&self) -> Option<Vec<Wanted>> {
        let (log, list, mut lost) = (&self.group.log, self.readable_list()?, Vec::new());
        let is_there = |number| {
            log.stores.packs.counts(number) && !log.settled.packed.lost.contains_key(&number)
        };
        for (&key, end) in
            log.stores.packs.ends.iter().filter(|(key, _)| !self.catalog.was_deleted(**key))
        {
            let start = log.partitions.by_key(key)?.log_start();
            lost.extend(
                list.gaps(key, start..end.next, is_there).into_iter().map(|gap| (key, gap)),
            );
        }
        Some(lost)
    }

    /// Intact blocks with these records, for one pack.
    fn found_on_disk(&self, lost: &[Wanted]) -> BTreeMap<PartitionKey, Vec<Block>> {
        let (manifest, sizes) = (&self.group.log.settled.manifest, self.config.memory.packs);
        let blocks = lost.iter().flat_map(|(key, offsets)| {
            let blocks = manifest.blocks_from(*key, offsets.start).iter();
            let blocks = blocks.take_while(|block| block.first < offsets.end);
            blocks
                .filter(|block| manifest.flaw(block).is_none())
                .map(|block| (*key, block.within(offsets.clone())))
        });
        let (mut found, mut bytes) = (BTreeMap::<_, Vec<_>>::new(), 0);
        for (key, block) in blocks.take(4 * sizes.index_lines) {
            found.entry(key).or_default().push(block);
            bytes += block.bytes as usize;
            if bytes >= sizes.pack {
                break;
            }
        }
        found
    }

    /// Has the indexes that name these records in lost packs written anew. An older node
    /// would prefer them to the new pack.
    fn renew_indexes_of(&mut self, found: &BTreeMap<PartitionKey, Vec<Block>>) {
        let log = &self.group.log;
        let Some(list) = &log.settled.packed.list else { return };
        for (key, new) in
            found.iter().flat_map(|(key, blocks)| blocks.iter().map(move |block| (key, block)))
        {
            for old in list.blocks_from(*key, new.first).take_while(|old| old.first < new.next) {
                let mut later = log.stores.packs.indexes.range(old.file.0..);
                let index = later.find(|(_, index)| index.packs.contains(&old.file.0));
                self.plan.bucket.lead.chores.to_renew.extend(index.map(|(number, _)| *number));
            }
        }
    }

    /// Has the records settled or fetched from another member, so that the next search finds them.
    fn search_elsewhere(&mut self, lost: Vec<Wanted>) {
        let mut are_in_journal = false;
        for (key, offsets) in &lost {
            let partition = self.group.log.partitions.by_key(*key);
            are_in_journal |= partition.is_some_and(|it| it.journal_from() < offsets.end);
            self.urge_settling(*key, offsets.end);
        }
        if self.is_running(Lane::Rewrite) || self.plan.pull.is_asking() {
            return self.hurry(Lane::Rewrite);
        }
        // A member may have to settle the records first, so each one is asked twice.
        let visits = 2 * self.other_members().len();
        let rescue = &mut self.plan.bucket.lead.rescue;
        rescue.in_vain += usize::from(!are_in_journal);
        if rescue.in_vain > visits {
            rescue.not_before = self.now.time + VAIN_PAUSE;
        }
        if rescue.in_vain == visits + 1 {
            self.tell_of_lost_records(&lost);
        }
        if visits > 0 {
            self.visit(lost, None);
        }
    }

    fn tell_of_lost_records(&mut self, lost: &[Wanted]) {
        let named = lost.iter().take(NAMED_MAX).map(|(key, offsets)| {
            let (first, last) = (offsets.start, Offset(offsets.end.0 - 1));
            format!("offsets {first} to {last} of {}", named(self.catalog, *key))
        });
        let more = (lost.len() > NAMED_MAX).then(|| format!("{} ranges in all", lost.len()));
        let line = format!(
            "no node that answers has these records of lost objects: {}. Their consumers get \
             KAFKA_STORAGE_ERROR. Put the objects back, start all nodes, or move the consumers \
             past them",
            Vec::from_iter(named.chain(more)).join(", ")
        );
        self.log(LogLevel::Error, &line);
    }

    /// All records are in other packs, so a lost index and the packs that it lists are needless.
    fn drop_lost_index(&mut self) {
        let store = &self.group.log.stores.packs;
        let number = self.readable_list().and_then(|list| list.lacking.first());
        let Some((number, index)) = number.and_then(|it| store.indexes.get_key_value(it)) else {
            return;
        };
        let packs =
            index.packs.clone().filter(|it| store.counts(*it) && !store.indexes.contains_key(it));
        self.propose(&Record::Dropped(packs.chain([*number]).collect()));
    }
}
