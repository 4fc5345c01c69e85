//! Decodes the answers to the producers of `clients/application`, and plants bugs in them.

use kafka_protocol::messages::ProduceResponse;

use crate::base::{Lie, PartitionId};
use crate::kafka::deliveries::{Attempt, Meaning, Outcome};
use crate::kafka::{Asked, Reply};
use crate::world::World;
use hutong_protocol::kafka::error_code::ErrorCode;

impl World {
    /// Reads the response to a request with these attempts, for the topic with this name.
    pub(super) fn read_outcomes(
        &mut self,
        asked: &Asked,
        topic: &str,
        attempts: &[Attempt],
        response: &ProduceResponse,
    ) -> Result<Reply, String> {
        let parts = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        if !parts.clone().map(|part| part.index).eq(attempts.iter().map(|sent| sent.partition)) {
            return Err(format!("responses: {response:?} in answer to {asked:?}"));
        }
        let running = self.running(asked.place);
        let found = running.and_then(|running| running.shard.catalog().topic(topic.as_bytes()));
        let topic_id = found.map(|found| found.id.0);
        let mut outcomes = Vec::new();
        for (attempt, part) in attempts.iter().zip(parts) {
            let code = ErrorCode(part.error_code);
            if Meaning::of(code).is_none() {
                asked.allow(code, &[])?;
            }
            let partition = topic_id.map(|id| (id, attempt.partition));
            let offset = part.base_offset;
            let may_be_unreadable = offset < part.log_start_offset
                || partition
                    .is_none_or(|partition| self.may_be_unreadable(asked, &partition, offset));
            let append_time = part.log_append_time_ms;
            let outcome =
                Outcome { attempt: *attempt, code, offset, append_time, may_be_unreadable };
            outcomes.push(self.falsified_outcome(outcome, partition));
        }
        self.trace.event(self.now, &[26], || format!("  {:?} says {outcomes:?}", asked.place));
        Ok(Reply::Delivered { correlation: asked.correlation, outcomes })
    }

    /// Whether the record at an offset is deleted, damaged or in the bucket.
    fn may_be_unreadable(&self, asked: &Asked, partition: &PartitionId, offset: i64) -> bool {
        let consensus = &self.checks.consensus;
        let key = consensus.placement.keys.get(partition);
        let history = key.and_then(|key| consensus.ledger.history(*key));
        history.is_some_and(|history| offset < history.log_start)
            || self.may_lack(asked, partition, offset)
            || self.is_packed(partition, offset)
    }

    /// The outcome that a producer gets from a broker with the planted bug.
    fn falsified_outcome(&self, outcome: Outcome, partition: Option<PartitionId>) -> Outcome {
        let Outcome { attempt, code, offset, .. } = outcome;
        match (self.lie, code) {
            // The node refuses a batch that leaves a gap with this code.
            (
                Lie::RepeatsStaleRefusal | Lie::ForgetsUnknownTopic,
                ErrorCode::NOT_ENOUGH_REPLICAS,
            ) if !attempt.is_oldest => Outcome { code: ErrorCode::NONE, ..outcome },
            (Lie::DeniesAppended, ErrorCode::REQUEST_TIMED_OUT) => {
                Outcome { code: ErrorCode::NOT_LEADER_OR_FOLLOWER, ..outcome }
            }
            (Lie::ComparesNumbersOnly, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER) => {
                match partition.and_then(|partition| self.offset_of_numbers(&partition, &attempt)) {
                    Some(offset) => Outcome {
                        code: ErrorCode::NONE,
                        offset,
                        may_be_unreadable: false,
                        ..outcome
                    },
                    None => outcome,
                }
            }
            (Lie::ForgetsAppendTime, ErrorCode::NONE) if attempt.is_retry => {
                Outcome { append_time: -1, ..outcome }
            }
            (Lie::RefusesRunningProducer, ErrorCode::NONE)
                if offset == 0 && attempt.numbers.base_sequence > 0 =>
            {
                Outcome { code: ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, ..outcome }
            }
            _ => outcome,
        }
    }

    /// The offset of a committed batch with the numbers of this attempt.
    fn offset_of_numbers(&self, partition: &PartitionId, attempt: &Attempt) -> Option<i64> {
        let consensus = &self.checks.consensus;
        let history = consensus.ledger.history(*consensus.placement.keys.get(partition)?)?;
        let found = history.records.iter().rfind(|record| record.producer == attempt.numbers);
        found.map(|record| record.batch_offset)
    }
}
