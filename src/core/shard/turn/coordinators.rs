//! The phases of a turn for transactions, share groups and moves. Each lets its handler advance,
//! and routes what comes back: requests that can resume, and commands for the catalog.

use crate::shard::Shard;
use crate::shard::api::produce::Produce;
use crate::shard::api::shares;
use crate::shard::api::transactions::{Attempt, Parked};
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::state::State;
use hutong_protocol::kafka::produce::PRODUCE_KEY;
use hutong_protocol::model::time::{Now, Time};

impl Shard {
    /// Advances the transactions in the groups that this shard leads, and resumes the requests that
    /// waited for them. Returns whether work is left for the next turn.
    ///
    /// This call must come before the decisions of consumer groups are passed to the journals, so
    /// that a transaction is opened before its offsets are staged.
    #[inline(never)]
    pub(super) fn poll_transactions(&mut self, now: Now) -> bool {
        if !std::mem::replace(&mut self.cluster.view.has_transactions, true) {
            let tell = |to| Output::SendShard { to, message: ShardMessage::HasTransactions };
            self.outputs.extend(self.cluster.view.other_shards().map(tell));
        }
        let is_serving = self.state == State::Serving;
        self.transacting(now).advance(is_serving);
        let resumable = std::mem::take(&mut self.apis.transactions.resumable);
        let resumes = !resumable.is_empty();
        resumable.into_iter().for_each(|parked| self.resume(parked, now));
        self.transacting(now).append() || resumes || self.apis.producer_ids.wants_block()
    }

    fn resume(&mut self, Parked { request_context, frame, refusals }: Parked, now: Now) {
        if self.state != State::Serving
            || !self.clients.connections.is_open(request_context.connection())
        {
            return;
        }
        self.clients.connections.release(request_context.id);
        let catalog = &self.cluster.control.catalog;
        self.clients.sessions.enter(request_context.connection(), catalog, now.time);
        let attempt = Attempt { request_context, frame: &frame, resumed: Some(&refusals) };
        match request_context.header.api_key {
            PRODUCE_KEY => self.on_transactional_produce(now, attempt),
            _ => self.on_other_request(now, attempt),
        }
    }

    /// Handles a Produce request that names a transactional id.
    #[inline(never)]
    pub(super) fn on_transactional_produce(&mut self, now: Now, attempt: Attempt<'_>) {
        let Attempt { request_context, frame, resumed } = attempt;
        if !self.transacting(now).enrol_records(attempt) {
            return;
        }
        let dated = self.storage.clocks.for_dates(now);
        let mut produce = Produce { refusals: resumed.unwrap_or_default(), ..self.produce() };
        if let Err(why) =
            produce.on_enrolled(dated, request_context.id, request_context.header, frame)
        {
            self.admission().refuse(now, request_context.id, why);
        }
    }

    /// Advances the work on share groups. Returns whether work is left for the next turn.
    #[inline(never)]
    pub(super) fn poll_shares(&mut self, now: Now) -> bool {
        match self.state {
            State::Serving => {}
            State::Stopping => self.sharing(now).end_all_gathering(),
            State::Starting | State::Stopped => return false,
        }
        let has_more = self.state == State::Serving && self.sharing(now).advance();
        let proposals = std::mem::take(&mut self.apis.shares.proposals);
        let proposes = self.propose_all(proposals);

        self.append_queues(now) || has_more || proposes
    }

    /// Passes the records about queues to the journals. Returns whether there were any.
    pub(super) fn append_queues(&mut self, now: Now) -> bool {
        match self.state {
            State::Serving => shares::append(&mut self.groups, now.time),
            State::Stopping => shares::append(&mut self.groups, Time::NEVER),
            State::Starting | State::Stopped => false,
        }
    }

    /// Advances the moves of partitions. Returns whether work is left for the next turn.
    #[inline(never)]
    pub(super) fn poll_moves(&mut self, now: Now) -> bool {
        if self.state != State::Serving {
            self.apis.moves.drop_messages();
            return false;
        }
        self.apis.moves.is_used = true;
        if self.cluster.control.catalog.moves().len() > 0
            && let Some(plane) = &mut self.control_plane
        {
            plane.balancer.on_copy(now.time);
        }
        let has_more = self.moving(now).advance();
        let proposals = std::mem::take(&mut self.apis.moves.proposals);
        let proposes = self.propose_all(proposals);

        has_more || proposes
    }
}
