//! The schema registry of a node. It finds or creates its topic, reads to the end, and appends a
//! record on condition of that end. Several of them race each other, each at changing nodes.

use crate::base::{MS, SECOND};
use crate::checkers::schemas::Schemas;
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::kafka::{Keyed, Policies, Policy};
use crate::world::World;
use hutong_core::journal::format::checksum;
use hutong_core::metadata::Compaction;
use hutong_core::shard::boundary::schemas::{LogAnswer, LogRequest, RegistryTopic};
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_protocol::model::ids::CATALOG_GROUP;
use hutong_protocol::model::schemas::SCHEMAS_TOPIC;

/// How long a request is waited for. Its node may have been killed.
const PATIENCE: u64 = 3 * SECOND;

#[derive(Debug, Default)]
pub struct Registrar {
    topic: Option<RegistryTopic>,
    /// How far it has read, and whether that was the end.
    next: i64,
    is_current: bool,
    asked: Option<Asked>,
}

#[derive(Debug)]
struct Asked {
    number: u64,
    at: u64,
    /// The end that was acknowledged when it was sent.
    known_end: i64,
    /// For an append: the checksum of its value.
    value: Option<u32>,
}

/// Tells the other clients and the checks of the topic, before any node creates it.
fn announce(world: &mut World) {
    let topic = world.topics.create(SCHEMAS_TOPIC.into(), 1);
    topic.policies = Policies::new(Policy { compacts: true, ..Policy::default() });
    let delete_retention_ms = Compaction::DEFAULT.delete_retention_ms;
    topic.keyed = Some(Keyed { delete_retention_ms, min_lag_ms: 0, has_deadline: false });
}

impl Registrar {
    fn ask(&mut self, world: &mut World) {
        let mut value = None;
        let request = match self.topic {
            None => LogRequest::Find { create: true },
            Some(topic) if !self.is_current => {
                LogRequest::Read { topic: topic.id, from: self.next }
            }
            Some(topic) => {
                let key = (world.random.below(40) as u32).to_be_bytes();
                let bytes = world.random.next().to_be_bytes().repeat(world.random.pick(&[1, 500]));
                value = Some(checksum(&bytes));
                world.checks.schemas.decided.insert(checksum(&bytes), self.next);
                let batch = build_batch(&[(Some(&key), &bytes)], 0, BatchProducer::NONE).into();
                LogRequest::Append { topic: topic.id, end: self.next, batch }
            }
        };
        let node = world.random_node();
        let group = self.topic.map(|topic| topic.group);
        let number = world.ask_schemas(node, group.unwrap_or(CATALOG_GROUP), request);
        let known_end = world.checks.schemas.acknowledged_end;
        self.asked = Some(Asked { number, at: world.now, known_end, value });
    }

    fn take(&mut self, world: &mut World, asked: &Asked, answer: LogAnswer) -> Result<(), String> {
        self.is_current = false;
        match answer {
            LogAnswer::Found(Some(topic)) => {
                world.topics.stale |= world.checks.schemas.partition.is_none();
                world.checks.schemas.partition = Some((topic.id.0, 0));
                self.topic = Some(topic);
            }
            LogAnswer::Read(part) => {
                Schemas::check_end(asked.known_end, part.end)?;
                (self.next, self.is_current) = (part.next, part.next == part.end);
            }
            LogAnswer::Appended => {
                let value = asked.value.ok_or("schemas: something else than an append is done")?;
                world.checker().check_registered(self.next, value)?;
                world.report.schemas.appended += 1;
                // Another registry may have appended meanwhile, which the condition must catch.
                (self.next, self.is_current) = (self.next + 1, true);
            }
            LogAnswer::Overtaken => world.report.schemas.overtaken += 1,
            LogAnswer::Found(None) => return Err("schemas: the topic isn't created".into()),
            LogAnswer::NoSpace | LogAnswer::Refused(_) | LogAnswer::Retry(_) => self.topic = None,
        }
        Ok(())
    }
}

impl Behaviour for Registrar {
    fn step(&mut self, world: &mut World, _: &mut Link) -> Next {
        if !world.topics.by_name.contains_key(SCHEMAS_TOPIC) {
            announce(world);
        }
        if let Some(asked) = self.asked.take() {
            match world.schemas.answers.remove(&asked.number) {
                Some(answer) => self.take(world, &asked, answer)?,
                None if world.now < asked.at + PATIENCE => self.asked = Some(asked),
                None => (self.topic, self.is_current) = (None, false),
            }
        }
        // Without pauses, the registry that has appended last would always be first again.
        if self.asked.is_none() && world.is_loaded() && world.random.chance(60) {
            self.ask(world);
        }
        Ok((self.asked.is_some() || world.is_loaded()).then(|| world.random.around(60 * MS)))
    }
}
