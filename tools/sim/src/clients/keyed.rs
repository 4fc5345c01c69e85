//! The clients of compacted topics. A writer creates a topic, writes values and tombstones, and
//! changes the topic's policy. A reader reads partitions from their starts, from whichever node
//! leads them at the moment. Transactional producers write to these topics, too. The other clients
//! leave them alone, as they allow no gaps.

use crate::base::{MS, PartitionId, Random, SECOND};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{Fetch, Produce, change_policy, create_topic};
use crate::kafka::shares::headers;
use crate::kafka::{Batch, Keyed, Policies, Policy, RecordId, Reply, SentBatch, Topic};
use crate::world::{Phase, World};
use hutong_protocol::kafka::record_batch::{BatchProducer, NewRecord, build_full_batch};

/// How long a writer waits for its topic before it creates another one.
const CREATION: u64 = 5 * SECOND;
/// The first writer's number as a producer.
const PRODUCER: u32 = 2_000_000;
/// How many bytes a writer sends in large values. It is enough for several blocks.
const LARGE_BYTES_MAX: u64 = 3 << 19;

/// The writer of one topic.
#[derive(Debug, Default)]
pub struct Writer {
    /// Its topic, and when it has asked for it.
    topic: Option<(String, u64)>,
    partition: i32,
    /// How many keys are in use at a time. Old keys go out of use, so that their last values and
    /// tombstones get old.
    keys: u64,
    /// How many bytes it may still send in large values.
    large_bytes: u64,
    think: u64,
    changes_policy: bool,
    /// Whether the policy that it has last asked for compacts.
    compacts: bool,
    sequence: u64,
}

impl Writer {
    /// A writer with random settings.
    pub fn new(random: &mut Random) -> Writer {
        Writer {
            keys: random.pick(&[3, 20, 100]),
            large_bytes: random.pick(&[0, 0, 0, LARGE_BYTES_MAX]),
            think: random.pick(&[40, 100, 400]) * MS,
            changes_policy: random.chance(30),
            ..Writer::default()
        }
    }

    fn create(&mut self, world: &mut World, id: u64) {
        let name = format!("keyed-{}", world.topics.by_name.len());
        let random = &mut world.random;
        self.compacts = !self.changes_policy;
        let partitions = random.between(1, 3) as i32;
        let retained = random.chance(20);
        let mut keyed = Keyed {
            delete_retention_ms: random.pick(&[0, 500, 3000, 15_000]),
            min_lag_ms: random.pick(&[0, 0, 0, 2000, 12_000]),
            has_deadline: false,
        };
        let lags = [keyed.min_lag_ms + 3000, i64::MAX, keyed.min_lag_ms + 20_000];
        let max_lag_ms = random.pick(&lags[..2 + usize::from(world.plan.settling.has_large_runs)]);
        keyed.has_deadline = self.compacts && max_lag_ms < i64::MAX;
        let retention_ms = retained.then(|| random.between(10_000, 60_000) as i64);
        let policy = Policy { retention_ms, retention_bytes: None, compacts: self.compacts };
        let configs = [
            ("cleanup.policy", policy.cleanup().to_string()),
            ("retention.ms", retention_ms.unwrap_or(-1).to_string()),
            ("delete.retention.ms", keyed.delete_retention_ms.to_string()),
            ("min.compaction.lag.ms", keyed.min_lag_ms.to_string()),
            ("max.compaction.lag.ms", max_lag_ms.to_string()),
            ("min.cleanable.dirty.ratio", random.pick(&["0", "0.1", "0.5"]).to_string()),
            ("segment.ms", random.pick(&[100, 1000, 5000, 600_000]).to_string()),
            ("segment.bytes", random.pick(&[2000, 1 << 20, 1 << 30]).to_string()),
            ("message.timestamp.type", random.pick(&["CreateTime", "LogAppendTime"]).to_string()),
        ];
        let topic = create_topic(world, id, &name, partitions, &configs, (CREATION / MS) as i32);
        topic.retained = retained;
        topic.keyed = Some(keyed);
        topic.policies = Policies::new(policy);
        self.topic = Some((name, world.now));
    }

    fn change_policy(&mut self, world: &mut World, id: u64, name: String) {
        self.compacts = !self.compacts;
        let policy =
            Policy { compacts: self.compacts, ..world.topics.named(&name).policies.last() };
        change_policy(world, id, &name, policy, false);
    }

    fn write(&mut self, world: &mut World, id: u64, partition: PartitionId) {
        let timestamp = world.timestamp(0);
        let random = &mut world.random;
        let first = RecordId { producer: PRODUCER, sequence: self.sequence };
        let count = random.between(1, 8) as u32;
        // A topic that is compacted later may have records without keys.
        let has_keys = !random.chance(if self.compacts { 1 } else { 10 });
        let mut pairs = Vec::new();
        for _ in 0..count {
            self.sequence += 1;
            let newest = self.sequence / 10 + self.keys;
            let back = if random.chance(5) { newest } else { self.keys };
            let key = (newest - random.below(back)) as u32;
            let large = if random.chance(20) { random.below(30_000) } else { 0 };
            let large = large.min(self.large_bytes);
            self.large_bytes -= large;
            let mut value = self.sequence.to_be_bytes().to_vec();
            value.resize((8 + large + random.below(50)) as usize, self.sequence as u8);
            let has_headers = has_keys && world.plan.share_groups > 0;
            let headers = if has_headers { headers(key, timestamp, random) } else { Vec::new() };
            pairs.push((key.to_be_bytes(), random.chance(75).then_some(value), headers));
        }
        let records = pairs.iter().map(|(key, value, headers)| {
            let key = has_keys.then_some(key.as_slice());
            let value = value.as_deref();
            (NewRecord { key, value, timestamp_delta_ms: random.below(3) as i64 }, &headers[..])
        });
        let records =
            build_full_batch(records, timestamp, BatchProducer::NONE, 0).expect("no codec");
        if !has_keys {
            world.checks.compaction.keyless.insert((partition, first));
        }
        let sent = SentBatch { partition, first, count };
        Produce::DURABLE.send(world, id, &[Batch { sent, records: records.into() }]);
    }
}

impl Behaviour for Writer {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if !world.is_loaded() {
            return Ok(None);
        }
        // This client is slow in runs with transactions or with large produce requests, which
        // should write most of the records. Otherwise no journal segment would be kept as a dense
        // file.
        let is_slow = world.plan.transactions.is_some() || world.plan.settling.has_large_runs;
        let think = if is_slow { 300 * MS } else { self.think };
        let again = Ok(Some(world.random.around(think)));
        if link.is_waiting(world) {
            return again;
        }
        let topic = self.topic.as_ref().map(|(name, _)| &world.topics.by_name[name]);
        let known = topic.and_then(|topic| Some((topic.name.clone(), topic.id?, topic.partitions)));
        let Some((name, topic, partitions)) = known else {
            if self.topic.as_ref().is_none_or(|(_, since)| since + CREATION < world.now) {
                let place = world.random_place();
                if let Some(id) = link.connect(world, place) {
                    self.create(world, id);
                }
            }
            return again;
        };
        if world.random.chance(20) {
            self.partition = world.random.below(partitions as u64) as i32;
        }
        let partition = (topic, self.partition);
        let Some(id) = link.follow_leader(world, &partition) else { return again };
        let percent = if self.compacts { u64::from(self.changes_policy) } else { 5 };
        // In a run with lasting faults, only the `steward` client changes the policies of topics.
        if !world.plan.lasting.is_on() && world.random.chance(percent) {
            self.change_policy(world, id, name);
        } else {
            self.write(world, id, partition);
        }
        again
    }
}

/// A reader. `checkers/compaction` judges what it gets.
#[derive(Debug, Default)]
pub struct Reader {
    /// The partitions that it still has to read. It is at `offset` in the last one.
    todo: Vec<PartitionId>,
    offset: i64,
    /// Whether it reads everything once, for an audit. Otherwise it begins again until the audits.
    audits: bool,
    /// Whether it reads committed records only. Then it reads all topics.
    committed: bool,
}

impl Reader {
    /// A reader of committed records.
    pub fn committed() -> Reader {
        Reader { committed: true, ..Reader::default() }
    }

    /// The same reader for an audit.
    pub fn auditing(self, world: &World) -> Reader {
        Reader { todo: self.partitions(world), audits: true, ..self }
    }

    fn partitions(&self, world: &World) -> Vec<PartitionId> {
        let keyed = world.topics.by_name.values().filter(|topic| topic.keyed.is_some());
        let others = world.topics.partitions().filter(|_| self.committed);
        others.chain(keyed.flat_map(Topic::partition_ids)).collect()
    }
}

impl Behaviour for Reader {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        let think = match world.phase {
            Phase::Faults => 150 * MS,
            Phase::Emptying | Phase::Calming | Phase::Tidying => SECOND,
            _ if self.is_done() => return Ok(None),
            _ => 10 * MS,
        };
        let again = Ok(Some(world.random.around(think)));
        if link.is_waiting(world) {
            return again;
        }
        if self.todo.is_empty() {
            self.todo = self.partitions(world);
        }
        let Some(&partition) = self.todo.last() else { return again };
        if !world.topics.is_live(&partition.0) {
            self.todo.pop();
            self.offset = 0;
            return again;
        }
        let Some(id) = link.follow_leader(world, &partition) else { return again };
        if !self.audits && world.random.chance(10) {
            // Any offset is valid, also one in a gap or within a batch.
            let end = world.checks.visibility.end(&partition);
            self.offset = world.random.below(end as u64) as i64;
        }
        let bytes_max = if self.audits { 1 << 20 } else { world.random.pick(&[1, 3000, 100_000]) };
        let fetch =
            Fetch { version: 12, wait_ms: 100, bytes_max, committed: self.committed, rack: "" };
        fetch.send(world, id, &[(partition, self.offset)], None);
        again
    }

    fn told(&mut self, world: &mut World, reply: Reply) {
        let Reply::Fetch(next, parts) = reply else { return };
        let Some((_, code, offset)) = next.first() else { return };
        let is_stuck = !code.is_none() && *offset == self.offset;
        self.offset = *offset;
        // Nobody can repair what a single node has lost.
        let is_lost = is_stuck && !world.is_cluster() && world.hosts[0].is_damaged();
        if is_lost || parts.first().is_some_and(|part| *offset >= part.end) {
            self.todo.pop();
            self.offset = 0;
        }
    }

    fn is_done(&self) -> bool {
        !self.audits || self.todo.is_empty()
    }
}
