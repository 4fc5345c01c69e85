//! A sliding window over the traffic of all groups. It covers the last `hutong.balance.delay.ms`,
//! divided into a few periods.
//!
//! An average would mistake a short burst for lasting load. So a shard only counts as overloaded if
//! it is so in each period. The window is cleared when the layout changes, so no move is made for a
//! load that an earlier move has already taken away.

use std::collections::VecDeque;
use std::time::Duration;

use crate::metadata::layout::loads::{GroupLoad, Loads};
use crate::metadata::layout::overload::Overload;
use crate::metadata::{Catalog, Layout};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

/// How many periods a window has at most.
const PERIODS_MAX: u32 = 6;
/// A period must see several reports, or their timing would look like a change of traffic.
const PERIOD_MIN: Duration = Duration::from_secs(3);

/// Where the journals ended at the borders of the last periods.
#[derive(Debug, Default)]
pub(crate) struct TrafficWindow {
    /// The epoch of the layout, and the length of the window, with which the samples were taken.
    taken_with: (u64, Duration),
    samples: VecDeque<TrafficSample>,
}

#[derive(Debug)]
struct TrafficSample {
    at: Time,
    /// The end of each group's journal, in the order of the groups' numbers.
    ends: Vec<Position>,
}

impl TrafficWindow {
    /// Forgets all traffic.
    pub fn clear(&mut self) {
        self.samples.clear();
    }

    /// Notes where the journals end, if a period is over. If the window is full then, returns the
    /// shards that were overloaded in each of its periods, and the loads of the whole window.
    /// `layout` is the catalog's, with the shards of all nodes.
    pub fn sample(
        &mut self,
        ends: Vec<Position>,
        catalog: &Catalog,
        layout: &Layout,
        now: Time,
    ) -> Option<(Vec<Overload>, Loads)> {
        let config = catalog.broker_config().balance;
        let taken_with = (layout.epoch, config.delay);
        if std::mem::replace(&mut self.taken_with, taken_with) != taken_with {
            self.clear();
        }
        let periods = (config.delay.div_duration_f64(PERIOD_MIN) as u32).clamp(1, PERIODS_MAX);
        if self.samples.back().is_some_and(|last| now.since(last.at) < config.delay / periods) {
            return None;
        }
        self.samples.push_back(TrafficSample { at: now, ends });
        if self.samples.len() <= periods as usize {
            return None;
        }
        let overloads = |loads: &Loads| layout.overloads(loads, config.busy_bytes_per_second);
        let loads = self.loads(0, periods as usize, catalog);
        let mut lasting = overloads(&loads);
        for period in 0..periods as usize {
            let then = overloads(&self.loads(period, period + 1, catalog));
            lasting.retain(|overload| then.iter().any(|other| other.shard == overload.shard));
        }
        self.samples.pop_front();
        Some((lasting, loads))
    }

    /// The traffic between two samples.
    fn loads(&self, first: usize, last: usize, catalog: &Catalog) -> Loads {
        let first = &self.samples[first];
        let last = &self.samples[last];
        let seconds = last.at.since(first.at).as_secs_f64();
        let groups = catalog.layout().group_ids().zip(first.ends.iter().zip(&last.ends));
        Loads::of_groups(Vec::from_iter(groups.map(|(group, (from, to))| GroupLoad {
            partitions: catalog.partitions_in(group),
            bytes: 0,
            bytes_per_second: (to.0.saturating_sub(from.0) as f64 / seconds) as u64,
        })))
    }
}
