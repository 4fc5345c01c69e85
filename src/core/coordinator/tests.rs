//! The parts that the tests of all protocols share: a host for a coordinator, topics and requests.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::classic::{Caller, Context, GroupSettings, Join, MemberRef, Sync};
use super::modern::{Env, Heartbeat, ModernSettings, PartitionSet, Topics};
use super::{CommittedOffset, Coordinator, Record, Store};
use crate::replicated::Batch;
use hutong_protocol::limits::MemorySizes;
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::time::{Now, Time, Wallclock};

pub const GROUP: &str = "g";

/// The existing topics.
#[derive(Debug, Default)]
pub struct Catalog {
    version: u64,
    topics: BTreeMap<String, (TopicId, i32)>,
}

impl Topics for Catalog {
    fn version(&self) -> u64 {
        self.version
    }

    fn partitions(&self) -> usize {
        self.topics.values().map(|(_, partitions)| *partitions as usize).sum()
    }

    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.topics.get(name).copied()
    }

    fn name(&self, id: &TopicId) -> Option<String> {
        self.topics.iter().find(|(_, topic)| topic.0 == *id).map(|(name, _)| name.clone())
    }

    fn each_name(&self, see: &mut dyn FnMut(&str)) {
        self.topics.keys().for_each(|name| see(name));
    }
}

impl Catalog {
    /// Creates or changes a topic.
    pub fn set(&mut self, name: &str, id: u8, partitions: i32) {
        self.version += 1;
        self.topics.insert(name.to_owned(), (TopicId([id; 16]), partitions));
    }

    pub fn delete(&mut self, name: &str) {
        self.version += 1;
        self.topics.remove(name);
    }
}

/// A coordinator, with the store, settings, catalog and clock that its shard would give it.
pub struct Host {
    pub coordinator: Coordinator,
    pub store: Store,
    pub settings: GroupSettings,
    pub catalog: Catalog,
    pub now: Time,
    /// If set, the coordinator is told that its groups take this much memory, instead of the real
    /// count.
    pub held_bytes: Option<usize>,
    /// The batches that were taken from the coordinator, oldest first.
    pub unapplied: Vec<Batch>,
}

impl Default for Host {
    fn default() -> Host {
        Host {
            coordinator: Coordinator::default(),
            store: Store::default(),
            settings: GroupSettings {
                initial_rebalance_delay: Duration::ZERO,
                session_timeout_min: Duration::ZERO,
                session_timeout_max: Duration::from_secs(60),
                members_max: 100,
                held_bytes_max: MemorySizes::DEFAULT.consumer_groups,
                stored_bytes_max: usize::MAX,
                staged_bytes_max: MemorySizes::DEFAULT.staged_offsets,
            },
            catalog: Catalog::default(),
            now: Time(0),
            held_bytes: None,
            unapplied: Vec::new(),
        }
    }
}

impl Host {
    pub fn with<T>(&mut self, ask: impl FnOnce(&mut Coordinator, Context<'_>, &Env<'_>) -> T) -> T {
        let now = Now { time: self.now, wallclock: Wallclock(self.now.0 as i64 / 1_000_000) };
        let held_bytes = self.held_bytes.unwrap_or(self.coordinator.held_bytes());
        let context = Context { now, settings: &self.settings, store: &self.store, held_bytes };
        let env =
            Env { now: self.now, topics: &self.catalog, settings: &ModernSettings::default() };
        ask(&mut self.coordinator, context, &env)
    }

    /// Sets the clock, and lets the coordinator do what is due.
    pub fn advance_to(&mut self, now: Time) {
        self.now = now;
        self.with(Coordinator::expire);
    }

    pub fn take_batches(&mut self) {
        self.unapplied.extend(std::iter::from_fn(|| self.coordinator.take_batch()));
    }

    pub fn apply(&mut self, batch: &Batch) {
        apply(&mut self.store, batch);
        self.with(|coordinator, context, _| coordinator.applied(context, batch.number));
    }

    /// Another leader starts from the applied records.
    pub fn fail_over(&mut self) {
        self.unapplied.clear();
        self.coordinator = self.with(|_, context, env| {
            Coordinator::recover(context.store, env, |_| ModernSettings::default())
        });
    }
}

pub fn apply(store: &mut Store, batch: &Batch) {
    for record in Record::decode_all(&batch.records) {
        store.apply(record.expect("we have just encoded it"));
    }
}

/// The requests that wait for an answer, and who sent each.
#[derive(Default)]
pub struct Callers<Who> {
    pub waiting: BTreeMap<Caller, Who>,
    /// How many requests there have been.
    pub count: u64,
}

impl<Who> Callers<Who> {
    pub fn add(&mut self, who: Who) -> Caller {
        self.count += 1;
        self.waiting.insert(Caller(self.count), who);
        Caller(self.count)
    }
}

/// The request of a classic consumer that knows one assignor, and joins without asking for an id.
pub fn joining(caller: Caller, member_id: &str, metadata: Bytes) -> Join {
    Join {
        caller,
        group: GROUP.to_owned(),
        member_id: member_id.to_owned(),
        instance_id: None,
        client_id: String::new(),
        client_host: String::new(),
        session_timeout: Duration::from_secs(3),
        rebalance_timeout: Duration::from_secs(4),
        protocol_type: "consumer".to_owned(),
        protocols: vec![("range".to_owned(), metadata)],
        takes_id_first: false,
        skips_assignment: false,
        new_member_id: "member".to_owned(),
    }
}

pub fn syncing(caller: Caller, member: MemberRef, assignments: Vec<(String, Bytes)>) -> Sync {
    Sync { caller, member, protocol_type: None, protocol: None, assignments }
}

pub fn member_of(group: &str, member_id: &str, generation: i32) -> MemberRef {
    let group = group.to_owned();
    let member_id = member_id.to_owned();
    MemberRef { group, generation, member_id, instance_id: None }
}

/// A heartbeat of the new protocol that states everything about its member.
pub fn subscribing<'a>(member_id: &'a str, member_epoch: i32, topic: &'a str) -> Heartbeat<'a> {
    Heartbeat {
        member_id,
        member_epoch,
        rebalance_timeout_ms: Some(60_000),
        subscribed_topic_names: Some(vec![topic]),
        owned: Some(PartitionSet::EMPTY),
        ..Heartbeat::default()
    }
}

pub fn committed(offset: i64) -> CommittedOffset {
    let metadata = String::new();
    CommittedOffset {
        offset,
        leader_epoch: -1,
        metadata,
        committed_at: 0,
        expires_at: None,
        copied: None,
    }
}
