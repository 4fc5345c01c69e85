//! Looks at the oldest record of each queue, so that operators can see its age. A queue has only
//! offsets, so the record's batch is read, one queue at a time.

use super::Sharing;
use super::spot::Spot;
use crate::journal::page::Page;
use crate::queues::{Oldest, QueueId};
use crate::shard::clients::fetch::{Found, Read, ReadFor};
use hutong_protocol::kafka::error_code::ErrorCode;

/// How many queues are looked at in one turn.
const QUEUES_PER_TURN: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Ages {
    /// The queues that are left of this round.
    pub round: Vec<QueueId>,
    is_reading: bool,
}

impl<P: Page> Sharing<'_, P> {
    /// Goes on with the round. Returns whether more could follow at once.
    pub(super) fn look_at_oldest(&mut self) -> bool {
        for _ in 0..QUEUES_PER_TURN {
            let ages = &mut self.state.ages;
            let Some(id) = ages.round.pop_if(|_| !ages.is_reading) else { return false };
            let Some(read) = self.oldest_to_read(id) else { continue };
            let now = self.now.time;
            let (fetches, mut context) = self.fetching();
            match fetches.read_for_queue(now, ReadFor::Age(id), read, &mut context) {
                Some(found) => self.on_oldest_found(id, found),
                None => self.state.ages.is_reading = true,
            }
        }
        true
    }

    /// `None` if the queue is empty, or its oldest record is known.
    fn oldest_to_read(&mut self, id: QueueId) -> Option<Read> {
        let spot = Spot::of_queue(self.catalog, id)?;
        let state = spot.state(&self.groups.get(spot.place.group)?.log, self.now)?;
        let seen_at = self.now.wallclock.0;
        let is_known = spot.with(self.groups, self.now, |live, _| {
            live.oldest.take_if(|_| state.lag == 0);
            let known = live.oldest.as_mut().filter(|oldest| oldest.offset == state.start);
            known.map(|oldest| oldest.seen_at = seen_at).is_some()
        })?;
        let (place, offsets) = (spot.place, state.start..i64::MAX);
        let read = Read { place, offsets, bytes_max: Some(1), committed_only: false, since: None };
        (state.lag > 0 && !is_known).then_some(read)
    }

    pub(super) fn on_oldest_found(&mut self, id: QueueId, found: Result<Found<P>, ErrorCode>) {
        self.state.ages.is_reading = false;
        let (Some(spot), Ok(found)) = (Spot::of_queue(self.catalog, id), found) else { return };
        let (offset, seen_at) = (found.covered.start, self.now.wallclock.0);
        let timestamp = found.batches().next().map(|(_, batch)| batch.max_timestamp);
        let oldest =
            timestamp.filter(|it| *it >= 0).map(|timestamp| Oldest { offset, timestamp, seen_at });
        spot.with(self.groups, self.now, |live, _| live.oldest = oldest);
    }
}
