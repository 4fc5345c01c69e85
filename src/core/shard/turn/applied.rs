//! Carries out the effects of applied entries on the shard, and answers the requests that wait for
//! them.

use std::time::Duration;

use crate::metadata::Command;
use crate::shard::Shard;
use crate::shard::boundary::state::State;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::log::entry::LogEvent;
use crate::shard::log::states::StateKind;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::time::Now;

impl Shard {
    /// Handles the events of entries that the groups have applied.
    pub(crate) fn carry_out_events(&mut self, now: Now) {
        let mut events = std::mem::take(&mut self.events);
        let mut trimmable = Vec::new();
        for (index, event) in events.drain(..) {
            match event {
                LogEvent::Committed { partition, bytes } => {
                    self.apis.fetches.on_committed(partition, bytes);
                    // Batches that a move copies into this group don't count as client traffic.
                    if self.cluster.traffic.is_on()
                        && !self.groups.at(index).log.stores.moves.is_copying(partition)
                    {
                        self.cluster.traffic.add(partition, bytes);
                    }
                    self.apis.shares.on_committed(partition);
                }
                LogEvent::Command { command, request_id } => {
                    self.cluster.control.committed(
                        *command,
                        request_id,
                        &self.cluster.view,
                        &mut self.groups,
                        &mut self.outputs,
                    );
                }
                LogEvent::State { kind: StateKind::ConsumerGroups, batch } => {
                    let coordinator = self.groups.at(index).log.id;
                    self.coordination(now).applied(coordinator, batch);
                }
                LogEvent::State { kind: StateKind::Transactions, batch } => {
                    self.groups.at_mut(index).log.transactions_applied(batch);
                }
                LogEvent::State { kind: StateKind::Queues, batch } => {
                    let raft_group = self.groups.at(index).log.id;
                    self.sharing(now).applied(raft_group, batch);
                }
                LogEvent::State {
                    kind: StateKind::Packs | StateKind::Moves | StateKind::ArrivalTimes,
                    ..
                } => {}
                LogEvent::LogStart { partition, request } => {
                    self.apis.fetches.on_log_start(partition);
                    self.apis.shares.on_committed(partition);
                    let group = self.groups.at(index);
                    let stored = group.log.partitions.by_key(partition);
                    let log_start = stored.map(|partition| partition.log_start().0);
                    if trimmable.last() != Some(&index) {
                        trimmable.push(index);
                    }
                    if let Some(request) = request {
                        let id = request.request;
                        let part = request.part;
                        let connections = &mut self.clients.connections;
                        self.apis.admin_requests.log_start_done(id, part, log_start, connections);
                    }
                }
            }
        }
        self.events = events;
        // Each group's journal is trimmed only once, however many log starts have moved, because
        // trimming checks every partition.
        for index in trimmable {
            let settled = &mut self.groups.at_mut(index).log.settled;
            if settled.manifest.file_count() > 0 {
                // The work on dense files is planned a second later, because Kafka Streams moves
                // log starts all the time.
                settled.plan_by(now.time + Duration::from_secs(1));
            }
            self.groups.at_mut(index).trim();
            self.groups.at_mut(index).log.give_out(&mut self.outputs);
        }
        // Checkpoints are taken last, because a checkpoint's catalog must include all commands up
        // to its position.
        for index in self.groups.indexes() {
            if !self.groups.at(index).is_idle() || self.state != State::Serving {
                self.storage_work().take_checkpoint(index);
            }
        }
    }

    /// Reports finished catalog commands to the requests that wait for them.
    pub(crate) fn carry_out_done(&mut self) {
        while let Some(done) = self.cluster.control.poll_done() {
            match done.waiter {
                CommandWaiter::Admin { request, part } => {
                    let connections = &mut self.clients.connections;
                    self.apis.admin_requests.command_done(request, part, &done.result, connections);
                }
                CommandWaiter::ShareGroup { caller, part, raft_group } => {
                    let whose = (caller, part, raft_group);
                    let has_failed = done.result.is_err();
                    self.apis.consumer_groups.on_share_group_deleted(
                        whose,
                        has_failed,
                        &mut self.clients.connections,
                        &mut self.outputs,
                    );
                }
                CommandWaiter::ProducerIds => {
                    self.apis.producer_ids.on_block(&done.result, &mut self.clients.connections);
                }
                CommandWaiter::AdminClient(reply) => self.answer_admin_client(reply, &done),
                CommandWaiter::FirstUser { at } => self.admission().on_first_user(at, &done.result),
                CommandWaiter::FirstSettings { at } => {
                    self.cluster_work().on_first_settings(at, &done.result)
                }
                CommandWaiter::Floor { at } => self.upgrade().on_floor_result(at, &done.result),
                CommandWaiter::Growth { added, shards } => {
                    if let Some(mut control) = self.controlling() {
                        control.on_growth(added, shards, &done.result);
                    }
                }
                CommandWaiter::Balancer { command } => {
                    if let Some(mut control) = self.controlling() {
                        control.on_balancer_result(command, &done.result);
                    }
                }
                CommandWaiter::Nobody => {}
            }
        }
        self.apis.producer_ids.advance(
            &mut self.cluster.control,
            &self.cluster.view,
            &mut self.groups,
            &mut self.clients.connections,
            &mut self.outputs,
        );
    }

    /// Updates the shard for the partitions that the catalog has just deleted or restored.
    pub(super) fn follow_deletions(&mut self, now: Now) {
        for key in self.cluster.control.take_deleted() {
            self.apis.fetches.on_deleted(key);
            self.follow_trash(key, now);
            // The answer to the deletion may wait for this node's gossip.
            self.cluster.hurry_gossip();
        }
    }

    /// Continues fetches that have new records.
    pub(crate) fn wake_fetches(&mut self, now: Now) {
        self.follow_deletions(now);
        let (fetches, mut context) = self.fetching();
        fetches.advance(now.time, &mut context);
        self.again |= self.apis.fetches.poll_read_index_checks(&mut self.groups);
    }

    /// Updates the shard after the catalog has deleted, purged, restored or promoted a partition.
    #[cold]
    #[inline(never)]
    pub(super) fn follow_trash(&mut self, key: PartitionKey, now: Now) {
        let end = self.cluster.control.catalog.live_partition(key).and_then(|(topic, number)| {
            let log = &mut self.groups.get_mut(topic.partitions[number as usize].group)?.log;
            let end = log.partitions.by_key(key)?.log_end();
            // A follower may lack some of the records.
            match log.is_serving() {
                true => log.comeback_ends.insert(key, end),
                false => log.comeback_ends.remove(&key),
            };
            Some(end)
        });
        self.apis.produce.gaps.restored.note(key, end);
        if matches!(self.cluster.control.catalog.live_partition(key), Some((_, 0))) {
            self.coordination(now).follow_restore(key);
        }
        for purged in std::mem::take(&mut self.cluster.control.purged) {
            self.storage_work().on_purged(&purged, now);
        }
    }

    /// Proposes a command to the catalog. `waiter` gets its result.
    pub(super) fn propose(&mut self, command: Command, waiter: CommandWaiter) {
        self.cluster.propose(command, waiter, &mut self.groups, &mut self.outputs);
    }

    /// Proposes commands for whose results nobody waits. Returns whether there were any.
    pub(super) fn propose_all(&mut self, commands: impl IntoIterator<Item = Command>) -> bool {
        let mut proposes = false;
        for command in commands {
            self.propose(command, CommandWaiter::Nobody);
            proposes = true;
        }
        proposes
    }
}
