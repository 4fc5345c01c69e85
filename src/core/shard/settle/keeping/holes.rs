//! Goes on without entries that are damaged in the only replica of a group.
//!
//! A *hole* is a part of the journal that a pass can't read. It would keep all later segments on
//! the disk. So passes go around it, once several of them have found the very same hole. Its
//! offsets are a gap between blocks from then on.

use std::ops::Range;
use std::time::Duration;

use crate::dense::jobs::settle::Pass;
use crate::shard::settle::context::Context;
use crate::shard::settle::pauses::PAUSE;
use hutong_protocol::model::position::Position;

/// How many passes in a row must stop at a hole before the next one goes around it.
const STOPS_MIN: u32 = 2;
/// The pause before a pass tries a damaged part of the journal again after the disk has failed to
/// read it. A disk may recover from that.
const BAD_SECTOR_PAUSE: Duration = Duration::from_secs(30);

/// The known holes of a journal.
#[derive(Debug, Default)]
pub(super) struct Holes(Vec<Hole>);

#[derive(Clone, Debug)]
struct Hole {
    positions: Range<Position>,
    /// How many passes in a row have found this hole.
    stops: u32,
}

impl Holes {
    /// The holes that the next pass may go around. `None` if no records may be given up now.
    pub fn lasting(&self, context: &Context<'_>) -> Option<Vec<Range<Position>>> {
        // An operator who holds retention wants nothing deleted, and may yet repair the segment.
        let may_give_up = context.is_only_member()
            && context.evidence.is_some()
            && !context.catalog.broker_config().holds_retention;
        let lasting = self.0.iter().filter(|hole| hole.stops >= STOPS_MIN);
        may_give_up.then(|| lasting.map(|hole| hole.positions.clone()).collect())
    }

    /// Counts the holes that a pass has found. If it has stopped at one, returns how long the next
    /// pass must wait.
    pub fn on_pass(&mut self, pass: &Pass) -> Option<Duration> {
        let found = pass.holes.iter().map(|positions| {
            let known = self.0.iter().find(|hole| hole.positions == *positions);
            let stops = known.map_or(1, |hole| hole.stops.saturating_add(1));
            Hole { positions: positions.clone(), stops }
        });
        // Only a pass that has stopped at a hole searches the rest of the journal for more.
        let has_stopped = pass.damage.is_some() && !pass.holes.is_empty();
        let not_reached = self.0.iter().filter(|Hole { positions, .. }| {
            !has_stopped && positions.start >= pass.reached && !pass.holes.contains(positions)
        });
        self.0 = found.chain(not_reached.cloned()).collect();
        has_stopped.then_some(if pass.met_bad_sector { BAD_SECTOR_PAUSE } else { PAUSE })
    }
}
