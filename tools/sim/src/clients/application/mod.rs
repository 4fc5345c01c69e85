//! An application with an idempotent producer that follows the rules of a real client library.
//!
//! It writes in bursts, with pauses in which partitions may forget it. It knows its topic by name,
//! and only by its own Metadata requests. It keeps its connections while leaders change, and while
//! the topic is deleted, restored or created again.
//!
//! This file has the connections and the requests. `queue` has the batches of a partition, and
//! `library` the rules in which the libraries differ.

mod library;
mod queue;

use std::collections::BTreeMap;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse};

use crate::base::{MS, Random, SECOND, ShardAddress};
use crate::clients::application::library::Library;
use crate::clients::application::queue::Queue;
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{ask_producer_id, produce_request};
use crate::clients::{swapper, tenant};
use crate::kafka::deliveries::{Attempt, Outcome};
use crate::kafka::{Batch, RecordId, Reply, What, response, text};
use crate::world::World;
use hutong_protocol::kafka::error_code::ErrorCode;

/// The first application's number in the identities of records.
const PRODUCER: u32 = 800_000;
const METADATA_VERSION: i16 = 12;
/// How much longer than a request's timeout the client waits before it closes the connection.
const RESPONSE_GRACE: u64 = 2 * SECOND;
/// The client writes to at most this many partitions.
const PARTITIONS_MAX: usize = 3;

/// An application.
#[derive(Debug)]
pub struct Application {
    settings: Settings,
    next_record: RecordId,
    process: Process,
    /// How many batches of the present burst are still to be made.
    burst: u64,
    /// When the next burst begins.
    rests_until: u64,
}

#[derive(Clone, Copy, Debug)]
struct Settings {
    library: Library,
    version: i16,
    request_timeout_ms: i32,
    /// How long a batch is sent again before it is given up.
    delivery_timeout: u64,
    /// The mean time between two Metadata requests without an error.
    metadata_every: u64,
    records_max: u64,
    /// The percentage of requests that the network holds up, with those behind them.
    late_percent: u64,
}

/// All that the application forgets when it restarts.
#[derive(Debug, Default)]
struct Process {
    topic: String,
    topic_id: [u8; 16],
    producer_id: Option<i64>,
    /// The queues, by partition number.
    queues: Vec<Queue>,
    connections: BTreeMap<ShardAddress, u64>,
    /// The Produce requests without an answer, by correlation id.
    in_flight: BTreeMap<i32, InFlight>,
    /// When it last asked for its id or for metadata, and when it next does.
    asked_at: u64,
    asks_at: u64,
}

#[derive(Debug)]
struct InFlight {
    connection: u64,
    sent_at: u64,
    attempts: Vec<Attempt>,
}

impl Application {
    /// An application with a random library and random settings.
    pub fn new(number: u32, random: &mut Random) -> Application {
        let library = random.pick(&[
            Library::Librdkafka,
            Library::Librdkafka,
            Library::Java,
            Library::FranzGo,
            Library::Kafkajs,
        ]);
        let settings = Settings {
            library,
            version: random.pick(library.versions()),
            request_timeout_ms: random.pick(&[20, 300, 2000, 10_000]),
            delivery_timeout: random.pick(&[10 * MS, SECOND, 120 * SECOND]),
            metadata_every: random.pick(&[300 * MS, 3 * SECOND]),
            records_max: random.pick(&[1, 4]),
            late_percent: random.pick(&[0, 5, 20]),
        };
        let next_record = RecordId { producer: PRODUCER + number, sequence: 0 };
        Application { settings, next_record, process: Process::default(), burst: 0, rests_until: 0 }
    }

    /// Starts a new process, which writes to a random topic.
    fn restart(&mut self, world: &mut World, link: &mut Link) {
        self.hang_up(world, link);
        let reused = [
            (!world.topics.swapped.is_empty()).then_some(swapper::NAME),
            (!world.topics.reused.is_empty()).then_some(tenant::NAME),
        ];
        let mut names = Vec::from_iter(reused.into_iter().flatten());
        if names.is_empty() || world.random.chance(40) {
            names.extend(world.topics.live().map(|topic| topic.name.as_str()));
        }
        let topic = if names.is_empty() { "" } else { world.random.pick(&names) };
        self.process = Process { topic: topic.into(), ..Process::default() };
    }

    fn hang_up(&mut self, world: &mut World, link: &mut Link) {
        link.hang_up(world);
        for connection in std::mem::take(&mut self.process.connections).into_values() {
            world.disconnect(connection);
        }
    }

    /// Begins a burst. Sometimes the application restarts before, and mostly if its topic is gone
    /// for good.
    fn begin_burst(&mut self, world: &mut World, link: &mut Link) {
        let Process { topic, queues, .. } = &self.process;
        let is_gone = world.topics.by_name.get(topic).is_some_and(|topic| topic.doomed);
        let percent = match (is_gone, queues.iter().all(Queue::is_empty)) {
            (true, _) => 50,
            (false, true) => 8,
            (false, false) => 0,
        };
        if topic.is_empty() || world.random.chance(percent) {
            self.restart(world, link);
        }
        self.burst = world.random.between(1, 12);
        let expiry = world.plan.applications.expiry.unwrap_or(SECOND);
        let rest = world.random.pick(&[200 * MS, 200 * MS, SECOND, 3 * expiry]);
        self.rests_until = world.now + world.random.around(rest);
    }

    /// Asks for a producer id, and then from time to time for the leaders.
    fn ask_around(&mut self, world: &mut World, link: &mut Link) {
        let process = &mut self.process;
        if process.topic.is_empty()
            || link.waits_until(world, process.asked_at + RESPONSE_GRACE)
            || world.now < process.asks_at
        {
            return;
        }
        let Some(connection) = link.roam(world, 30) else { return };
        process.asked_at = world.now;
        if process.producer_id.is_none() {
            return ask_producer_id(world, connection);
        }
        process.asks_at = world.now + world.random.around(self.settings.metadata_every);
        let topic = MetadataRequestTopic::default().with_name(Some(text(&process.topic).into()));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(false);
        world.ask(connection, METADATA_VERSION, What::Reuse, None, &request);
    }

    /// Takes the leaders from a Metadata response. Without the topic, the old ones stay.
    fn described(&mut self, response: &MetadataResponse) {
        let process = &mut self.process;
        let Some(producer_id) = process.producer_id else { return };
        let Some(topic) = response.topics.iter().find(|topic| topic.error_code == 0) else {
            return;
        };
        if process.in_flight.is_empty() {
            process.topic_id = *topic.topic_id.as_bytes();
        }
        for number in process.queues.len()..topic.partitions.len().min(PARTITIONS_MAX) {
            process.queues.push(Queue::new(self.settings.library, number as i32, producer_id));
        }
        for part in topic.partitions.iter().filter(|part| part.leader_id.0 >= 0) {
            if let Some(queue) = process.queues.get_mut(part.partition_index as usize) {
                queue.follow(ShardAddress::of_broker(part.leader_id.0), part.leader_epoch);
            }
        }
    }

    /// Closes the connections whose answers are overdue. The batches of all closed connections are
    /// in doubt, and are sent again.
    fn notice_losses(&mut self, world: &mut World) {
        let Process { connections, in_flight, queues, asks_at, .. } = &mut self.process;
        let patience = self.settings.request_timeout_ms as u64 * MS + RESPONSE_GRACE;
        for request in in_flight.values() {
            if request.sent_at + patience < world.now {
                world.disconnect(request.connection);
            }
        }
        connections.retain(|_, connection| world.connections.contains_key(connection));
        in_flight.retain(|_, request| {
            let is_open = world.connections.contains_key(&request.connection);
            for attempt in request.attempts.iter().filter(|_| !is_open) {
                queues[attempt.partition as usize].retry(world, attempt.batch);
                *asks_at = 0;
            }
            is_open
        });
    }

    /// Makes the next batches of the burst, for some of the partitions.
    fn make_batches(&mut self, world: &mut World) {
        let process = &mut self.process;
        for queue in &mut process.queues {
            queue.give_up_if_due(world, self.settings.delivery_timeout);
            if self.burst > 0 && queue.has_room() && world.random.chance(70) {
                let count = world.random.between(1, self.settings.records_max);
                queue.push(world, &process.topic, self.next_record, count as u32);
                self.next_record.sequence += count;
                self.burst -= 1;
            }
        }
    }

    /// Sends the next batch of each partition that has one. Returns whether any was sent.
    fn send_batches(&mut self, world: &mut World, client: usize) -> bool {
        let process = &mut self.process;
        let mut requests: Vec<(u64, Vec<(Attempt, Batch)>)> = Vec::new();
        for queue in process.queues.iter_mut().filter(|queue| !queue.is_empty()) {
            let connection = queue.leader.and_then(|leader| {
                let known = process.connections.get(&leader).copied();
                let connection = known.or_else(|| world.connect(client, leader))?;
                process.connections.insert(leader, connection);
                Some(connection)
            });
            let Some(connection) = connection else {
                process.asks_at = process.asks_at.min(world.now + 100 * MS);
                continue;
            };
            let Some(batch) = queue.send(world, connection, process.topic_id) else { continue };
            let joined = requests.iter_mut().find(|(other, _)| *other == connection);
            match joined.filter(|_| self.settings.library.joins_partitions()) {
                Some((_, batches)) => batches.push(batch),
                None => requests.push((connection, vec![batch])),
            }
        }
        let has_sent = !requests.is_empty();
        for (connection, batches) in requests {
            let (attempts, batches): (Vec<_>, Vec<_>) = batches.into_iter().unzip();
            self.send_request(world, connection, attempts, &batches);
        }
        has_sent
    }

    fn send_request(
        &mut self,
        world: &mut World,
        connection: u64,
        attempts: Vec<Attempt>,
        batches: &[Batch],
    ) {
        let Settings { version, request_timeout_ms, late_percent, .. } = self.settings;
        if world.random.chance(late_percent) {
            let mean = world.random.pick(&[10 * MS, 100 * MS, 500 * MS]);
            world.hold_up(connection, mean);
        }
        let request = produce_request(&self.process.topic, batches)
            .with_acks(-1)
            .with_timeout_ms(request_timeout_ms);
        let what = What::Deliver { topic: self.process.topic.clone(), attempts: attempts.clone() };
        let sent = InFlight { connection, sent_at: world.now, attempts };
        self.process.in_flight.insert(world.next_correlation, sent);
        world.ask(connection, version, what, Some(request_timeout_ms as u64 * MS), &request);
    }

    fn answered(&mut self, world: &mut World, correlation: i32, outcomes: &[Outcome]) {
        let Some(request) = self.process.in_flight.remove(&correlation) else { return };
        let has_error = outcomes.iter().any(|outcome| !outcome.code.is_none());
        if has_error {
            self.process.asks_at = 0;
        }
        let is_repeated = has_error && self.settings.library.fails_whole_requests();
        for outcome in outcomes {
            let queue = &mut self.process.queues[outcome.attempt.partition as usize];
            queue.told(world, outcome, request.sent_at, is_repeated);
        }
    }
}

impl Behaviour for Application {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        self.notice_losses(world);
        if !world.is_loaded() {
            if !self.process.in_flight.is_empty() {
                return Ok(Some(100 * MS));
            }
            self.hang_up(world, link);
            return Ok(None);
        }
        if world.now >= self.rests_until {
            self.begin_burst(world, link);
        }
        self.ask_around(world, link);
        self.make_batches(world);
        let has_sent = self.send_batches(world, link.client);
        // Within a burst, the next batch mostly leaves before the last one is answered.
        let pause = if has_sent { world.random.pick(&[MS / 20, MS / 20, 2 * MS]) } else { 30 * MS };
        Ok(Some(world.random.around(pause)))
    }

    fn told(&mut self, world: &mut World, reply: Reply) {
        match reply {
            Reply::ProducerId(ErrorCode::NONE, id) => self.process.producer_id = Some(id),
            Reply::Frame(frame) => {
                self.described(&response(METADATA_VERSION, &frame).expect("a Metadata response"));
            }
            Reply::Delivered { correlation, outcomes } => {
                self.answered(world, correlation, &outcomes);
            }
            _ => {}
        }
    }
}
