//! Goes on without records that are damaged in the only replica of a group.
//!
//! A damaged entry would keep all later segments on the disk. So passes go around it, once several
//! of them have found the very same hole. Its offsets are a gap between blocks from then on.

use std::ops::Range;
use std::time::Duration;

use crate::dense::jobs::settle::Pass;
use crate::dense::{Block, Cleaned};
use crate::partition::Partition;
use crate::shard::boundary::output::LogLevel;
use crate::shard::settle::{PAUSE, Settle, named};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Offset, Position};

/// So many passes in a row stop at a hole, before the next one goes around it.
const SIGHTINGS: u32 = 2;
/// The pause between them if reads have failed, since a disk may recover from that.
const BAD_SECTOR_PAUSE: Duration = Duration::from_secs(30);

/// The known holes, and how many passes in a row have found each.
#[derive(Debug, Default)]
pub(super) struct Holes(Vec<(Range<Position>, u32)>);

impl Settle<'_> {
    /// The holes that the next pass may go around. `None` if no records may be given up now.
    pub(super) fn lasting_holes(&self) -> Option<Vec<Range<Position>>> {
        // An operator who holds retention wants nothing deleted, and may yet mend the segment.
        let may_give_up = self.other_members().is_empty()
            && self.evidence.is_some()
            && !self.catalog.broker_config().holds_retention;
        let lasting = self.plan.passes.holes.0.iter().filter(|(_, count)| *count >= SIGHTINGS);
        may_give_up.then(|| lasting.map(|(hole, _)| hole.clone()).collect())
    }

    /// Counts the holes of a pass, and puts the next one off if it has stopped at one.
    pub(super) fn note_holes(&mut self, pass: &Pass) {
        let passes = &mut self.plan.passes;
        let counted = pass.holes.iter().map(|hole| {
            let known = passes.holes.0.iter().find(|(known, _)| known == hole);
            (hole.clone(), known.map_or(1, |(_, count)| count.saturating_add(1)))
        });
        // Only a pass that has stopped at a hole looks at the rest of the journal.
        let has_seen_all = pass.damage.is_some() && !pass.holes.is_empty();
        let unseen = passes.holes.0.iter().filter(|(hole, _)| {
            !has_seen_all && hole.start >= pass.reached && !pass.holes.contains(hole)
        });
        passes.holes.0 = counted.chain(unseen.cloned()).collect();
        if has_seen_all {
            let pause = if pass.met_bad_sector { BAD_SECTOR_PAUSE } else { PAUSE };
            passes.not_before = self.now.time + pause;
        }
    }

    /// A partition has let go of the journal, though no block has these offsets.
    pub(super) fn on_given_up(&mut self, key: PartitionKey, offsets: &Range<Offset>) {
        self.group.log.settled.may_lack = true;
        let (first, last, partition) = (offsets.start, offsets.end.0 - 1, named(self.catalog, key));
        let line = format!(
            "offsets {first} to {last} of {partition} were in a damaged entry, and the journal \
             goes on without them. Move their consumers past them, or restore a backup"
        );
        self.log(LogLevel::Error, &line);
    }

    /// What a round needs to compact a partition around its missing records: the intact blocks, and
    /// how far these are compacted. `None` if another member may have the records.
    ///
    /// Such a round must keep all tombstones, since the missing records may be put back.
    pub(super) fn around_losses(&self, partition: &Partition) -> Option<(Vec<Block>, Cleaned)> {
        let (key, start, settled) = (partition.key, partition.log_start(), &self.group.log.settled);
        if !settled.may_lack
            || !self.other_members().is_empty()
            || settled.missing(partition).is_empty()
        {
            return None;
        }
        let manifest = &settled.manifest;
        let is_intact = |block: &Block| manifest.flaw(block).is_none();
        let blocks = manifest.blocks_from(key, start).iter().copied().filter(is_intact).collect();
        // The manifest's own state ends at the first damaged block that no round has gone through.
        let until = manifest.cleaned_without_flaws(key);
        let mut cleaned = manifest.cleaned(key).cloned().unwrap_or_default();
        cleaned.add_round(until, self.now.wallclock, i64::MAX);
        Some((blocks, cleaned))
    }
}
