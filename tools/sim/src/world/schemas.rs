//! Stands in for the nodes' threads for schemas. A check takes a while, and sometimes refuses a
//! batch or can't decide. The requests of `clients/registrar` go to the shards from here.

use std::collections::BTreeMap;

use crate::base::{Lie, MS, ShardAddress, ShardEvent};
use crate::kafka::wire;
use crate::world::World;
use hutong_core::shard::boundary::schemas::{
    LogAnswer, LogRequest, SchemaInput, SchemaOutput, SchemaVerdict, UncheckedBatch,
};
use hutong_core::shard::input::Input;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::model::ids::{RaftGroupId, shard_of_group};

/// The checks and the requests that are under way.
#[derive(Debug, Default)]
pub struct SchemaThreads {
    next_number: u64,
    /// The results of checks that haven't reached their shards yet.
    results: BTreeMap<u64, SchemaInput>,
    pub answers: BTreeMap<u64, LogAnswer>,
}

impl World {
    /// Gives a node a request of its registry. Returns the number under which the answer comes.
    pub fn ask_schemas(&mut self, node: usize, group: RaftGroupId, mut request: LogRequest) -> u64 {
        if let (Lie::AppendsAnywhere, LogRequest::Append { end, .. }) = (self.lie, &mut request) {
            *end = self.checks.schemas.acknowledged_end;
        }
        self.schemas.next_number += 1;
        let number = self.schemas.next_number;
        let place = ShardAddress { node, shard: shard_of_group(group, self.hosts[node].shards).0 };
        self.input(place, Input::Schemas(Box::new(SchemaInput::Ask { number, group, request })));
        number
    }

    /// Carries out a shard's output.
    pub fn on_schema_output(&mut self, place: ShardAddress, output: SchemaOutput) {
        let (number, batches) = match output {
            SchemaOutput::Answer { number, answer } => {
                self.schemas.answers.insert(number, answer);
                return;
            }
            SchemaOutput::Check { number, batches } => (number, batches),
        };
        let verdicts = batches.iter().map(|batch| self.verdict_on(batch)).collect();
        let mean = if self.is_loaded() && self.random.chance(2) { 100 * MS } else { MS / 2 };
        let at = self.now + self.random.around(mean);
        self.schemas.next_number += 1;
        let own = self.schemas.next_number;
        self.schemas.results.insert(own, SchemaInput::Checked { number, verdicts });
        self.schedule(at, place, ShardEvent::Checked { number: own });
    }

    /// A check is done.
    pub fn deliver_verdicts(&mut self, place: ShardAddress, number: u64) {
        let result = self.schemas.results.remove(&number).expect("each check ends once");
        self.input(place, Input::Schemas(Box::new(result)));
    }

    fn verdict_on(&mut self, batch: &UncheckedBatch) -> SchemaVerdict {
        // An idempotent producer here sends each batch again until it is taken, so none is bad.
        let may_be_bad =
            BatchHeader::read(&batch.bytes).is_none_or(|header| header.producer_id < 0);
        let counts = &mut self.report.schemas;
        if self.phase == super::Phase::Faults && self.random.chance(3) {
            counts.undecided += 1;
            return SchemaVerdict::Unknown;
        }
        if may_be_bad && self.random.chance(3) {
            counts.refused += 1;
            return match self.lie {
                Lie::IgnoresVerdict => SchemaVerdict::Passed,
                _ => SchemaVerdict::Mismatch { index: 0, why: "it is bad".into() },
            };
        }
        counts.passed += 1;
        let records = wire::stored(&batch.bytes).unwrap_or_default();
        self.checks.schemas.passed.extend(records.iter().filter_map(|record| record.value));
        SchemaVerdict::Passed
    }
}
