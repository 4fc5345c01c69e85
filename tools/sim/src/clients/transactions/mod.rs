//! A transactional producer. It commits and aborts, dawdles beyond its time-out, vanishes, and
//! comes back under the same id with either version of the protocol.
//!
//! It writes to the topics of the other clients. Some transactions also consume: they read a
//! consumer group's offset, and commit their own number in its place.
//!
//! This file decides what to ask. `calls` gets each request through to its answer, and `requests`
//! knows the protocol.

mod calls;
mod requests;

use std::collections::{BTreeMap, VecDeque};

use crate::base::{MS, PartitionId, SECOND};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::transactions::calls::Calls;
use crate::kafka::{
    Batch, Gain, Identity, Reaction, RecordId, Reply, Sender, SentBatch, Source, Step, wire,
};
use crate::world::World;
use hutong_protocol::kafka::record_batch::{BatchProducer, NewRecord, build_timed_batch};

/// In the identities of records, each transaction counts as a producer, from this number on.
const PRODUCER: u32 = 3_000_000;
/// After this many failures of one request, the producer aborts.
const RETRIES_MAX: u64 = 12;

/// What a transactional producer is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// It works while there are faults. It may consume the partitions of the client `member`.
    Load {
        member: Option<usize>,
    },
    /// It commits one transaction.
    Probe,
    /// It reads all offsets that transactions have tried to commit.
    Audit,
    Done,
}

/// A transactional producer. It has several connections, and looks after them by itself.
#[derive(Debug)]
pub struct Transactor {
    job: Job,
    me: Sender,
    calls: Calls,
    /// What follows the present calls. The steps of one element go side by side.
    script: VecDeque<Vec<Step>>,
    /// The next sequence number for each partition, in this epoch.
    sequences: BTreeMap<PartitionId, i32>,
    rests_until: u64,
    /// The identity and the partitions of its member, while that has a stable assignment.
    pub assigned: Option<(Identity, Vec<PartitionId>)>,
}

impl Transactor {
    /// The client with this number, and with the transactional id of the number `id`.
    pub fn new(world: &mut World, client: usize, id: u32, job: Job) -> Transactor {
        let id = format!("transactor-{id}");
        let mut made = Transactor {
            job,
            me: Sender { id, ..Sender::default() },
            calls: Calls::new(client),
            script: VecDeque::new(),
            sequences: BTreeMap::new(),
            rests_until: 0,
            assigned: None,
        };
        made.restart(world, 0);
        if job == Job::Audit {
            let sources = world.checks.transactions.sources();
            let live = sources.filter(|source| world.topics.is_live(&source.partition.0));
            made.script = live.map(|source| vec![Step::Read(source)]).collect();
        }
        made
    }

    /// The client whose partitions it may consume.
    pub fn member(&self) -> Option<usize> {
        if let Job::Load { member } = self.job { member } else { None }
    }

    /// Whether it waits for the answer to this request.
    pub fn awaits(&self, correlation: i32) -> bool {
        self.calls.awaits(correlation)
    }

    fn go_on(&mut self, world: &mut World) {
        if matches!(self.job, Job::Load { .. }) && !world.is_loaded() {
            self.job = Job::Done;
        }
        if self.is_done() || world.now < self.rests_until {
            return;
        }
        if self.calls.is_empty() {
            if self.script.is_empty() {
                self.plan_next(world);
            }
            self.calls.begin(self.script.pop_front().unwrap_or_default());
        }
        self.calls.send(world, &self.me);
    }

    /// Starts a new process after about this time.
    fn restart(&mut self, world: &mut World, after: u64) {
        self.calls.vanish(world);
        self.rests_until = world.now + world.random.around(after);
        self.me.is_modern = world.random.chance(50);
        self.me.timeout = if world.is_loaded() {
            world.random.pick(&[300, 1000, 2000, 3000]) * MS
        } else {
            10 * SECOND
        };
        self.me.grant = None;
        self.me.transaction = None;
        self.script = [vec![Step::Init]].into();
    }

    /// Aborts although requests may be under way. Only a new epoch shuts those out.
    fn give_up(&mut self, world: &mut World) {
        let may_end = self.me.is_modern && self.me.transaction.is_some();
        let ends = may_end && world.random.chance(70);
        self.script.clear();
        self.calls.begin(vec![if ends { Step::End { commit: false } } else { Step::Init }]);
    }

    fn plan_next(&mut self, world: &mut World) {
        if self.job == Job::Audit {
            self.job = Job::Done;
        } else if let Some(source) = self.source(world).filter(|_| world.random.chance(50)) {
            self.script.push_back(vec![Step::Read(source)]);
        } else {
            self.plan_transaction(world, None);
        }
    }

    /// A partition that it may consume. Without a member, its transactional id has a group alone.
    fn source(&self, world: &mut World) -> Option<Source> {
        let (who, mut owns) = self.assigned.clone().unwrap_or_else(|| {
            let first = world.topics.partitions().take(2);
            (Identity::outside(format!("group-of-{}", self.me.id)), first.collect())
        });
        owns.retain(|partition| world.topics.is_live(&partition.0));
        (!owns.is_empty()).then(|| Source { who, partition: world.random.pick(&owns) })
    }

    /// `read` has the offset from which the transaction consumes.
    fn plan_transaction(&mut self, world: &mut World, read: Option<(Source, i64)>) {
        let usable = world.topics.by_name.values().filter(|topic| topic.is_usable());
        let topics: Vec<_> =
            usable.filter_map(|topic| Some((topic.id?, topic.partitions))).collect();
        if topics.is_empty() {
            self.job = if world.is_loaded() { self.job } else { Job::Done };
            return;
        }
        let number = world.checks.transactions.begin(&self.me, read.clone(), world.now);
        self.me.transaction = Some(number);
        let mut next = RecordId { producer: PRODUCER + number as u32, sequence: 0 };
        let mut written = None;
        for _ in 0..world.random.between(u64::from(read.is_none()), 2) {
            let mut writes = Vec::new();
            for _ in 0..world.random.between(1, 2) {
                let (topic, count) = world.random.pick(&topics);
                let first = world.random.below(count as u64) as i32;
                let partitions: Vec<_> =
                    (first..count).take(3).map(|number| (topic, number)).collect();
                if !self.me.is_modern {
                    self.script.push_back(vec![Step::AddPartitions(partitions.clone())]);
                }
                // Some partitions are added, and get no records.
                let used = &partitions[..world.random.between(1, partitions.len() as u64) as usize];
                let batches = used.iter().map(|partition| self.batch(world, *partition, &mut next));
                writes.push(Step::Produce(batches.collect()));
                written = Some(partitions[0]);
            }
            self.script.push_back(writes);
        }
        if let Some((source, _)) = read {
            if !self.me.is_modern {
                self.script.push_back(vec![Step::AddOffsets(source.who.group.clone())]);
            }
            self.script.push_back(vec![Step::Stage(source)]);
        }
        let killed = written.filter(|_| world.is_loaded() && world.random.chance(2));
        self.script.extend(killed.map(|partition| vec![Step::Kill(partition)]));
        let commit = !world.is_loaded() || world.random.chance(70);
        self.script.push_back(vec![Step::End { commit }]);
    }

    fn batch(&mut self, world: &mut World, partition: PartitionId, next: &mut RecordId) -> Batch {
        let first = *next;
        let count = world.random.between(1, 3) as u32;
        next.sequence += u64::from(count);
        let sequence = self.sequences.entry(partition).or_default();
        let (id, epoch) = self.me.epoch();
        let producer = BatchProducer { id, epoch, base_sequence: *sequence };
        *sequence += count as i32;
        world.checks.transactions.writes(partition, producer);
        let timestamp = world.timestamp(0);
        let random = &mut world.random;
        let records = if world.topics.by_id(&partition.0).is_some_and(|topic| topic.keyed.is_some())
        {
            // Old keys go out of use, so that their last values and tombstones get old.
            let key = |_| ((world.now / SECOND + random.below(6)) as u32).to_be_bytes();
            let keys = Vec::from_iter((0..count).map(key));
            // No two batches have the same value, so that a search of a disk can tell them apart.
            let value = (first.producer << 10 ^ first.sequence as u32).to_be_bytes();
            let records = keys.iter().map(|key| NewRecord {
                key: Some(key),
                value: random.chance(75).then_some(&value),
                timestamp_delta_ms: 0,
            });
            build_timed_batch(&records.collect::<Vec<_>>(), timestamp, producer)
        } else {
            wire::batch(first, count, random.below(100) as usize, timestamp, producer).into()
        };
        Batch { sent: SentBatch { partition, first, count }, records: wire::transactional(records) }
    }

    fn succeeded(&mut self, world: &mut World, step: Step, gain: &Gain) {
        if let Gain::Grant(grant) = gain {
            if grant.epoch != self.me.epoch() {
                self.sequences.clear();
            }
            self.me.grant = Some(*grant);
        }
        let think = world.plan.transactions.map_or(0, |load| load.think);
        match (step, gain) {
            (Step::Read(source), Gain::Offset(offset)) if self.job != Job::Audit => {
                self.plan_transaction(world, Some((source, *offset)));
            }
            (Step::End { commit: true }, _) if self.job == Job::Probe => self.job = Job::Done,
            (Step::Init | Step::End { .. }, _) => {
                self.me.transaction = None;
                // Without a pause, the next transaction races the outcome of this one.
                if world.random.chance(50) {
                    self.rests_until = world.now + world.random.around(think);
                }
            }
            _ if world.is_loaded() => match world.random.below(200) {
                0 => self.restart(world, SECOND),
                1..3 => {
                    self.rests_until = world.now + world.random.around(self.me.timeout.min(SECOND))
                }
                3..7 => self.give_up(world),
                7..20 => self.rests_until = world.now + world.random.around(50 * MS),
                _ => {}
            },
            _ => {}
        }
    }
}

impl Behaviour for Transactor {
    fn step(&mut self, world: &mut World, _: &mut Link) -> Next {
        if world.is_loaded() && !self.calls.is_empty() && world.random.chance(1) {
            self.restart(world, 300 * MS);
        } else if self.job != Job::Audit && self.calls.has_failed(RETRIES_MAX) {
            self.give_up(world);
        }
        self.go_on(world);
        Ok((!self.is_done()).then(|| world.random.between(MS, 60 * MS)))
    }

    fn told(&mut self, world: &mut World, reply: Reply) {
        let Reply::Transaction(answer) = reply else { return };
        match (self.calls.told(world, &self.me, &answer), answer.verdict) {
            (None | Some(Step::Kill(_)), _) => {}
            (Some(step), Reaction::Done) => self.succeeded(world, step, &answer.gain),
            (Some(Step::Init), _) => self.restart(world, SECOND),
            (Some(Step::End { commit: false }), _) => self.calls.begin(vec![Step::Init]),
            _ => self.give_up(world),
        }
        self.go_on(world);
    }

    fn is_done(&self) -> bool {
        self.job == Job::Done
    }
}
