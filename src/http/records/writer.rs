//! An idempotent producer for one caller and one topic.
//!
//! A task for each leader sends all that waits for that leader in one Produce request. There is no
//! timer: while a request is under way, more records arrive, and these form the next one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use super::backlog::{CallerBacklog, RequestRecords};
use super::limits::REST_PRODUCE_BYTES_MAX;
use super::topics::{IfMissing, RecentTopics, Topic, pause};
use crate::shared::limits::{PORT_BROKER_TIMEOUT, PORT_CALLER_IDLE};
use crate::shared::link::{ConnectionPurpose, Link};
use hutong_client::topic::offsets::LATEST;
use hutong_node::http::Refusal;
use hutong_protocol::kafka::record_batch::BatchProducer;

/// The first version of Produce that has topic ids. A name may pass to another topic while a batch
/// is under way.
const PRODUCE_VERSION: i16 = 13;
/// On the disks of a majority. A topic's `hutong.acks.all` can make the usual -1 weaker.
const ACKS_DURABLE: i16 = 5;
/// How often the records that wait for the end of a quota's pause are checked for their deadlines.
const PAUSE_STEP: Duration = Duration::from_millis(250);

pub struct TopicWriter {
    topics: Rc<RecentTopics>,
    topic: RefCell<Rc<Topic>>,
    backlogs: RefCell<BTreeMap<i32, CallerBacklog>>,
    /// The partitions with records, by the leader to which they are sent. Each leader here has a
    /// task. Only that task takes a partition away, so no other sends it meanwhile.
    busy: RefCell<BTreeMap<i32, Vec<i32>>>,
    /// The newest producer id, for the partitions that have none yet.
    producer: Cell<Option<BatchProducer>>,
    /// Counts the Produce requests. Records without keys go to the next partition after each.
    turn: Cell<usize>,
    used: Cell<Instant>,
}

impl TopicWriter {
    pub fn new(topics: Rc<RecentTopics>, topic: Rc<Topic>) -> TopicWriter {
        let (backlogs, busy, producer) = Default::default();
        let turn = Cell::new(fastrand::u32(..) as usize);
        let used = Cell::new(Instant::now());
        TopicWriter { topics, topic: RefCell::new(topic), backlogs, busy, producer, turn, used }
    }

    /// Takes the topic's newest metadata.
    pub fn follow(&self, topic: &Rc<Topic>) {
        self.topic.replace(topic.clone());
    }

    /// The partition for records without keys. One that has no leader, or is in trouble, is
    /// avoided.
    pub fn keyless_partition(&self) -> i32 {
        let topic = self.topic.borrow();
        let backlogs = self.backlogs.borrow();
        let count = topic.leaders.len();
        let first = self.turn.get() % count;
        let is_sound = |partition: &i32| {
            topic.leader(*partition) >= 0
                && !backlogs.get(partition).is_some_and(CallerBacklog::is_stuck)
        };
        let mut in_turn = (first..count).chain(0..first).map(|partition| partition as i32);
        in_turn.find(is_sound).unwrap_or(first as i32)
    }

    /// Whether the writer may be dropped.
    pub fn is_unused(&self) -> bool {
        self.used.get().elapsed() >= PORT_CALLER_IDLE
    }

    /// Writes records. Their fate is told to the part's channel.
    pub fn send(self: &Rc<Self>, partition: i32, part: RequestRecords) {
        let mut backlogs = self.backlogs.borrow_mut();
        let backlog = backlogs.entry(partition).or_default();
        backlog.push(part);
        if !std::mem::replace(&mut backlog.has_task, true) {
            self.assign(partition);
        }
    }

    fn assign(self: &Rc<Self>, partition: i32) {
        let leader = self.topic.borrow().leader(partition);
        let start = || {
            spawn_local(self.clone().serve(leader));
            Vec::new()
        };
        self.busy.borrow_mut().entry(leader).or_insert_with(start).push(partition);
    }

    /// The task of a leader. It ends when nothing waits for that leader.
    async fn serve(self: Rc<Self>, leader: i32) {
        let mut failing_since = None;
        while let Some(partitions) = self.next_round(leader) {
            let has_worked = self.round(leader, &partitions).await.unwrap_or_else(|refusal| {
                self.hold_up(&partitions, &refusal);
                false
            });
            if has_worked {
                failing_since = None;
                continue;
            }
            pause(*failing_since.get_or_insert_with(Instant::now)).await;
            let name = self.topic.borrow().name.clone();
            match Box::pin(self.topics.ask(&name, IfMissing::Create)).await {
                Ok(topic) => self.follow(&topic),
                Err(refusal) => self.hold_up(&partitions, &refusal),
            }
        }
    }

    /// The partitions that have records for this leader, with the one that has waited longest
    /// first. Those with another leader by now are handed over.
    fn next_round(self: &Rc<Self>, leader: i32) -> Option<Vec<i32>> {
        let mut backlogs = self.backlogs.borrow_mut();
        let now = Instant::now();
        self.used.set(now);
        let mut partitions = self.busy.borrow_mut().remove(&leader)?;
        partitions.retain(|partition| {
            let backlog = backlogs.entry(*partition).or_default();
            backlog.expire(now);
            backlog.has_task = backlog.deadline().is_some();
            let stays = self.topic.borrow().leader(*partition) == leader;
            if backlog.has_task && !stays {
                self.assign(*partition);
            }
            backlog.has_task && stays
        });
        if partitions.is_empty() {
            return None;
        }
        partitions.sort_by_cached_key(|partition| backlogs[partition].deadline());
        self.busy.borrow_mut().insert(leader, partitions.clone());
        Some(partitions)
    }

    /// Sends a batch of each partition. Returns false if one of them has to be tried again. An
    /// error means that nothing was sent.
    async fn round(&self, leader: i32, partitions: &[i32]) -> Result<bool, Refusal> {
        let brokers = &self.topics.brokers;
        let topic = self.topic.borrow().clone();
        for partition in partitions {
            self.backlogs.borrow_mut().entry(*partition).or_default().turn_to(topic.id);
        }
        self.give_ids(partitions).await?;
        let unproven = self.probe(leader, &topic, partitions).await?;
        let link = brokers.link(leader, ConnectionPurpose::Produce).await?;
        if link.paused_until > Instant::now() {
            self.sit_out(link, partitions).await;
            return Ok(true);
        }
        let proven = partitions.iter().filter(|partition| !unproven.contains(partition));
        let request = self.request(&topic, proven);
        let sent = &request.topic_data[0].partition_data;
        if sent.is_empty() {
            brokers.keep(link);
            return Ok(false);
        }
        self.turn.set(self.turn.get().wrapping_add(1));
        let answer = link.ask(PRODUCE_VERSION, &request, Duration::from_secs(1)).await;
        let answer = answer.map(|(mut link, answer)| {
            link.pause(answer.throttle_time_ms);
            brokers.keep(link);
            answer
        });
        let told = answer.iter().flat_map(|answer| &answer.responses);
        let told = told.flat_map(|topic| &topic.partition_responses);
        let told = BTreeMap::from_iter(told.map(|told| (told.index, told)));
        let is_missing = || Refusal::new(503, "the leader's answer leaves out a partition");
        let why_untold = || answer.as_ref().err().cloned().unwrap_or_else(is_missing);
        let mut backlogs = self.backlogs.borrow_mut();
        let mut has_worked = unproven.is_empty();
        for partition in sent.iter().map(|data| data.index) {
            let told = told.get(&partition).copied().ok_or_else(why_untold);
            has_worked &= backlogs.entry(partition).or_default().settle(told);
        }
        Ok(has_worked)
    }

    fn request<'a>(
        &self,
        topic: &Topic,
        partitions: impl Iterator<Item = &'a i32>,
    ) -> ProduceRequest {
        let mut backlogs = self.backlogs.borrow_mut();
        let mut bytes = 0;
        let mut data = TopicProduceData::default().with_topic_id(Uuid::from_bytes(topic.id.0));
        for partition in partitions {
            let backlog = backlogs.entry(*partition).or_default();
            let Some(batch) = backlog.seal(topic.rules.batch_bytes_max, topic.rules.now_ms())
            else {
                continue;
            };
            bytes += batch.len();
            let own = PartitionProduceData::default().with_index(*partition);
            data.partition_data.push(own.with_records(Some(batch)));
            if bytes >= REST_PRODUCE_BYTES_MAX {
                break;
            }
        }
        ProduceRequest::default()
            .with_acks(ACKS_DURABLE)
            .with_timeout_ms(PORT_BROKER_TIMEOUT.as_millis() as i32)
            .with_topic_data(vec![data])
    }

    /// Gives a producer id to each partition that has none.
    async fn give_ids(&self, partitions: &[i32]) -> Result<(), Refusal> {
        let has_spent_id = |partition: &i32| self.backlogs.borrow()[partition].has_spent_id;
        if self.producer.get().is_none() || partitions.iter().any(has_spent_id) {
            self.producer.set(Some(Box::pin(self.topics.brokers.new_producer()).await?));
        }
        let mut backlogs = self.backlogs.borrow_mut();
        for partition in partitions {
            let backlog = backlogs.entry(*partition).or_default();
            backlog.producer = backlog.producer.or(self.producer.get());
            backlog.has_spent_id = false;
        }
        Ok(())
    }

    /// Asks a broker whether it leads the partitions that it has lately failed. Returns those that
    /// it still fails.
    async fn probe(&self, leader: i32, topic: &Topic, all: &[i32]) -> Result<Vec<i32>, Refusal> {
        let needs_probe = |partition: &i32| self.backlogs.borrow()[partition].needs_probe();
        let asked = Vec::from_iter(all.iter().copied().filter(needs_probe));
        if asked.is_empty() {
            return Ok(asked);
        }
        let answers = Box::pin(self.topics.brokers.offsets(leader, &topic.name, &asked, LATEST));
        let answers = answers.await?;
        let failed = asked.iter().zip(answers).filter_map(|(partition, answer)| {
            self.hold_up(&[*partition], &answer.err()?);
            Some(*partition)
        });
        Ok(failed.collect())
    }

    /// Waits for a part of a quota's pause. Records that were sent meanwhile would be in doubt at
    /// their deadline. Here they are certainly not written.
    async fn sit_out(&self, link: Link, partitions: &[i32]) {
        let why = "the user has used up its quota producer_byte_rate";
        self.hold_up(partitions, &Refusal::new(429, why));
        let until = link.paused_until.min(Instant::now() + PAUSE_STEP);
        self.topics.brokers.keep(link);
        sleep_until(until).await;
    }

    fn hold_up(&self, partitions: &[i32], refusal: &Refusal) {
        let mut backlogs = self.backlogs.borrow_mut();
        partitions
            .iter()
            .for_each(|partition| backlogs.entry(*partition).or_default().hold_up(refusal));
    }
}
