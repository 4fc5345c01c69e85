//! Routes the messages of other nodes, and ticks Raft's clock.

use crate::journal::buffer::Buffer;
use crate::shard::Shard;
use crate::shard::boundary::gossip::NodeCatalog;
use crate::shard::boundary::input::Input;
use crate::shard::boundary::message::{Leader, NodeInfo};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::peers::PeerEvent;
use crate::shard::peers::wire::snapshot::ReplicaStatus;
use crate::shard::repair::FoundBy;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::catch_up::CatchUpWork;
use crate::shard::replication::groups::{GroupIndex, RAFT_TICK};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ReadFor, ReadId};
use hutong_protocol::model::position::{LogIndex, Term};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::{Now, Time};

impl Shard {
    /// Handles the messages of other nodes, and advances Raft's clock.
    pub(crate) fn hear_nodes(&mut self, now: Now) {
        self.storage.repairs.has_others(self.cluster.view.has_others());
        if !self.cluster.view.has_others() {
            if self.cluster.leadership.next_disk_check <= now.time {
                self.balance().check_only_disk(now.time);
                if let Some(mut control) = self.controlling() {
                    control.poll_growth(now.time);
                }
                self.cluster_work().follow_balance_mode();
            }
            // A single node has no leadership to move, so load reports are only needed if the
            // balancer may move partitions.
            if self.cluster.traffic.is_on() && self.cluster.next_report <= now.time {
                self.report_groups(now.time);
                if let Some(mut control) = self.controlling() {
                    control.poll_balancer(now);
                }
            }
            // An admin client may be connected even if there is no other node.
            if self.peers.has_links() {
                self.hear_peers(now);
            }
            return;
        }
        if self.groups.next_tick <= now.time {
            // Raft's clock ticks only once, however late the turn is. A process that was paused
            // must read its leader's messages before it can become a candidate.
            self.groups.next_tick = now.time + RAFT_TICK;
            self.groups.indexes().for_each(|index| self.replicating().end_listening(index));
            if self.cluster.control.catalog.level() >= FeatureLevel::HELD_BY_ALL {
                self.groups.iter_mut().for_each(|group| group.log.replica.count_holders());
            }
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
            self.cluster_work().nudge_leaders(now.time);
            self.poll_readers(now.time);
            if self.apis.admin_requests.has_elections() {
                self.admin(now).check_elections();
            }
            if self.apis.admin_requests.has_deletions() {
                self.admin(now).poll_deletions();
            }
            self.cluster.control.expire_proposals(now.time, &self.cluster.view, &mut self.outputs);
            let is_open =
                |request| self.apis.admin_requests.is_open(request, &self.clients.connections);
            let view = &self.cluster.view;
            self.cluster.control.repeat_lost(is_open, view, &mut self.groups, &mut self.outputs);
            self.poll_gossip(now.time);
            self.poll_members(now);
            self.balance().move_leaders(now.time);
            self.peers.send_held();
        }
        self.hear_peers(now);
    }

    /// Updates which followers may serve the consumers in their own racks (KIP-392).
    fn poll_readers(&mut self, now: Time) {
        if self.cluster.view.has_racks() {
            for group in self.groups.iter_mut() {
                if group.poll_readers(now) {
                    self.apis.fetches.on_led_elsewhere(group.log.id);
                }
            }
        }
    }

    fn hear_peers(&mut self, now: Now) {
        self.peers.advance(now.time, &mut self.outputs);
        let mut events = self.peers.take_events();
        for event in events.drain(..) {
            self.on_peer_event(event, now);
        }
        self.peers.reuse(events);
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
                    self.storage.repairs.damaged(own, at, previous_crc, FoundBy::CatchUp, outputs);
                }
                CatchUpWork::Unproven(place) => {
                    self.storage.repairs.trace(place, place.at, FoundBy::CatchUp);
                }
                CatchUpWork::Doubted(at) => {
                    self.storage.repairs.trace_up_to(self.groups.at(index), at, FoundBy::CatchUp);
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
                self.on_node_up(node, NodeInfo { endpoints, shards, rack, is_up: true });
            }
            PeerEvent::Down { node } => self.on_node_down(node, now),
            PeerEvent::Raft { from, group, message, lone_entry, reply } => {
                self.replicating().on_raft(from, group, &message, lone_entry, reply);
            }
            PeerEvent::Received { from, group, term, index } => {
                self.on_received(from, group, term, index, now);
            }
            PeerEvent::Where { group, reply } => {
                let status = self.groups.get(group).map(RaftGroup::status);
                self.replicating().answer_status(reply, status.unwrap_or(ReplicaStatus::Absent));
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
                self.api_work().on_schema_request(group, &request, reply, now);
            }
            PeerEvent::Schemas { number, answer } => {
                self.api_work().on_schema_answer(number, *answer)
            }
            PeerEvent::AsksLayout { reply } => self.holding().tell_layout(reply),
            PeerEvent::Layout(layout) => self.holding().on_layout(*layout),
            PeerEvent::AdminCall { call, reply } => self.on_admin_call(call, reply, now),
            PeerEvent::Denied { connection, action, why } => {
                self.admission().report_denial(connection, &action, &why, now)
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
                self.apis.transactions.on_node_messages(group, messages)
            }
            PeerEvent::Queues { group, message } => {
                self.apis.shares.on_message(group, message, false)
            }
            PeerEvent::Move { group, message } => self.apis.moves.on_message(group, message, false),
            PeerEvent::Starts { group, message } => {
                self.coordination(now).on_starts_message(group, &message, false)
            }
            PeerEvent::Leaves { node } => self.cluster_work().on_node_leaves(node, now),
            PeerEvent::Clock { node, says } => {
                self.storage.clocks.heard(node, says, self.cluster.view.members())
            }
            PeerEvent::Spared(spared) => self.storage.read_barrier.clock.hear_of_restore(spared),
            PeerEvent::Gossip(gossip) => self.on_gossip(*gossip, now.time),
            PeerEvent::Catalog(mark) => self.on_catalog_mark(mark, now.time),
            PeerEvent::CatalogEnd { from, round, status } => {
                if let Some(mut control) = self.controlling() {
                    control.on_catalog_end(from, round, status);
                }
            }
            PeerEvent::BadDisk { node, group, is_full } => {
                self.replicating().on_bad_disk(node, group, is_full, now)
            }
            PeerEvent::Propose { command, reply } => {
                self.cluster.control.on_proposal(&command, reply, &mut self.groups);
            }
            PeerEvent::Proposed { proposal, version } => {
                let cluster = &self.cluster.view;
                self.cluster.control.on_proposed(proposal, version, cluster, &mut self.outputs);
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
                self.storage_work().on_settled_question(from, group, question, reply, now);
            }
            PeerEvent::Settled { from, group, number, answer } => {
                self.storage_work().settle(group, now, |scheduler, context| {
                    scheduler.on_answer(context, from, number, answer)
                });
            }
            PeerEvent::Lost { reason } => self.outputs.push_back(Output::Fatal { reason }),
            PeerEvent::SecondCluster { reason } => {
                self.outputs.push_back(Output::SecondCluster { reason })
            }
            PeerEvent::Back(node) => {
                let line = format!("node {node} can be reached now");
                self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
            }
            PeerEvent::Note(line) => {
                self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
            }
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

    fn on_node_up(&mut self, id: NodeId, node: NodeInfo) {
        self.cluster_work().spread_node(id, node);
        self.cluster_work().spread_catalog(id, NodeCatalog::Unknown);
        self.cluster_work().tell_leads_to(id);
        // The other node must know this node's time before it gets any answer that confirms its
        // catalog, because the confirmation also compares the clocks.
        self.peers.tell_clock(
            self.storage.clocks.own.wallclock,
            self.storage.read_barrier.clock.spared(),
        );
        self.cluster.hurry_gossip();
        self.repair().ask_returned(id);
    }

    fn on_node_down(&mut self, id: NodeId, now: Now) {
        if let Some(mut control) = self.controlling() {
            let overview = control.on_node_down(id, now);

            self.spread_overview(overview, now.time);
        }
        for group in self.groups.iter_mut() {
            group.unreachable(id);
        }
        if let Some(node) = self.cluster.view.lost_node(id) {
            self.cluster.view.linger(id, now.time);
            self.cluster_work().spread_node(id, node);
        }
    }
}
