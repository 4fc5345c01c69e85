//! The leader uploads the records of lost objects again, from whichever member still has them.
//!
//! Lost records are identified by their offsets. So it doesn't matter which other records a lost
//! pack had, or that its index is lost with it. A lost object stays in the group's state until all
//! its records are in other packs, or are deleted.

use std::time::Duration;

use crate::dense::JobSlot;
use crate::packs::{PackList, PackRecord};
use crate::shard::boundary::output::LogLevel;
use crate::shard::peers::wire::settled::WantedRange;
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::job_slots::Proposal;
use crate::shard::storage::settle::pauses::PAUSE;
use crate::shard::storage::settle::tiering::uploads::{PackBlocks, append};
use hutong_protocol::model::time::Time;

/// The pause between two searches after no member had the records. The search is repeated because a
/// member may have been down.
const VAIN_PAUSE: Duration = Duration::from_secs(30);
/// How many ranges of lost records the log names.
const NAMED_MAX: usize = 128;

/// A leader's search for lost records.
#[derive(Debug, Default)]
pub(super) struct Rescue {
    not_before: Time,
    /// How many searches in a row have found nothing on this disk.
    vain_searches: usize,
}

/// The next step towards uploading lost records again.
pub(super) enum RescueStep {
    /// Upload these blocks from this disk, since they have records of lost packs.
    Upload(PackBlocks),
    /// The records of lost packs must first be settled, or fetched from another node.
    Propose(Proposal),
}

impl Rescue {
    /// The next step, if objects are lost. `may_fetch` says that records could be fetched from
    /// another member now.
    pub fn next_step(&mut self, context: &mut Context<'_>, may_fetch: bool) -> Option<RescueStep> {
        if context.group.log.settled.packed.lost.is_empty() || !context.has_come(self.not_before) {
            return None;
        }
        let lost = lost_records(context)?;
        let found = found_on_disk(context, &lost);
        if !found.is_empty() {
            self.vain_searches = 0;
            return Some(RescueStep::Upload(found));
        }
        self.not_before = context.now.time + PAUSE;
        context.group.log.settled.plan_by(self.not_before);
        if lost.is_empty() {
            drop_lost_index(context);
            return None;
        }
        self.search_elsewhere(context, lost, may_fetch).map(RescueStep::Propose)
    }

    /// Arranges for the records of lost packs to be settled from the journal, or fetched from
    /// another replica. The next search then finds them in this node's dense files.
    fn search_elsewhere(
        &mut self,
        context: &mut Context<'_>,
        lost: Vec<WantedRange>,
        may_fetch: bool,
    ) -> Option<Proposal> {
        let mut are_in_journal = false;
        for (key, offsets) in &lost {
            are_in_journal |= context.group.log.urge_settling(*key, offsets.end);
        }
        if !may_fetch {
            return Some(Proposal::Hurry(JobSlot::Rewrite));
        }
        // A member may have to settle the records first, so each one is asked twice.
        let sessions = 2 * context.other_members().len();
        self.vain_searches += usize::from(!are_in_journal);
        if self.vain_searches > sessions {
            self.not_before = context.now.time + VAIN_PAUSE;
        }
        if self.vain_searches == sessions + 1 {
            log_lost_records(context, &lost);
        }
        (sessions > 0).then_some(Proposal::Fetch(lost))
    }
}

/// The list of packed blocks, once all indexes were read that aren't lost.
fn readable_list<'a>(context: &'a Context<'_>) -> Option<&'a PackList> {
    let packed = &context.group.log.settled.packed;
    let list = packed.list.as_ref()?;
    list.lacking.iter().all(|index| packed.lost.contains_key(index)).then_some(list)
}

/// The packed records that can't be read from the bucket. `None` while that isn't known.
fn lost_records(context: &Context<'_>) -> Option<Vec<WantedRange>> {
    let log = &context.group.log;
    let list = readable_list(context)?;
    let store = &log.stores.packs;
    let is_readable = |pack| store.is_live(pack) && !log.settled.packed.lost.contains_key(&pack);
    let mut lost = Vec::new();
    for (&key, end) in store.ends.iter().filter(|(key, _)| !context.catalog.was_deleted(**key)) {
        let packed = log.partitions.by_key(key)?.log_start()..end.next;
        lost.extend(list.gaps(key, packed, is_readable).into_iter().map(|gap| (key, gap)));
    }
    Some(lost)
}

/// The intact blocks on this disk that have these records, as many as fit into one pack.
fn found_on_disk(context: &Context<'_>, lost: &[WantedRange]) -> PackBlocks {
    let manifest = &context.group.log.settled.manifest;
    let sizes = context.config.memory.packs;
    let blocks = lost.iter().flat_map(|(key, offsets)| {
        let blocks = manifest.blocks_from(*key, offsets.start).iter();
        let blocks = blocks.take_while(|block| block.first < offsets.end);
        let intact = blocks.filter(|block| manifest.flaw(block).is_none());
        intact.map(|block| (*key, block.within(offsets.clone())))
    });
    let mut found = PackBlocks::new();
    let mut bytes = 0;
    for (key, block) in blocks.take(4 * sizes.index_lines) {
        found.entry(key).or_default().push(block);
        bytes += block.bytes as usize;
        if bytes >= sizes.pack {
            break;
        }
    }
    found
}

fn log_lost_records(context: &mut Context<'_>, lost: &[WantedRange]) {
    let named = lost.iter().take(NAMED_MAX).map(|(key, offsets)| {
        format!("offsets {} to {} of {}", offsets.start, offsets.end.0 - 1, context.describe(*key))
    });
    let more = (lost.len() > NAMED_MAX).then(|| format!("{} ranges in all", lost.len()));
    let line = format!(
        "no node that answers has these records of lost objects: {}. Their consumers get \
         KAFKA_STORAGE_ERROR. Put the objects back, start all nodes, or move the consumers past \
         them",
        Vec::from_iter(named.chain(more)).join(", ")
    );
    context.log(LogLevel::Error, &line);
}

/// Drops a lost index and the packs that it has listed. All their records are in other packs.
fn drop_lost_index(context: &mut Context<'_>) {
    let store = &context.group.log.stores.packs;
    let lost = readable_list(context).and_then(|list| list.lacking.first());
    let Some((number, index)) = lost.and_then(|number| store.indexes.get_key_value(number)) else {
        return;
    };
    let is_pack = |object: &u32| store.is_live(*object) && !store.indexes.contains_key(object);
    let objects = index.packs.clone().filter(is_pack).chain([*number]).collect();
    append(context, &PackRecord::Dropped(objects));
}
