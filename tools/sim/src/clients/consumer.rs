//! A consumer: follows the partitions of one shard with long polls, and sometimes reads old records
//! again. One that is in a rack also reads from the followers there. Some validate their positions
//! at each new leader, as Java's consumer and franz-go do (KIP-320).

use std::collections::BTreeMap;

use crate::base::{MS, PartitionId, RACKS};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{Fetch, list_offsets, validate};
use crate::kafka::{EARLIEST, FetchSession, LATEST, LastRead, Reply};
use crate::world::World;

/// A consumer.
#[derive(Debug)]
pub struct Consumer {
    fetch: Fetch,
    positions: BTreeMap<PartitionId, i64>,
    session: FetchSession,
    /// Whether it names leader epochs in its fetches, and validates its positions.
    validates: bool,
    validations: BTreeMap<PartitionId, Validation>,
}

/// What a consumer knows about the leader epochs of a partition.
#[derive(Clone, Copy, Debug)]
struct Validation {
    read: LastRead,
    /// The leader epoch in which the consumer has last asked where `read.epoch` ends.
    asked_in: i32,
    /// The latest leader epoch in which that was answered.
    valid_in: i32,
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
        Consumer {
            fetch,
            positions: BTreeMap::new(),
            session: FetchSession::default(),
            // Fetch names leader epochs from version 9 on.
            validates: world.plan.validates_epochs && fetch.version >= 9,
            validations: BTreeMap::new(),
        }
    }

    /// The latest leader epoch of a partition that it has seen, in metadata or in a batch.
    fn current_epoch(&self, world: &World, partition: &PartitionId) -> i32 {
        let read = self.validations.get(partition).map_or(-1, |known| known.read.epoch);
        world.topics.leader_epoch(partition).max(read)
    }

    /// Validates the position in one of these partitions, if that has a new leader epoch. Now and
    /// then it does so without one, as after a rebalance. Returns whether it has asked.
    fn validate_one(&mut self, world: &mut World, connection: u64, here: &[PartitionId]) -> bool {
        for partition in here {
            let current = self.current_epoch(world, partition);
            let Some(known) = self.validations.get_mut(partition) else { continue };
            let is_leader =
                world.topics.leader(partition) == Some(world.connections[&connection].place);
            if is_leader && (known.valid_in < current || world.random.chance(1)) {
                known.asked_in = current;
                validate(world, connection, *partition, known.read, current);
                return true;
            }
        }
        false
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
        let place = world.connections[&id].place;
        let rack = self.fetch.rack;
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
        } else if !self.validate_one(world, id, &here) {
            let named = here.iter().filter(|_| self.validates);
            let epochs =
                named.map(|partition| (*partition, self.current_epoch(world, partition))).collect();
            let from =
                |partition| (partition, self.positions.get(&partition).copied().unwrap_or(0));
            let wanted: Vec<_> = here.into_iter().map(from).collect();
            let has_session = world.has_fetch_sessions && self.fetch.version >= 7;
            let session = has_session.then_some(&self.session);
            self.fetch.send_with_epochs(world, id, &wanted, session, &epochs);
        }
        again
    }

    fn told(&mut self, world: &mut World, reply: Reply) {
        match reply {
            Reply::InSession(session, reply) => {
                self.session = session;
                self.told(world, *reply);
            }
            Reply::Validated(partition) => {
                self.validations
                    .entry(partition)
                    .and_modify(|known| known.valid_in = known.asked_in);
            }
            Reply::Fetch(next, parts) => {
                for part in parts.iter().filter(|_| self.validates) {
                    let Some(read) = part.last_read else { continue };
                    let first = Validation { read, asked_in: read.epoch, valid_in: read.epoch };
                    self.validations.entry(part.partition).or_insert(first).read = read;
                }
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
