//! Decodes the answers to transactional producers, and passes them to the checks.

use bytes::Bytes;
use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, EndTxnResponse, FindCoordinatorResponse,
    InitProducerIdResponse, OffsetFetchResponse, ProduceResponse, TxnOffsetCommitResponse,
    WriteTxnMarkersResponse,
};

use crate::checkers::durability::Acknowledged;
use crate::connection::{Asked, PartitionId, Reply};
use crate::host::Place;
use crate::transactions::requests::{Batch, Grant, Question, Step};
use crate::wire::response;
use crate::world::World;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ack_level::AckLevel;

/// What an error code means for a producer, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Done,
    /// The producer asks again.
    Retry,
    /// The consumer group has moved on, so the transaction must be aborted.
    Abort,
    /// The transaction or the epoch is over.
    Refused,
    /// No node may send this code.
    Wrong,
}

/// What a good answer contains.
#[derive(Clone, Debug)]
pub enum Gain {
    Nothing,
    Coordinator(Place),
    Grant(Grant),
    Offset(i64),
    /// The partitions that have taken their batches.
    Stored(Vec<PartitionId>),
}

/// An answer on its way to a producer.
#[derive(Clone, Debug)]
pub struct Answer {
    pub correlation: i32,
    pub verdict: Verdict,
    pub gain: Gain,
}

impl World {
    /// Reads and checks an answer to a transactional producer.
    pub(crate) fn read_transaction_reply(
        &mut self,
        place: Place,
        asked: &Asked,
        question: &Question,
        frame: &Bytes,
    ) -> Result<Reply, String> {
        let (codes, gain) = match &question.step {
            Step::Produce(batches) => {
                self.stored(place, asked, batches, &response(asked.version, frame)?)?
            }
            _ => decode(asked, question, frame, self.now)?,
        };
        let verdicts = codes.iter().map(|code| self.verdict(&question.step, ErrorCode(*code)));
        let mut verdict = verdicts.max().unwrap_or(Verdict::Wrong);
        self.topics.stale |= codes.contains(&ErrorCode::NOT_LEADER_OR_FOLLOWER.code());
        self.checks.transactions.counts.unstable +=
            u64::from(codes.contains(&ErrorCode::UNSTABLE_OFFSET_COMMIT.code()));
        // A former coordinator may have old offsets. A real member asks the one that it has joined.
        if let Step::Read(source) = &question.step
            && !self.leads_since(place, &source.who.group, asked.sent_at)
        {
            verdict = verdict.max(Verdict::Retry);
        }
        let answer = Answer { correlation: asked.correlation, verdict, gain };
        let line = || {
            let names: Vec<_> = codes.iter().map(|code| ErrorCode(*code).name()).collect();
            let (version, sent) = (asked.version, asked.sent_at as f64 / 1e9);
            format!("{place:?} says {names:?}, {answer:?} to v{version} of {sent:.6} {question:?}")
        };
        self.trace.event(self.now, &[24], line);
        let checked = self.check_answer(asked.sent_at, question, &answer);
        checked.map_err(|why| format!("{why}; {}", line()))?;
        Ok(Reply::Transaction(answer))
    }

    fn verdict(&self, step: &Step, code: ErrorCode) -> Verdict {
        let is_for_leader = matches!(step, Step::Produce(_) | Step::Kill(_));
        let (is_possible, verdict) = match code {
            ErrorCode::NONE => (true, Verdict::Done),
            ErrorCode::NOT_COORDINATOR
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {
                (!matches!(step, Step::Produce(_)), Verdict::Retry)
            }
            ErrorCode::CONCURRENT_TRANSACTIONS => {
                (!matches!(step, Step::End { .. }), Verdict::Retry)
            }
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::OPERATION_NOT_ATTEMPTED
            | ErrorCode::UNSTABLE_OFFSET_COMMIT => (true, Verdict::Retry),
            ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::NOT_ENOUGH_REPLICAS
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => (is_for_leader, Verdict::Retry),
            ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::FENCED_INSTANCE_ID => {
                (matches!(step, Step::Stage(source) if source.who.generation >= 0), Verdict::Abort)
            }
            ErrorCode::PRODUCER_FENCED
            | ErrorCode::INVALID_PRODUCER_EPOCH
            | ErrorCode::INVALID_PRODUCER_ID_MAPPING
            | ErrorCode::INVALID_TXN_STATE
            | ErrorCode::TRANSACTION_ABORTABLE => (true, Verdict::Refused),
            // A node that doesn't know of the newest level offers no transactions.
            _ => {
                let begins = matches!(step, Step::Find(_) | Step::Init);
                (begins && self.releases.may_rise(), Verdict::Retry)
            }
        };
        if is_possible { verdict } else { Verdict::Wrong }
    }

    fn stored(
        &mut self,
        Place { node, .. }: Place,
        asked: &Asked,
        batches: &[Batch],
        response: &ProduceResponse,
    ) -> Result<(Vec<i16>, Gain), String> {
        let (mut codes, mut stored) = (Vec::new(), Vec::new());
        for Batch { sent, .. } in batches {
            let mut parts = response.responses.iter().flat_map(|topic| &topic.partition_responses);
            let part = parts.find(|part| part.index == sent.partition.1);
            let part = part.ok_or("responses: a partition is missing")?;
            codes.push(part.error_code);
            stored.extend((part.error_code == 0).then_some(sent.partition));
            if part.error_code == 0 && self.topics.is_live(&sent.partition.0) {
                let group = self.checks.consensus.group_of(&sent.partition).unwrap_or_default();
                let (level, since) = (AckLevel::Durable, asked.sent_at);
                let by = Acknowledged { node, group, level, since, still_leads: true };
                self.checks.durability.acknowledged(sent, part.base_offset, by)?;
            }
        }
        Ok((codes, Gain::Stored(stored)))
    }
}

/// The error codes in an answer, and what it contains if they are all 0.
fn decode(
    asked: &Asked,
    Question { step, by, .. }: &Question,
    frame: &Bytes,
    answered_at: u64,
) -> Result<(Vec<i16>, Gain), String> {
    let Asked { version, correlation, sent_at: asked_at, .. } = *asked;
    let grant = |epoch| Gain::Grant(Grant { epoch, correlation, asked_at, answered_at });
    Ok(match step {
        Step::Find(_) => {
            let found: FindCoordinatorResponse = response(version, frame)?;
            (vec![found.error_code], Gain::Coordinator(Place::of_broker(found.node_id.0)))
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
    })
}
