//! The part of a shard's turn that deals with other nodes: handles their messages, sends each
//! group's Raft messages to them, and tracks changes of leaders.

use std::time::Duration;

use bytes::Bytes;

use crate::journal::buffer::Buffer;
use crate::metadata::Layout;
use crate::replica::{Incoming, LostEntries, Outgoing};
use crate::shard::Shard;
use crate::shard::boundary::input::Input;
use crate::shard::boundary::message::{Leader, Node, ShardMessage};
use crate::shard::boundary::output::{LogLevel, Output, ResponseSlice};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::cluster::catalog_control::ProposalAnswer;
use crate::shard::peers::snapshot_wire::ReplicaStatus;
use crate::shard::peers::{PeerEvent, wire};
use crate::shard::repair::FoundBy;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::catch_up::CatchUpWork;
use crate::shard::replication::follow::{GroupWork, ReceivedAnswer, Truncated};
use crate::shard::replication::groups::GroupIndex;
use hutong_protocol::model::ack_level::AckLevel;
use hutong_protocol::model::ids::{
    CATALOG_GROUP, CATALOG_SHARD, NodeId, RaftGroupId, ReadFor, ReadId, ShardId, shard_of_group,
};
use hutong_protocol::model::position::{LogIndex, Term};
use hutong_protocol::model::time::{Now, Time};

/// How often Raft's clock ticks. A leader sends a message every tick. A follower that hears nothing
/// for 10 to 20 ticks becomes a candidate.
pub(crate) const RAFT_TICK: Duration = Duration::from_millis(30);

/// The groups that run on this shard, no matter which nodes hold them.
pub(crate) fn groups_of_shard(layout: &Layout, shard: ShardId, shards: u16) -> Vec<RaftGroupId> {
    let groups = (0..layout.groups.len() as u32).map(RaftGroupId);
    groups.filter(|group| shard_of_group(*group, shards) == shard).collect()
}

impl Shard {
    /// Handles the messages of other nodes, and advances Raft's clock.
    pub(crate) fn hear_nodes(&mut self, now: Now) {
        self.repairs.has_others(self.cluster.has_others());
        if !self.cluster.has_others() {
            if self.leadership.next_disk_check <= now.time {
                self.balance().check_only_disk(now.time);
                self.poll_growth(now.time);
                self.follow_balance_mode();
            }
            // A single node has no leadership to move, so load reports are only needed if the
            // balancer may move partitions.
            if self.traffic.is_on() && self.next_report <= now.time {
                self.report_groups(now.time);
                self.poll_balancer(now);
            }
            // An admin client may be connected even if there is no other node.
            if self.peers.has_links() {
                self.hear_peers(now);
            }
            return;
        }
        if self.next_tick <= now.time {
            // Raft's clock ticks only once, however late the turn is. A process that was paused
            // must read its leader's messages before it can become a candidate.
            self.next_tick = now.time + RAFT_TICK;
            self.groups.indexes().for_each(|index| self.end_listening(index));
            self.groups.iter_mut().for_each(RaftGroup::tick);
            for index in self.groups.indexes() {
                let group = self.groups.at_mut(index);
                let mut work = group.catch_up(now.time);
                work.extend(group.watch_catch_up_rates(now.time));
                self.do_catch_up(index, work, now);
            }
            for group in self.groups.iter_mut() {
                if let Some(leader) = group.measure_lag(now.time) {
                    self.peers.ask_where(leader, group.log.id);
                }
            }
            self.nudge_leaders(now.time);
            self.poll_readers(now.time);
            if self.admin_requests.has_elections() {
                self.admin(now).check_elections();
            }
            let is_open = |request| self.admin_requests.is_open(request);
            self.control.repeat_lost(is_open, &self.cluster, &mut self.groups, &mut self.outputs);
            self.poll_gossip(now.time);
            self.poll_members(now);
            self.balance().move_leaders(now.time);
            self.peers.send_held();
        }
        self.hear_peers(now);
    }

    /// Updates which followers may serve the consumers in their own racks (KIP-392).
    fn poll_readers(&mut self, now: Time) {
        if self.cluster.has_racks() {
            for group in self.groups.iter_mut() {
                if group.poll_readers(now) {
                    self.fetches.on_led_elsewhere(group.log.id);
                }
            }
        }
    }

    fn hear_peers(&mut self, now: Now) {
        self.peers.advance(now.time, &mut self.outputs);
        for event in self.peers.take_events() {
            self.on_peer_event(event, now);
        }
    }

    pub(crate) fn do_catch_up(&mut self, index: GroupIndex, work: Vec<CatchUpWork>, now: Now) {
        let group = self.groups.at(index).log.id;
        for work in work {
            match work {
                CatchUpWork::Ask { to } => {
                    if !self.peers.ask_where(to, group) {
                        self.groups.at_mut(index).catch_ups.forget(to);
                    }
                }
                CatchUpWork::Read { read, segment, at, bytes } => {
                    let user = self.groups.at(index).catch_up_user();
                    let read = Output::ReadJournal { group, read, segment, at, bytes, user };
                    self.outputs.push_back(read);
                }
                CatchUpWork::Cached { read, buffer } => {
                    self.inputs
                        .push_back((now, Input::JournalRead { group, read, result: Ok(buffer) }));
                    self.again = true;
                }
                CatchUpWork::Send { message, entries } => {
                    let to = message.to;
                    let entries = entries.into_iter().collect();
                    self.peers.send_raft(to, group, true, |out| message.encode(out), entries);
                }
                CatchUpWork::Offer { to, offer } => {
                    self.peers.offer_snapshot(to, group, offer);
                }
                CatchUpWork::Part { to, head, part } => {
                    self.peers.send_part(to, group, head, part);
                }
                CatchUpWork::Damaged { at, previous_crc } => {
                    let own = self.groups.at(index);
                    let outputs = &mut self.outputs;
                    self.repairs.damaged(own, at, previous_crc, FoundBy::CatchUp, outputs);
                }
                CatchUpWork::Unproven(place) => {
                    self.repairs.trace(place, place.at, FoundBy::CatchUp);
                }
                CatchUpWork::Doubted(at) => {
                    self.repairs.trace_up_to(self.groups.at(index), at, FoundBy::CatchUp);
                }
                CatchUpWork::Note(level, line) => {
                    let line = format!("Raft group {group}: {line}");
                    self.outputs.push_back(Output::Log { level, line });
                }
            }
        }
    }

    /// Handles a finished disk read that gets entries or a part of a snapshot for a lagging
    /// follower.
    pub(crate) fn on_member_read(
        &mut self,
        group: RaftGroupId,
        read: ReadId,
        buffer: Option<Buffer>,
        now: Now,
    ) {
        let Some(index) = self.groups.index(group) else { return };
        let own = self.groups.at_mut(index);
        let work = match read.purpose {
            ReadFor::Snapshot => own.on_snapshot_read(read, buffer, now.time),
            _ => own.on_catch_up_read(read, buffer, now.time),
        };
        self.do_catch_up(index, work, now);
    }

    fn on_peer_event(&mut self, event: PeerEvent, now: Now) {
        match event {
            PeerEvent::Up { node, shards, endpoints, rack } => {
                self.on_node_up(node, Node { endpoints, shards, rack, is_up: true });
            }
            PeerEvent::Down { node } => self.on_node_down(node, now),
            PeerEvent::Raft { from, group, message, reply } => {
                self.on_raft(from, group, &message, reply);
            }
            PeerEvent::Received { from, group, term, index } => {
                self.on_received(from, group, term, index, now);
            }
            PeerEvent::Where { group, reply } => {
                let status = self.groups.get(group).map(RaftGroup::status);
                self.answer_status(reply, status.unwrap_or(ReplicaStatus::Absent));
            }
            PeerEvent::Stands { from, group, status, unasked } => {
                self.on_status(from, group, status, unasked, now);
            }
            PeerEvent::Offered { from, group, offer, reply } => {
                self.install_with(group, reply, now, |member| {
                    member.on_offer(from, offer, reply, now.time)
                });
            }
            PeerEvent::Part { group, head, bytes, reply } => {
                self.install_with(group, reply, now, |member| {
                    member.on_part(head, bytes, reply, now.time)
                });
            }
            PeerEvent::AsksLosses { question, reply } => {
                self.admin(now).tell_node_of_losses(&question, reply);
            }
            PeerEvent::Losses { number, answer } => self.admin(now).on_losses(number, &answer),
            PeerEvent::AsksMembers { group, reply } => self.holding().tell_members(group, reply),
            PeerEvent::Members { group, told } => self.holding().on_members(group, &told),
            PeerEvent::AsksQuorum { group, reply } => self.admin(now).tell_led_quorum(group, reply),
            PeerEvent::Quorum { request, told } => self.admin(now).on_led_quorum(request, told),
            PeerEvent::AsksSchemas { group, request, reply } => {
                self.on_schema_request(group, &request, reply, now);
            }
            PeerEvent::Schemas { number, answer } => self.on_schema_answer(number, *answer),
            PeerEvent::AsksLayout { reply } => self.holding().tell_layout(reply),
            PeerEvent::Layout(layout) => self.holding().on_layout(*layout),
            PeerEvent::AdminCall { call, reply } => self.on_admin_call(call, reply, now),
            PeerEvent::Denied { connection, action, why } => {
                self.report_denial(connection, &action, &why, now)
            }
            PeerEvent::AsksMark { level, reply } => self.upgrade().on_mark(level, reply),
            PeerEvent::Marked { from, marked } => self.upgrade().on_marked(from, marked),
            PeerEvent::MustMark { level } => {
                self.outputs.push_back(Output::MarkDirectory { level });
            }
            PeerEvent::Leads { node, group, term } => {
                self.learn_leader(group, Leader { node, term })
            }
            PeerEvent::Transact { group, messages } => {
                self.transactions.on_node_messages(group, messages)
            }
            PeerEvent::Queues { group, message } => self.shares.on_message(group, message, false),
            PeerEvent::Move { group, message } => self.moves.on_message(group, message, false),
            PeerEvent::Starts { group, message } => {
                self.coordination(now).on_starts_message(group, &message, false)
            }
            PeerEvent::Leaves { node } => self.on_node_leaves(node, now),
            PeerEvent::Clock { node, says } => {
                self.clocks.heard(node, says, self.cluster.members())
            }
            PeerEvent::Spared(spared) => self.read_barrier.clock.hear_of_restore(spared),
            PeerEvent::Gossip(gossip) => self.on_gossip(*gossip, now.time),
            PeerEvent::Catalog(mark) => self.on_catalog_mark(mark, now.time),
            PeerEvent::CatalogEnd { from, round, status } => {
                self.on_catalog_end(from, round, status)
            }
            PeerEvent::BadDisk { node, group, is_full } => {
                self.on_bad_disk(node, group, is_full, now)
            }
            PeerEvent::Propose { command, reply } => {
                self.control.on_proposal(&command, reply, &mut self.groups);
            }
            PeerEvent::Proposed { proposal, version } => {
                let (cluster, outputs) = (&self.cluster, &mut self.outputs);
                self.control.on_proposed(proposal, version, cluster, outputs);
            }
            PeerEvent::Asked { question, reply } => {
                self.repair().on_journal_question(question, reply)
            }
            PeerEvent::AsksDamaged { group, reply } => self.repair().tell_damaged(group, reply),
            PeerEvent::Given { from, place, entry } => self.repair().take_given(from, place, entry),
            PeerEvent::Entry { from, group, at, bytes } => {
                self.repair().on_entry(from, group, at, bytes)
            }
            PeerEvent::AsksSettled { from, group, question, reply } => {
                self.on_settled_question(from, group, question, reply, now);
            }
            PeerEvent::Settled { from, group, number, answer } => {
                self.settle(group, now, |scheduler, context| {
                    scheduler.on_answer(context, from, number, answer)
                });
            }
            PeerEvent::Lost { reason } => self.outputs.push_back(Output::Fatal { reason }),
            PeerEvent::Back(node) => {
                let line = format!("node {node} can be reached now");
                self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
            }
            PeerEvent::Note(line) => {
                self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
            }
        }
    }

    /// Handles another member's report that its disk is full, hangs or is slow.
    fn on_bad_disk(&mut self, node: NodeId, group: RaftGroupId, is_full: bool, now: Now) {
        let Some(own) = self.groups.get_mut(group) else { return };
        own.disk_health.heard_of(node, is_full, now.time);
        if is_full && own.log.is_serving() {
            // The leader asks the member where its journal ends. The answer shows whether the
            // member is stuck on its full disk, so that a snapshot could help it.
            self.peers.ask_where(node, group);
        }
    }

    /// Handles a follower's answer to a Raft message: it has the entries up to `index` in memory.
    /// That advances the received position. A separate Raft message says when they are on disk.
    fn on_received(
        &mut self,
        from: NodeId,
        group: RaftGroupId,
        term: Term,
        index: LogIndex,
        now: Now,
    ) {
        let Some(at) = self.groups.index(group) else { return };
        let group = self.groups.at_mut(at);
        group.on_answer(from, term);
        group.log.replica.on_received(from, term, index);
        if group.on_caught_up(from, index, now.time) {
            let work = group.catch_up(now.time);
            self.do_catch_up(at, work, now);
        }
    }

    fn on_raft(&mut self, from: NodeId, group: RaftGroupId, message: &Bytes, reply: ReplyTo) {
        let mut rest = &message[..];
        let incoming = Incoming::decode(from, &mut rest);
        let payload = message.slice_ref(rest);
        if let Some(index) = self.groups.index(group) {
            self.end_listening(index);
        }
        let answer = match (self.groups.get_mut(group), incoming) {
            (Some(group), Ok(incoming)) => group.on_peer_message(incoming, payload, reply),
            _ => Some(ReceivedAnswer::nothing(reply)),
        };
        if let Some(answer) = answer {
            self.answer_received(answer);
        }
    }

    /// Lets a replica take part in Raft once all other nodes have accepted this node. A node with a
    /// new data directory only listens until then, since it may have lost a directory with its
    /// votes, which another node would know.
    fn end_listening(&mut self, index: GroupIndex) {
        let replica = &mut self.groups.at_mut(index).log.replica;
        if replica.is_listening() && self.peers.has_heard_all() {
            replica.has_heard_all();
        }
    }

    fn on_node_leaves(&mut self, id: NodeId, now: Now) {
        self.cluster.leaves(id, now.time);
        self.cluster.tell_shards(&ShardMessage::Leaves { id }, &mut self.outputs);
    }

    fn on_node_up(&mut self, id: NodeId, node: Node) {
        self.spread_node(id, node);
        self.tell_leads_to(id);
        // The other node must know this node's time before it gets any answer that confirms its
        // catalog, because the confirmation also compares the clocks.
        self.peers.tell_clock(self.clocks.own.wallclock, self.read_barrier.clock.spared());
        self.hurry_gossip();
        self.repair().ask_returned(id);
    }

    fn on_node_down(&mut self, id: NodeId, now: Now) {
        if self.config.shard == CATALOG_SHARD {
            self.links.on_down(self.config.node, id, now.time);
            let overview =
                self.links.overview(self.config.node, self.cluster.overview.own, now.time);
            self.spread_overview(overview, now.time);
        }
        for group in self.groups.iter_mut() {
            group.unreachable(id);
        }
        if let Some(node) = self.cluster.lost_node(id) {
            self.cluster.linger(id, now.time);
            self.spread_node(id, node);
        }
    }

    pub(crate) fn answer_received(&mut self, answer: ReceivedAnswer) {
        self.peers.answer(answer.to, |out| wire::put_received(answer.term, answer.index, out));
    }

    pub(super) fn spread_node(&mut self, id: NodeId, node: Node) {
        self.cluster.learn_node(id, node.clone());
        self.cluster.tell_shards(&ShardMessage::Node { id, node }, &mut self.outputs);
    }

    /// Tells a node that has just connected which groups this node leads.
    fn tell_leads_to(&mut self, node: NodeId) {
        let places: Vec<_> = self.peers.places_of(node).collect();
        let own = self.groups.iter().filter(|group| group.log.is_serving());
        let led: Vec<_> = own.map(|group| (group.log.id, group.log.replica.term())).collect();
        for (group, term) in led {
            for place in &places {
                self.peers.tell_leads_to(*place, group, term);
            }
        }
    }

    pub(crate) fn learn_leader(&mut self, group: RaftGroupId, leader: Leader) {
        if self.cluster.learn(group, leader) {
            if leader.node != self.cluster.node() {
                self.fetches.on_led_elsewhere(group);
            }
            self.cluster.tell_shards(&ShardMessage::Leads { group, leader }, &mut self.outputs);
        }
    }

    /// Carries out a group's pending Raft work: sends messages and entries to the other members,
    /// writes the vote file, and reacts to truncated or lost entries.
    pub(crate) fn drive_raft(&mut self, index: GroupIndex, now: Now) {
        loop {
            let catalog = &self.control.catalog;
            let group = self.groups.at_mut(index);
            let id = group.log.id;
            let Some(work) = group.work(now, &|key| catalog.was_deleted(key)) else { return };
            match work {
                GroupWork::WriteVote { at, buffer } => {
                    self.outputs.push_back(Output::WriteVote { group: id, at, buffer });
                }
                GroupWork::Send(message) => self.send_raft(index, &message),
                GroupWork::Received(answer) => self.answer_received(answer),
                GroupWork::Lost(item) => self.lose(item),
                GroupWork::Truncated(Truncated { at, first, last }) => {
                    let line = format!(
                        "Raft group {id}: entries {first} to {last} were cut off: the leader of \
                         term {} has others there, and none of these was known to be committed",
                        group.log.replica.term()
                    );
                    self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
                    self.fetches.on_truncated(id, at);
                }
                GroupWork::LostEntries(trouble) => self.on_lost_entries(index, trouble),
                GroupWork::Differs(why) => {
                    group.withdraw();
                    let line = format!(
                        "Raft group {id}: the journal of this node differs from its leader's: \
                         {why}. This node takes no part in the group any more. Compare the nodes \
                         with 'hutong journal verify'"
                    );
                    self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
                    self.refuse_all(index);
                }
            }
        }
    }

    /// This node, or the leader of the group, lacks entries that it should have.
    fn on_lost_entries(&mut self, index: GroupIndex, trouble: LostEntries) {
        let group = self.groups.at_mut(index);
        let id = group.log.id;
        let line = match trouble {
            LostEntries::Lost { leader, acknowledged, last } => {
                group.wants_snapshot();
                format!(
                    "Raft group {id}: this node has less than it acknowledged: node {leader}, \
                     which leads, knows that entry {acknowledged} was on this disk, and the last \
                     one here is {last}. The data directory is an older copy, or the disk has lost \
                     what was written. This node takes no part in the group until it has a snapshot"
                )
            }
            LostEntries::Older { leader, term, index, committed } => {
                group.withdraw();
                format!(
                    "Raft group {id}: node {leader}, which leads in term {term}, has data that is \
                     older than what was acknowledged: entry {index} is another one there, and \
                     here all up to {committed} were committed. Nothing is cut off here, and this \
                     node takes no part in the group any more. To keep what it has, stop all nodes \
                     and run 'hutong cluster recover' on its data directory; to go by what the \
                     others have, stop it, remove it with 'hutong cluster remove', and add another \
                     node"
                )
            }
        };
        self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
        self.refuse_all(index);
    }

    /// Drops the Raft messages that a group has received but not yet processed, and sends each an
    /// empty answer.
    pub(super) fn refuse_all(&mut self, index: GroupIndex) {
        for to in self.groups.at_mut(index).following.abandon() {
            self.answer_received(ReceivedAnswer::nothing(to));
        }
    }

    pub(super) fn send_raft(&mut self, index: GroupIndex, message: &Outgoing) {
        let group = self.groups.at(index);
        if message.may_wait() {
            return self.peers.hold_raft(message.to, group.log.id, |out| message.encode(out));
        }
        let mut buffers = Vec::with_capacity(message.places.len());
        for place in &message.places {
            // Raft's log begins where the recent entries do, so a missing entry was just evicted.
            let Some(entry) = group.log.journal.recent(place.position) else { return };
            let (buffer, end) = (entry.buffer.clone(), place.bytes as usize);
            buffers.push(ResponseSlice::Buffer { buffer, start: 0, end });
        }
        let at_once = group.log.pending.waiting(AckLevel::Replicated) > 0;
        self.peers.send_raft(message.to, group.log.id, at_once, |out| message.encode(out), buffers);
    }

    /// Sends proposed changes of the catalog to the node that leads group 0.
    pub(crate) fn send_proposals(&mut self) {
        if !self.cluster.has_others() {
            return;
        }
        for ProposalAnswer { to, version } in self.control.take_answers() {
            self.peers.answer(to, |out| wire::put_proposed(version, out));
        }
        let Some(group) = self.groups.get_mut(CATALOG_GROUP) else { return };
        if group.log.is_serving() {
            let before = group.log.control.len();
            self.control.append_proposals(group);
            // Only newly queued catalog commands cause another turn at once. Those that were queued
            // before wait for room in the journal, and the event that brings room causes a turn
            // anyway.
            self.again |= group.log.control.len() > before;
            return;
        }
        let leader = match group.is_installing() {
            true => self.cluster.leading(CATALOG_GROUP).map(|leader| leader.node),
            false => group.log.replica.leader(),
        };
        let Some(leader) = leader.filter(|leader| *leader != self.config.node) else { return };
        while let Some(proposal) = self.control.poll_proposal() {
            let mut command = Vec::new();
            proposal.command.encode(&mut command);
            if !self.peers.propose(leader, proposal.number, &command) {
                return self.control.put_back(proposal);
            }
            self.control.sent(&proposal);
        }
    }
}
