//! A consumer: follows the partitions of one shard with long polls, and sometimes reads old records
//! again. One that is in a rack also reads from the followers there.

use std::collections::BTreeMap;

use crate::base::{MS, PartitionId, RACKS};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{Fetch, list_offsets};
use crate::kafka::{EARLIEST, FetchSession, LATEST, Reply};
use crate::world::World;

/// A consumer.
#[derive(Debug)]
pub struct Consumer {
    fetch: Fetch,
    positions: BTreeMap<PartitionId, i64>,
    session: FetchSession,
}

impl Consumer {
    /// A consumer with random settings. It may read `committed` records only.
    pub fn new(committed: bool, world: &mut World) -> Consumer {
        let random = &mut world.random;
        let mut fetch = Fetch {
            version: random.pick(&[5, 7, 11, 12, 13, 16]),
            wait_ms: random.pick(&[0, 50, 500, 2000]),
            bytes_max: random.pick(&[1, 5000, 1 << 20]),
            committed,
            rack: "",
        };
        if !world.plan.racks.is_empty() && random.chance(80) {
            fetch.rack = random.pick(&RACKS);
            fetch.version = fetch.version.max(11);
        }
        Consumer { fetch, positions: BTreeMap::new(), session: FetchSession::default() }
    }
}

impl Behaviour for Consumer {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if !world.is_loaded() {
            return Ok(None);
        }
        let think = if world.plan.settling.dwells { 100 * MS } else { 10 * MS };
        let again = Ok(Some(world.random.around(think)));
        if link.is_waiting(world) {
            return again;
        }
        let Some(id) = link.roam(world, 2) else { return again };
        let (place, rack) = (world.connections[&id].place, self.fetch.rack);
        let is_near = !rack.is_empty() && world.plan.rack_of(place.node) == rack;
        let mut here = if is_near { world.held_at(place) } else { world.topics.led_by(place) };
        if here.is_empty() {
            link.hang_up(world);
            return again;
        }
        let from = world.random.below(here.len() as u64) as usize;
        here.rotate_left(from);
        here.truncate(3);
        if world.random.chance(5) {
            let random = &mut world.random;
            let at = 1_718_000_000_000 + random.below(world.now / MS + 1) as i64;
            let timestamp = random.pick(&[LATEST, EARLIEST, EARLIEST, at]);
            list_offsets(world, id, &here, timestamp, self.fetch.committed);
        } else {
            let from =
                |partition| (partition, self.positions.get(&partition).copied().unwrap_or(0));
            let wanted: Vec<_> = here.into_iter().map(from).collect();
            let has_session = world.has_fetch_sessions && self.fetch.version >= 7;
            self.fetch.send(world, id, &wanted, has_session.then_some(&self.session));
        }
        again
    }

    fn told(&mut self, world: &mut World, reply: Reply) {
        match reply {
            Reply::InSession(session, reply) => {
                self.session = session;
                self.told(world, *reply);
            }
            Reply::Fetch(next, _) => {
                for (partition, code, offset) in next {
                    self.positions.insert(partition, offset);
                    if code.is_none()
                        && world.random.chance(if world.plan.settling.dwells { 20 } else { 1 })
                    {
                        // Returns to an old record, which is probably only on disk by now.
                        let offset = world.random.below(offset as u64 + 1) as i64;
                        self.positions.insert(partition, offset);
                    }
                }
            }
            Reply::ListOffsets(listed, timestamp) if timestamp < 0 => {
                for (partition, code, offset) in listed {
                    if code.is_none() {
                        self.positions.insert(partition, offset);
                    }
                }
            }
            _ => {}
        }
    }
}
