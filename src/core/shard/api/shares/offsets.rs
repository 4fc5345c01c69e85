//! The request DescribeShareGroupOffsets. The coordinator asks the leaders of the partitions.
//!
//! A message first goes to the shard of this node that runs the receiving Raft group, or would run
//! it. Only that shard is sure to have a connection to the group's leader on another node.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, describe_share_group_offsets_request as request,
};

use super::members::route;
use super::spot::{Spot, within};
use super::{Shares, Sharing};
use crate::queues::QueueId;
use crate::queues::message::{AskedQueue, QUEUES_PER_MESSAGE, QueueMessage};
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::{Output, ResponseSlice};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::api::api_index;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::job_fields::{JOBS_TAG, LETTERS_TAG};
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_protocol::kafka::share_offsets::{
    GroupOffsets, QueueState, TopicOffsets, field_response, offsets_response,
};
use hutong_protocol::limits::SHARE_OFFSETS_PER_REQUEST_MAX;
use hutong_protocol::model::ids::{RaftGroupId, TopicId, shard_of_group};
use hutong_protocol::model::time::Time;
use hutong_protocol::security::acl::ResourceKind;

type AskedGroup = request::DescribeShareGroupOffsetsRequestGroup;

/// How long a coordinator waits for the partitions' leaders before it asks again, and how many
/// times it asks.
const ASK_MS: u32 = 500;
const ASKS_MAX: u32 = 6;

/// The DescribeShareGroupOffsets requests that wait for the partitions' leaders, and the messages
/// about queues that have arrived.
#[derive(Debug, Default)]
pub(super) struct Questions {
    /// The waiting requests, each under a random number. So an answer that was meant for another
    /// coordinator matches none of them.
    waiting: BTreeMap<u64, OffsetsQuestion>,
    inbox: Vec<Arrived>,
}

/// A message about queues that this shard has yet to handle.
#[derive(Debug)]
struct Arrived {
    group: RaftGroupId,
    bytes: Bytes,
    /// Whether the message comes from this node, and so may be passed on to another one.
    is_from_here: bool,
}

/// A queue whose leader has yet to answer for a DescribeShareGroupOffsets request.
#[derive(Debug)]
struct OpenQueue {
    raft_group: RaftGroupId,
    asked: AskedQueue,
    /// The entries of the response that get the answer. A request may name a queue more than once.
    slots: Vec<ResponseSlot>,
}

/// The indexes that locate one partition in a DescribeShareGroupOffsets response.
#[derive(Debug)]
struct ResponseSlot {
    group: usize,
    topic: usize,
    partition: usize,
}

#[derive(Debug)]
struct OffsetsQuestion {
    request_context: RequestContext,
    /// A Raft group that this shard leads. The partitions' leaders address their answers to it.
    from: RaftGroupId,
    groups: Vec<GroupOffsets>,
    open: BTreeMap<QueueId, OpenQueue>,
    ask_at: Time,
    asks: u32,
}

impl Questions {
    pub fn next_deadline(&self) -> Option<Time> {
        self.waiting.values().map(|question| question.ask_at).min()
    }
}

impl Shares {
    /// Queues a message about queues that is addressed to the leader of the Raft group `group`.
    pub(crate) fn on_message(&mut self, group: RaftGroupId, message: Bytes, is_from_here: bool) {
        self.is_used = true;
        self.questions.inbox.push(Arrived { group, bytes: message, is_from_here });
    }
}

impl Sharing<'_> {
    /// Handles a DescribeShareGroupOffsets request.
    pub(crate) fn describe_share_offsets(
        &mut self,
        request_context: RequestContext,
        request: &DescribeShareGroupOffsetsRequest,
    ) {
        if let Some(field) = request.unknown_tagged_fields.get(&MIRROR_TAG) {
            return self.tell_state_snapshots(request_context, field);
        } else if let Some(field) = request.unknown_tagged_fields.get(&JOBS_TAG) {
            return self.tell_jobs(request_context, field);
        }
        let wants_letters = request.unknown_tagged_fields.contains_key(&LETTERS_TAG);
        let mut question = OffsetsQuestion {
            request_context,
            from: RaftGroupId(0),
            groups: Vec::new(),
            open: BTreeMap::new(),
            ask_at: Time(0),
            asks: 0,
        };
        let mut room = SHARE_OFFSETS_PER_REQUEST_MAX;
        let mut namers = None;
        for asked in &request.groups {
            let id = asked.group_id.to_string();
            let routed =
                route(self.catalog, self.groups, self.rights(), &id).map_err(|(code, _)| code);
            let found = routed.and_then(|(log, _)| Ok((log.id, self.topics_of(asked, &mut room)?)));
            let error = found.as_ref().err().copied().unwrap_or_default();
            let (from, topics) = found.unwrap_or((question.from, Vec::new()));
            question.from = from;
            let letters =
                (wants_letters && error.is_none()).then(|| self.letter_topics(&id, &mut namers));
            question.groups.push(GroupOffsets { id, error, topics, letters });
            self.open_queues(&mut question);
        }
        self.connections.hold(request_context.id);
        self.state.questions.waiting.insert(self.random.next_u64(), question);
    }

    /// Answers a DescribeShareGroupOffsets request with nothing but one tagged field.
    pub(super) fn answer_with_field(
        &mut self,
        request_context: RequestContext,
        tag: i32,
        field: &[u8],
    ) {
        let api =
            api_index(request_context.header.api_key).expect("what isn't offered isn't answered");
        let throttle_ms = self.connections.throttle_ms(request_context.connection());
        let frame = field_response(&request_context.header, throttle_ms, tag, field);
        let slices = vec![ResponseSlice::Bytes(frame.into())];
        self.connections.answer_with(api, request_context.id, slices);
    }

    /// The partitions that a request asks about, still without their state. Their number is
    /// subtracted from `room`, which limits the request's size.
    fn topics_of(
        &self,
        asked: &AskedGroup,
        room: &mut usize,
    ) -> Result<Vec<TopicOffsets>, ErrorCode> {
        let mut topic_of = |name: &str, numbers: &mut dyn ExactSizeIterator<Item = i32>, found| {
            *room = room.checked_sub(numbers.len()).ok_or(ErrorCode::POLICY_VIOLATION)?;
            let topic = if found == Ok(None) { self.catalog.topic(name.as_bytes()) } else { None };
            let id = topic.map_or(TopicId([0; 16]), |topic| topic.id);
            let partitions = numbers.map(|number| (number, found)).collect();
            Ok(TopicOffsets { name: name.to_owned(), id, partitions, altered: BTreeMap::new() })
        };
        if let Some(topics) = &asked.topics {
            let topics = topics.iter().map(|topic| {
                let found = self.rights().topic(&topic.topic_name).map(|()| None);
                topic_of(&topic.topic_name, &mut topic.partitions.iter().copied(), found)
            });
            return topics.collect();
        }
        let group = self.catalog.share_groups().get(&asked.group_id);
        let subscribed = group.into_iter().flat_map(|group| group.subscriptions.keys());
        let topics = subscribed.filter_map(|id| self.catalog.topic_by_id(id));
        let topics = topics.filter(|topic| self.rights().has(ResourceKind::Topic, &topic.name));
        topics
            .map(|topic| topic_of(&topic.name, &mut (0..topic.partitions.len() as i32), Ok(None)))
            .collect()
    }

    /// Notes which queues must be asked about for the group that was last added to a request. Each
    /// is reported with an error until its answer comes.
    fn open_queues(&self, question: &mut OffsetsQuestion) {
        let at = question.groups.len() - 1;
        let GroupOffsets { id, topics, .. } = &mut question.groups[at];
        for (topic_at, topic) in topics.iter_mut().enumerate() {
            for (partition_at, (number, found)) in topic.partitions.iter_mut().enumerate() {
                let Some(spot) = Spot::find(self.catalog, id, (topic.id, *number)) else {
                    continue;
                };
                *found = Err(ErrorCode::LEADER_NOT_AVAILABLE);
                topic.altered.extend(spot.altered().map(|(_, offset)| (*number, offset)));
                let asked = AskedQueue { id: spot.id, altered: spot.altered() };
                let new = OpenQueue { raft_group: spot.place.group, asked, slots: Vec::new() };
                let slot = ResponseSlot { group: at, topic: topic_at, partition: partition_at };
                question.open.entry(spot.id).or_insert(new).slots.push(slot);
            }
        }
    }

    /// Sends the questions about queues that are due, handles the messages that have arrived, and
    /// answers the finished requests.
    pub(super) fn exchange(&mut self) {
        self.send_due_questions();
        self.handle_arrived();
        self.answer_finished();
    }

    fn send_due_questions(&mut self) {
        let now = self.now.time;
        let mut messages = Vec::new();
        let waiting = self.state.questions.waiting.iter_mut();
        for (&request, question) in waiting.filter(|(_, question)| question.ask_at <= now) {
            question.ask_at = now.after_ms(ASK_MS);
            question.asks += 1;
            let mut open = Vec::from_iter(question.open.values());
            open.sort_by_key(|queue| queue.raft_group);
            let by_group = open.chunk_by(|queue, next| queue.raft_group == next.raft_group);
            for some in by_group.flat_map(|queues| queues.chunks(QUEUES_PER_MESSAGE)) {
                let queues = some.iter().map(|queue| queue.asked).collect();
                let message = QueueMessage::Question { from: question.from, request, queues };
                messages.push((some[0].raft_group, message));
            }
        }
        for (to, message) in messages {
            self.send(to, &message);
        }
    }

    fn handle_arrived(&mut self) {
        while let Some(Arrived { group, bytes, is_from_here }) = self.state.questions.inbox.pop() {
            let is_taken =
                QueueMessage::decode(&bytes).is_ok_and(|message| self.receive(group, message));
            if is_from_here
                && !is_taken
                && let Some(leader) = self.cluster.leading(group)
                && let Ok(message) = QueueMessage::decode(&bytes)
            {
                self.peers.tell_queues(leader.node, group, &message.encode());
            }
        }
    }

    fn answer_finished(&mut self) {
        let is_over = |_: &u64, question: &mut OffsetsQuestion| {
            question.open.is_empty() || question.asks > ASKS_MAX
        };
        for (_, OffsetsQuestion { request_context, groups, .. }) in
            self.state.questions.waiting.extract_if(.., is_over)
        {
            let api = api_index(request_context.header.api_key)
                .expect("what isn't offered isn't answered");
            groups.iter().for_each(|group| self.connections.traffic.error(api, group.error));
            let throttle_ms = self.connections.throttle_ms(request_context.connection());
            let frame = offsets_response(&request_context.header, throttle_ms, &groups);
            let slices = vec![ResponseSlice::Bytes(frame.into())];
            self.connections.answer_with(api, request_context.id, slices);
        }
    }

    fn send(&mut self, group: RaftGroupId, message: &QueueMessage) {
        let to = shard_of_group(group, self.config.shards);
        let message = message.encode().into();
        match to == self.config.shard {
            true => self.state.on_message(group, message, true),
            false => self.outputs.push_back(Output::SendShard {
                to,
                message: ShardMessage::Queues { group, message },
            }),
        }
    }

    /// Handles a question or an answer about queues. Returns whether the message was for this
    /// shard.
    fn receive(&mut self, group: RaftGroupId, message: QueueMessage) -> bool {
        match message {
            QueueMessage::Question { from, request, queues } => {
                if self.leader(group).is_none() {
                    return false;
                }
                let queues =
                    queues.iter().map(|asked| (asked.id, self.state_of(group, asked))).collect();
                self.send(from, &QueueMessage::Answer { request, queues });
            }
            QueueMessage::Answer { request, queues } => {
                let Some(question) = self.state.questions.waiting.get_mut(&request) else {
                    return false;
                };
                for (id, state) in queues {
                    let Some(open) = question.open.remove(&id) else { continue };
                    for slot in open.slots {
                        let topic = &mut question.groups[slot.group].topics[slot.topic];
                        let (_, found) = &mut topic.partitions[slot.partition];
                        *found = Ok(state);
                    }
                }
            }
        }
        true
    }

    /// The state of a queue that this shard leads.
    fn state_of(&mut self, group: RaftGroupId, asked: &AskedQueue) -> Option<QueueState> {
        // Using the queue, even for no work, brings its counts up to date with the log start.
        let spot = Spot::of_queue(self.catalog, asked.id);
        spot.and_then(|spot| spot.with(self.groups, self.now, |_, _| ()));
        let log = &self.groups.get(group)?.log;
        let number = log.stores.queues.get(asked.id).map(|queue| queue.number);
        let Some((_, offset)) = asked.altered.filter(|(wanted, _)| number < Some(*wanted)) else {
            return spot?.state(log, self.now);
        };
        let partition = log.partitions.by_key(asked.id.partition)?;
        let start = within(partition, offset);
        let lag = (partition.records_end().0 - start).max(0);
        Some(QueueState { start, lag, ready: lag, ..QueueState::default() })
    }
}
