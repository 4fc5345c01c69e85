//! Receives the requests and answers of other nodes' shards, and turns them into events.

use bytes::Bytes;

use crate::journal::buffer::Buffer;
use crate::metadata::Layout;
use crate::shard::boundary::ages::Spared;
use crate::shard::boundary::endpoints::Endpoints;
use crate::shard::boundary::gossip::{CatalogMark, MembersTold};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::boundary::schemas::LogAnswer;
use crate::shard::peers::hello::{ADMIN_CLIENT, Hello};
use crate::shard::peers::kinds::{AnswerKind, RequestKind, Senders};
use crate::shard::peers::link::Purpose;
use crate::shard::peers::relay::ANSWERED;
use crate::shard::peers::wire::admin_call::AdminCall;
use crate::shard::peers::wire::gossip::Gossip;
use crate::shard::peers::wire::repair::{self, JournalPlace, JournalQuestion};
use crate::shard::peers::wire::settled::{SettledAnswer, SettledQuestion};
use crate::shard::peers::wire::snapshot::{Offer, PartHead, ReplicaStatus};
use crate::shard::peers::wire::{self, NotUnderstood, Request};
use crate::shard::peers::{Peers, hello};
use hutong_protocol::duplex::{Frame, FrameKind, Frames};
use hutong_protocol::limits::FRAME_BYTES_MAX;
use hutong_protocol::model::ids::{ConnectionId, NodeId, RaftGroupId};
use hutong_protocol::model::position::{LogIndex, Position, Term};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::{Time, Wallclock};

/// An event from another node, or about one.
#[derive(Debug)]
pub enum PeerEvent {
    /// A node is connected.
    Up { node: NodeId, shards: u16, endpoints: Endpoints, rack: String },
    /// The last connection to a node was closed.
    Down { node: NodeId },
    /// A Raft message for a group, and where to send the answer. Its entries follow it in
    /// `message`, unless it has a `lone_entry`.
    Raft {
        from: NodeId,
        group: RaftGroupId,
        message: Bytes,
        lone_entry: Option<Buffer>,
        reply: ReplyTo,
    },
    /// A member has received a Raft message, and holds all entries up to `index` in memory. The
    /// index is 0 if the member doesn't say.
    Received { from: NodeId, group: RaftGroupId, term: Term, index: LogIndex },
    /// Another member asks how far a group's journal reaches on this node.
    Where { group: RaftGroupId, reply: ReplyTo },
    /// Another member of a group can't write to its disk now.
    BadDisk { node: NodeId, group: RaftGroupId, is_full: bool },
    /// Another node announces a clean shutdown, so it can leave the list of brokers at once.
    Leaves { node: NodeId },
    /// A node tells its time of day.
    Clock { node: NodeId, says: Wallclock },
    /// Another node reports restored partitions, which time-based retention skips for a while.
    Spared(Spared),
    /// A node's gossip about its catalog, its links and the groups that it leads.
    Gossip(Box<Gossip>),
    /// The version of another node's catalog.
    Catalog(CatalogMark),
    /// A voter tells where its journal of group 0 ends, in a round that confirms this node's
    /// catalog.
    CatalogEnd { from: NodeId, round: u64, status: ReplicaStatus },
    /// The state of a member's replica of a group. `unasked` if the member sent it on its own.
    Stands { from: NodeId, group: RaftGroupId, status: ReplicaStatus, unasked: bool },
    /// A leader offers this member a snapshot.
    Offered { from: NodeId, group: RaftGroupId, offer: Offer, reply: ReplyTo },
    /// A part of a snapshot has arrived.
    Part { group: RaftGroupId, head: PartHead, bytes: Bytes, reply: ReplyTo },
    /// Another node asks for the members of a group that this node leads.
    AsksMembers { group: RaftGroupId, reply: ReplyTo },
    /// The members of a group, as its leader reports them.
    Members { group: RaftGroupId, told: MembersTold },
    /// Another node asks for the replication progress of a group that this node leads, to answer a
    /// DescribeQuorum request.
    AsksQuorum { group: RaftGroupId, reply: ReplyTo },
    /// A leader's answer to `AsksQuorum`. It is empty if that node doesn't lead or can't answer.
    Quorum { request: u64, told: Bytes },
    /// Another node asks whether an AlterConfigs request would delete records of a group.
    AsksLosses { question: Bytes, reply: ReplyTo },
    /// A leader's answer to `AsksLosses`. It is empty if the leader can't answer.
    Losses { number: u64, answer: Bytes },
    /// Another node's schema registry asks the leader of a group about its topic.
    AsksSchemas { group: RaftGroupId, request: Bytes, reply: ReplyTo },
    /// A leader's answer to this node's schema registry.
    Schemas { number: u64, answer: Box<LogAnswer> },
    /// Another node asks for the layout that this node follows.
    AsksLayout { reply: ReplyTo },
    /// A newer layout, from a node that follows it.
    Layout(Box<Layout>),
    /// An admin call from a tool, or from a node that isn't part of the cluster yet.
    AdminCall { call: AdminCall, reply: ReplyTo },
    /// A node leads a group and is ready to serve its clients.
    Leads { node: NodeId, group: RaftGroupId, term: Term },
    /// A command for the catalog, proposed by another node.
    Propose { command: Bytes, reply: ReplyTo },
    /// The result of a proposal: the catalog's version after the command. `None` if the other node
    /// isn't the leader, or if its connection closed and the result is unknown.
    Proposed { proposal: u64, version: Option<u64> },
    /// A node or a tool asks about a journal.
    Asked { question: JournalQuestion, reply: ReplyTo },
    /// A node that hasn't opened its journals asks which entries of a group are damaged here and
    /// can't be repaired.
    AsksDamaged { group: RaftGroupId, reply: ReplyTo },
    /// Another node sends its copy of a journal entry that is damaged on this node.
    Given { from: NodeId, place: JournalPlace, entry: Bytes },
    /// The answer to a request for the journal entry that follows position `at`. `bytes` is `None`
    /// if the other node doesn't have it.
    Entry { from: NodeId, group: RaftGroupId, at: Position, bytes: Option<Bytes> },
    /// Another member asks about a group's settled records.
    AsksSettled { from: NodeId, group: RaftGroupId, question: SettledQuestion, reply: ReplyTo },
    /// Another member's answer to a question about a group's records in dense files.
    Settled { from: NodeId, group: RaftGroupId, number: u64, answer: SettledAnswer },
    /// Messages about transactions, for the leader of a group.
    Transact { group: RaftGroupId, messages: Bytes },
    /// A message about queues, for the leader of a group.
    Queues { group: RaftGroupId, message: Bytes },
    /// A message about a move, for the leader of a group.
    Move { group: RaftGroupId, message: Bytes },
    /// A coordinator's question about the log starts of new partitions, or the answer to one, for
    /// the leader of a group.
    Starts { group: RaftGroupId, message: Bytes },
    /// The cluster is about to rise to this level, and this node must mark its data directory for
    /// it.
    AsksMark { level: FeatureLevel, reply: ReplyTo },
    /// The level that a node's data directory is marked for, or why it can't be marked.
    Marked { from: NodeId, marked: Result<FeatureLevel, String> },
    /// Another node's data directory is marked for a later level. This node must try to mark its
    /// own directory for that level before it talks to the other one.
    MustMark { level: FeatureLevel },
    /// The cluster knows this node by another data directory, which is lost. The node must stop.
    Lost { reason: String },
    /// Like `Lost`, and this node has founded a second cluster with the same id since.
    SecondCluster { reason: String },
    /// A connection was closed because it lacks the right for this action.
    Denied { connection: ConnectionId, action: String, why: String },
    /// A node that was logged as unreachable has passed the handshake again.
    Back(NodeId),
    /// A line for the log.
    Note(String),
}

impl Peers {
    /// Handles the frames that a connection has received. An error says why to close the
    /// connection.
    pub(super) fn take_frames(
        &mut self,
        connection: ConnectionId,
        bytes: &Bytes,
        now: Time,
    ) -> Result<(), String> {
        let mut frames = Frames::new(bytes, FRAME_BYTES_MAX);
        while let Some(frame) = frames.cut().map_err(|error| error.to_string())? {
            let Some(link) = self.links.get_mut(&connection) else { return Ok(()) };
            match frame.kind {
                FrameKind::Request => {
                    if let Some(stranger) = link.stranger {
                        let request = Request::decode(frame.payload);
                        let request = request.map_err(|error| error.to_string())?;
                        self.on_verdict(connection, stranger, &request, now);
                        return Ok(());
                    }
                    link.incoming.check(frame.serial).map_err(|error| error.to_string())?;
                    self.take_request(connection, &frame, bytes, now)?;
                }
                FrameKind::Answer => {
                    let asked = link.outstanding.answered(frame.serial);
                    let asked = asked.map_err(|error| error.to_string())?;
                    let from = link.peer.map(|peer| peer.place.node);
                    let taken = self.take_answer(connection, from, asked, frame.payload, now);
                    taken.map_err(|error| error.to_string())?;
                }
            }
        }
        Ok(())
    }

    fn take_request(
        &mut self,
        connection: ConnectionId,
        frame: &Frame<'_>,
        bytes: &Bytes,
        now: Time,
    ) -> Result<(), String> {
        let request = Request::decode(frame.payload).map_err(|error| error.to_string())?;
        let at_once = !matches!(
            request,
            Request::Raft { at_once: false, .. }
                | Request::Transact { .. }
                | Request::Clock(_)
                | Request::Spared(_)
                | Request::Gossip(_)
                | Request::Catalog(_)
        );
        let reply = ReplyTo { connection, serial: frame.serial, at_once };
        if self.denies(&request, reply, now) {
            return Ok(());
        }
        // The sender of a connection's first request isn't known yet.
        let mut from = ADMIN_CLIENT;
        if let Some(kind) = request.kind() {
            from = self.sender(connection, kind)?;
            if kind.answer() == AnswerKind::Empty {
                self.answer(reply, |_| {});
            }
        }
        self.handle(from, request, reply, bytes, now)
    }

    /// The node that has sent a request of this kind, or `ADMIN_CLIENT`. An error if the sender
    /// must not send it.
    fn sender(&mut self, connection: ConnectionId, kind: RequestKind) -> Result<NodeId, String> {
        let link = self.links.get(&connection);
        let admin_calls = link.is_some_and(|link| link.is_admin_client);
        match link.and_then(|link| link.peer) {
            Some(peer) => {
                if kind != RequestKind::Refuse {
                    self.has_accepted(connection);
                }
                Ok(peer.place.node)
            }
            None if admin_calls && kind.senders() == Senders::All => Ok(ADMIN_CLIENT),
            None => Err("it speaks before it says who it is".into()),
        }
    }

    /// Does what a request asks for, or makes an event of it for the shard.
    #[inline(always)]
    pub(super) fn handle(
        &mut self,
        from: NodeId,
        request: Request<'_>,
        reply: ReplyTo,
        bytes: &Bytes,
        now: Time,
    ) -> Result<(), String> {
        let event = match request {
            Request::Hello(hello) => return self.take_hello(hello, reply, now),
            Request::Relay { route, request } => {
                return self.on_relay(route, &bytes.slice_ref(request), reply, now);
            }
            Request::Probe(_) => return Ok(()),
            Request::Refuse(refusal) => {
                self.on_refusal(from, &refusal);
                return Ok(());
            }
            Request::Epoch { epoch } => {
                self.heard_epoch(reply.connection, epoch);
                return Ok(());
            }
            Request::AdminCall(call) => PeerEvent::AdminCall { call, reply },
            Request::Propose { command } => {
                if self.refuses_layout(from, command, reply) {
                    return Ok(());
                }
                PeerEvent::Propose { command: bytes.slice_ref(command), reply }
            }
            Request::Layout => PeerEvent::AsksLayout { reply },
            Request::Mark { level } => PeerEvent::AsksMark { level, reply },
            Request::Raft { group, message, .. } => {
                let message = bytes.slice_ref(message);
                PeerEvent::Raft { from, group, message, lone_entry: None, reply }
            }
            Request::Leads { group, term } => PeerEvent::Leads { node: from, group, term },
            Request::Losses { question } => {
                PeerEvent::AsksLosses { question: bytes.slice_ref(question), reply }
            }
            Request::Members { group } => PeerEvent::AsksMembers { group, reply },
            Request::Quorum { group } => PeerEvent::AsksQuorum { group, reply },
            Request::BadDisk { group, is_full } => {
                PeerEvent::BadDisk { node: from, group, is_full }
            }
            Request::Leaves => PeerEvent::Leaves { node: from },
            Request::Spared(spared) => PeerEvent::Spared(spared),
            Request::Clock(says) => PeerEvent::Clock { node: from, says },
            Request::Gossip(gossip) => PeerEvent::Gossip(gossip),
            Request::Catalog(mark) => PeerEvent::Catalog(mark),
            Request::Where { group } => PeerEvent::Where { group, reply },
            Request::Status { group, status } => {
                PeerEvent::Stands { from, group, status, unasked: true }
            }
            Request::Offer { group, offer } => PeerEvent::Offered { from, group, offer, reply },
            Request::Part { group, head, bytes: part } => {
                PeerEvent::Part { group, head, bytes: bytes.slice_ref(part), reply }
            }
            Request::Journal(question) => PeerEvent::Asked { question, reply },
            Request::Settled { group, question } => {
                PeerEvent::AsksSettled { from, group, question, reply }
            }
            Request::Transact { group, messages } => {
                PeerEvent::Transact { group, messages: bytes.slice_ref(messages) }
            }
            Request::Queues { group, message } => {
                PeerEvent::Queues { group, message: bytes.slice_ref(message) }
            }
            Request::Move { group, message } => {
                PeerEvent::Move { group, message: bytes.slice_ref(message) }
            }
            Request::Starts { group, message } => {
                PeerEvent::Starts { group, message: bytes.slice_ref(message) }
            }
            Request::Schemas { group, request } => {
                PeerEvent::AsksSchemas { group, request: bytes.slice_ref(request), reply }
            }
            Request::Damaged { group } => PeerEvent::AsksDamaged { group, reply },
            Request::Give { node, place, entry } => {
                PeerEvent::Given { from: node, place, entry: bytes.slice_ref(entry) }
            }
        };
        self.events.push(event);
        Ok(())
    }

    fn take_hello(&mut self, hello: Hello, reply: ReplyTo, now: Time) -> Result<(), String> {
        let link = self.links.get(&reply.connection);
        if link.is_some_and(|link| link.peer.is_some() || link.dialed.is_some()) {
            return Err("it says twice who it is".into());
        }
        self.on_hello(reply, hello, now);
        Ok(())
    }

    /// Handles a request to the node `from` that will get no answer: reports an empty answer to the
    /// code that waits for one. Requests that their senders retry anyway are ignored.
    pub(super) fn on_unanswered(&mut self, from: NodeId, asked: Purpose) {
        match asked {
            Purpose::Propose { proposal } => {
                self.events.push(PeerEvent::Proposed { proposal, version: None });
            }
            Purpose::Settled { group, number } => {
                let answer = SettledAnswer::Nothing;
                self.events.push(PeerEvent::Settled { from, group, number, answer });
            }
            Purpose::Quorum { request } => {
                self.events.push(PeerEvent::Quorum { request, told: Bytes::new() });
            }
            Purpose::Losses { number } => {
                self.events.push(PeerEvent::Losses { number, answer: Bytes::new() });
            }
            Purpose::Schemas { number } => {
                let answer = Box::new(LogAnswer::Retry(format!("node {from} hasn't answered")));
                self.events.push(PeerEvent::Schemas { number, answer });
            }
            Purpose::ByRelay { to, asked } => self.on_unanswered(to, *asked),
            Purpose::Relayed { reply, .. } => self.answer(reply, |_| {}),
            _ => {}
        }
    }

    fn take_answer(
        &mut self,
        connection: ConnectionId,
        from: Option<NodeId>,
        asked: Purpose,
        payload: &[u8],
        now: Time,
    ) -> Result<(), NotUnderstood> {
        match (asked, from) {
            (Purpose::Raft { group }, Some(from)) => {
                let (term, index) = wire::received(payload)?;
                self.events.push(PeerEvent::Received { from, group, term, index });
            }
            (Purpose::Propose { proposal }, _) => {
                let version = wire::proposed(payload)?;
                self.events.push(PeerEvent::Proposed { proposal, version });
            }
            (Purpose::Hello, _) => {
                let answer = hello::hello_answer(payload)?;
                self.on_hello_answer(connection, answer, now);
            }
            (Purpose::Mark, Some(from)) => {
                self.events.push(PeerEvent::Marked { from, marked: wire::marked(payload)? });
            }
            (Purpose::Where { group }, Some(from)) => {
                let status = ReplicaStatus::decode(payload)?;
                self.events.push(PeerEvent::Stands { from, group, status, unasked: false });
            }
            (Purpose::CatalogEnd { round }, Some(from)) => {
                let status = ReplicaStatus::decode(payload)?;
                self.events.push(PeerEvent::CatalogEnd { from, round, status });
            }
            (Purpose::Members { group }, _) => {
                if let Some(told) = wire::members(payload)? {
                    self.heard_epoch(connection, told.epoch);
                    self.events.push(PeerEvent::Members { group, told });
                }
            }
            (Purpose::Entry { group, at }, Some(from)) => {
                let bytes = (!payload.is_empty()).then(|| Bytes::copy_from_slice(payload));
                self.events.push(PeerEvent::Entry { from, group, at, bytes });
            }
            (Purpose::Quorum { request }, _) => {
                let told = Bytes::copy_from_slice(payload);
                self.events.push(PeerEvent::Quorum { request, told });
            }
            (Purpose::Losses { number }, _) => {
                let answer = Bytes::copy_from_slice(payload);
                self.events.push(PeerEvent::Losses { number, answer });
            }
            (Purpose::Schemas { number }, _) => {
                let answer = LogAnswer::decode(payload);
                let answer = answer.unwrap_or_else(|why| LogAnswer::Retry(why.to_string()));
                self.events.push(PeerEvent::Schemas { number, answer: Box::new(answer) });
            }
            (Purpose::Layout, _) => {
                let layout = wire::layout(payload)?;
                self.events.extend(layout.map(|layout| PeerEvent::Layout(Box::new(layout))));
            }
            (Purpose::Settled { group, number }, Some(from)) => {
                let answer = SettledAnswer::decode(payload)?;
                self.events.push(PeerEvent::Settled { from, group, number, answer });
            }
            (Purpose::Held { group, at }, Some(from)) => {
                let place = JournalPlace { group, at, previous_crc: None };
                let entry = repair::held(payload)?.map(Bytes::from);
                self.events.extend(entry.map(|entry| PeerEvent::Given { from, place, entry }));
            }
            (Purpose::Probe, _) => {
                self.links.entry(connection).and_modify(|link| link.is_probing = false);
            }
            (Purpose::ByRelay { to, asked }, _) => match payload.strip_prefix(&[ANSWERED]) {
                Some(answer) => self.take_answer(connection, Some(to), *asked, answer, now)?,
                None => self.on_unanswered(to, *asked),
            },
            (Purpose::Relayed { reply, is_last }, _) => self.answer(reply, |out| {
                out.extend(is_last.then_some(ANSWERED));
                out.extend(payload);
            }),
            (Purpose::Nothing, _) | (_, None) => {}
        }
        Ok(())
    }
}
