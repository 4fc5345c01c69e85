//! The recent traffic of a shard's partitions, as counters with exponential decay. It is only
//! counted while the balancer may move partitions, and costs one comparison otherwise.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use rustc_hash::FxHashMap;

use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};

/// How many partitions a shard reports.
const BUSIEST_MAX: usize = 64;

/// The bytes that were committed to each partition. Older bytes count less.
#[derive(Debug, Default)]
pub(crate) struct PartitionTraffic {
    /// `None` while nothing is counted.
    bytes: Option<FxHashMap<PartitionKey, u64>>,
}

impl PartitionTraffic {
    /// Begins or stops counting.
    pub fn switch(&mut self, is_on: bool) {
        self.bytes = is_on.then(|| self.bytes.take().unwrap_or_default());
    }

    /// Whether traffic is counted.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.bytes.is_some()
    }

    /// Counts committed bytes.
    #[inline]
    pub fn add(&mut self, key: PartitionKey, bytes: u32) {
        if let Some(all) = &mut self.bytes {
            *all.entry(key).or_default() += u64::from(bytes);
        }
    }

    /// Returns the busiest partitions, each with its share of its group's traffic in parts per
    /// million. Must be called once a second, since it also decays the counters, with `window` as
    /// the time constant. `group_of` returns a partition's group if this shard leads that group.
    pub fn busiest(
        &mut self,
        window: Duration,
        group_of: impl Fn(PartitionKey) -> Option<RaftGroupId>,
    ) -> Vec<(PartitionKey, u32)> {
        let Some(all) = &mut self.bytes else { return Vec::new() };
        let mut led = Vec::new();
        let mut totals = BTreeMap::<_, u64>::new();
        all.retain(|key, bytes| {
            if let Some(group) = group_of(*key) {
                *totals.entry(group).or_default() += *bytes;
                led.push((Reverse(*bytes), *key, group));
            }
            *bytes -= bytes.div_ceil(window.as_secs().max(2));
            *bytes > 0
        });
        if led.len() > BUSIEST_MAX {
            led.select_nth_unstable(BUSIEST_MAX);
            led.truncate(BUSIEST_MAX);
        }
        led.sort_unstable();
        let ppm =
            |bytes: u64, group| u128::from(bytes) * 1_000_000 / u128::from(totals[&group].max(1));
        led.into_iter()
            .map(|(Reverse(bytes), key, group)| (key, ppm(bytes, group) as u32))
            .collect()
    }
}
