//! The request DescribeQuorum: which node leads a group, and how far the group's members are.
//!
//! Kafka's clients ask this about the only partition of `__cluster_metadata`, which is the topic of
//! Kafka's own Raft group. Hutong has several groups, so partition g of that topic stands for group
//! g. The topic can't be read. The offsets in the response are indexes in the Raft log.
//!
//! A request that names partitions can go to any broker, as in Kafka. If a shard doesn't run the
//! group, it asks the shard of its node that does. Only the group's leader knows how far all
//! members are, so that shard asks the leader. If it gets no answer, it says what it knows itself.
//! A request without partitions asks for all groups. Each broker then describes only the groups
//! that it leads, and names the leaders of the others.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::messages::describe_quorum_request::TopicData as AskedTopic;
use kafka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use kafka_protocol::messages::{BrokerId, DescribeQuorumRequest, DescribeQuorumResponse};
use kafka_protocol::protocol::{Decodable, Encodable};

use crate::replica::status::MemberStatus;
use crate::shard::api::admin::{Admin, text};
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::{ReplyTo, RequestContext};
use crate::shard::replication::RaftGroup;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::{ListenerId, NodeId, RaftGroupId, ShardId, shard_of_group};

/// The topic whose partitions stand for the groups.
const GROUPS_TOPIC: &str = "__cluster_metadata";

/// Kafka's value for an unknown number.
const UNKNOWN: i64 = -1;

/// The first version whose response has the addresses of the replicas.
const NODES_FROM: i16 = 2;

/// The version of the DescribeQuorum response that a leader uses to describe its Raft group to
/// another node.
const BETWEEN_NODES: i16 = 2;

/// Requests that wait for other shards of this node, or for leaders on other nodes.
#[derive(Debug, Default)]
pub(crate) struct QuorumRequests {
    /// The requests, each under a number that is never used again. A client has only one at a time,
    /// which limits their number.
    waiting: BTreeMap<u64, QuorumRequest>,
    next: u64,
}

#[derive(Debug)]
struct QuorumRequest {
    asker: QuorumAsker,
    topics: Vec<TopicData>,
    /// How many shards and leaders haven't replied yet.
    missing: usize,
}

/// The client, shard or node that gets the answer to a request.
#[derive(Clone, Copy, Debug)]
enum QuorumAsker {
    Client(RequestContext),
    /// Another shard of this node, which knows the request by this number.
    Shard {
        shard: ShardId,
        request: u64,
    },
}

impl Admin<'_> {
    /// Answers a DescribeQuorum request, either at once or when other shards have replied.
    pub(crate) fn describe_quorum(
        &mut self,
        request_context: RequestContext,
        request: &DescribeQuorumRequest,
    ) {
        if let Err(code) = self.rights().cluster() {
            let response = DescribeQuorumResponse::default().with_error_code(code.code());
            return self.connections.respond(request_context, &response);
        }
        let mut named = BTreeSet::new();
        let topics = request.topics.iter().map(|asked| {
            let is_named = !asked.partitions.is_empty();
            let partitions = self.asked_groups(asked).into_iter();
            let described = partitions.map(|number| match (&**asked.topic_name, is_named) {
                (GROUPS_TOPIC, false) => self.describe_if_led(number),
                (GROUPS_TOPIC, true) => {
                    named.extend(self.group_of(number));
                    self.describe_known(number)
                }
                _ => failed(number, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            });
            TopicData::default()
                .with_topic_name(asked.topic_name.clone())
                .with_partitions(described.collect())
        });
        let topics = topics.collect();
        self.complete_quorum(QuorumAsker::Client(request_context), topics, named);
    }

    /// Handles a question from another shard of this node about Raft groups that run on this shard.
    pub(crate) fn tell_quorum(&mut self, shard: ShardId, request: u64, groups: &[RaftGroupId]) {
        let known = groups.iter().map(|group| self.describe_known(group.0 as i32)).collect();
        let topic = TopicData::default().with_topic_name(text(GROUPS_TOPIC).into());
        let topics = vec![topic.with_partitions(known)];
        self.complete_quorum(QuorumAsker::Shard { shard, request }, topics, groups.iter().copied());
    }

    /// Asks other shards and the groups' leaders for better descriptions of these Raft groups than
    /// `topics` has. Answers at once if there is nobody to ask.
    fn complete_quorum(
        &mut self,
        asker: QuorumAsker,
        topics: Vec<TopicData>,
        groups: impl IntoIterator<Item = RaftGroupId>,
    ) {
        let request = self.requests.quorum.next;
        let mut missing = 0;
        let mut elsewhere = BTreeMap::<ShardId, Vec<RaftGroupId>>::new();
        for group in groups {
            let shard = shard_of_group(group, self.config.shards);
            if shard != self.config.shard {
                elsewhere.entry(shard).or_default().push(group);
            } else if let Some(leader) = self.cluster.leading(group)
                && leader.node != self.config.node
            {
                missing += usize::from(self.peers.ask_quorum(leader.node, group, request));
            }
        }
        missing += elsewhere.len();
        for (to, groups) in elsewhere {
            let message = ShardMessage::AskQuorum { request, groups };
            self.outputs.push_back(Output::SendShard { to, message });
        }
        if missing == 0 {
            return self.answer_quorum(asker, topics);
        }
        if let QuorumAsker::Client(request_context) = asker {
            self.connections.hold(request_context.id);
        }
        self.requests.quorum.next += 1;
        self.requests.quorum.waiting.insert(request, QuorumRequest { asker, topics, missing });
    }

    /// Answers a question about a Raft group from another node, which believes that this shard
    /// leads the group.
    pub(crate) fn tell_led_quorum(&mut self, group: RaftGroupId, reply: ReplyTo) {
        let described = self.describe_if_led(group.0 as i32);
        self.peers.answer(reply, |out| {
            if described.error_code == 0 {
                described.encode(out, BETWEEN_NODES).expect("that version has all of its fields");
            }
        });
    }

    /// Handles the description of a Raft group from its leader on another node. `told` is empty if
    /// the leader can't give one.
    pub(crate) fn on_led_quorum(&mut self, request: u64, mut told: Bytes) {
        let described = PartitionData::decode(&mut told, BETWEEN_NODES).ok();
        self.on_quorum(request, described.as_slice());
    }

    /// Merges the descriptions from another shard or from a leader into a waiting request, and
    /// answers the request after the last reply.
    pub(crate) fn on_quorum(&mut self, request: u64, told: &[PartitionData]) {
        let requests = &mut self.requests.quorum.waiting;
        let Some(waiting) = requests.get_mut(&request) else { return };
        let topics = waiting.topics.iter_mut().filter(|topic| &**topic.topic_name == GROUPS_TOPIC);
        for partition in topics.flat_map(|topic| &mut topic.partitions) {
            let better =
                told.iter().find(|other| other.partition_index == partition.partition_index);
            if let Some(better) = better {
                partition.clone_from(better);
            }
        }
        waiting.missing -= 1;
        if waiting.missing == 0
            && let Some(QuorumRequest { asker, topics, .. }) = requests.remove(&request)
        {
            self.answer_quorum(asker, topics);
        }
    }

    fn answer_quorum(&mut self, asker: QuorumAsker, topics: Vec<TopicData>) {
        let request_context = match asker {
            QuorumAsker::Client(request_context) => request_context,
            QuorumAsker::Shard { shard: to, request } => {
                let told = topics.into_iter().flat_map(|topic| topic.partitions).collect();
                let message = ShardMessage::Quorum { request, told };
                return self.outputs.push_back(Output::SendShard { to, message });
            }
        };
        let mut response = DescribeQuorumResponse::default();
        if request_context.version() >= NODES_FROM {
            let listener = self.connections.listener(request_context.connection());
            response.nodes = self.nodes_of(&topics, listener);
        }
        self.connections.respond(request_context, &response.with_topics(topics));
    }

    /// The groups that a request asks for. Each is described only once, so that a small request
    /// can't get a huge response.
    fn asked_groups(&self, asked: &AskedTopic) -> BTreeSet<i32> {
        match asked.partitions.as_slice() {
            [] if &**asked.topic_name == GROUPS_TOPIC => {
                let layout = self.control.catalog.layout();
                let groups = (0..self.control.catalog.groups()).map(RaftGroupId);
                groups
                    .filter(|group| !layout.is_given_up(*group))
                    .map(|group| group.0 as i32)
                    .collect()
            }
            partitions => partitions.iter().map(|asked| asked.partition_index).collect(),
        }
    }

    /// The Raft group that a partition number of `__cluster_metadata` stands for.
    fn group_of(&self, number: i32) -> Option<RaftGroupId> {
        let groups = self.control.catalog.groups();
        u32::try_from(number).ok().filter(|number| *number < groups).map(RaftGroupId)
    }

    /// Describes a group if this shard leads it. Otherwise only names its leader.
    fn describe_if_led(&self, number: i32) -> PartitionData {
        let Some(id) = self.group_of(number) else {
            return failed(number, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        };
        if let Some(group) = self.groups.get(id).filter(|group| group.log.is_serving()) {
            return self.describe_led(number, group);
        }
        let unserved = failed(number, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        match self.cluster.other_leader(id) {
            Some((leader, epoch)) => {
                unserved.with_leader_id(BrokerId(leader)).with_leader_epoch(epoch)
            }
            None => unserved,
        }
    }

    /// Everything that this shard knows about a group, whichever node leads it. If no leader is
    /// known, there is an error, and clients ask again.
    fn describe_known(&self, number: i32) -> PartitionData {
        let described = self.describe_if_led(number);
        let is_led_elsewhere = described.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER.code()
            && described.leader_id.0 >= 0;
        let Some(id) = self.group_of(number).filter(|_| is_led_elsewhere) else {
            return described;
        };
        let held = self.groups.get(id).filter(|group| !group.is_installing());
        let members = held.map(|group| group.log.replica.group_members());
        let (voters, learners) = match members.or(self.cluster.members_of(id)) {
            Some(members) => (&members.voters[..], &members.learners[..]),
            None => (self.cluster.holders(id), &[][..]),
        };
        // This node's last index also serves for the leader, which has at least the entries that it
        // has sent here.
        let last = held.map_or(UNKNOWN, |group| group.log.replica.last_index().0 as i64);
        let committed = held.map_or(UNKNOWN, |group| group.log.replica.committed().0.0 as i64);
        let leader = described.leader_id;
        let state = |node: &NodeId| {
            let state = self.replica_state(id, *node);
            let is_known = *node == self.config.node || state.replica_id == leader;
            // Kafka's tool shows an unknown log end as a lag of the whole log. So the commit index
            // is reported for replicas that are in sync.
            let estimate = if self.cluster.is_in_sync(id, *node) { committed } else { UNKNOWN };
            state
                .with_log_end_offset(if is_known { last } else { estimate })
                .with_last_fetch_timestamp(UNKNOWN)
                .with_last_caught_up_timestamp(UNKNOWN)
        };
        described
            .with_error_code(ErrorCode::NONE.code())
            .with_high_watermark(committed)
            .with_current_voters(voters.iter().map(state).collect())
            .with_observers(learners.iter().map(state).collect())
    }

    fn describe_led(&self, number: i32, group: &RaftGroup) -> PartitionData {
        let last = group.log.replica.last_index().0 as i64;
        let mut described = PartitionData::default()
            .with_partition_index(number)
            .with_leader_id(BrokerId(self.cluster.own_id()))
            .with_leader_epoch(group.log.replica.term().0 as i32)
            .with_high_watermark(group.log.replica.committed().0.0 as i64);
        for member in group.log.replica.members() {
            let mut state = match member.node == self.config.node {
                true => self
                    .replica_state(group.log.id, member.node)
                    .with_log_end_offset(last)
                    .with_last_fetch_timestamp(UNKNOWN)
                    .with_last_caught_up_timestamp(self.now.wallclock.0),
                false => self.describe_member(group.log.id, member, last),
            };
            if let Some(progress) = group.snapshot_progress(member.node) {
                progress.add_to(&mut state);
            }
            if let Some(lag) = group.replica_lag(member.node) {
                lag.add_to(&mut state);
            }
            let list = match member.votes {
                true => &mut described.current_voters,
                false => &mut described.observers,
            };
            list.push(state);
        }
        described
    }

    /// Describes another member of a group that this shard leads. If the member has all entries, it
    /// was caught up when it was last heard. If not, nobody knows when it last was.
    fn describe_member(&self, group: RaftGroupId, member: MemberStatus, last: i64) -> ReplicaState {
        let matched = member.matched.map_or(UNKNOWN, |index| index.0 as i64);
        let heard = self.peers.last_heard(member.node);
        let ago = heard.map(|heard| self.now.time.since(heard).as_millis() as i64);
        let heard = ago.map_or(UNKNOWN, |ago| self.now.wallclock.0 - ago);
        self.replica_state(group, member.node)
            .with_log_end_offset(matched)
            .with_last_fetch_timestamp(heard)
            .with_last_caught_up_timestamp(if matched == last { heard } else { UNKNOWN })
    }

    fn replica_state(&self, group: RaftGroupId, node: NodeId) -> ReplicaState {
        ReplicaState::default().with_replica_id(BrokerId(self.cluster.replica_of(group, node)))
    }

    /// The addresses of all replicas in the response.
    fn nodes_of(&self, topics: &[TopicData], listener: ListenerId) -> Vec<Node> {
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        let states =
            partitions.flat_map(|group| group.current_voters.iter().chain(&group.observers));
        let named: BTreeSet<i32> = states.map(|state| state.replica_id.0).collect();
        let brokers = self.cluster.all_brokers(listener).map(|(broker, _)| broker);
        let name = self.cluster.listener_name(listener);
        let nodes = brokers.filter(|broker| named.contains(&broker.id)).map(|broker| {
            let listener = Listener::default()
                .with_name(text(name))
                .with_host(text(broker.host))
                .with_port(broker.port as u16);
            Node::default().with_node_id(BrokerId(broker.id)).with_listeners(vec![listener])
        });
        nodes.collect()
    }
}

fn failed(number: i32, error: ErrorCode) -> PartitionData {
    PartitionData::default()
        .with_partition_index(number)
        .with_error_code(error.code())
        .with_leader_id(BrokerId(-1))
        .with_leader_epoch(-1)
        .with_high_watermark(UNKNOWN)
}
