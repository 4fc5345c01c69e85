//! Serves the requests by which the schema registry of each node reads its topic and appends to it.
//!
//! The registry has no leader of its own, and no login. A request goes to the leader of a Raft
//! group: to group 0's to find or create the topic, and to the topic's leader for all else. Reads
//! are linearizable: a leader first runs Raft's read index check, so its answer includes all that
//! was acknowledged before the request. Nothing is retried here: the registry asks again.
//!
//! The requests go through the shards, because a Kafka connection would need a login, and an admin
//! call would fail when one link does.
//!
//! A read barrier could also confirm that the topic is missing. But it notes the ends of all
//! partitions, and some serializers ask for a missing thing at each start.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::metadata::{Catalog, PartitionPlacement, Topic};
use crate::replica::read_index::ReadIndexCheck;
use crate::shard::api::fetch::{Read, ReadFor, ReadResult};
use crate::shard::api::work::ApiWork;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::boundary::schemas::{
    LogAnswer, LogPart, LogRequest, RegistryTopic, SchemaInput, SchemaOutput, Writer,
};
use crate::shard::boundary::state::State;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::log::Log;
use crate::shard::log::outcome::ProduceOutcome;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::{
    SCHEMA_LOG_PART_BYTES, SCHEMA_LOG_REQUESTS_MAX, SCHEMA_LOG_TIMEOUT_MS,
};
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId, TopicId};
use hutong_protocol::model::position::{Offset, Term};
use hutong_protocol::model::schemas::SCHEMAS_TOPIC;
use hutong_protocol::model::time::{Now, Time};

/// The requests about the registry's topic that wait at this shard's leaders, by their numbers.
#[derive(Debug, Default)]
pub(crate) struct SchemaRequests {
    waiting: BTreeMap<u64, WaitingLogRequest>,
    next_number: u64,
}

#[derive(Debug)]
struct WaitingLogRequest {
    asker: SchemaLogAsker,
    group: RaftGroupId,
    /// The leader's term at the request's arrival.
    term: Term,
    request: LogRequest,
    deadline: Time,
    step: LogReadStage,
}

#[derive(Clone, Copy, Debug)]
enum SchemaLogAsker {
    /// This node's registry, with the number that it has given the request.
    Own(u64),
    Peer(ReplyTo),
}

#[derive(Clone, Copy, Debug)]
enum LogReadStage {
    /// The request waits until the read index check has passed, and the partition's records up to
    /// `log_end` are committed. If the answer lacked those records, the registry would expect the
    /// wrong log end, and its next append would fail.
    Confirming {
        check: ReadIndexCheck,
        log_end: Offset,
    },
    /// The request waits for a disk read of the records before `end`, the high watermark.
    Reading {
        topic: RegistryTopic,
        end: i64,
    },
    Appending,
}

impl SchemaRequests {
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.waiting.values().map(|waiting| waiting.deadline).min()
    }
}

impl ApiWork<'_> {
    #[cold]
    pub(crate) fn on_schema_input(&mut self, input: SchemaInput, now: Now) {
        match input {
            SchemaInput::Ask { number, group, request } if self.led(group).is_some() => {
                self.begin_schema_request(SchemaLogAsker::Own(number), group, request, now);
            }
            SchemaInput::Ask { number, group, request } => {
                if let Err(why) = self.forward_schema_request(number, group, &request) {
                    self.on_schema_answer(number, LogAnswer::Retry(why));
                }
            }
            SchemaInput::Checked { number, verdicts } => {
                let dated = self.storage.clocks.for_dates(now);
                let is_serving = self.state == State::Serving;
                self.produce().on_verdicts(dated, number, verdicts, is_serving);
            }
        }
    }

    /// Handles a request from another node's schema registry.
    #[cold]
    pub(crate) fn on_schema_request(
        &mut self,
        group: RaftGroupId,
        request: &Bytes,
        reply: ReplyTo,
        now: Now,
    ) {
        let asker = SchemaLogAsker::Peer(reply);
        match LogRequest::decode(request) {
            Ok(request) => self.begin_schema_request(asker, group, request, now),
            Err(why) => self.answer_asker(asker, LogAnswer::Refused(why.to_string())),
        }
    }

    /// Gives this node's schema registry the answer to one of its requests.
    pub(crate) fn on_schema_answer(&mut self, number: u64, answer: LogAnswer) {
        self.outputs.push_back(Output::Schemas(Box::new(SchemaOutput::Answer { number, answer })));
    }

    /// Passes the produced batches that need a schema check to the checking threads, and advances
    /// the requests about the registry's topic. Returns whether any batch or request still waits.
    pub(crate) fn poll_schemas(&mut self, now: Now) -> bool {
        let bytes_max = self.config.memory.request_queue / 2;
        let mut outputs = Default::default();
        self.produce().hand_over_held(bytes_max, &mut outputs);
        self.outputs.extend(outputs);
        let has_held = self.produce().expire_held(now.time);
        for (number, outcome) in std::mem::take(&mut self.apis.produce.registry_outcomes) {
            self.finish_schema_request(number, answer_to_append(outcome));
        }
        for (number, found) in self.apis.fetches.take_found_for_schemas() {
            let step = self.apis.schemas.waiting.get(&number).map(|waiting| waiting.step);
            if let Some(LogReadStage::Reading { topic, end }) = step {
                self.finish_schema_request(number, answer_to_read(topic, end, found));
            }
        }
        for number in Vec::from_iter(self.apis.schemas.waiting.keys().copied()) {
            if let Some(answer) = self.step_schema_request(number, now) {
                self.finish_schema_request(number, answer);
            }
        }
        has_held || !self.apis.schemas.waiting.is_empty()
    }

    /// The log of a group that this shard leads, and whose earlier entries it has all applied.
    fn led(&self, group: RaftGroupId) -> Option<&Log> {
        let log = &self.groups.get(group).filter(|_| self.state == State::Serving)?.log;
        (log.is_serving() && log.replica.is_leader() && log.is_current()).then_some(log)
    }

    fn forward_schema_request(
        &mut self,
        number: u64,
        group: RaftGroupId,
        request: &LogRequest,
    ) -> Result<(), String> {
        let leader =
            self.cluster.view.leading(group).filter(|leader| leader.node != self.config.node);
        let node = leader.ok_or_else(|| format!("Raft group {group} has no leader"))?.node;
        match self.peers.ask_schemas(node, group, number, request) {
            true => Ok(()),
            false => Err(format!("node {node} can't be reached")),
        }
    }

    fn begin_schema_request(
        &mut self,
        asker: SchemaLogAsker,
        group: RaftGroupId,
        request: LogRequest,
        now: Now,
    ) {
        let number = self.apis.schemas.next_number;
        self.apis.schemas.next_number += 1;
        match self.first_step(number, group, &request, now) {
            Ok((term, step)) => {
                let deadline = now.time.after_ms(SCHEMA_LOG_TIMEOUT_MS);
                let waiting = WaitingLogRequest { asker, group, term, request, deadline, step };
                self.apis.schemas.waiting.insert(number, waiting);
                self.apis.produce.has_waiters = true;
            }
            Err(answer) => self.answer_asker(asker, answer),
        }
    }

    fn first_step(
        &mut self,
        number: u64,
        group: RaftGroupId,
        request: &LogRequest,
        now: Now,
    ) -> Result<(Term, LogReadStage), LogAnswer> {
        if self.apis.schemas.waiting.len() >= SCHEMA_LOG_REQUESTS_MAX {
            return Err(LogAnswer::Retry("too many requests wait at its leader".into()));
        }
        let log = self.led(group).ok_or_else(new_leader)?;
        let catalog = &self.cluster.control.catalog;
        let term = log.replica.term();
        let check = log.replica.next_read_index_check();
        let step = match request {
            LogRequest::Find { .. } if group != CATALOG_GROUP => return Err(new_leader()),
            LogRequest::Find { .. } => LogReadStage::Confirming { check, log_end: Offset(0) },
            LogRequest::Read { topic, .. } => {
                let (_, placement) = open_partition(catalog, log, topic)?;
                let partition = log.partitions.by_key(placement.key).ok_or_else(moved)?;
                LogReadStage::Confirming { check, log_end: partition.log_end() }
            }
            LogRequest::Append { topic, end, batch } => {
                let (topic, placement) = open_partition(catalog, log, topic)?;
                if !topic.is_registry() {
                    let why = format!("topic {SCHEMAS_TOPIC} was taken from the registry just now");
                    return Err(LogAnswer::Refused(why));
                }
                let dated = self.storage.clocks.for_dates(now);
                let queued =
                    self.produce().append_for_registry(dated, number, &placement, *end, batch);
                queued.map_err(answer_to_append)?;
                LogReadStage::Appending
            }
        };
        Ok((term, step))
    }

    /// Takes the next step of a request that waits. Returns its answer, if it has one now.
    fn step_schema_request(&mut self, number: u64, now: Now) -> Option<LogAnswer> {
        let waiting = self.apis.schemas.waiting.get(&number)?;
        let WaitingLogRequest { group, term, deadline, step, .. } = *waiting;
        if deadline <= now.time {
            return Some(too_slow());
        }
        let LogReadStage::Confirming { check, log_end } = step else { return None };
        let request = waiting.request.clone();
        let Some(log) = self.led(group).filter(|log| log.replica.term() == term) else {
            return Some(new_leader());
        };
        if !log.replica.is_alone() && !log.replica.has_passed(check) {
            *self.again |= self.groups.get_mut(group)?.log.replica.begin_read_index_check(check);
            return None;
        }
        match request {
            LogRequest::Find { create } => Some(self.find_registry_topic(create)),
            LogRequest::Read { topic, from } => {
                self.read_registry_topic(number, &topic, from, log_end, now).unwrap_or_else(Some)
            }
            LogRequest::Append { .. } => unreachable!("an append needs no lead check"),
        }
    }

    fn find_registry_topic(&mut self, create: bool) -> LogAnswer {
        let catalog = &self.cluster.control.catalog;
        let topic = catalog.topic(SCHEMAS_TOPIC.as_bytes());
        if topic.is_some() || !create {
            return LogAnswer::Found(topic.map(|topic| facts_of(catalog, topic)));
        }
        if self.groups.get(CATALOG_GROUP).is_some_and(|group| group.log.refuses_records(0)) {
            return LogAnswer::NoSpace;
        }
        match catalog
            .registry_creation(TopicId(self.apis.random.uuid()), Some(self.cluster.view.down()))
        {
            Ok(command) => {
                self.cluster.propose(command, CommandWaiter::Nobody, self.groups, self.outputs);
                *self.again = true;
                LogAnswer::Retry("its creation isn't committed yet".into())
            }
            Err(why) => LogAnswer::Refused(why),
        }
    }

    /// Begins to read for a request that has passed its read index check. Returns `None` if the
    /// request must wait for a commit or for the disk.
    fn read_registry_topic(
        &mut self,
        number: u64,
        id: &TopicId,
        from: i64,
        log_end: Offset,
        now: Now,
    ) -> Result<Option<LogAnswer>, LogAnswer> {
        let log = self.led(self.apis.schemas.waiting[&number].group).ok_or_else(new_leader)?;
        let (topic, place) = open_partition(&self.cluster.control.catalog, log, id)?;
        let topic = facts_of(&self.cluster.control.catalog, topic);
        let partition = log.partitions.by_key(place.key).ok_or_else(moved)?;
        if partition.high_watermark() < log_end {
            return Ok(None);
        }
        let end = partition.high_watermark().0;
        let offsets = from.max(partition.log_start().0)..end;
        if offsets.is_empty() {
            return Ok(Some(answer_to_read(topic, end, Ok(ReadResult::nothing(end..end)))));
        }
        let waiting = self.apis.schemas.waiting.get_mut(&number).expect("it was just seen");
        waiting.step = LogReadStage::Reading { topic, end };
        let bytes_max = Some(SCHEMA_LOG_PART_BYTES);
        let read = Read { place, offsets, bytes_max, committed_only: false, since: None };
        let (fetches, mut context) = self.fetching();
        let found = fetches.read_for_broker(now.time, ReadFor::Schemas(number), read, &mut context);
        Ok(found.map(|found| answer_to_read(topic, end, found)))
    }

    fn finish_schema_request(&mut self, number: u64, answer: LogAnswer) {
        if let Some(waiting) = self.apis.schemas.waiting.remove(&number) {
            self.answer_asker(waiting.asker, answer);
        }
    }

    fn answer_asker(&mut self, asker: SchemaLogAsker, answer: LogAnswer) {
        match asker {
            SchemaLogAsker::Own(number) => self.on_schema_answer(number, answer),
            SchemaLogAsker::Peer(reply) => self.peers.answer(reply, |out| answer.encode(out)),
        }
    }
}

/// The registry's topic and its partition. Fails unless the topic has this id, and its partition is
/// in `log` and open to clients.
fn open_partition<'a>(
    catalog: &'a Catalog,
    log: &Log,
    id: &TopicId,
) -> Result<(&'a Topic, PartitionPlacement), LogAnswer> {
    let topic = catalog.topic(SCHEMAS_TOPIC.as_bytes()).filter(|topic| topic.id == *id);
    let topic = topic.ok_or_else(moved)?;
    let placement = topic.partitions[0];
    let is_open = placement.group == log.id && log.is_open(&placement, catalog.version);
    if is_open { Ok((topic, placement)) } else { Err(moved()) }
}

fn facts_of(catalog: &Catalog, topic: &Topic) -> RegistryTopic {
    let writer = match topic.is_registry() {
        true => Writer::Registry,
        false if topic.config.is_mirror => Writer::Mirror,
        false => Writer::Clients,
    };
    RegistryTopic {
        id: topic.id,
        group: topic.partitions[0].group,
        writer,
        restores: catalog.restores(),
        was_promoted: catalog.mirrored().was_promoted(SCHEMAS_TOPIC),
    }
}

fn answer_to_read(
    topic: RegistryTopic,
    end: i64,
    found: Result<ReadResult, ErrorCode>,
) -> LogAnswer {
    match found {
        Ok(found) => {
            let batches = Vec::from_iter(found.batches().map(|(batch, _)| batch)).concat().into();
            LogAnswer::Read(LogPart { topic, batches, next: found.covered.end.min(end), end })
        }
        Err(code) => LogAnswer::Retry(format!("its leader can't read it: {code}")),
    }
}

fn answer_to_append(outcome: ProduceOutcome) -> LogAnswer {
    match outcome {
        ProduceOutcome::Appended(_) => LogAnswer::Appended,
        ProduceOutcome::Refused(ErrorCode::OFFSET_OUT_OF_RANGE, _) => LogAnswer::Overtaken,
        ProduceOutcome::NoSpace => LogAnswer::NoSpace,
        ProduceOutcome::BadBatch(error) => LogAnswer::Refused(error.to_string()),
        ProduceOutcome::Refused(ErrorCode::INVALID_RECORD, why) => LogAnswer::Refused(why.into()),
        ProduceOutcome::TimedOut => too_slow(),
        _ => new_leader(),
    }
}

fn new_leader() -> LogAnswer {
    LogAnswer::Retry("its leader is changing".into())
}

fn too_slow() -> LogAnswer {
    LogAnswer::Retry("its leader hears no majority, or their disks are slow".into())
}

fn moved() -> LogAnswer {
    LogAnswer::Retry("it is moving, or was just created or deleted".into())
}
