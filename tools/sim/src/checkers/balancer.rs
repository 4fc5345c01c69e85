//! Checks that the balancer goes by the present load: a partition only leaves a Raft group that has
//! just had traffic. Partitions would swing if a load counted after it has ended or moved away.

use std::collections::BTreeMap;

use crate::base::SECOND;
use crate::checkers::Checker;
use hutong_protocol::model::position::LogIndex;

/// The balancer's window, the life of a report, and time to commit the decision.
const LOAD_AGE_MAX: u64 = 8 * SECOND;
/// In the log, these words stand before the group that the balancer takes a partition from.
const MOVES_FROM: &str = " moves from Raft group ";

/// The last growth of each group's journal.
#[derive(Debug, Default)]
pub struct Traffic(BTreeMap<u32, Growth>);

#[derive(Debug)]
struct Growth {
    end: LogIndex,
    at: u64,
}

impl Traffic {
    /// A group's leader has applied the entries up to `end`.
    pub fn applied(&mut self, group: u32, end: LogIndex, now: u64) {
        if self.0.get(&group).is_none_or(|last| last.end < end) {
            self.0.insert(group, Growth { end, at: now });
        }
    }
}

impl Checker<'_> {
    /// Checks a line of a node's log, if it tells of a move by load.
    ///
    /// # Errors
    /// If the partition's group was idle, and no fault can have delayed the reports or the
    /// decision.
    pub fn check_move_by_load(&mut self, line: &str) -> Result<(), String> {
        let Some((_, rest)) = line.split_once(MOVES_FROM) else { return Ok(()) };
        self.report.moves.by_load += 1;
        let group = rest.split(' ').next().and_then(|number| number.parse().ok());
        let growth = group.and_then(|group| self.checks.traffic.0.get(&group));
        let growth = growth.ok_or_else(|| format!("balancer: no traffic explains that {line}"))?;
        let faults = self.hosts.iter().flat_map(|host| {
            [host.paused_until, host.stalled_until, host.slow_until, host.full_last]
        });
        let idle_since = faults.fold(growth.at.max(self.checks.upset_until), u64::max);
        match self.now > idle_since + LOAD_AGE_MAX {
            true => Err(format!("balancer: the group has long been idle, and {line}")),
            false => Ok(()),
        }
    }
}
