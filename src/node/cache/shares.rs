//! Decides how many arenas of memory each shard has for the older entries of its journals.
//!
//! A shard gets what it needs while there is enough. After that, memory goes from the shard whose
//! cache covers the longest time to the one whose cache covers the shortest. So a busy shard may
//! have most of the memory, and yet no shard is left without.

use std::time::Duration;

use super::CHECK_INTERVAL;
use super::bounds::CacheBounds;
use crate::os::disk_memory::{ARENA_BYTES, GRADUAL_BYTES_PER_SECOND};

/// After memory was short, the cache doesn't grow for this many checks.
const CALM_CHECKS: u32 = 50;
/// A shard gives back arenas once it hasn't needed them for this many checks.
const SURPLUS_CHECKS: u32 = 50;
/// It then gives back one arena in this many checks.
const RELEASE_CHECKS: u32 = 5;
/// The same for a shard that writes, and so frees its pages gradually.
const GRADUAL_RELEASE_CHECKS: u32 =
    (ARENA_BYTES / GRADUAL_BYTES_PER_SECOND * CHECKS_PER_SECOND) as u32;
const CHECKS_PER_SECOND: usize = 1000 / CHECK_INTERVAL.as_millis() as usize;
/// A shard only gives memory to another one if its cache covers more time by this factor, and by
/// `LEAD`.
const LEAD_FACTOR: f64 = 1.25;
const LEAD: Duration = Duration::from_secs(1);

/// The state of the memory that the process may take, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Supply {
    /// The cache may grow by `spare`.
    Enough {
        spare: usize,
    },
    Short {
        by: usize,
    },
}

impl Supply {
    pub fn scarcer(self, other: Supply) -> Supply {
        match (self, other) {
            (Supply::Enough { spare }, Supply::Enough { spare: other }) => {
                Supply::Enough { spare: spare.min(other) }
            }
            (Supply::Short { by }, Supply::Short { by: other }) => {
                Supply::Short { by: by.max(other) }
            }
            (Supply::Enough { .. }, short) | (short, Supply::Enough { .. }) => short,
        }
    }
}

/// What a shard has last reported.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Need {
    /// The size of the shard's older entries, with those that will soon be added.
    pub bytes: usize,
    /// The time for which the shard's cache has the entries that are needed.
    pub covers: Duration,
    pub is_writing: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct CacheShare {
    arenas: usize,
    /// How many arenas the shard needs, within its own bound.
    wanted: usize,
    covers: Duration,
    is_writing: bool,
    /// For how many checks in a row the shard has had more arenas than it needs.
    surplus_checks: u32,
    /// The most arenas that the shard has needed in these checks.
    most_wanted: usize,
}

impl CacheShare {
    /// Gives back arenas that the shard hasn't needed for a while, one at a time.
    fn release_surplus(&mut self) {
        self.surplus_checks += 1;
        self.most_wanted = self.most_wanted.max(self.wanted);
        let overdue = self.surplus_checks.checked_sub(SURPLUS_CHECKS);
        // One spare arena stays, so that a light load doesn't get a new one for each entry.
        let is_needed = |wanted: usize| self.arenas <= wanted + 1;
        let pace = if self.is_writing { GRADUAL_RELEASE_CHECKS } else { RELEASE_CHECKS };
        if is_needed(self.wanted) || (overdue.is_some() && is_needed(self.most_wanted)) {
            (self.surplus_checks, self.most_wanted) = (0, 0);
        } else if overdue.is_some_and(|checks| checks.is_multiple_of(pace)) {
            self.arenas -= 1;
        }
    }
}

/// The arenas of all shards.
#[derive(Debug, Default)]
pub(super) struct CacheShares {
    bounds: CacheBounds,
    shares: Vec<CacheShare>,
    /// How many more arenas the free memory allows until the next check.
    spare_arenas: usize,
    /// For how many more checks the cache doesn't grow.
    calm_checks: u32,
    /// The shortage for which arenas were taken back since the last check, in bytes.
    covered_shortage: usize,
}

impl CacheShares {
    /// No shard has any memory at first.
    pub fn new(bounds: CacheBounds, shards: usize) -> CacheShares {
        CacheShares {
            bounds,
            shares: vec![CacheShare::default(); shards],
            ..CacheShares::default()
        }
    }

    /// The number of arenas of each shard.
    pub fn arenas(&self) -> impl Iterator<Item = usize> {
        self.shares.iter().map(|share| share.arenas)
    }

    /// Whether the system or a shard needs the memory that shards give back.
    pub fn is_pressing(&self) -> bool {
        self.calm_checks > 0 || self.neediest().is_some()
    }

    /// Takes the shards' reports. Returns whether any shard has memory, or needs some.
    pub fn is_needed(&mut self, needs: Vec<Need>) -> bool {
        for (share, need) in self.shares.iter_mut().zip(needs) {
            share.wanted = need.bytes.div_ceil(ARENA_BYTES).min(self.bounds.shard_arenas());
            share.covers = need.covers;
            share.is_writing = need.is_writing;
        }
        self.shares.iter().any(|share| share.arenas > 0 || share.wanted > 0)
    }

    /// Takes arenas back that are needed elsewhere, or not at all.
    pub fn check(&mut self, supply: Supply) {
        self.covered_shortage = 0;
        self.calm_checks = self.calm_checks.saturating_sub(1);
        self.shares.iter_mut().for_each(CacheShare::release_surplus);
        match supply {
            Supply::Enough { spare } => {
                self.spare_arenas = spare / ARENA_BYTES;
                self.even_out();
            }
            Supply::Short { .. } => self.glance(supply),
        }
    }

    /// Takes arenas back if memory has become shorter since the last check. The shards need a
    /// moment to free what they have already lost.
    pub fn glance(&mut self, supply: Supply) {
        let Supply::Short { by } = supply else { return };
        // Twice the shortage is given back, since the program that causes it may still grow.
        let arenas = (2 * by.saturating_sub(self.covered_shortage)).div_ceil(ARENA_BYTES);
        self.covered_shortage += arenas * ARENA_BYTES / 2;
        self.give_back(arenas);
    }

    fn give_back(&mut self, arenas: usize) {
        self.on_refusal();
        self.shares.iter_mut().for_each(|share| share.arenas = share.arenas.min(share.wanted));
        for _ in 0..arenas {
            let largest = self.shares.iter_mut().max_by_key(|share| share.arenas);
            let Some(largest) = largest.filter(|share| share.arenas > 0) else { return };
            largest.arenas -= 1;
        }
    }

    /// If a shard needs an arena and there is none, takes one from a shard that covers more time.
    fn even_out(&mut self) {
        let Some(needy) = self.neediest().filter(|_| self.calm_checks == 0 && !self.has_room())
        else {
            return;
        };
        let enough = self.shares[needy].covers.mul_f64(LEAD_FACTOR) + LEAD;
        let donors = self.shares.iter_mut().filter(|share| {
            share.arenas > share.wanted || (share.arenas > 0 && share.covers > enough)
        });
        if let Some(donor) = donors.max_by_key(|share| (share.arenas > share.wanted, share.covers))
        {
            donor.arenas -= 1;
        }
    }

    fn neediest(&self) -> Option<usize> {
        let needy = self.shares.iter().enumerate().filter(|(_, share)| share.wanted > share.arenas);
        needy.min_by_key(|(_, share)| share.covers).map(|(shard, _)| shard)
    }

    fn has_room(&self) -> bool {
        self.spare_arenas > 0
            && self.calm_checks == 0
            && self.arenas().sum::<usize>() < self.bounds.node_arenas()
    }

    /// The shard for which the next arena should be made ready, if any.
    pub fn next_to_grow(&self) -> Option<usize> {
        self.neediest().filter(|_| self.has_room())
    }

    /// An arena for this shard is ready. Returns false if memory has become short meanwhile.
    pub fn grow(&mut self, shard: usize) -> bool {
        let grows = self.calm_checks == 0;
        self.shares[shard].arenas += usize::from(grows);
        self.spare_arenas = self.spare_arenas.saturating_sub(1);
        grows
    }

    /// The system has no memory to give.
    pub fn on_refusal(&mut self) {
        self.calm_checks = CALM_CHECKS;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLENTY: Supply = Supply::Enough { spare: usize::MAX };

    /// Shards that each write a number of arenas in a second, into caches that keep 300 seconds.
    struct SimulatedShards {
        shares: CacheShares,
        rates: Vec<f64>,
        /// How many arenas each shard has filled.
        filled: Vec<f64>,
        /// Whether they write, even if their caches keep nothing.
        are_writing: bool,
    }

    impl SimulatedShards {
        fn new(arenas: usize, rates: &[f64]) -> SimulatedShards {
            let bytes = arenas * ARENA_BYTES;
            let bounds = CacheBounds { node_bytes: bytes, shard_bytes: bytes, age: None };
            let shares = CacheShares::new(bounds, rates.len());
            let filled = vec![0.0; rates.len()];
            SimulatedShards { shares, rates: rates.to_vec(), filled, are_writing: false }
        }

        /// Returns the arenas of each shard after this many checks, of which a second has ten.
        fn run(&mut self, checks: u32, supply: Supply) -> Vec<usize> {
            for _ in 0..checks {
                let shards = self.filled.iter_mut().zip(&self.rates).zip(self.shares.arenas());
                let needs = shards.map(|((filled, rate), arenas)| {
                    *filled = (*filled + rate / 10.0).min(arenas as f64).min(300.0 * rate);
                    let covers = if *rate > 0.0 { *filled / rate } else { 300.0 };
                    let bytes = ((*filled + rate / 2.0) * ARENA_BYTES as f64) as usize;
                    Need {
                        bytes,
                        covers: Duration::from_secs_f64(covers),
                        is_writing: self.are_writing,
                    }
                });
                let needs = needs.collect();
                if self.shares.is_needed(needs) {
                    self.shares.check(supply);
                }
                while let Some(shard) = self.shares.next_to_grow() {
                    assert!(self.shares.grow(shard));
                }
                assert!(self.shares.arenas().sum::<usize>() <= self.shares.bounds.node_arenas());
            }
            self.shares.arenas().collect()
        }
    }

    #[test]
    fn a_busy_shard_gets_most_of_the_memory_and_shares_it_when_another_gets_busy() {
        let mut node = SimulatedShards::new(100, &[3.0, 0.001, 0.0]);
        assert_eq!(node.run(1000, PLENTY), [99, 1, 0]);
        node.rates[2] = 1.0;
        let [first, second, third] = node.run(2000, PLENTY)[..] else { panic!("three shards") };
        assert!((70..=80).contains(&first) && second <= 1 && third >= 20, "{first} {third}");
    }

    #[test]
    fn the_cache_only_takes_what_its_last_minutes_need() {
        let mut node = SimulatedShards::new(1000, &[0.1]);
        assert_eq!(node.run(5000, PLENTY), [31]);
        node.rates[0] = 0.0;
        assert_eq!(node.run(SURPLUS_CHECKS + 1, PLENTY), [30]);
        // The memory goes back at an even pace.
        assert_eq!(node.run(10 * RELEASE_CHECKS, PLENTY), [20]);
        assert_eq!(node.run(19 * RELEASE_CHECKS, PLENTY), [1]);
        assert_eq!(node.run(1000, PLENTY), [1]);
    }

    #[test]
    fn a_shard_that_writes_gives_back_an_arena_in_8_s_unless_memory_is_short() {
        let mut node = SimulatedShards::new(1000, &[0.1]);
        node.are_writing = true;
        assert_eq!(node.run(5000, PLENTY), [31]);
        node.rates[0] = 0.0;
        assert_eq!(node.run(SURPLUS_CHECKS + 1, PLENTY), [30]);
        assert_eq!(node.run(800, PLENTY), [20]);
        assert!(!node.shares.is_pressing());
        assert_eq!(node.run(1, Supply::Short { by: 1 }), [0]);
        assert!(node.shares.is_pressing());
    }

    #[test]
    fn each_shard_gives_back_its_own_surplus_while_the_load_goes_on() {
        let mut node = SimulatedShards::new(1000, &[0.2, 0.1, 0.1]);
        assert_eq!(node.run(5000, PLENTY), [61, 31, 31]);
        node.rates = vec![0.1, 0.0, 0.1];
        assert_eq!(node.run(SURPLUS_CHECKS + 10 * RELEASE_CHECKS, PLENTY), [50, 20, 31]);
        assert_eq!(node.run(5000, PLENTY), [32, 1, 31]);
    }

    #[test]
    fn a_shortage_takes_memory_back_at_once_and_growth_waits_for_calm() {
        let mut node = SimulatedShards::new(100, &[3.0, 1.0]);
        let sum = |arenas: Vec<usize>| arenas.iter().sum::<usize>();
        assert_eq!(sum(node.run(1000, PLENTY)), 100);
        assert_eq!(sum(node.run(1, Supply::Short { by: 10 * ARENA_BYTES })), 80);
        for (arenas_short, left) in [(10, 80), (7, 80), (15, 70), (15, 70)] {
            node.shares.glance(Supply::Short { by: arenas_short * ARENA_BYTES });
            assert_eq!(node.shares.arenas().sum::<usize>(), left);
        }
        assert_eq!(sum(node.run(CALM_CHECKS - 1, PLENTY)), 70);
        assert!(sum(node.run(100, Supply::Enough { spare: ARENA_BYTES - 1 })) <= 70);
        assert_eq!(sum(node.run(1000, PLENTY)), 100);
        assert_eq!(node.run(1, Supply::Short { by: 1 << 40 }), [0, 0]);
        assert!(!node.shares.grow(0));
    }
}
