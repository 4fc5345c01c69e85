//! Creates and deletes a topic of the same name again and again, each time with another retention.
//! It writes to that name all the time, wherever any node has last seen a leader.
//!
//! A request by name may reach any of these topics, so only applications share them.

use bytes::Bytes;
use kafka_protocol::messages::{
    CreateTopicsResponse, DeleteTopicsResponse, MetadataRequest, MetadataResponse, ProduceResponse,
};

use crate::base::{Lie, MS, SECOND, ShardAddress};
use crate::checkers::service::Taken;
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{Fetch, delete_by_id, lone_record, new_topic, produce_request};
use crate::kafka::{Policies, Policy, RecordId, Reply, Topic, What, response, wire};
use crate::world::World;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::trash_fields::Deletion;

/// The name of all its topics.
pub const NAME: &str = "reused";
const PARTITIONS: usize = 3;
/// The number by which the checkers know this client's records.
const PRODUCER: u32 = 900_001;
const TIMEOUT_MS: i32 = 1000;
/// How long the client waits for a response, in nanoseconds.
const RESPONSE_TIMEOUT: u64 = 2 * SECOND;
/// The client's Fetch request. Version 13 names a topic by its id.
const FETCH: Fetch = Fetch { version: 13, wait_ms: 0, bytes_max: 5000, committed: false, rack: "" };

/// The client that deletes a topic and creates another of the same name, again and again.
#[derive(Debug, Default)]
pub struct Tenant {
    /// The id of the topic that has the name now, as far as the client knows.
    current: Option<[u8; 16]>,
    leaders: [ShardAddress; PARTITIONS],
    /// When the client next creates or deletes the topic.
    changes_at: u64,
    asked: Option<Request>,
    answer: Option<Bytes>,
    sent_at: u64,
    sequence: u64,
}

#[derive(Clone, Copy, Debug)]
enum Request {
    Create(Policy),
    Delete([u8; 16]),
    Metadata,
    Produce(Taken),
}

/// Returns the checkers' entry for the topic with this id, and adds one if needed. Until its
/// creation is confirmed, the topic's policy is unknown, so its records are allowed to vanish.
fn topic(world: &mut World, id: [u8; 16]) -> &mut Topic {
    let all = &mut world.topics.reused;
    let at = all.iter().position(|topic| topic.id == Some(id)).unwrap_or(all.len());
    if at == all.len() {
        all.push(Topic { name: NAME.into(), id: Some(id), doomed: true, ..Topic::default() });
    }
    &mut all[at]
}

impl Tenant {
    fn change(&mut self, world: &mut World, connection: u64) -> Option<Request> {
        let Some(id) = self.current else {
            let retention_ms = world.topics.reused.len().is_multiple_of(2).then_some(1000);
            let policy = Policy { retention_ms, ..Policy::default() };
            let request = new_topic(NAME, PARTITIONS as i32, &policy.settings(), TIMEOUT_MS);
            world.ask(connection, 7, What::Reuse, None, &request);
            return Some(Request::Create(policy));
        };
        topic(world, id).doomed = true;
        world.checks.forget(&id);
        if world.lie == Lie::MissesDeletion {
            self.deleted(world, id);
            return None;
        }
        let deletion = if world.checks.trash.is_on { Deletion::Usual } else { Deletion::Final };
        world.ask(connection, 6, What::Reuse, None, &delete_by_id(id, deletion, TIMEOUT_MS));
        Some(Request::Delete(id))
    }

    fn deleted(&mut self, world: &mut World, id: [u8; 16]) {
        let now = world.now;
        let version = world.checks.consensus.placement.version();
        let topic = topic(world, id);
        topic.deleted_at = Some(now);
        topic.deleted_by_version = version;
        self.current = None;
        self.changes_at = now + world.random.pick(&[0, 0, 12 * SECOND]);
    }

    fn ask(&mut self, world: &mut World, link: &mut Link) -> Option<Request> {
        if world.now >= self.changes_at && world.random.chance(50) {
            let connection = link.roam(world, 100)?;
            return self.change(world, connection);
        }
        if world.random.chance(20) {
            let connection = link.roam(world, 100)?;
            let request = MetadataRequest::default().with_topics(None);
            world.ask(connection, 12, What::Reuse, None, &request);
            return Some(Request::Metadata);
        }
        let partition = world.random.below(PARTITIONS as u64) as i32;
        let place = self.leaders[partition as usize];
        let connection = link.follow(world, place)?;
        if let Some(id) = self.current.filter(|_| world.random.chance(20)) {
            FETCH.send(world, connection, &[((id, partition), 0)], None);
            return None;
        }
        self.sequence += 1;
        let record = RecordId { producer: PRODUCER, sequence: self.sequence };
        let batch = lone_record(world, ([0; 16], partition), record);
        let value = wire::stored(&batch.records).expect("it was just built")[0].value;
        let request = produce_request(NAME, &[batch]).with_acks(-1).with_timeout_ms(TIMEOUT_MS);
        world.ask(connection, 9, What::Reuse, None, &request);
        let node = place.node;
        let sent_at = world.now;
        Some(Request::Produce(Taken { node, partition, offset: -1, value, sent_at }))
    }

    fn read(&mut self, world: &mut World, asked: Request, frame: &Bytes) -> Result<(), String> {
        match asked {
            Request::Create(policy) => {
                let created: CreateTopicsResponse = response(7, frame)?;
                if let Some(made) = created.topics.iter().find(|topic| topic.error_code == 0) {
                    let id = *made.topic_id.as_bytes();
                    world.report.lasting.reuses += u64::from(!world.topics.reused.is_empty());
                    if policy.has_retention() {
                        world.checks.visibility.retains(id);
                    }
                    let topic = topic(world, id);
                    topic.policies = Policies::new(policy);
                    topic.doomed = false;
                    self.current = Some(id);
                    self.changes_at = world.now + world.random.between(5, 20) * SECOND;
                }
            }
            Request::Delete(id) => {
                let deleted: DeleteTopicsResponse = response(6, frame)?;
                match deleted.responses.first().map(|topic| ErrorCode(topic.error_code)) {
                    Some(ErrorCode::NONE) => self.deleted(world, id),
                    _ => self.current = None,
                }
            }
            Request::Metadata => self.described(world, &response(12, frame)?)?,
            Request::Produce(taken) => {
                let produced: ProduceResponse = response(9, frame)?;
                let parts = produced.responses.iter().flat_map(|topic| &topic.partition_responses);
                for part in parts.filter(|part| part.error_code == 0) {
                    world.checker().check_taken(Taken { offset: part.base_offset, ..taken })?;
                }
            }
        }
        Ok(())
    }

    fn described(&mut self, world: &mut World, response: &MetadataResponse) -> Result<(), String> {
        let mut all = response.topics.iter();
        let found = all.find(|topic| topic.name.as_ref().is_some_and(|name| name.as_str() == NAME));
        let Some(found) = found else { return Ok(()) };
        let id = *found.topic_id.as_bytes();
        if topic(world, id).deleted_at.is_none() {
            self.current.get_or_insert(id);
        }
        for part in found.partitions.iter().filter(|part| part.leader_id.0 >= 0) {
            self.leaders[part.partition_index as usize] = ShardAddress::of_broker(part.leader_id.0);
            let partition = (id, part.partition_index);
            let checks = &mut world.checks;
            let placement = &checks.consensus.placement;
            let lost = match world.lie {
                Lie::ForgetsEpochBase => placement.epoch_base(&partition),
                _ => 0,
            };
            checks.epochs.told(partition, part.leader_epoch - lost, placement)?;
        }
        Ok(())
    }
}

impl Behaviour for Tenant {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if !world.is_loaded() {
            return Ok(None);
        }
        if !link.waits_until(world, self.sent_at + RESPONSE_TIMEOUT) {
            if let Some((asked, frame)) = self.asked.zip(self.answer.take()) {
                self.read(world, asked, &frame)?;
            }
            self.asked = self.ask(world, link);
            self.sent_at = world.now;
        }
        Ok(Some(200 * MS))
    }

    fn told(&mut self, _: &mut World, reply: Reply) {
        if let Reply::Frame(frame) = reply {
            self.answer = Some(frame);
        }
    }
}
