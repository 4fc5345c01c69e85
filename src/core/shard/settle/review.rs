//! The plan of a group with too many partitions for one turn.
//!
//! A *review* goes through the partitions in steps, and notes what the plan needs to know of them.
//! These notes may be outdated when the jobs begin, just as if the jobs had waited for a thread.
//! Only rounds of compaction are checked again.

use std::ops::Range;

use crate::dense::Lane;
use crate::shard::settle::notes::{Review, Unsettled};
use crate::shard::settle::{Allowed, Settle};
use hutong_protocol::model::position::Position;

impl Settle<'_> {
    /// Goes on with work that was too much for one turn.
    pub(crate) fn step(&mut self) {
        if !self.plan.reports.is_empty() {
            return self.take_in();
        }
        let is_wanted = self.plan.review.is_none() && std::mem::take(&mut self.plan.wants_review);
        let review = self.plan.review.take().or_else(|| is_wanted.then(|| self.begin_review()));
        // A snapshot brings other partitions.
        let is_valid = self.group.log.partitions.reviewed_oldest.is_some()
            && self.allowed >= Allowed::Settling
            && !(self.group.following.is_closed() || self.group.is_filling());
        let Some(mut review) = review.filter(|_| is_valid) else { return };
        let log = &mut self.group.log;
        let (next, slots) =
            (review.next..review.next + self.config.step_items, log.partitions.slot_count());
        log.follow_erasures(self.catalog, self.outputs);
        if next.start < slots.max(log.settled.manifest.row_count()) {
            review.next = next.end;
            log.settled.trim_rows(next.clone(), &log.partitions);
            self.look_at(next.start.min(slots)..next.end.min(slots), &mut review);
        } else if let Some(unsettled) = review.unsettled.take() {
            log.settled.manifest.drop_empty_rows();
            log.partitions.reviewed_oldest = Some(unsettled.oldest);
            self.remove_dead_files();
            self.erase_journal();
            self.settle(Some(unsettled));
            if self.group.trim() > 0 {
                self.group.log.give_out(self.outputs);
            }
        } else {
            log.settled.waits = review.waits.into_iter().collect();
            let slots = review.due.iter().filter_map(|due| log.partitions.slot(due.key));
            let slots = Vec::from_iter(slots.map(|slot| slot.0 as usize));
            self.remove_dead_files();
            self.plan_bucket(review.bucket);
            self.ask_about_tombstones(review.ripe);
            let due = self.due_rounds(slots, &mut Vec::new());
            return self.plan_rewrites(due);
        }
        self.plan.review = Some(review);
    }

    fn begin_review(&mut self) -> Review {
        let log = &mut self.group.log;
        log.partitions.reviewed_oldest.get_or_insert(Position(0));
        let (oldest, flushed) = (log.applied().end, log.journal.flush_position());
        let unsettled = Unsettled { oldest, limit: oldest.min(flushed), ..Unsettled::default() };
        Review { unsettled: Some(unsettled), ..Review::default() }
    }

    fn look_at(&mut self, slots: Range<usize>, review: &mut Review) {
        let log = &mut self.group.log;
        log.settled.forget_aborted(&mut log.partitions, slots.clone());
        if let Some(found) = &mut review.unsettled {
            found.oldest = found.oldest.min(self.oldest(slots.clone()));
            found.merits_checkpoint |= self.tombstones_await_checkpoint(slots.clone());
            if !self.is_running(Lane::Settle) {
                found.all.extend(self.settlers(slots.clone(), true));
                found.early.extend(self.settlers(slots.clone(), false));
            }
        }
        self.look_for_bucket(slots.clone(), &mut review.bucket);
        let partitions = self.group.log.partitions.within(slots.clone());
        review.ripe.extend(partitions.filter_map(|it| self.question(it.key)));
        review.due.extend(self.due_rounds(slots, &mut review.waits));
        review.due.sort_by_key(|due| std::cmp::Reverse(due.rank));
        review.due.truncate(2 * self.config.step_items);
    }
}
