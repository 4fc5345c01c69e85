//! Writes to one name all the time, while the topics behind it are deleted, created again, restored
//! in place of each other and renamed.
//!
//! A request by name may reach any of these topics, so only applications share them. This client
//! looks at the cluster's catalog for what has come of its requests.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::ProduceResponse;

use crate::base::{Lie, MS, SECOND, ShardAddress};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{delete_by_id, lone_record, new_topic, produce_request, restore};
use crate::kafka::{Policies, Policy, RecordId, Reply, Topic, What, response, wire};
use crate::world::World;
use hutong_protocol::kafka::trash_fields::{Deletion, Replaced, Restore};
use hutong_protocol::model::ids::TopicId;

/// The name that the topics take from each other.
pub const NAME: &str = "swapped";
/// The number by which the checkers know this client's records.
const PRODUCER: u32 = 900_002;
const TIMEOUT_MS: i32 = 1000;
/// How long the client waits for a response, in nanoseconds.
const RESPONSE_TIMEOUT: u64 = 2 * SECOND;
/// With more topics than these, the client deletes some for good.
const TOPICS_MAX: usize = 4;

/// The client that swaps topics under one name.
#[derive(Debug, Default)]
pub struct Swapper {
    sent_at: u64,
    sequence: u64,
    /// The checksum of the value of the record that waits for its response.
    written: Option<Option<u32>>,
    answer: Option<Bytes>,
    /// The lowest and the highest leader epoch under the name, by the version of a leader's catalog
    /// and the topic that had the name then.
    epochs: BTreeMap<(u64, TopicId), (i32, i32)>,
}

/// The client's topics in the catalog.
#[derive(Debug, Default)]
struct Own {
    /// The topic that has the name.
    current: Option<TopicId>,
    renamed: Vec<TopicId>,
    trashed: Vec<TopicId>,
}

/// Looks up the client's topics, and tells the checks of those that are new to them.
fn own(world: &mut World) -> Own {
    let mut own = Own::default();
    let Some(catalog) = world.checks.consensus.placement.catalog() else { return own };
    for topic in catalog.stored_topics().filter(|topic| topic.name.starts_with(NAME)) {
        match catalog.trash().get(&topic.id) {
            Some(_) => own.trashed.push(topic.id),
            None if *topic.name == *NAME => own.current = Some(topic.id),
            None => own.renamed.push(topic.id),
        }
        if world.topics.by_id(&topic.id.0).is_none() {
            let name = topic.name.to_string();
            let id = Some(topic.id.0);
            let policies = Policies::new(Policy::default());
            world.topics.swapped.push(Topic { name, id, policies, ..Topic::default() });
        }
    }
    own
}

impl Swapper {
    /// Checks that no leader has an epoch as high as one of a topic that got the name later.
    /// Returns a shard that leads the name.
    fn watch_leaders(&mut self, world: &World) -> Result<Option<ShardAddress>, String> {
        let mut leader = None;
        for (node, host) in world.hosts.iter().enumerate() {
            for (shard, running) in (0..).zip(host.running()) {
                let catalog = running.shard.catalog();
                let Some(topic) = catalog.topic(NAME.as_bytes()) else { continue };
                let placement = &topic.partitions[0];
                let group = running.shard.groups().get(placement.group);
                let Some(group) = group.filter(|group| group.log.is_serving()) else { continue };
                leader = Some(ShardAddress { node, shard });
                let mut epoch = placement.epoch(group.log.replica.term());
                if world.lie == Lie::RestoresOldEpochs {
                    let first = self.epochs.iter().find(|((_, id), _)| *id == topic.id);
                    epoch = first.map_or(epoch, |(_, (lowest, _))| *lowest);
                }
                let seen = self.epochs.entry((catalog.version, topic.id)).or_insert((epoch, epoch));
                *seen = (seen.0.min(epoch), seen.1.max(epoch));
            }
        }
        let mut all = self.epochs.iter().zip(self.epochs.iter().skip(1));
        match all.find(|(((_, one), old), ((_, next), new))| one != next && new.0 <= old.1) {
            Some(pair) => Err(format!("trash: the leader epoch of a name falls: {pair:?}")),
            None => Ok(leader),
        }
    }

    /// Checks that an acknowledged record is in one of the topics that have had the name.
    fn check_written(world: &World, value: Option<u32>, frame: &Bytes) -> Result<(), String> {
        let produced: ProduceResponse = response(9, frame)?;
        let mut parts = produced.responses.iter().flat_map(|topic| &topic.partition_responses);
        let Some(part) = parts.find(|part| part.error_code == 0) else { return Ok(()) };
        let consensus = &world.checks.consensus;
        let is_there = consensus.placement.ids.keys().any(|key| {
            let history = consensus.ledger.history(*key);
            let record = history.and_then(|it| it.records.get(part.base_offset as usize));
            record.is_some_and(|record| record.value == value)
        });
        if is_there { Ok(()) } else { Err(format!("trash: no topic has {part:?}")) }
    }

    fn write(&mut self, world: &mut World, connection: u64) {
        self.sequence += 1;
        let record = RecordId { producer: PRODUCER, sequence: self.sequence };
        let batch = lone_record(world, ([0; 16], 0), record);
        self.written = Some(wire::stored(&batch.records).expect("it was just built")[0].value);
        let request = produce_request(NAME, &[batch]).with_acks(-1).with_timeout_ms(TIMEOUT_MS);
        world.ask(connection, 9, What::Reuse, None, &request);
    }

    fn change(&mut self, world: &mut World, connection: u64, own: &Own) {
        let is_loaded = world.is_loaded();
        let is_crowded = own.renamed.len() + own.trashed.len() >= TOPICS_MAX;
        let delete = |world: &mut World, id: TopicId, deletion| {
            if deletion != Deletion::Usual {
                world.give_up_topic(&id.0);
            }
            world.ask(connection, 6, What::Reuse, None, &delete_by_id(id.0, deletion, TIMEOUT_MS));
        };
        if is_loaded && is_crowded {
            match own.renamed.first() {
                Some(id) => delete(world, *id, Deletion::Final),
                None => delete(world, own.trashed[0], Deletion::Purge),
            }
        } else if !own.trashed.is_empty() && (!is_loaded || world.random.chance(50)) {
            self.sequence += 1;
            let new_name = format!("{NAME}-{}", self.sequence);
            let replaces = own.current.map(|id| Replaced { id, new_name });
            let asked = Restore { id: world.random.pick(&own.trashed), replaces };
            world.ask(connection, 7, What::Reuse, None, &restore(&asked, NAME, TIMEOUT_MS));
        } else if let Some(id) = own.current {
            delete(world, id, Deletion::Usual);
        } else {
            let request = new_topic(NAME, 1, &Policy::default().settings(), TIMEOUT_MS);
            world.ask(connection, 7, What::Reuse, None, &request);
        }
    }
}

impl Behaviour for Swapper {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        let again = Ok(Some(200 * MS));
        let own = own(world);
        let leader = self.watch_leaders(world)?;
        if link.waits_until(world, self.sent_at + RESPONSE_TIMEOUT) {
            return again;
        }
        if let Some((value, frame)) = self.written.take().zip(self.answer.take()) {
            Swapper::check_written(world, value, &frame)?;
        }
        self.sent_at = world.now;
        if let Some(leader) = leader.filter(|_| world.is_loaded() && world.random.chance(75)) {
            if let Some(connection) = link.follow(world, leader) {
                self.write(world, connection);
            }
        } else if (world.is_loaded() || !own.trashed.is_empty())
            && let Some(connection) = link.roam(world, 100)
        {
            self.change(world, connection, &own);
        }
        again
    }

    fn told(&mut self, _: &mut World, reply: Reply) {
        if let Reply::Frame(frame) = reply {
            self.answer = Some(frame);
        }
    }
}
