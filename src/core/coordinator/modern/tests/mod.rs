//! Tests of consumer groups: scenarios, and properties that must hold for random requests.
//!
//! All tests use a [`ModernRig`]. It has the leader's group and a replica, which gets every batch
//! as bytes and must always have the same state.

mod assignors;
mod crowds;
mod fencing;
mod join;
mod properties;
mod records;
mod static_members;
mod subscription;
mod switching;
mod timeouts;

use std::collections::BTreeMap;
use std::time::Duration;

use super::record::{decode_batch, encode_batch};
use super::*;
use crate::coordinator::tests::Catalog;
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::time::Time;

struct ModernRig {
    group: ConsumerGroup,
    replica: ModernState,
    catalog: Catalog,
    settings: ModernSettings,
    now: Time,
    batches: usize,
}

impl ModernRig {
    /// A group with these topics. The first one has id 1, and so on.
    fn new(topics: &[(&str, i32)]) -> ModernRig {
        let mut rig = ModernRig {
            group: ConsumerGroup::new(),
            replica: ModernState::default(),
            catalog: Catalog::default(),
            settings: ModernSettings::default(),
            now: Time(1),
            batches: 0,
        };
        for (number, (name, partitions)) in (1..).zip(topics) {
            rig.catalog.set(name, number, *partitions);
        }
        rig
    }

    fn call<T>(&mut self, call: impl FnOnce(&mut ConsumerGroup, &Env<'_>) -> CallOutcome<T>) -> T {
        let env = Env { now: self.now, topics: &self.catalog, settings: &self.settings };
        let outcome = call(&mut self.group, &env);
        self.replicate(&outcome.records);
        outcome.answer
    }

    /// Applies a batch to the replica, after encoding and decoding it.
    fn replicate(&mut self, records: &[ModernRecord]) {
        if !records.is_empty() {
            self.batches += 1;
            for record in decode_batch(&encoded(records)).expect("what was written can be read") {
                self.replica.apply(&record);
            }
        }
        assert_eq!(&self.replica, self.group.state());
        assert_eq!(self.replica.held_bytes(), self.group.state().held_bytes());
    }

    fn beat(&mut self, request: Heartbeat<'_>) -> Result<HeartbeatAnswer, GroupError> {
        self.call(|group, env| group.heartbeat(&request, env))
    }

    fn join(&mut self, member: &str, topics: &[&str]) -> HeartbeatAnswer {
        self.beat(joining(member, topics)).expect("it may join")
    }

    /// A heartbeat that states which partitions the member owns.
    fn has(&mut self, member: &str, epoch: i32, owned: &str) -> HeartbeatAnswer {
        let owned = Some(parts(owned));
        self.beat(Heartbeat { owned, ..staying(member, epoch) }).expect("it may stay")
    }

    /// A heartbeat that reports no change.
    fn stays(&mut self, member: &str, epoch: i32) -> HeartbeatAnswer {
        self.beat(staying(member, epoch)).expect("it may stay")
    }

    fn refused(&mut self, request: Heartbeat<'_>) -> ErrorKind {
        self.beat(request).expect_err("it is refused").kind
    }

    fn classic_join(&mut self, request: ClassicJoin<'_>) -> Result<ClassicJoinAnswer, ErrorKind> {
        self.call(|group, env| group.classic_join(&request, env)).map_err(|error| error.kind)
    }

    fn classic_sync(&mut self, id: &str, generation: i32) -> Result<PartitionSet, ErrorKind> {
        let answer = self.call(|group, env| group.classic_sync(id, None, generation, env));
        answer.map_err(|error| error.kind)
    }

    fn classic_beat(&mut self, id: &str, generation: i32) -> Result<(), ErrorKind> {
        let answer = self.call(|group, env| group.classic_heartbeat(id, None, generation, env));
        answer.map_err(|error| error.kind)
    }

    fn after(&mut self, seconds: u64) -> Vec<(String, Fenced)> {
        self.now = self.now + Duration::from_secs(seconds);
        let gone = self.call(|group, env| group.expire(env));
        gone.into_iter().map(|(id, why)| (id.to_string(), why)).collect()
    }

    /// Another shard becomes the leader. It only has the replicated state.
    fn fail_over(&mut self) {
        let env = Env { now: self.now, topics: &self.catalog, settings: &self.settings };
        self.group = ConsumerGroup::take_over(self.replica.clone(), &env);
    }

    fn state(&self) -> GroupState {
        self.group.state().group_state()
    }
}

fn encoded(records: &[ModernRecord]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_batch(records, &mut bytes);
    bytes
}

fn joining<'a>(member: &'a str, topics: &[&'a str]) -> Heartbeat<'a> {
    Heartbeat {
        rebalance_timeout_ms: Some(60_000),
        subscribed_topic_names: Some(topics.to_vec()),
        owned: Some(PartitionSet::EMPTY),
        ..staying(member, 0)
    }
}

fn staying(member: &str, member_epoch: i32) -> Heartbeat<'_> {
    Heartbeat {
        member_id: member,
        member_epoch,
        client_id: "client",
        client_host: "/127.0.0.1",
        ..Heartbeat::default()
    }
}

fn leaving(member: &str) -> Heartbeat<'_> {
    staying(member, -1)
}

/// Parses partitions: "1:0-2 2:5" are partitions 0 to 2 of the topic with id 1, and 5 of the one
/// with id 2.
fn parts(text: &str) -> PartitionSet {
    let number = |text: &str| text.parse::<i32>().expect("a number");
    let each = text.split_whitespace().flat_map(|word| {
        let (topic, range) = word.split_once(':').expect("topic:partitions");
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let topic = TopicId([number(topic) as u8; 16]);
        (number(first)..=number(last)).map(move |partition| TopicPartition { topic, partition })
    });
    each.collect()
}
