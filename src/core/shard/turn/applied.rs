//! Carries out the effects of applied entries on the shard, and answers the requests that wait for
//! them.

use std::time::Duration;

use crate::shard::Shard;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::log::entry::LogEvent;
use crate::shard::log::states::StateKind;
use hutong_protocol::model::time::Now;

impl Shard {
    /// Handles the events of entries that the groups have applied.
    pub(crate) fn carry_out_events(&mut self, now: Now) {
        let mut events = std::mem::take(&mut self.events);
        let mut trimmable = Vec::new();
        for (index, event) in events.drain(..) {
            match event {
                LogEvent::Committed { partition, bytes } => {
                    self.fetches.on_committed(partition, bytes);
                    // Batches that a move copies into this group don't count as client traffic.
                    if self.traffic.is_on()
                        && !self.groups.at(index).log.stores.moves.is_copying(partition)
                    {
                        self.traffic.add(partition, bytes);
                    }
                    self.shares.on_committed(partition);
                }
                LogEvent::Command { command, request_id } => {
                    self.produce.deleted_topics.note(&command, &self.control.catalog);
                    let (groups, outputs) = (&mut self.groups, &mut self.outputs);
                    self.control.committed(*command, request_id, &self.cluster, groups, outputs);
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
                    self.fetches.on_log_start(partition);
                    self.shares.on_committed(partition);
                    let group = self.groups.at(index);
                    let log_start = group
                        .log
                        .partitions
                        .by_key(partition)
                        .map(|partition| partition.log_start().0);
                    if trimmable.last() != Some(&index) {
                        trimmable.push(index);
                    }
                    if let Some(request) = request {
                        let (id, part) = (request.request, request.part);
                        let connections = &mut self.connections;
                        self.admin_requests.log_start_done(id, part, log_start, connections);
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
            self.take_checkpoint(index);
        }
    }

    /// Reports finished catalog commands to the requests that wait for them.
    pub(crate) fn carry_out_done(&mut self) {
        while let Some(done) = self.control.poll_done() {
            match done.waiter {
                CommandWaiter::Admin { request, part } => {
                    let connections = &mut self.connections;
                    self.admin_requests.command_done(request, part, &done.result, connections);
                }
                CommandWaiter::ShareGroup { caller, part, raft_group } => {
                    let whose = (caller, part, raft_group);
                    let has_failed = done.result.is_err();
                    self.consumer_groups.on_share_group_deleted(
                        whose,
                        has_failed,
                        &mut self.connections,
                        &mut self.outputs,
                    );
                }
                CommandWaiter::ProducerIds => {
                    self.producer_ids.on_block(&done.result, &mut self.connections);
                }
                CommandWaiter::AdminClient(reply) => self.answer_admin_client(reply, &done),
                CommandWaiter::FirstUser { at } => self.on_first_user(at, &done.result),
                CommandWaiter::FirstSettings { at } => self.on_first_settings(at, &done.result),
                CommandWaiter::Floor { at } => self.on_floor_result(at, &done.result),
                CommandWaiter::Growth { added, shards } => {
                    self.on_growth(added, shards, &done.result)
                }
                CommandWaiter::Balancer { command } => {
                    self.on_balancer_result(command, &done.result)
                }
                CommandWaiter::Nobody => {}
            }
        }
        self.producer_ids.advance(
            &mut self.control,
            &self.cluster,
            &mut self.groups,
            &mut self.connections,
            &mut self.outputs,
        );
    }

    /// Continues fetches that have new records.
    pub(crate) fn wake_fetches(&mut self, now: Now) {
        for key in self.control.take_deleted() {
            self.fetches.on_deleted(key);
            self.follow_trash(key, now);
        }
        let (fetches, mut context) = self.fetching();
        fetches.advance(now.time, &mut context);
        self.again |= self.fetches.poll_read_index_checks(&mut self.groups);
    }
}
