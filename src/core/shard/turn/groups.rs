//! One Raft group's part of a turn, which is the core of the write path. The request queue becomes
//! a journal entry, which is written to disk and sent to the followers at the same time. Requests
//! are answered once the journal position for their ack level has passed their entry.

use crate::replica::LostEntries;
use crate::shard::Shard;
use crate::shard::boundary::message::{Leader, ShardMessage};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::state::State;
use crate::shard::log::append;
use crate::shard::log::erasures::Trust;
use crate::shard::replication::follow::{GroupWork, Truncated};
use crate::shard::replication::groups::GroupIndex;
use crate::shard::turn::serving::EARLY_CLIENTS_MAX;
use hutong_protocol::model::time::{Now, Time};

impl Shard {
    /// Tells all groups that the node's data directory is an old copy. Only some of them can see
    /// that for themselves.
    pub(super) fn doubt_all_logs(&mut self) {
        self.groups.iter_mut().for_each(|group| group.log.replica.doubt_own_log());
    }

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
        if self.groups.may_append(index) {
            self.append(index, now);
            // The followers get the new entry in this turn, without a wait for the local write.
            self.drive_raft(index, now);
            self.fail_if_deposed(index);
        }
        let events = &mut self.events;
        let group = self.groups.at_mut(index);
        if let Err(entry) = group.log.apply(now.time, |event| events.push((index, event))) {
            self.replicating().on_undecodable(index, &entry);
            self.api_work().fail_waiting(index);
        }
        if self.groups.at_mut(index).accept_handover() {
            self.drive_raft(index, now);
        }
        let group = self.groups.at_mut(index);
        if group.log.evict_recent(self.storage.cache.limit.bytes > 0, now.time) {
            self.storage.cache.on_evicted();
        }
        if group.log.has_too_many_producers() {
            self.outputs.extend(group.log.evict_producers(self.config.slice_items, now.time));
            self.again = true;
        }
        self.apis.transactions.is_used |= !group.log.stores.transactions.is_empty();
        self.apis.moves.is_used |= !group.log.stores.moves.fences().is_empty();
        self.release(index, now);
        self.follow_leader(index);
        self.resign(index, now.time);
        self.groups.at_mut(index).log.give_out(&mut self.outputs);
    }

    /// If this node has stopped leading a group, fails everything that waits for it, so that
    /// clients ask the new leader. This must happen before any response is released. The positions
    /// that responses wait for may belong to entries of another leader by now.
    pub(crate) fn fail_if_deposed(&mut self, index: GroupIndex) {
        if !self.cluster.view.has_others() {
            return;
        }
        let group = self.groups.at_mut(index);
        if group.log.has_lost_leadership() {
            group.log.leaders.resign();
        } else if group.log.replica.is_leader() || group.log.control.is_empty() {
            return;
        }
        self.api_work().fail_waiting(index);
    }

    fn append(&mut self, index: GroupIndex, now: Now) {
        let now = self.storage.clocks.for_dates(now);
        let group = self.groups.at_mut(index);
        let mut refused = Vec::new();
        let catalog = &self.cluster.control.catalog;
        let gaps = &mut self.apis.produce.gaps;
        append::append(
            &mut group.log,
            &mut self.workspace,
            gaps,
            catalog,
            now,
            |batch, outcome| {
                refused.push((batch.answer, outcome));
            },
        );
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
        if released > 0 {
            self.metrics.released += released;
            self.groups.on_answered(index, released, now.time);
        }
    }

    /// Finds out who leads a group now, and tells the other shards and nodes.
    pub(crate) fn follow_leader(&mut self, index: GroupIndex) {
        let id = self.groups.at(index).log.id;
        let group = self.groups.at(index);
        let node = self.cluster.view.node();
        let term = group.log.replica.term();
        if group.log.is_serving() {
            let leader = Leader { node, term };
            if self.cluster.view.leading(id) != Some(leader) {
                self.storage.clocks.remember(group.log.replayed_date, self.cluster.view.members());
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
        if group.log.replica.is_leader() || !self.cluster.view.resign(id) {
            return;
        }
        self.apis.fetches.on_resigned(id, now + EARLY_CLIENTS_MAX);
        self.cluster.view.tell_shards(&ShardMessage::Resigned { group: id }, &mut self.outputs);
    }

    /// Tells a group which of its partitions are compacted.
    #[inline(always)]
    pub(super) fn follow_erasures(&mut self, index: GroupIndex) {
        let group = self.groups.at_quietly(index);
        if self.state != State::Starting {
            group.log.settled.erasures.trust = Trust::Current;
        }
        group.log.follow_erasures(&self.cluster.control.catalog, &mut self.outputs);
    }

    /// Carries out a group's pending Raft work: sends messages and entries to the other members,
    /// writes the vote file, and reacts to truncated or lost entries.
    pub(crate) fn drive_raft(&mut self, index: GroupIndex, now: Now) {
        loop {
            let catalog = &self.cluster.control.catalog;
            let group = self.groups.at_mut(index);
            let id = group.log.id;
            let Some(work) = group.work(now, &|key| catalog.was_deleted(key)) else { return };
            match work {
                GroupWork::WriteVote { at, buffer } => {
                    self.outputs.push_back(Output::WriteVote { group: id, at, buffer });
                }
                GroupWork::Send(message) => self.replicating().send_raft(index, &message),
                GroupWork::Received(answer) => self.replicating().answer_received(answer),
                GroupWork::Lost(item) => self.api_work().lose(item),
                GroupWork::Truncated(Truncated { at, first, last }) => {
                    let line = format!(
                        "Raft group {id}: entries {first} to {last} were cut off: the leader of \
                         term {} has others there, and none of these was known to be committed",
                        group.log.replica.term()
                    );
                    self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
                    self.apis.fetches.on_truncated(id, at);
                }
                GroupWork::LostEntries(trouble) => {
                    self.replicating().on_lost_entries(index, trouble);
                    if matches!(trouble, LostEntries::NoVote { .. }) {
                        self.doubt_all_logs();
                        self.cluster.view.tell_shards(&ShardMessage::OldCopy, &mut self.outputs);
                    }
                }
                GroupWork::Differs(why) => {
                    group.withdraw();
                    let line = format!(
                        "Raft group {id}: the journal of this node differs from its leader's: \
                         {why}. This node takes no part in the group any more. Compare the nodes \
                         with 'hutong journal verify'"
                    );
                    self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
                    self.replicating().refuse_all(index);
                }
            }
        }
    }
}
