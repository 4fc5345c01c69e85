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
use crate::queues::message::{Asked, Message, QUEUES_PER_MESSAGE};
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::{Output, ResponseSlice};
use crate::shard::boundary::request_ids::Ticket;
use hutong_protocol::kafka::api::api_index;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_protocol::kafka::share_offsets::{
    GroupOffsets, QueueState, TopicOffsets, offsets_response,
};
use hutong_protocol::limits::SHARE_OFFSETS_PER_REQUEST_MAX;
use hutong_protocol::model::ids::{RaftGroupId, TopicId, shard_of_group};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Time;
use hutong_protocol::security::acl::ResourceKind;

type AskedGroup = request::DescribeShareGroupOffsetsRequestGroup;

/// How long a coordinator waits for answers before it asks again, and how often it asks.
const ASK_MS: u32 = 500;
const ASKS_MAX: u32 = 6;

/// The requests that wait for answers, and the messages that have come.
#[derive(Debug, Default)]
pub(super) struct Questions {
    /// By random numbers, so that an answer to another coordinator fits none.
    waiting: BTreeMap<u64, Question>,
    /// Each has its Raft group, and whether it may be passed on to another node.
    inbox: Vec<(RaftGroupId, Bytes, bool)>,
}

#[derive(Debug)]
struct Question {
    ticket: Ticket,
    /// A Raft group that this shard leads, for the answers.
    from: RaftGroupId,
    groups: Vec<GroupOffsets>,
    /// The queues without an answer, each with its Raft group and its places in `groups`.
    open: BTreeMap<QueueId, (RaftGroupId, Asked, Vec<[usize; 3]>)>,
    ask_at: Time,
    asks: u32,
}

impl Questions {
    pub fn next_deadline(&self) -> Option<Time> {
        self.waiting.values().map(|question| question.ask_at).min()
    }
}

impl Shares {
    /// Takes a message for a Raft group.
    pub(crate) fn on_message(&mut self, group: RaftGroupId, message: Bytes, is_from_here: bool) {
        self.is_used = true;
        self.questions.inbox.push((group, message, is_from_here));
    }
}

impl Sharing<'_> {
    /// Handles a DescribeShareGroupOffsets request.
    pub(crate) fn describe_share_offsets(
        &mut self,
        ticket: Ticket,
        request: &DescribeShareGroupOffsetsRequest,
    ) {
        if let Some(field) = request.unknown_tagged_fields.get(&MIRROR_TAG) {
            return self.tell_images(ticket, field);
        }
        let (groups, open) = Default::default();
        let mut question =
            Question { ticket, from: RaftGroupId(0), groups, open, ask_at: Time(0), asks: 0 };
        let mut room = SHARE_OFFSETS_PER_REQUEST_MAX;
        for asked in &request.groups {
            let id = asked.group_id.to_string();
            let routed =
                route(self.catalog, self.groups, self.rights(), &id).map_err(|(code, _)| code);
            let found = routed.and_then(|(log, _)| Ok((log.id, self.topics_of(asked, &mut room)?)));
            let error = found.as_ref().err().copied().unwrap_or_default();
            let (from, topics) = found.unwrap_or((question.from, Vec::new()));
            question.from = from;
            question.groups.push(GroupOffsets { id, error, topics });
            self.open_queues(&mut question);
        }
        self.connections.hold(ticket.id);
        self.state.questions.waiting.insert(self.random.next_u64(), question);
    }

    /// The partitions that a request asks about, still without their queues. `room` counts down.
    fn topics_of(
        &self,
        asked: &AskedGroup,
        room: &mut usize,
    ) -> Result<Vec<TopicOffsets>, ErrorCode> {
        let mut topic_of = |name: &str, numbers: &mut dyn ExactSizeIterator<Item = i32>, found| {
            *room = room.checked_sub(numbers.len()).ok_or(ErrorCode::POLICY_VIOLATION)?;
            let topic = self.catalog.topic(name.as_bytes()).filter(|_| found == Ok(None));
            let (id, partitions) =
                (topic.map_or(TopicId([0; 16]), |it| it.id), numbers.map(|it| (it, found)));
            Ok(TopicOffsets { name: name.to_owned(), id, partitions: partitions.collect() })
        };
        if let Some(topics) = &asked.topics {
            let topics = topics.iter().map(|it| {
                let found = self.rights().topic(&it.topic_name).map(|()| None);
                topic_of(&it.topic_name, &mut it.partitions.iter().copied(), found)
            });
            return topics.collect();
        }
        let group = self.catalog.share_groups().get(&asked.group_id);
        let subscribed = group.into_iter().flat_map(|group| group.subscriptions.keys());
        let topics = subscribed.filter_map(|id| self.catalog.topic_by_id(id));
        let topics = topics.filter(|topic| self.rights().has(ResourceKind::Topic, &topic.name));
        topics
            .map(|it| topic_of(&it.name, &mut (0..it.partitions.len() as i32), Ok(None)))
            .collect()
    }

    /// Notes the queues of a question's last group. Until its answer comes, each has an error.
    fn open_queues(&self, question: &mut Question) {
        let at = question.groups.len() - 1;
        let GroupOffsets { id, topics, .. } = &mut question.groups[at];
        for (topic_at, topic) in topics.iter_mut().enumerate() {
            for (partition_at, (number, found)) in topic.partitions.iter_mut().enumerate() {
                let Some(spot) = Spot::find(self.catalog, id, (topic.id, *number)) else {
                    continue;
                };
                *found = Err(ErrorCode::LEADER_NOT_AVAILABLE);
                let asked = Asked { id: spot.id, altered: spot.altered() };
                let open =
                    question.open.entry(spot.id).or_insert((spot.place.group, asked, Vec::new()));
                open.2.push([at, topic_at, partition_at]);
            }
        }
    }

    /// Asks what is due, takes the messages that have come, and answers the finished requests.
    pub(super) fn exchange(&mut self) {
        let (now, mut messages) = (self.now.time, Vec::new());
        for (request, question) in
            self.state.questions.waiting.iter_mut().filter(|it| it.1.ask_at <= now)
        {
            (question.ask_at, question.asks) = (now.after_ms(ASK_MS), question.asks + 1);
            let mut open: Vec<_> =
                question.open.values().map(|(to, asked, _)| (*to, *asked)).collect();
            open.sort_by_key(|(to, _)| *to);
            for some in
                open.chunk_by(|a, b| a.0 == b.0).flat_map(|it| it.chunks(QUEUES_PER_MESSAGE))
            {
                let (from, queues) =
                    (question.from, some.iter().map(|(_, asked)| *asked).collect());
                messages.push((some[0].0, Message::Question { from, request: *request, queues }));
            }
        }
        messages.into_iter().for_each(|(to, message)| self.send(to, &message));
        while let Some((group, bytes, is_from_here)) = self.state.questions.inbox.pop() {
            let is_taken =
                Message::decode(&bytes).is_ok_and(|message| self.receive(group, message));
            if let Some(leader) = self.cluster.leading(group).filter(|_| is_from_here && !is_taken)
                && let Ok(message) = Message::decode(&bytes)
            {
                self.peers.tell_queues(leader.node, group, &message.encode(self.catalog.level()));
            }
        }
        let is_over = |_: &u64, it: &mut Question| it.open.is_empty() || it.asks > ASKS_MAX;
        for (_, Question { ticket, groups, .. }) in
            self.state.questions.waiting.extract_if(.., is_over)
        {
            let api = api_index(ticket.header.api_key).expect("what isn't offered isn't answered");
            groups.iter().for_each(|group| self.connections.traffic.error(api, group.error));
            let throttle_ms = self.connections.throttle_ms(ticket.connection());
            let frame = offsets_response(&ticket.header, throttle_ms, &groups);
            self.connections.answer_with(api, ticket.id, vec![ResponseSlice::Bytes(frame.into())]);
        }
    }

    fn send(&mut self, group: RaftGroupId, message: &Message) {
        let to = shard_of_group(group, self.config.shards);
        let message = message.encode(FeatureLevel::NEWEST).into();
        match to == self.config.shard {
            true => self.state.on_message(group, message, true),
            false => self.outputs.push_back(Output::SendShard {
                to,
                message: ShardMessage::Queues { group, message },
            }),
        }
    }

    /// Returns whether the message was for this shard.
    fn receive(&mut self, group: RaftGroupId, message: Message) -> bool {
        match message {
            Message::Question { from, request, queues } => {
                if self.leader(group).is_none() {
                    return false;
                }
                let queues = queues.iter().map(|it| (it.id, self.state_of(group, it))).collect();
                self.send(from, &Message::Answer { request, queues });
            }
            Message::Answer { request, queues } => {
                let Some(question) = self.state.questions.waiting.get_mut(&request) else {
                    return false;
                };
                for (id, state) in queues {
                    for [group, topic, at] in
                        question.open.remove(&id).map(|it| it.2).unwrap_or_default()
                    {
                        question.groups[group].topics[topic].partitions[at].1 = Ok(state);
                    }
                }
            }
        }
        true
    }

    /// The state of a queue that this shard leads.
    fn state_of(&mut self, group: RaftGroupId, asked: &Asked) -> Option<QueueState> {
        // This brings its counts up to the log start.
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
