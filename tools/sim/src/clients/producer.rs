//! A producer: has many requests in progress, at a random level of acknowledgement. An idempotent
//! producer sends every batch again that wasn't acknowledged.

use std::collections::VecDeque;

use crate::base::{MS, PartitionId, ShardAddress};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{Produce, ask_producer_id};
use crate::kafka::{Batch, RecordId, Reply, SentBatch, wire};
use crate::world::World;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::limits::PRODUCER_BATCHES_REMEMBERED;

/// How old the timestamps of a backlog are.
const BACKLOG_MS: i64 = 8 * 86_400_000;

/// A producer.
#[derive(Debug, Default)]
pub struct Producer {
    number: u32,
    produce: Produce,
    idempotent: bool,
    producer_id: Option<i64>,
    asked_id: bool,
    target: Option<Target>,
    next_sequence: u64,
    next_base: i32,
    in_flight: usize,
    in_flight_max: usize,
    /// For an idempotent producer: the batches that weren't acknowledged yet, the oldest first.
    unsettled: VecDeque<Unsettled>,
    /// It waits until no request is in progress, and then sends all these batches again.
    resend: bool,
    /// The number of consecutive responses that say that an earlier batch is missing.
    refused: u32,
}

/// After this many such responses, the earlier batch is lost.
const REFUSED_MAX: u32 = 50;

#[derive(Clone, Debug)]
struct Target {
    partitions: Vec<PartitionId>,
    place: ShardAddress,
}

#[derive(Clone, Debug)]
struct Unsettled {
    batch: Batch,
    /// The number of new batches that were sent after this one.
    later: usize,
}

impl Producer {
    /// A producer with random settings. It repeats batches without a time limit, so it is only
    /// idempotent in runs whose producer ids don't expire.
    pub fn new(number: u32, world: &mut World) -> Producer {
        let random = &mut world.random;
        let idempotent = random.chance(40) && world.plan.applications.expiry.is_none();
        let acks = if idempotent {
            random.pick(&[-1, -1, 5, 3, 1])
        } else {
            random.pick(&[-1, 0, 1, 2, 2, 3, 4, 5])
        };
        let in_flight_max = if idempotent {
            random.between(1, PRODUCER_BATCHES_REMEMBERED as u64)
        } else {
            random.pick(&[1, 5, 50, 300])
        };
        let timeout_ms = random.pick(&[20, 300, 2000, 10_000]);
        let produce = Produce { version: random.between(3, 13) as i16, acks, timeout_ms };
        let in_flight_max = in_flight_max as usize;
        Producer { number, produce, idempotent, in_flight_max, ..Producer::default() }
    }

    /// Whether the broker would still remember the oldest batch without a good response after one
    /// more batch. Otherwise, a repeated batch could be taken for a new one, as with Kafka. So a
    /// producer sends nothing new until the older batch has succeeded.
    fn is_remembered(&self) -> bool {
        let oldest = self.unsettled.front();
        oldest.is_none_or(|oldest| oldest.later + 1 < PRODUCER_BATCHES_REMEMBERED)
    }

    /// Returns whether the target has moved to another shard.
    fn find_target(&mut self, world: &mut World) -> bool {
        if let Some(target) = &mut self.target {
            let leader = world.topics.leader(&target.partitions[0]);
            if world.topics.is_live(&target.partitions[0].0) {
                let moved = leader.is_some_and(|leader| leader != target.place);
                target.place = leader.unwrap_or(target.place);
                return moved;
            }
        }
        let led = |partition| Some((partition, world.topics.leader(&partition)?));
        let all: Vec<(PartitionId, ShardAddress)> =
            world.topics.partitions().filter_map(led).collect();
        let before = self.target.take();
        if all.is_empty() {
            return false;
        }
        let (id, place) = world.random.pick(&all);
        let mut partitions = vec![id];
        if !self.idempotent && world.random.chance(40) {
            let beside =
                all.iter().filter(|(other, at)| other.0 == id.0 && *at == place && *other != id);
            partitions.extend(beside.map(|(other, _)| *other).take(2));
        }
        self.unsettled.clear();
        self.resend = false;
        self.next_base = 0;
        self.target = Some(Target { partitions, place });
        before.is_some_and(|before| before.place != place)
    }

    /// A batch that was acknowledged as flushed was lost with its leader. So the producer gives up
    /// its open batches, and continues with another producer id.
    fn begin_anew(&mut self) {
        self.refused = 0;
        self.unsettled.clear();
        self.resend = false;
        self.producer_id = None;
        self.asked_id = false;
        self.next_base = 0;
    }

    fn ask_id(&mut self, world: &mut World, id: u64) {
        if !std::mem::replace(&mut self.asked_id, true) {
            ask_producer_id(world, id);
        }
    }

    fn send_new(&mut self, world: &mut World, id: u64, target: &Target) {
        // Every second producer sends a backlog, which is older than any retention by age here.
        let is_late = self.number % 2 == 1;
        let timestamp = world.timestamp(target.place.node) - if is_late { BACKLOG_MS } else { 0 };
        let random = &mut world.random;
        let mut sent = Vec::new();
        for partition in target.partitions.clone() {
            let count = random.between(1, 4) as u32;
            let filler = match (world.plan.fat, random.below(100)) {
                (true, 0..60) => random.between(20_000, 250_000),
                (_, 0..95) if world.plan.settling.has_large_runs => random.between(6000, 20_000),
                (_, 0..3) => random.between(1000, 30_000),
                _ => random.below(300),
            } as usize;
            let first = RecordId { producer: self.number, sequence: self.next_sequence };
            self.next_sequence += u64::from(count);
            let who = match self.producer_id {
                Some(id) if self.idempotent => {
                    record_batch::BatchProducer { id, epoch: 0, base_sequence: self.next_base }
                }
                _ => record_batch::BatchProducer::NONE,
            };
            self.next_base += count as i32;
            let records = wire::batch(first, count, filler, timestamp, who);
            world.produced_bytes += records.len() as u64;
            let batch = Batch { sent: SentBatch { partition, first, count }, records };
            if self.idempotent {
                self.unsettled.iter_mut().for_each(|unsettled| unsettled.later += 1);
                self.unsettled.push_back(Unsettled { batch: batch.clone(), later: 0 });
            }
            sent.push(batch);
        }
        self.send(world, id, &sent);
    }

    fn send(&mut self, world: &mut World, id: u64, batches: &[Batch]) {
        self.in_flight += usize::from(self.produce.acks != 0);
        self.produce.send(world, id, batches);
    }
}

impl Behaviour for Producer {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if !world.is_loaded() {
            return Ok(None);
        }
        let think = world.random.around(world.plan.think);
        if self.find_target(world) && link.connection.is_some() {
            // The partition's leader has changed. Records that were sent to the old one are given
            // up or sent again.
            link.hang_up(world);
            self.disconnected();
        }
        let Some(target) = self.target.clone() else { return Ok(Some(think.max(50 * MS))) };
        if link.connection.is_none() && !self.idempotent {
            world.checks.order.reconnected(self.number, self.next_sequence);
        }
        let Some(id) = link.connect(world, target.place) else {
            return Ok(Some(think.max(20 * MS)));
        };
        if self.idempotent && self.producer_id.is_none() {
            self.ask_id(world, id);
        } else if self.resend {
            if self.refused > REFUSED_MAX && self.in_flight == 0 {
                self.begin_anew();
            } else if self.in_flight == 0 {
                self.resend = false;
                for unsettled in self.unsettled.clone() {
                    self.send(world, id, &[unsettled.batch]);
                }
            }
        } else if self.in_flight < self.in_flight_max
            && self.unsettled.len() < self.in_flight_max
            && self.is_remembered()
            && world.produced_bytes < world.plan.produce_bytes_max
        {
            self.send_new(world, id, &target);
        }
        Ok(Some(think))
    }

    fn told(&mut self, _: &mut World, reply: Reply) {
        match reply {
            Reply::ProducerId(ErrorCode::NONE, id) => self.producer_id = Some(id),
            Reply::ProducerId(..) => self.asked_id = false,
            Reply::Produce(outcomes) => {
                self.in_flight = self.in_flight.saturating_sub(1);
                for (batch, code, _) in outcomes.into_iter().filter(|_| self.idempotent) {
                    if code.is_none() {
                        self.refused = 0;
                        self.unsettled
                            .retain(|unsettled| unsettled.batch.sent.first != batch.first);
                    } else {
                        let lost = code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
                        self.refused += u32::from(lost);
                        self.resend = !self.unsettled.is_empty();
                    }
                }
            }
            _ => {}
        }
    }

    fn disconnected(&mut self) {
        self.in_flight = 0;
        self.asked_id = false;
        self.resend = !self.unsettled.is_empty();
    }
}
