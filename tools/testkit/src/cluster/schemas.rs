//! Stands in for a node's threads for schemas. The test asks about the registry's topic, and gives
//! each check its verdicts.

use std::collections::{BTreeMap, VecDeque};

use hutong_core::shard::boundary::schemas::{
    LogAnswer, LogRequest, SchemaInput, SchemaOutput, SchemaVerdict, UncheckedBatch,
};
use hutong_core::shard::input::Input;
use hutong_protocol::model::ids::RaftGroupId;

use super::Cluster;
use super::clients::PATIENCE_MS;

#[derive(Default)]
pub(super) struct SchemaThreads {
    asked: u64,
    answers: BTreeMap<u64, LogAnswer>,
    checks: VecDeque<SchemaCheck>,
}

/// The batches of a request that wait for their verdicts.
pub struct SchemaCheck {
    node: usize,
    number: u64,
    pub batches: Vec<UncheckedBatch>,
}

impl Cluster {
    pub(super) fn on_schema_output(&mut self, node: usize, output: SchemaOutput) {
        match output {
            SchemaOutput::Answer { number, answer } => {
                assert_eq!(self.schemas.answers.insert(number, answer), None, "one answer each");
            }
            SchemaOutput::Check { number, batches } => {
                self.schemas.checks.push_back(SchemaCheck { node, number, batches });
            }
        }
    }

    /// Gives a node a request of its registry. Returns the number for [`Cluster::schema_answer`].
    pub fn ask_schemas(&mut self, node: usize, group: RaftGroupId, request: LogRequest) -> u64 {
        self.schemas.asked += 1;
        let number = self.schemas.asked;
        self.tell(node, Input::Schemas(Box::new(SchemaInput::Ask { number, group, request })));
        number
    }

    /// Waits for the answer to such a request, which must come.
    #[track_caller]
    pub fn schema_answer(&mut self, number: u64) -> LogAnswer {
        self.pass_until(PATIENCE_MS, |cluster| cluster.schemas.answers.contains_key(&number));
        self.schemas.answers.get(&number).expect("an answer").clone()
    }

    /// The oldest check that the shards have asked for by now.
    pub fn next_schema_check(&mut self) -> Option<SchemaCheck> {
        self.run_ms(20);
        self.schemas.checks.pop_front()
    }

    /// Ends a check, with this verdict for each of its batches.
    pub fn judge(
        &mut self,
        SchemaCheck { node, number, batches }: SchemaCheck,
        verdict: SchemaVerdict,
    ) {
        let verdicts = vec![verdict; batches.len()];
        self.tell(node, Input::Schemas(Box::new(SchemaInput::Checked { number, verdicts })));
    }
}
