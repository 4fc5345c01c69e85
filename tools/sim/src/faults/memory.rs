//! Gives the shards memory for their journal caches, and takes it away at any moment.
//!
//! A third of the runs have no memory for older entries, so that all reads meet the disk and its
//! faults. The sizes come from a random generator of their own, so those runs are as they would be
//! without this file.

use std::time::Duration;

use crate::base::{Event, Fault, Lie, MS, Random, SECOND, ShardAddress};
use crate::world::World;
use hutong_core::shard::boundary::cache::CacheLimit;
use hutong_core::shard::input::Input;

/// From a few entries to all that a run writes.
const SIZES: [usize; 7] = [0, 16 << 10, 256 << 10, 2 << 20, 16 << 20, 1 << 30, 1 << 30];
const AGES: [Option<Duration>; 4] =
    [None, None, Some(Duration::from_secs(2)), Some(Duration::from_secs(20))];
/// The mean time between two looks at the shards.
const LOOK_EVERY: u64 = 300 * MS;

/// The memory of all nodes.
pub struct Memory {
    random: Random,
    /// The chance in percent that a shard with memory gets another limit at a look. `None` if no
    /// shard gets any memory.
    change_percent: Option<u64>,
    age: Option<Duration>,
}

impl Memory {
    /// A planted bug must meet the disk, so such a run has no older entries.
    pub fn new(seed: u64, lie: Lie) -> Memory {
        let mut random = Random::new(seed ^ 0x63_6163_6865);
        let change_percent = random.pick(&[None, None, Some(0), Some(2), Some(5), Some(30)]);
        let age = random.pick(&AGES);
        Memory { random, change_percent: change_percent.filter(|_| lie == Lie::Honest), age }
    }

    /// Plans the first look, if the run has any.
    pub fn begin(&self, world: &mut World) {
        if self.change_percent.is_some() {
            world.events.push(SECOND / 10, Event::Fault(Fault::Memory));
        }
    }

    /// Gives memory to the shards that have none, and changes that of some others.
    pub fn change(&mut self, world: &mut World) {
        for node in 0..world.hosts.len() {
            let shards = world.hosts[node].node.as_ref().map_or(0, |process| process.shards.len());
            for shard in 0..shards as u16 {
                self.change_shard(world, ShardAddress { node, shard });
            }
        }
        let at = world.now + self.random.around(LOOK_EVERY);
        world.events.push(at, Event::Fault(Fault::Memory));
    }

    fn change_shard(&mut self, world: &mut World, place: ShardAddress) {
        let now = world.clocks(place.node).time;
        let Some(running) = world.running(place).filter(|running| !running.stopped) else { return };
        let used = running.shard.cache_use(now);
        if used.older_bytes_max > 0 && !self.random.chance(self.change_percent.unwrap_or(0)) {
            return;
        }
        let bytes = self.random.pick(&SIZES);
        world.report.counts.shrunk_caches += u64::from(bytes < used.older_bytes);
        world.trace.event(world.now, &[159, place.node as u64, bytes as u64], || {
            format!("{place:?} may cache {bytes} bytes, and has {}", used.older_bytes)
        });
        world.input(place, Input::CacheLimit(CacheLimit { bytes, age: self.age }));
    }
}
