//! Takes the steps of moves, for the groups that this shard leads. `crate::moves` explains them.
//!
//! - `departures`: which partitions a source sends now, and what it forgets after a move
//! - `departure`: the steps of one move at its source
//! - `excerpts`: reads and checks the batches of excerpts
//! - `coordinators`: whether open transactions can move along
//! - `arrivals`: the steps at the target
//! - `intake`: whether an offer fits the copy
//! - `room`: whether it fits the target's disks
//!
//! Nothing here is stored. A new leader goes on from the catalog, the seals and the copies.
//! Messages take the same way as those of transactions (`clients/transactions/post`).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::metadata::{Catalog, Command, Move, MoveChange};
use crate::moves::{Body, Envelope};
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::input::DiskSpace;
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::clients::access::Sessions;
use crate::shard::clients::access::quotas::Quotas;
use crate::shard::clients::connections::Connections;
use crate::shard::clients::fetch::Fetches;
use crate::shard::clients::transactions::Transactions;
use crate::shard::cluster::Cluster;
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
mod departure;
mod departures;
mod excerpts;
mod intake;
mod room;

pub(crate) use excerpts::sizes;

/// How often the moves of this shard are compared with the catalog, while there are any.
const REVIEW_MS: u32 = 100;

/// A shard's state between the steps of moves.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    /// Whether the shard has to do with a move. Otherwise, a turn does nothing for moves.
    pub is_used: bool,
    /// Changes of the catalog to propose. Each is proposed again until the catalog shows its end.
    pub proposals: Vec<Command>,
    /// Until when no partition is sealed, because a backup is choosing where its journals end.
    pub held_until: Time,
    next_measurement: Time,
    /// Since when each copy has waited for a disk that is too full.
    too_full_since: BTreeMap<PartitionKey, Time>,
    /// Messages with their groups, and whether they may still be passed on to another node.
    inbox: Vec<(RaftGroupId, Bytes, bool)>,
    /// The moves that are being sent, and the latest offer for each copy. Both are by the keys of
    /// the copies.
    departures: BTreeMap<PartitionKey, Departure>,
    offers: BTreeMap<PartitionKey, Offered>,
    last_serial: u64,
    next_review: Time,
    /// The catalog's version at the last review.
    reviewed: u64,
}

/// The parts of the shard that moves need.
pub(crate) struct Moving<'a> {
    pub now: Now,
    /// The size of this node's disk, when it was last measured.
    pub disk_space: Option<DiskSpace>,
    pub config: &'a ShardConfig,
    pub catalog: &'a Catalog,
    pub cluster: &'a Cluster,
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

    /// Drops the messages of a shard that doesn't serve. Their senders repeat them.
    pub(crate) fn drop_messages(&mut self) {
        self.inbox.clear();
    }

    /// When there is next something to do without a message.
    pub(crate) fn next_deadline(&self) -> Time {
        self.departures.values().map(Departure::deadline).fold(self.next_review, Time::min)
    }
}

impl Moving<'_> {
    /// Takes the steps that are due. Returns whether the next turn has work.
    pub(crate) fn advance(&mut self) -> bool {
        let waiting = self.count_unappended();
        let is_reviewed =
            self.state.next_review <= self.now.time || self.state.reviewed != self.catalog.version;
        self.lift_seals();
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
                || self.groups.iter().any(|group| !group.log.stores.moves.seals().is_empty());
        }
        self.deliver();
        self.drive_departures();
        self.deliver();
        self.take_offers();
        self.count_unappended() > waiting || !self.state.inbox.is_empty()
    }

    /// How many of the broker's own items wait for the journals.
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
        let (to, message) = (shard_of_group(group, self.config.shards), envelope.encode());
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
