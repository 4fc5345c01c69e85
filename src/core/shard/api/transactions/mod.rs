//! Transactions. This module translates between Kafka's protocol and the transaction state that
//! each Raft group's leader keeps. It also keeps the requests that wait for these leaders.
//!
//! A transaction ends with a two-phase commit: its coordinator records the decision, and then tells
//! the participants, the Raft groups that have its records or offsets.

use std::collections::VecDeque;

use crate::metadata::Catalog;
use crate::shard::api::producer_ids::ProducerIds;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::Output;
use crate::shard::clients::access::rights::Rights;
use crate::shard::clients::connections::Connections;
use crate::shard::cluster::view::ClusterView;
use crate::shard::log::read_barrier::ReadBarrier;
use crate::shard::peers::Peers;
use crate::shard::replication::groups::RaftGroups;
use crate::transactions::{Context, TransactionLeader};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::text;
use hutong_protocol::limits::TRANSACTIONAL_ID_BYTES_MAX;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Now;

mod abort;
pub mod codes;
mod coordinator;
mod describe;
mod enrol;
mod post;
mod waiting;

pub(crate) use enrol::admitted;
pub(crate) use waiting::Attempt;
pub use waiting::{Parked, Refusals, Transactions};

/// The parts of the shard that the handlers need.
pub(crate) struct Transacting<'a> {
    pub now: Now,
    pub config: &'a ShardConfig,
    pub catalog: &'a Catalog,
    pub cluster: &'a ClusterView,
    pub(crate) read_barrier: &'a ReadBarrier,
    pub groups: &'a mut RaftGroups,
    pub connections: &'a mut Connections,
    pub peers: &'a mut Peers,
    pub producer_ids: &'a mut ProducerIds,
    pub rights: Rights<'a>,
    pub state: &'a mut Transactions,
    pub outputs: &'a mut VecDeque<Output>,
}

impl Transacting<'_> {
    /// The Raft group that coordinates a transactional id, if this shard leads that group. The
    /// request's right on the id is checked here.
    fn route(&mut self, id: &str) -> Result<RaftGroupId, ErrorCode> {
        self.rights.transactional_id(id)?;
        if id.is_empty() || id.len() > TRANSACTIONAL_ID_BYTES_MAX {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let coordinator = self.catalog.coordinator_of(id);
        if self.leader(coordinator).is_some() {
            return Ok(coordinator);
        }
        match self.groups.get(coordinator).is_some_and(|group| group.log.replica.is_leader()) {
            true => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            false => Err(ErrorCode::NOT_COORDINATOR),
        }
    }

    fn leader(&mut self, group: RaftGroupId) -> Option<&mut TransactionLeader> {
        let log = &mut self.groups.get_mut(group)?.log;
        self.state.leader(log, self.cluster, self.connections, self.now)
    }

    /// Calls `decide` with a Raft group's transaction state, if this shard leads the group and the
    /// disk has room.
    fn with(
        &mut self,
        group: RaftGroupId,
        decide: impl FnOnce(&mut TransactionLeader, &mut Context<'_>),
    ) {
        let Some(group) = self.groups.get_mut(group).filter(|group| !group.log.refuses_decisions())
        else {
            return;
        };
        let proof = self.read_barrier.proof(self.now).filter(|found| found.wallclock().is_some());
        let mut context = Context {
            now: self.now,
            id_expiration_ms: self.catalog.broker_config().transactions.id_expiration_ms,
            confirmed_at: proof.map(|proof| proof.at()),
            epoch_max: self.config.producer_epoch_max,
            producer_id: &mut || self.producer_ids.take(),
            is_disk_full: group.log.refuses_records(0),
            is_given_up: &|group| self.catalog.layout().is_given_up(group),
        };
        let bounds = group.log.transaction_bounds();
        if let Some(leader) = &mut group.log.leaders.transactions.leader {
            leader.bounds = bounds;
            decide(leader, &mut context);
        }
    }

    /// Handles the due timers of the transactions that this shard leads, and passes on their
    /// answers and messages.
    pub fn advance(&mut self, is_serving: bool) {
        for index in self.groups.indexes() {
            let group = self.groups.at(index).log.id;
            if self.leader(group).is_some() && is_serving {
                self.with(group, TransactionLeader::expire);
            }
        }
        self.exchange(is_serving);
        for index in self.groups.indexes() {
            let group = self.groups.at_mut(index);
            let id = group.log.id;
            let leader = group.log.leaders.transactions.leader.as_mut();
            for (caller, answer) in leader.map(|leader| leader.take_answers()).unwrap_or_default() {
                self.answered(id, caller, answer);
            }
        }
        self.end_waits();
    }

    /// Passes the leaders' decisions to the journals. Returns whether there were any.
    pub fn append(&mut self) -> bool {
        self.groups
            .iter_mut()
            .fold(false, |any, group| group.log.take_decisions::<TransactionLeader>() | any)
    }
}
