//! What an idempotent producer may conclude from the answers to its batches.
//!
//! - `gaps`: no batch is taken before an earlier one, and no gap ends a healthy producer
//! - `duplicates`: only the same records count as a duplicate
//! - `doubts`: no batch that may still appear is reported as not written

mod doubts;
mod duplicates;
mod gaps;

use kafka_protocol::messages::ProduceRequest;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_protocol::model::ids::ConnectionId;
use hutong_testkit::requests::produce_batch;
use hutong_testkit::transactions::{Partition, produced};
use hutong_testkit::{Call, Cluster};

const T: Partition = ("t", 0);

type Answer = Result<i64, ErrorCode>;

pub(crate) const SEND_AGAIN: Answer = Err(ErrorCode::NOT_ENOUGH_REPLICAS);
const ELSEWHERE: Answer = Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
const OUT_OF_ORDER: Answer = Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);

/// A producer that keeps its connection, as real clients do. Each batch has one record, whose value
/// is its sequence number.
pub(crate) struct Client {
    connection: ConnectionId,
    version: i16,
    id: i64,
    partition: Partition,
}

impl Client {
    pub(crate) fn connect(cluster: &mut Cluster, node: usize) -> Client {
        Client { connection: cluster.new_connection(node), version: 11, id: 7, partition: T }
    }

    /// The same producer for another partition.
    pub(crate) fn writing_to(self, partition: Partition) -> Client {
        Client { partition, ..self }
    }

    fn request(&self, cluster: &Cluster, base_sequence: i32, value: &str) -> ProduceRequest {
        let producer = BatchProducer { id: self.id, epoch: 0, base_sequence };
        let now = cluster.clocks().wallclock.0;
        let (topic, number) = self.partition;
        produce_batch(topic, number, build_batch(&[(None, value.as_bytes())], now, producer))
    }

    fn begin(&self, cluster: &mut Cluster, sequence: i32) -> Call<ProduceRequest> {
        let request = self.request(cluster, sequence, &sequence.to_string());
        cluster.send_on(self.connection, self.version, &request)
    }

    #[track_caller]
    pub(crate) fn send(&self, cluster: &mut Cluster, sequence: i32) -> Answer {
        produced(&self.begin(cluster, sequence).answer(cluster))
    }

    /// Sends all batches before it reads an answer.
    #[track_caller]
    fn burst<const N: usize>(&self, cluster: &mut Cluster, sequences: [i32; N]) -> [Answer; N] {
        let calls = sequences.map(|sequence| self.begin(cluster, sequence));
        calls.map(|call| produced(&call.answer(cluster)))
    }
}
