//! The clients of share groups. A subscriber sets a group up, and subscribes it to each topic. A
//! worker consumes one partition at a time, and ends its records in all ways.

use std::collections::BTreeSet;

use kafka_protocol::messages::*;
use kafka_protocol::protocol::Encodable;
use uuid::Uuid;

use crate::base::{Lie, MS, PartitionId, SECOND, ShardAddress, lie};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{GROUP, TOPIC, alter, find_coordinator, new_topic};
use crate::kafka::shares::{
    Delivery, LETTERS, LONG_POLL, LetterSettings, ShareAsk, ShareGroup, VERSION,
};
use crate::kafka::{Reply, What, response, text, wire};
use crate::world::{Phase, World};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::{ACKNOWLEDGE_KEY, FLAGS_FROM, Flags, Verdict, add_flags};

/// After these errors, a request to alter offsets can have no effect any more.
const UNALTERED: [ErrorCode; 2] =
    [ErrorCode::NOT_COORDINATOR, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS];

/// What a subscriber does next. It repeats each step until that has succeeded.
#[derive(Clone, Debug)]
enum Stage {
    CreateLetters,
    ConfigureGroup,
    ChooseTopic,
    ConfigureTopic(String),
    Subscribe(String, Option<ShardAddress>),
}

/// Sets up one group.
#[derive(Debug)]
pub struct Subscriber {
    group: ShareGroup,
    stage: Stage,
    subscribed: BTreeSet<String>,
    /// The start offsets in its last request, if it subscribes by altering them.
    starts: Option<Vec<i64>>,
}

impl Subscriber {
    pub fn new(group: ShareGroup) -> Subscriber {
        let stage = match group.letters {
            LetterSettings::Nothing => Stage::ConfigureGroup,
            LetterSettings::Topic | LetterSettings::TopicAndCopies => Stage::CreateLetters,
        };
        Subscriber { group, stage, subscribed: BTreeSet::new(), starts: None }
    }

    fn ask(&mut self, world: &mut World, link: &mut Link) -> Option<()> {
        // Offsets that may still be altered could make the queue begin again at any time.
        if let (Some(_), Stage::Subscribe(name, _)) = (self.starts.take(), &self.stage) {
            self.subscribed.insert(name.clone());
            self.stage = Stage::ChooseTopic;
        }
        if let Stage::ChooseTopic = self.stage {
            let mut topics = world.topics.by_name.values().filter(|topic| topic.is_usable());
            let topic = topics.find(|topic| !self.subscribed.contains(&topic.name))?;
            // A longest delay would add to the retention, which another check knows.
            self.stage = match topic.keyed.is_some() && !topic.retained {
                true => Stage::ConfigureTopic(topic.name.clone()),
                false => Stage::Subscribe(topic.name.clone(), None),
            };
        }
        let id = match self.stage {
            Stage::Subscribe(_, Some(place)) => link.follow(world, place),
            _ => link.roam(world, 30),
        };
        match (&mut self.stage, id) {
            (Stage::Subscribe(_, coordinator), None) => *coordinator = None,
            (_, None) | (Stage::ChooseTopic, _) => {}
            (Stage::CreateLetters, Some(id)) => {
                world.ask(id, 7, What::Subscribe, None, &letter_topic())
            }
            (Stage::ConfigureGroup, Some(id)) => {
                let settings = self.group.settings();
                let settings = settings.iter().map(|(name, value)| (*name, value.as_str()));
                let is_ordered = self.group.is_ordered && world.lie != Lie::IgnoresKeys;
                let order = is_ordered.then_some(("hutong.order", "key"));
                let settings = Vec::from_iter(settings.chain(order));
                world.ask(
                    id,
                    1,
                    What::Subscribe,
                    None,
                    &alter(GROUP, &self.group.name(), &settings),
                );
            }
            (Stage::ConfigureTopic(name), Some(id)) => {
                let longest = if world.lie == Lie::DeliversEarly { "0" } else { "3600000" };
                let settings = [("hutong.delay.max.ms", longest), ("hutong.priorities", "3")];
                world.ask(id, 1, What::Subscribe, None, &alter(TOPIC, name, &settings));
            }
            (Stage::Subscribe(_, None), Some(id)) => {
                find_coordinator(world, id, &self.group.name())
            }
            (Stage::Subscribe(name, Some(_)), Some(id)) if self.group.alters => {
                let starts = self.starts.insert(some_offsets(world, name));
                let request = alter_starts(&self.group.name(), name, starts);
                world.ask(id, 0, What::Subscribe, None, &request);
            }
            (Stage::Subscribe(name, Some(_)), Some(id)) => {
                let request = ShareGroupHeartbeatRequest::default()
                    .with_group_id(text(&self.group.name()).into())
                    .with_member_id(text("subscriber"))
                    .with_subscribed_topic_names(Some(vec![text(name).into()]));
                world.ask(id, VERSION, What::Subscribe, None, &request);
            }
        }
        Some(())
    }

    /// The stage that follows a response, if that tells of a success.
    fn after(&mut self, world: &mut World, frame: &bytes::Bytes) -> Option<Stage> {
        let is_altered = || {
            let answer = response::<IncrementalAlterConfigsResponse>(1, frame);
            answer.expect("a response").responses[0].error_code == 0
        };
        match &self.stage {
            Stage::CreateLetters => {
                let answer: CreateTopicsResponse = response(7, frame).expect("a response");
                let done = [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS];
                done.contains(&ErrorCode(answer.topics[0].error_code))
                    .then_some(Stage::ConfigureGroup)
            }
            Stage::ConfigureGroup => is_altered().then_some(Stage::ChooseTopic),
            Stage::ChooseTopic => None,
            Stage::ConfigureTopic(name) => is_altered().then(|| {
                world.checks.shares.with_due_times.extend(world.topics.named(name).id);
                Stage::Subscribe(name.clone(), None)
            }),
            Stage::Subscribe(name, _) if self.group.alters => {
                let answer: AlterShareGroupOffsetsResponse =
                    response(0, frame).expect("a response");
                let codes = answer.responses.iter().flat_map(|topic| &topic.partitions);
                let code =
                    codes.map(|partition| partition.error_code).chain([answer.error_code]).max();
                if UNALTERED.contains(&ErrorCode(answer.error_code)) {
                    self.starts = None;
                    return Some(Stage::Subscribe(name.clone(), None));
                }
                let starts =
                    self.starts.clone().filter(|_| code == Some(0) && answer.error_code == 0)?;
                for (partition, start) in world.topics.named(name).partition_ids().zip(starts) {
                    world.checks.shares.queues.insert((self.group.number, partition));
                    world.checks.shares.starts.insert((self.group.number, partition), start);
                }
                None
            }
            Stage::Subscribe(name, _) => {
                let answer: ShareGroupHeartbeatResponse =
                    response(VERSION, frame).expect("a response");
                let topic = world.topics.named(name);
                if answer.assignment.is_none_or(|assignment| assignment.topic_partitions.is_empty())
                    && !topic.doomed
                {
                    return (answer.error_code != 0).then(|| Stage::Subscribe(name.clone(), None));
                }
                let queues = topic.partition_ids().map(|partition| (self.group.number, partition));
                world.checks.shares.queues.extend(queues);
                self.subscribed.insert(name.clone());
                Some(Stage::ChooseTopic)
            }
        }
    }
}

/// For each partition of a topic, an offset that its committed records have reached.
fn some_offsets(world: &mut World, name: &str) -> Vec<i64> {
    let partitions = Vec::from_iter(world.topics.named(name).partition_ids());
    let ends = Vec::from_iter(
        partitions.into_iter().map(|partition| world.checker().committed_end(partition)),
    );
    ends.into_iter().map(|end| world.random.below(end + 1) as i64).collect()
}

fn alter_starts(group: &str, topic: &str, starts: &[i64]) -> AlterShareGroupOffsetsRequest {
    use alter_share_group_offsets_request::*;
    let partitions = starts.iter().zip(0..).map(|(start, number)| {
        let partition = AlterShareGroupOffsetsRequestPartition::default();
        partition.with_partition_index(number).with_start_offset(*start)
    });
    let asked = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(text(topic).into());
    let request = AlterShareGroupOffsetsRequest::default().with_group_id(text(group).into());
    request.with_topics(vec![asked.with_partitions(partitions.collect())])
}

fn letter_topic() -> CreateTopicsRequest {
    let settings = [("errors.deadletterqueue.group.enable", "true"), ("retention.ms", "-1")];
    new_topic(LETTERS, 1, &settings.map(|(name, value)| (name, value.into())), 3000)
}

impl Behaviour for Subscriber {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if !link.is_waiting(world) {
            self.ask(world, link);
        }
        Ok(world.is_loaded().then(|| world.random.around(100 * MS)))
    }

    fn told(&mut self, world: &mut World, reply: Reply) {
        match (reply, &mut self.stage) {
            (Reply::Coordinator(place), Stage::Subscribe(_, coordinator)) => *coordinator = place,
            (Reply::Frame(frame), _) => {
                self.stage = self.after(world, &frame).unwrap_or_else(|| self.stage.clone());
            }
            _ => {}
        }
    }
}

/// A consumer. Each of its connections has one session, for one partition.
#[derive(Debug)]
pub struct Worker {
    group: ShareGroup,
    /// Its partition, connection and next epoch.
    session: Option<(PartitionId, u64, i32)>,
    held: Vec<Delivery>,
    /// The partition from which the worker got the records in `held`.
    last: Option<PartitionId>,
}

impl Worker {
    pub fn new(group: ShareGroup) -> Worker {
        Worker { group, session: None, held: Vec::new(), last: None }
    }

    /// Connects to the leader of some partition. After the faults, it is one with work left.
    fn begin(&mut self, world: &mut World, link: &mut Link) -> Option<(PartitionId, u64, i32)> {
        link.hang_up(world);

        let is_loaded = world.is_loaded();
        let checker = world.checker();
        let own =
            checker.checks.shares.queues.iter().filter(|(group, _)| *group == self.group.number);
        let live = own.filter(|(_, partition)| checker.topics.is_live(&partition.0));
        let open = live.filter(|queue| is_loaded || checker.owed(**queue).next().is_some());
        let partitions = Vec::from_iter(open.map(|(_, partition)| *partition));
        let partition = (!partitions.is_empty()).then(|| world.random.pick(&partitions))?;
        // After reconnecting, a worker may go on with its jobs, and try to use their locks at a new
        // leader.
        let same =
            self.last.filter(|partition| partitions.contains(partition) && !self.held.is_empty());
        let same = same.filter(|_| world.random.chance(70));
        if same.is_none() {
            self.held.clear();
        }
        self.held.iter_mut().for_each(|delivery| delivery.until = 0);
        let partition = *self.last.insert(same.unwrap_or(partition));
        Some((partition, link.follow_leader(world, &partition)?, 0))
    }

    /// Decides about its records. It keeps some for later, which may be too late.
    fn judge(&mut self, world: &mut World) -> Vec<(Delivery, Verdict)> {
        if world.random.chance(15) {
            self.held.sort_by_key(|delivery| delivery.offset);
            return self.held.iter().map(|delivery| (*delivery, Verdict::Renew)).collect();
        }
        let failing = world.random.pick(&[0, 10, 50, 100]);
        let is_loaded = world.is_loaded();
        let random = &mut world.random;
        let kept = if is_loaded { random.pick(&[0, 0, 20]) } else { 0 };
        let mut done = Vec::from_iter(self.held.extract_if(.., |_| !random.chance(kept)));
        done.sort_by_key(|delivery| delivery.offset);
        let mut verdict = || match random.chance(failing) {
            true => random.pick(&[Verdict::Release, Verdict::Release, Verdict::Reject]),
            false => Verdict::Accept,
        };
        done.into_iter().map(|delivery| (delivery, verdict())).collect()
    }
}

impl Behaviour for Worker {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if matches!(world.phase, Phase::Auditing { .. }) {
            link.hang_up(world);
            return Ok(None);
        }
        let is_loaded = world.is_loaded();
        let think = if is_loaded && world.random.chance(1) { 3 * SECOND } else { 30 * MS };
        let again = Ok(Some(world.random.around(think)));
        if link.is_waiting(world) {
            return again;
        }
        let moves = match self.session {
            _ if is_loaded => world.random.chance(4),
            Some((partition, ..)) if self.held.is_empty() => {
                world.checker().owed((self.group.number, partition)).next().is_none()
            }
            _ => false,
        };
        let session = self.session.filter(|(_, id, _)| link.connection == Some(*id) && !moves);
        self.session = session.or_else(|| self.begin(world, link));
        let is_open = self.session.is_some_and(|(.., epoch)| epoch > 0);
        let verdicts = if is_open { self.judge(world) } else { Vec::new() };
        let renews = verdicts.iter().any(|(_, verdict)| *verdict == Verdict::Renew);
        let Some((partition, connection, epoch)) = &mut self.session else {
            return Ok(Some(world.random.around(300 * MS)));
        };
        let only_acknowledges =
            !verdicts.is_empty() && (renews || !is_loaded || world.random.chance(30));
        let records = if only_acknowledges { 0 } else { world.random.pick(&[1, 3, 20, 500]) };
        let wait = if is_loaded { world.random.pick(&[0, 50 * MS, 500 * MS]) } else { LONG_POLL };
        let group = self.group;
        let partition = *partition;
        let connection = *connection;
        send(world, *epoch, ShareAsk { group, partition, connection, verdicts, records, wait });
        *epoch += 1;
        // A long job outlasts its first lock.
        if renews && world.random.chance(30) {
            return Ok(Some(group.lock_ms * MS * 2 / 3));
        }
        again
    }

    fn told(&mut self, _: &mut World, reply: Reply) {
        match reply {
            Reply::Shared(Some(got)) => {
                // A verdict counts for the latest delivery.
                self.held.retain(|old| got.iter().all(|new| new.offset != old.offset));
                self.held.extend(got);
            }
            _ => self.session = None,
        }
    }
}

fn send(world: &mut World, epoch: i32, mut ask: ShareAsk) {
    let is_skipped = |delivery: &Delivery| world.lie == Lie::SkipsDelayed && delivery.is_delayed;
    let told = Vec::from_iter(ask.verdicts.iter().map(|(delivery, verdict)| {
        let verdict =
            if is_skipped(delivery) { Verdict::Accept } else { lie::verdict(world.lie, *verdict) };
        (delivery.offset, vec![verdict as i8])
    }));
    ask.verdicts.retain(|(delivery, _)| !is_skipped(delivery));
    world.checks.shares.sent(&ask, world.now);
    let id = ask.connection;
    let (topic, number) = ask.partition;
    let group = Some(text(&ask.group.name()).into());
    let member = Some(text(&format!("worker-{id}")));
    if ask.records == 0 {
        use share_acknowledge_request::*;
        let batches = told.into_iter().map(|(offset, types)| {
            let batch = AcknowledgementBatch::default().with_first_offset(offset);
            batch.with_last_offset(offset).with_acknowledge_types(types)
        });
        let partition = AcknowledgePartition::default().with_partition_index(number);
        let topic = AcknowledgeTopic::default().with_topic_id(Uuid::from_bytes(topic));
        let topic =
            topic.with_partitions(vec![partition.with_acknowledgement_batches(batches.collect())]);
        let request =
            ShareAcknowledgeRequest::default().with_group_id(group).with_member_id(member);
        let request = request.with_share_session_epoch(epoch).with_topics(vec![topic]);
        acknowledge(world, ask, &request);
    } else {
        use share_fetch_request::*;
        let batches = told.into_iter().map(|(offset, types)| {
            let batch = AcknowledgementBatch::default().with_first_offset(offset);
            batch.with_last_offset(offset).with_acknowledge_types(types)
        });
        let partition = FetchPartition::default().with_partition_index(number);
        let topic = FetchTopic::default().with_topic_id(Uuid::from_bytes(topic));
        let topic =
            topic.with_partitions(vec![partition.with_acknowledgement_batches(batches.collect())]);
        let request = ShareFetchRequest::default()
            .with_group_id(group)
            .with_member_id(member)
            .with_share_session_epoch(epoch)
            .with_max_wait_ms((ask.wait / MS) as i32)
            .with_max_bytes(world.random.pick(&[1, 5000, 50 << 20]))
            .with_max_records(ask.records as i32)
            .with_topics(vec![topic]);
        // A fetch that carries acknowledgements, reads an ordered queue or begins a queue must wait
        // for a majority, so no deadline is checked for it.
        let has_begun = world.checks.shares.has_delivered(ask.group.number, ask.partition);
        let timeout =
            (ask.verdicts.is_empty() && has_begun && !ask.group.is_ordered).then_some(ask.wait);
        world.ask(id, VERSION, What::Share(ask.into()), timeout, &request);
    }
}

/// Sends a request in the version that can renew locks.
fn acknowledge(world: &mut World, ask: ShareAsk, request: &ShareAcknowledgeRequest) {
    let correlation = world.next_correlation;
    world.next_correlation += 1;
    let mut frame = wire::request(VERSION, correlation, request).to_vec();
    let mut body = frame.split_off(frame.len() - request.compute_size(VERSION).expect("it fits"));
    let is_renewal = ask.verdicts.iter().any(|(_, verdict)| *verdict == Verdict::Renew);
    add_flags(ACKNOWLEDGE_KEY, &mut body, Flags { acquire_mode: 0, is_renewal }).expect("it fits");
    frame.extend(body);
    let length = frame.len() as i32 - 4;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame[6..8].copy_from_slice(&FLAGS_FROM.to_be_bytes());
    let id = ask.connection;
    let what = What::Share(ask.into());
    world.trace.event(world.now, &[20, id], || format!("connection {id} asks: {what:.150?}"));
    world.ask_frame(id, correlation, FLAGS_FROM, what, None, frame.into());
}
