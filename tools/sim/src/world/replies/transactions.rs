//! Decodes the answers to transactional producers, and passes them to the checks.

use bytes::Bytes;
use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, EndTxnResponse, FindCoordinatorResponse,
    InitProducerIdResponse, OffsetFetchResponse, TxnOffsetCommitResponse, WriteTxnMarkersResponse,
};

use crate::base::{Lie, ShardAddress};
use crate::kafka::{
    Answer, Asked, Batch, Gain, Grant, Question, Reaction, Reply, Step, What, response,
};
use crate::world::World;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ack_level::AckLevel;

impl World {
    /// Reads and checks an answer to a transactional producer.
    pub fn read_transaction_reply(
        &mut self,
        asked: &Asked,
        question: &Question,
        frame: &Bytes,
        is_awaited: bool,
    ) -> Result<Reply, String> {
        let (codes, gain) = match &question.step {
            Step::Produce(batches) => {
                let response = response(asked.version, frame)?;
                let mut codes = Vec::new();
                let mut stored = Vec::new();
                for Batch { sent, .. } in batches {
                    let (code, _) = self.stored(asked, sent, AckLevel::Durable, &response)?;
                    codes.push(code);
                    stored.extend(code.is_none().then_some(sent.partition));
                }
                (codes, Gain::Stored(stored))
            }
            _ => decode(asked, question, frame, self.now)?,
        };
        let verdicts = codes.iter().map(|code| self.verdict(&question.step, *code));
        let mut verdict = verdicts.max().unwrap_or(Reaction::Wrong);
        self.topics.stale |= codes.contains(&ErrorCode::NOT_LEADER_OR_FOLLOWER);
        self.report.transactions.unstable +=
            u64::from(codes.contains(&ErrorCode::UNSTABLE_OFFSET_COMMIT));
        // A former coordinator may have old offsets. A real member asks the one that it has joined.
        // And a topic in the trash has none.
        if let Step::Read(source) = &question.step
            && (!self.still_leads(asked, &source.who.group)
                || self.may_return(&source.partition.0, asked.sent_at))
        {
            verdict = verdict.max(Reaction::Retry);
        }
        let answer = Answer { correlation: asked.correlation, verdict, gain };
        let line = || {
            let names: Vec<_> = codes.iter().map(|code| code.name()).collect();
            let place = asked.place;
            let version = asked.version;
            let sent = asked.sent_at as f64 / 1e9;
            format!("{place:?} says {names:?}, {answer:?} to v{version} of {sent:.6} {question:?}")
        };
        self.trace.event(self.now, &[24], line);
        let checked = self.checker().check_answer(asked.sent_at, question, &answer, is_awaited);
        checked.map_err(|why| format!("{why}; {}", line()))?;
        Ok(Reply::Transaction(answer))
    }

    fn verdict(&self, step: &Step, code: ErrorCode) -> Reaction {
        let is_for_leader = matches!(step, Step::Produce(_) | Step::Kill(_));
        let (is_possible, verdict) = match code {
            ErrorCode::NONE => (true, Reaction::Done),
            ErrorCode::NOT_COORDINATOR
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {
                (!matches!(step, Step::Produce(_)), Reaction::Retry)
            }
            ErrorCode::CONCURRENT_TRANSACTIONS => {
                (!matches!(step, Step::End { .. }), Reaction::Retry)
            }
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::OPERATION_NOT_ATTEMPTED
            | ErrorCode::UNSTABLE_OFFSET_COMMIT => (true, Reaction::Retry),
            ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::NOT_ENOUGH_REPLICAS
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => (is_for_leader, Reaction::Retry),
            ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::FENCED_INSTANCE_ID => {
                (matches!(step, Step::Stage(source) if source.who.generation >= 0), Reaction::Abort)
            }
            ErrorCode::PRODUCER_FENCED
            | ErrorCode::INVALID_PRODUCER_EPOCH
            | ErrorCode::INVALID_PRODUCER_ID_MAPPING
            | ErrorCode::INVALID_TXN_STATE
            | ErrorCode::TRANSACTION_ABORTABLE => (true, Reaction::Refused),
            _ => (false, Reaction::Wrong),
        };
        if is_possible { verdict } else { Reaction::Wrong }
    }

    /// A node crashes with this connection. It has acknowledged the commits that had reached it,
    /// durable or not. In version 1 of the protocol, such an answer has no other content.
    pub fn answer_early(&mut self, connection: u64) -> Result<(), String> {
        let found = self.connections.get(&connection).filter(|_| self.lie == Lie::DecidesEarly);
        for asked in found.map(|connection| connection.awaiting.clone()).unwrap_or_default() {
            if let What::Transaction(question) = &asked.what
                && let (Step::End { commit: true }, Some(grant)) =
                    (&question.step, question.by.grant)
                && asked.arrived_at.is_some()
                && !question.by.is_modern
            {
                let correlation = asked.correlation;
                let gain = Gain::Grant(grant);
                let answer = Answer { correlation, verdict: Reaction::Done, gain };
                self.checker().check_answer(asked.sent_at, question, &answer, true)?;
            }
        }
        Ok(())
    }
}

/// The error codes in an answer, and what it contains if none is an error.
fn decode(
    asked: &Asked,
    Question { step, by, .. }: &Question,
    frame: &Bytes,
    answered_at: u64,
) -> Result<(Vec<ErrorCode>, Gain), String> {
    let Asked { version, correlation, sent_at: asked_at, .. } = *asked;
    let grant = |epoch| Gain::Grant(Grant { epoch, correlation, asked_at, answered_at });
    let (codes, gain): (Vec<i16>, Gain) = match step {
        Step::Find(_) => {
            let found: FindCoordinatorResponse = response(version, frame)?;
            (vec![found.error_code], Gain::Coordinator(ShardAddress::of_broker(found.node_id.0)))
        }
        Step::Init => {
            let given: InitProducerIdResponse = response(version, frame)?;
            (vec![given.error_code], grant((given.producer_id.0, given.producer_epoch)))
        }
        Step::Read(_) => {
            let read: OffsetFetchResponse = response(version, frame)?;
            let part = read.topics.first().and_then(|topic| topic.partitions.first());
            let codes = part.iter().map(|part| part.error_code).chain([read.error_code]);
            (codes.collect(), Gain::Offset(part.map_or(-1, |part| part.committed_offset)))
        }
        Step::AddPartitions(_) => {
            let added: AddPartitionsToTxnResponse = response(version, frame)?;
            let topics = added.results_by_topic_v3_and_below.iter();
            let parts = topics.flat_map(|topic| &topic.results_by_partition);
            (parts.map(|part| part.partition_error_code).collect(), grant(by.epoch()))
        }
        Step::AddOffsets(_) => {
            let added: AddOffsetsToTxnResponse = response(version, frame)?;
            (vec![added.error_code], grant(by.epoch()))
        }
        Step::Stage(_) => {
            let staged: TxnOffsetCommitResponse = response(version, frame)?;
            let parts = staged.topics.iter().flat_map(|topic| &topic.partitions);
            (parts.map(|part| part.error_code).collect(), Gain::Nothing)
        }
        Step::Kill(_) => {
            let written: WriteTxnMarkersResponse = response(version, frame)?;
            let topics = written.markers.iter().flat_map(|marker| &marker.topics);
            let parts = topics.flat_map(|topic| &topic.partitions);
            (parts.map(|part| part.error_code).collect(), Gain::Nothing)
        }
        Step::End { .. } => {
            let ended: EndTxnResponse = response(version, frame)?;
            let next = (ended.producer_id.0, ended.producer_epoch);
            (vec![ended.error_code], grant(if by.is_modern { next } else { by.epoch() }))
        }
        Step::Produce(_) => unreachable!("`stored` reads these answers"),
    };
    Ok((codes.into_iter().map(ErrorCode).collect(), gain))
}
