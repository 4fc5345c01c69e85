//! Reads the responses to the consumers of share groups.

use bytes::Bytes;
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{ShareAcknowledgeResponse, ShareFetchResponse};

use crate::base::{Lie, ShardAddress};
use crate::checkers::Checker;
use crate::checkers::shares::TURN;
use crate::kafka::shares::{Delivery, LONG_POLL, ShareAsk, VERSION};
use crate::kafka::{Asked, Reply, response, wire};
use crate::world::{Phase, World};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::without_lock_duration;
use hutong_protocol::model::time::Wallclock;

/// Errors after which a consumer begins anew. A node's catalog may lack the topic.
const FAULTS: &[ErrorCode] = &[
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::UNKNOWN_TOPIC_ID,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::KAFKA_STORAGE_ERROR,
    ErrorCode::REQUEST_TIMED_OUT,
];

/// The size of a response's correlation id and tagged fields.
const HEADER_BYTES: usize = 5;

impl World {
    /// Records a shard's clock after its turn, and which of its queues report that they are stalled
    /// at a limit.
    pub fn watch_queues(&mut self, place: ShardAddress, clock: Wallclock) {
        let is_read =
            self.plan.share_groups > 0 && !self.is_loaded() && self.lie != Lie::HidesBound;
        let shares = &mut self.checks.shares;
        shares.latest_clock = shares.latest_clock.max(clock.0);
        for running in self.hosts[place.node].running().filter(|_| is_read) {
            shares.note_stalls(&running.shard, clock, self.now);
        }
    }

    /// Reads and checks the response to a ShareFetch or a ShareAcknowledge.
    pub(super) fn read_share_reply(
        &mut self,
        asked: &Asked,
        ask: &ShareAsk,
        frame: &Bytes,
    ) -> Result<Reply, String> {
        let (whole, part) = if ask.records == 0 {
            let (header, body) = frame.split_at(HEADER_BYTES);
            let body = without_lock_duration(body).map_err(|why| why.to_string())?;
            let answer: ShareAcknowledgeResponse =
                response(VERSION, &[header, &body].concat().into())?;
            let part = answer.responses.first().and_then(|topic| topic.partitions.first());
            let part = part
                .map(|told| PartitionData::default().with_acknowledge_error_code(told.error_code));
            (answer.error_code, part)
        } else {
            let mut answer: ShareFetchResponse = response(asked.version, frame)?;
            (answer.error_code, answer.responses.pop().and_then(|mut topic| topic.partitions.pop()))
        };
        let is_listed = part.is_some();
        let part = part.unwrap_or_default();
        let [whole, acks, fetch] =
            [whole, part.acknowledge_error_code, part.error_code].map(ErrorCode);
        asked.allow(whole, &[FAULTS])?;
        asked.allow(fetch, &[FAULTS])?;
        // The lock may have run out, or the record may come from an earlier term.
        asked.allow(
            acks,
            &[FAULTS, &[ErrorCode::INVALID_RECORD_STATE, ErrorCode::INVALID_REQUEST]],
        )?;
        if whole.is_none() && acks.is_none() && !ask.verdicts.is_empty() {
            if !is_listed {
                return Err(format!("shares: {ask:?} gets no answer to its verdicts"));
            }
            self.checker().confirmed(asked, ask)?;
        }
        if [whole, acks, fetch].iter().any(|code| FAULTS.contains(code)) {
            self.topics.stale = true;
            return Ok(Reply::Shared(None));
        }
        // The final audit writes new records, so a fetch that has waited in vain proves nothing
        // during it.
        let is_audited = matches!(self.phase, Phase::Auditing { .. });
        // A queue may need room in any group, for its dead letters.
        let lacks_space =
            self.hosts.iter().any(|host| host.full_until > self.now && host.disk.has_refused);
        let is_asleep = self.lie == Lie::LosesWakeUp && !self.is_loaded();
        if (is_asleep || self.now > asked.sent_at + TURN)
            && ask.wait >= LONG_POLL
            && ask.records > 0
            && !is_audited
            && !lacks_space
        {
            let healed_at = self.healed_at;
            self.checker().waited(asked, ask, healed_at)?;
        }
        let got = if is_asleep { Vec::new() } else { self.acquired(asked, ask, &part)? };
        Ok(Reply::Shared(Some(got)))
    }

    fn acquired(
        &mut self,
        asked: &Asked,
        ask: &ShareAsk,
        part: &PartitionData,
    ) -> Result<Vec<Delivery>, String> {
        let bytes = part.records.as_deref().unwrap_or_default();
        let records = wire::stored(bytes)?;
        let World { checks, hosts, topics, plan, report, trace, connections, lie, now, .. } = self;
        let mut checker =
            Checker { checks, hosts, topics, plan, report, trace, lie: *lie, now: *now };
        let until = ask.group.locked_until(asked.sent_at);
        let mut got = Vec::new();
        for range in &part.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                let record = records.iter().find(|record| record.offset == offset);
                let record =
                    record.ok_or_else(|| format!("shares: {offset} comes without its record"))?;
                let due = record.due;
                let count = range.delivery_count;
                let is_open = |id| connections.contains_key(&id);
                let delivery = Delivery { offset, count, is_delayed: due.is_some(), until };
                checker.delivered((asked, ask), record, delivery, is_open)?;
                got.push(delivery);
            }
        }
        if got.len() > ask.records {
            return Err(format!("shares: {ask:?} gets {} records", got.len()));
        }
        Ok(got)
    }
}
