//! One Raft group's part of a turn, which is the core of the write path. The request queue becomes
//! a journal entry, which is written to disk and sent to the followers at the same time. Requests
//! are answered once the journal position for their ack level has passed their entry.

use crate::shard::Shard;
use crate::shard::boundary::message::{Leader, ShardMessage};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::log::append;
use crate::shard::log::entry::{ControlItem, Undecodable};
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::replication::groups::GroupIndex;
use crate::shard::turn::serving::EARLY_CLIENTS_MAX;
use hutong_protocol::model::time::{Now, Time};

impl Shard {
    /// Runs one group's turn: drives Raft, appends the queued requests, applies committed entries,
    /// sends the responses that are due, and hands the journal's writes to the driver.
    pub(crate) fn turn_group(&mut self, index: GroupIndex, now: Now) {
        self.groups.at_mut(index).retry_space(now.time);
        if self.advance_install(index, now) {
            return;
        }
        // Raft's own work comes first: it may truncate the journal, or append the empty entry of a
        // new leader. The queued requests must be appended after that.
        self.drive_raft(index, now);
        self.fail_if_deposed(index);
        self.append(index, now);
        // Send the new entry to the followers in this turn, without waiting for the local write.
        self.drive_raft(index, now);
        self.fail_if_deposed(index);
        let events = &mut self.events;
        let group = self.groups.at_mut(index);
        if let Err(entry) = group.log.apply(now.time, |event| events.push((index, event))) {
            self.on_undecodable(index, &entry);
        }
        if self.groups.at_mut(index).accept_handover() {
            self.drive_raft(index, now);
        }
        let group = self.groups.at_mut(index);
        if group.log.evict_recent(self.cache.limit.bytes > 0, now.time) {
            self.cache.on_evicted();
        }
        self.transactions.is_used |= !group.log.stores.transactions.is_empty();
        self.moves.is_used |= !group.log.stores.moves.fences().is_empty();
        self.release(index, now);
        self.follow_leader(index);
        self.resign(index, now.time);
        self.groups.at_mut(index).log.give_out(&mut self.outputs);
    }

    /// Takes a group out of service on this node, because a committed entry can't be decoded. If
    /// the node skipped the entry, its replica would differ from those that understand the entry.
    fn on_undecodable(&mut self, index: GroupIndex, entry: &Undecodable) {
        let group = self.groups.at_mut(index);
        group.withdraw();
        let id = group.log.id;
        let line = format!(
            "Raft group {id}: {entry}. It is committed, so this node takes no part in the group \
             any more. Start the node with the newest release that has run in this cluster"
        );
        self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
        self.refuse_all(index);
        self.fail_waiting(index);
    }

    /// If this node has stopped leading a group, fails everything that waits for it, so that
    /// clients ask the new leader. This must happen before any response is released. The positions
    /// that responses wait for may belong to entries of another leader by now.
    pub(crate) fn fail_if_deposed(&mut self, index: GroupIndex) {
        if !self.cluster.has_others() {
            return;
        }
        let group = self.groups.at_mut(index);
        if group.log.has_lost_leadership() {
            group.log.leaders.resign();
        } else if group.log.replica.is_leader() || group.log.control.is_empty() {
            return;
        }
        self.fail_waiting(index);
    }

    fn fail_waiting(&mut self, index: GroupIndex) {
        let group = self.groups.at_mut(index);
        // The request queue is emptied, too. Its requests must not wait until this node leads
        // again.
        let mut failed = Vec::new();
        group.log.pending.fail_all(|response| failed.push(response.answer));
        let (catalog, outcome) = (&self.control.catalog, ProduceOutcome::Elsewhere);
        let queued =
            self.produce.refused.take_from(&mut group.log.queue, catalog, outcome, |_, _| true);
        failed.extend(queued.into_iter().map(|batch| batch.answer));
        let control = std::mem::take(&mut group.log.control);
        let mut produce = self.produce();
        for answer in failed {
            produce.answer(answer, outcome);
        }
        for item in control {
            self.lose(item);
        }
    }

    /// Fails the request that waits for a control item, because the item was truncated from the
    /// journal, or can't be appended any more.
    pub(crate) fn lose(&mut self, item: ControlItem) {
        match item {
            ControlItem::Command { request_id, .. } => {
                self.control.lost(request_id, &self.cluster, &mut self.outputs);
            }
            ControlItem::LogStart { request: Some(request), .. } => {
                let connections = &mut self.connections;
                let (id, part) = (request.request, request.part);
                self.admin_requests.log_start_lost(id, part, connections);
            }
            ControlItem::LogStart { .. } => {}
            // The clients that wait for lost records about consumer groups, transactions or queues
            // are answered in the next turn, which notices that this node no longer leads.
            ControlItem::State(_) => {}
            // The new leader makes another change if one is still needed.
            ControlItem::Members(_) => {}
        }
    }

    fn append(&mut self, index: GroupIndex, now: Now) {
        let now = self.clocks.for_dates(now);
        let group = self.groups.at_mut(index);
        let mut refused = Vec::new();
        let catalog = &self.control.catalog;
        let (workspace, remembered) = (&mut self.workspace, &mut self.produce.refused);
        append::append(&mut group.log, workspace, remembered, catalog, now, |batch, outcome| {
            refused.push((batch.answer, outcome));
        });
        let mut produce = self.produce();
        for (answer, outcome) in refused {
            produce.answer(answer, outcome);
        }
    }

    /// Answers each produce request whose ack level is reached: the journal position for that level
    /// (append, flush, received or commit) has passed the request's entry.
    fn release(&mut self, index: GroupIndex, now: Now) {
        let mut pending = std::mem::take(&mut self.groups.at_mut(index).log.pending);
        let progress = *self.groups.at(index).log.progress();
        let mut produce = self.produce();
        // Responses that were queued at the same time enter the histogram together.
        let mut alike_count = 0;
        let mut alike_queued_at = now.time;
        let mut released = 0;
        pending.release(&progress, |response| {
            if response.queued_at != alike_queued_at && alike_count > 0 {
                let took = now.time.since(alike_queued_at);
                produce.groups.at_mut(index).log.metrics.released(took, alike_count);
                alike_count = 0;
            }
            alike_count += 1;
            alike_queued_at = response.queued_at;
            released += 1;
            produce.acknowledge(response.answer, response.outcome);
        });
        let group = self.groups.at_mut(index);
        group.log.metrics.released(now.time.since(alike_queued_at), alike_count);
        group.log.pending = pending;
        self.metrics.released += released;
    }

    /// Finds out who leads a group now, and tells the other shards and nodes.
    pub(crate) fn follow_leader(&mut self, index: GroupIndex) {
        let id = self.groups.at(index).log.id;
        let group = self.groups.at(index);
        let (node, term) = (self.cluster.node(), group.log.replica.term());
        if group.log.is_serving() {
            let leader = Leader { node, term };
            if self.cluster.leading(id) != Some(leader) {
                self.clocks.remember(group.log.replayed_date, self.cluster.members());
                self.learn_leader(id, leader);
                self.peers.tell_leads(id, term);
            }
        } else if let Some(leader) = group.log.replica.leader().filter(|leader| *leader != node) {
            self.learn_leader(id, Leader { node: leader, term });
        }
    }

    /// Tells the other shards if this node has stopped leading a group and doesn't know the new
    /// leader. Otherwise they would keep directing clients to this node, and the clients would
    /// never ask another one.
    fn resign(&mut self, index: GroupIndex, now: Time) {
        let group = self.groups.at(index);
        let id = group.log.id;
        if group.log.replica.is_leader() || !self.cluster.resign(id) {
            return;
        }
        self.fetches.on_resigned(id, now + EARLY_CLIENTS_MAX);
        self.cluster.tell_shards(&ShardMessage::Resigned { group: id }, &mut self.outputs);
    }
}
