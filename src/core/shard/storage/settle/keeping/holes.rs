//! Skips entries that are damaged in the only replica of a group, so that settling can go on.
//!
//! A *hole* is a part of the journal that a settle job can't read. It would keep all later segments
//! on the disk. So settle jobs skip it, once several of them have found the very same hole. Its
//! offsets are a gap between blocks from then on.

use std::ops::Range;
use std::time::Duration;

use crate::dense::jobs::settle::SettleProgress;
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::pauses::PAUSE;
use hutong_protocol::model::position::Position;

/// How many settle jobs in a row must stop at a hole before the next one skips it.
const STOPS_MIN: u32 = 2;
/// The pause before a settle job tries a damaged part of the journal again after the disk has
/// failed to read it. A disk may recover from that.
const BAD_SECTOR_PAUSE: Duration = Duration::from_secs(30);

/// The known holes of a journal.
#[derive(Debug, Default)]
pub(super) struct Holes(Vec<Hole>);

#[derive(Clone, Debug)]
struct Hole {
    positions: Range<Position>,
    /// How many settle jobs in a row have found this hole.
    stops: u32,
}

impl Holes {
    /// The holes that the next settle job may skip. `None` if no loss of records may be accepted
    /// now.
    pub fn lasting(&self, context: &Context<'_>) -> Option<Vec<Range<Position>>> {
        // An operator who has set `hutong.retention.hold` wants nothing deleted, and may yet repair
        // the segment.
        let may_give_up = context.is_only_member()
            && context.proof.is_some()
            && !context.catalog.broker_config().holds_retention;
        let lasting = self.0.iter().filter(|hole| hole.stops >= STOPS_MIN);
        may_give_up.then(|| lasting.map(|hole| hole.positions.clone()).collect())
    }

    /// Counts the holes that a settle job has found. If the job has stopped at one, returns how
    /// long the next job must wait.
    pub fn on_settle_job(&mut self, progress: &SettleProgress) -> Option<Duration> {
        let found = progress.holes.iter().map(|positions| {
            let known = self.0.iter().find(|hole| hole.positions == *positions);
            let stops = known.map_or(1, |hole| hole.stops.saturating_add(1));
            Hole { positions: positions.clone(), stops }
        });
        // Only a job that has stopped at a hole searches the rest of the journal for more. After
        // any other job, the holes that it hasn't reached stay known.
        let has_stopped = progress.damage.is_some() && !progress.holes.is_empty();
        let not_reached = self.0.iter().filter(|Hole { positions, .. }| {
            !has_stopped
                && positions.start >= progress.reached
                && !progress.holes.contains(positions)
        });
        self.0 = found.chain(not_reached.cloned()).collect();
        has_stopped.then_some(if progress.met_bad_sector { BAD_SECTOR_PAUSE } else { PAUSE })
    }
}
