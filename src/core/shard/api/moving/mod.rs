//! Moves partitions between Raft groups, at the leaders on this shard. `crate::moves` explains the
//! protocol.
//!
//! The *source* group sends a series of *offers* to the *target* group, which builds a hidden
//! *copy* of the partition. An offer has a *copied range* of batches, a part of the partition's
//! state snapshot, or nothing, just to ask for the copy's state. Before the last ones, the source
//! *fences* the partition, which closes it to clients. The target then *adopts* the copy.
//!
//! - `departures`: chooses which partitions a source sends now, and cleans up after a move
//! - `departure`: the steps of one move at its source
//! - `copied_ranges`: reads and checks the batches of copied ranges
//! - `coordinators`: checks whether open transactions can move with the partition
//! - `arrivals`: the steps of a move at its target
//! - `intake`: checks whether an offer continues the copy
//! - `room`: checks whether the target's disks have room for an offer
//!
//! The state here is only in memory. A new leader resumes a move from the catalog, the fences and
//! the copies. Messages are routed like those of transactions (`api/transactions/post`).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::metadata::{Catalog, Command, Move, MoveChange};
use crate::moves::{Body, Envelope};
use crate::shard::api::fetch::Fetches;
use crate::shard::api::transactions::Transactions;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::input::DiskSpace;
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::clients::access::Sessions;
use crate::shard::clients::access::quotas::Quotas;
use crate::shard::clients::connections::Connections;
use crate::shard::cluster::view::ClusterView;
use crate::shard::log::Log;
use crate::shard::peers::Peers;
use crate::shard::repair::Repairs;
use crate::shard::replication::groups::RaftGroups;
use arrivals::Offered;
use departure::Departure;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId, shard_of_group};
use hutong_protocol::model::time::{Now, Time};

mod arrivals;
mod coordinators;
mod copied_ranges;
mod departure;
mod departures;
mod intake;
mod room;

/// How often the moves of this shard are compared with the catalog, while there are any.
const REVIEW_MS: u32 = 100;

/// A shard's state between the steps of moves.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    /// Whether the shard takes part in any move. If not, a turn skips all work on moves.
    pub is_used: bool,
    /// Changes of the catalog to propose. Each is proposed again until the catalog shows its
    /// effect.
    pub proposals: Vec<Command>,
    /// Until when no partition is fenced, because a backup is choosing its backup point.
    pub held_until: Time,
    next_measurement: Time,
    /// Since when each copy has waited for a disk that is too full.
    too_full_since: BTreeMap<PartitionKey, Time>,
    /// Received messages, each with its group, and whether it may still be forwarded to another
    /// node.
    inbox: Vec<(RaftGroupId, Bytes, bool)>,
    /// The moves whose source this shard leads. `offers` has the latest offer for each move whose
    /// target it leads. Both are indexed by the partition key of the copy.
    departures: BTreeMap<PartitionKey, Departure>,
    offers: BTreeMap<PartitionKey, Offered>,
    last_serial: u64,
    next_review: Time,
    /// The catalog's version when the moves were last compared with it.
    reviewed: u64,
}

/// The parts of the shard that moves need.
pub(crate) struct Moving<'a> {
    pub now: Now,
    /// The size of this node's disk, when it was last measured.
    pub disk_space: Option<DiskSpace>,
    pub config: &'a ShardConfig,
    pub catalog: &'a Catalog,
    pub cluster: &'a ClusterView,
    pub groups: &'a mut RaftGroups,
    pub connections: &'a mut Connections,
    pub sessions: &'a Sessions,
    pub quotas: &'a mut Quotas,
    pub fetches: &'a mut Fetches,
    pub transactions: &'a mut Transactions,
    pub repairs: &'a mut Repairs,
    pub peers: &'a mut Peers,
    pub outputs: &'a mut VecDeque<Output>,
    pub state: &'a mut Moves,
}

impl Moves {
    /// Takes a message for a group's leader, from a shard of this node or from another node.
    pub(crate) fn on_message(&mut self, group: RaftGroupId, message: Bytes, is_own_node: bool) {
        self.is_used = true;
        self.inbox.push((group, message, is_own_node));
    }

    /// Drops the received messages, because the shard doesn't serve. Their senders repeat them.
    pub(crate) fn drop_messages(&mut self) {
        self.inbox.clear();
    }

    /// The earliest timer of the moves.
    pub(crate) fn next_deadline(&self) -> Time {
        self.departures.values().map(Departure::deadline).fold(self.next_review, Time::min)
    }
}

impl Moving<'_> {
    /// Runs the steps of moves that are due. Returns whether work is left for the next turn.
    pub(crate) fn advance(&mut self) -> bool {
        let waiting = self.count_unappended();
        let is_reviewed =
            self.state.next_review <= self.now.time || self.state.reviewed != self.catalog.version;
        self.lift_fences();
        if is_reviewed {
            self.state.next_review = self.now.time.after_ms(REVIEW_MS);
            if self.state.reviewed != self.catalog.version {
                self.hurry_owed_compaction();
            }
            self.state.reviewed = self.catalog.version;
            self.watch_room();
            let forgets = self.forget_deleted();
            self.choose_departures();
            self.state.is_used = forgets
                || self.catalog.moves().len() > 0
                || !self.state.offers.is_empty()
                || self.groups.iter().any(|group| !group.log.stores.moves.fences().is_empty());
        }
        self.deliver();
        self.drive_departures();
        self.deliver();
        self.take_offers();
        self.count_unappended() > waiting || !self.state.inbox.is_empty()
    }

    /// How many control items wait to be appended to the journals.
    fn count_unappended(&self) -> usize {
        self.groups.iter().map(|group| group.log.control.len()).sum()
    }

    /// Hands each message to its group's leader on this shard, or passes it on.
    fn deliver(&mut self) {
        for (group, message, is_own_node) in std::mem::take(&mut self.state.inbox) {
            if self.led(group).is_none() {
                if let Some(leader) = self.cluster.leading(group).filter(|_| is_own_node) {
                    self.peers.tell_move(leader.node, group, &message);
                }
                continue;
            }
            match Envelope::decode(&message) {
                Ok(envelope @ Envelope { body: Body::Offers { .. }, .. }) => {
                    self.on_offer(group, envelope);
                }
                Ok(envelope) => self.on_answer(envelope),
                Err(_) => {}
            }
        }
    }

    fn send(&mut self, group: RaftGroupId, envelope: &Envelope) {
        let to = shard_of_group(group, self.config.shards);
        let message = envelope.encode();
        if to == self.config.shard {
            return self.state.on_message(group, message, true);
        }
        let message = ShardMessage::Move { group, message };
        self.outputs.push_back(Output::SendShard { to, message });
    }

    fn propose(&mut self, change: MoveChange) {
        self.state.proposals.push(Command::Move(change));
    }

    /// The log of a group that this shard leads, and whose earlier entries it has all applied.
    fn led(&self, group: RaftGroupId) -> Option<&Log> {
        self.groups.get(group).map(|group| &group.log).filter(|log| is_led(log))
    }

    /// The `max.compaction.lag.ms` of a moving partition's topic, if it has one.
    fn deadline_of(&self, moving: &Move) -> Option<Duration> {
        let rules = self.catalog.stored_partition(moving.from)?.0.config.compaction?;
        rules.has_deadline().then(|| Duration::from_millis(rules.max_lag_ms as u64))
    }

    fn log(&mut self, level: LogLevel, line: String) {
        self.outputs.push_back(Output::Log { level, line });
    }
}

fn is_led(log: &Log) -> bool {
    log.is_serving() && log.replica.is_leader() && log.applied().term == log.replica.term()
}
