//! The parts of transactions that need the whole shard.

use kafka_protocol::messages::TxnOffsetCommitRequest;

use crate::shard::api::produce::Produce;
use crate::shard::api::transactions::codes::protocol_of;
use crate::shard::api::transactions::{Attempt, Parked};
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::shard::{Shard, State};
use crate::transactions::Protocol;
use hutong_protocol::kafka::produce::PRODUCE_KEY;
use hutong_protocol::model::time::Now;

impl Shard {
    /// Advances the transactions in the groups that this shard leads, and resumes the requests that
    /// waited for them. Returns whether work is left for the next turn.
    ///
    /// This call must come before the decisions of consumer groups are passed to the journals, so
    /// that a transaction is opened before its offsets are staged.
    #[inline(never)]
    pub(super) fn poll_transactions(&mut self, now: Now) -> bool {
        if !std::mem::replace(&mut self.cluster.has_transactions, true) {
            let tell = |to| Output::SendShard { to, message: ShardMessage::HasTransactions };
            self.outputs.extend(self.cluster.other_shards().map(tell));
        }
        let is_serving = self.state == State::Serving;
        self.transacting(now).advance(is_serving);
        let resumable = std::mem::take(&mut self.transactions.resumable);
        let resumes = !resumable.is_empty();
        resumable.into_iter().for_each(|parked| self.resume(parked, now));
        self.transacting(now).append() || resumes || self.producer_ids.wants_block()
    }

    fn resume(&mut self, Parked { request_context, frame, refusals }: Parked, now: Now) {
        if self.state != State::Serving || !self.connections.is_open(request_context.connection()) {
            return;
        }
        self.connections.release(request_context.id);
        self.sessions.enter(request_context.connection(), &self.control.catalog, now.time);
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
        let dated = self.clocks.for_dates(now);
        let mut produce = Produce { refusals: resumed.unwrap_or_default(), ..self.produce() };
        if let Err(why) =
            produce.on_enrolled(dated, request_context.id, request_context.header, frame)
        {
            self.refuse(now, request_context.id, why);
        }
    }

    /// Handles a TxnOffsetCommit request.
    pub(super) fn on_transactional_offsets(
        &mut self,
        now: Now,
        attempt @ Attempt { request_context, .. }: Attempt<'_>,
        request: &TxnOffsetCommitRequest,
    ) {
        if protocol_of(&request_context.header) == Protocol::V1
            && !std::mem::replace(&mut self.cluster.must_linger, true)
        {
            let tell = |to| Output::SendShard { to, message: ShardMessage::MustLinger };
            self.outputs.extend(self.cluster.other_shards().map(tell));
        }
        let admitted = match self.coordination(now).may_stage(request_context.version(), request) {
            Ok(group) => match self.transacting(now).enrol_offsets(attempt, request, group) {
                Some(number) => number.map(|number| (group, number)),
                None => return,
            },
            Err(code) => Err(code),
        };
        self.coordination(now).stage_offsets(request_context, request, admitted);
    }
}
