//! The requests of a transactional producer, and what their responses say.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest,
    ProduceRequest, ProducerId, TransactionalId,
};

use super::{Batch, Settings, Version};
use crate::net::frames::{CLIENT_ID, answer};
use hutong_client::connection::{Endpoint, put_frame};
use hutong_client::group::coordinator::TRANSACTION_KEY;
use hutong_protocol::kafka::error_code::ErrorCode;

const ACKS_ALL: i16 = -1;

/// The kinds of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    Find,
    Init,
    Add,
    Produce,
    End { commit: bool },
}

/// What a response says.
#[derive(Debug)]
pub enum Heard {
    Coordinator(ErrorCode, Endpoint),
    /// The producer id and the epoch. They are -1 if the response has none.
    Epoch(ErrorCode, i64, i16),
    Added(Vec<ErrorCode>),
    /// With the partition and the offset.
    Produced(Vec<(ErrorCode, u32, i64)>),
}

/// Who sends a request.
#[derive(Debug)]
pub struct Identity {
    pub id: TransactionalId,
    pub version: Version,
    pub producer_id: i64,
    pub epoch: i16,
}

impl Ask {
    /// Brokers tell the version of the protocol from the versions of Produce and EndTxn. Every
    /// broker since Kafka 2.8 knows the others.
    fn version(self, protocol: Version) -> i16 {
        match (self, protocol) {
            (Ask::Produce, Version::Two) => 12,
            (Ask::Produce, Version::One) => 9,
            (Ask::End { .. }, Version::Two) => 5,
            (Ask::Init, _) => 4,
            _ => 3,
        }
    }

    /// Appends the request's frame.
    pub fn put<'a>(
        self,
        out: &mut Vec<u8>,
        correlation_id: i32,
        who: &Identity,
        settings: &Settings,
        batches: impl Iterator<Item = &'a Batch>,
    ) -> anyhow::Result<()> {
        let version = self.version(who.version);
        let id = who.id.clone();
        let millis = |time: std::time::Duration| time.as_millis().try_into().unwrap_or(i32::MAX);
        match self {
            Ask::Find => {
                let request =
                    FindCoordinatorRequest::default().with_key(id.0).with_key_type(TRANSACTION_KEY);
                put_frame(out, version, correlation_id, CLIENT_ID, &request)
            }
            Ask::Init => {
                let request = InitProducerIdRequest::default()
                    .with_transactional_id(Some(id))
                    .with_transaction_timeout_ms(millis(settings.transaction_timeout));
                put_frame(out, version, correlation_id, CLIENT_ID, &request)
            }
            Ask::Add => {
                let topic = AddPartitionsToTxnTopic::default()
                    .with_name(settings.topic.clone())
                    .with_partitions(batches.map(|batch| batch.partition as i32).collect());
                let request = AddPartitionsToTxnRequest::default()
                    .with_v3_and_below_transactional_id(id)
                    .with_v3_and_below_producer_id(ProducerId(who.producer_id))
                    .with_v3_and_below_producer_epoch(who.epoch)
                    .with_v3_and_below_topics(vec![topic]);
                put_frame(out, version, correlation_id, CLIENT_ID, &request)
            }
            Ask::Produce => {
                let part = |batch: &Batch| {
                    PartitionProduceData::default()
                        .with_index(batch.partition as i32)
                        .with_records(Some(batch.bytes.clone()))
                };
                let topic = TopicProduceData::default()
                    .with_name(settings.topic.clone())
                    .with_partition_data(batches.map(part).collect());
                let request = ProduceRequest::default()
                    .with_transactional_id(Some(id))
                    .with_acks(ACKS_ALL)
                    .with_timeout_ms(millis(settings.request_timeout))
                    .with_topic_data(vec![topic]);
                put_frame(out, version, correlation_id, CLIENT_ID, &request)
            }
            Ask::End { commit } => {
                let request = EndTxnRequest::default()
                    .with_transactional_id(id)
                    .with_producer_id(ProducerId(who.producer_id))
                    .with_producer_epoch(who.epoch)
                    .with_committed(commit);
                put_frame(out, version, correlation_id, CLIENT_ID, &request)
            }
        }
    }

    /// Reads the response from a frame without its length prefix.
    pub fn read(self, protocol: Version, frame: &[u8]) -> anyhow::Result<Heard> {
        let version = self.version(protocol);
        Ok(match self {
            Ask::Find => {
                let it = answer::<FindCoordinatorRequest>(version, frame)?;
                let at = Endpoint { host: it.host.to_string(), port: it.port as u16 };
                Heard::Coordinator(ErrorCode(it.error_code), at)
            }
            Ask::Init => {
                let it = answer::<InitProducerIdRequest>(version, frame)?;
                Heard::Epoch(ErrorCode(it.error_code), *it.producer_id, it.producer_epoch)
            }
            Ask::Add => {
                let it = answer::<AddPartitionsToTxnRequest>(version, frame)?;
                let topics = it.results_by_topic_v3_and_below.iter();
                let parts = topics.flat_map(|topic| &topic.results_by_partition);
                Heard::Added(parts.map(|part| ErrorCode(part.partition_error_code)).collect())
            }
            Ask::Produce => {
                let it = answer::<ProduceRequest>(version, frame)?;
                let parts = it.responses.iter().flat_map(|topic| &topic.partition_responses);
                let parts =
                    parts.map(|it| (ErrorCode(it.error_code), it.index as u32, it.base_offset));
                Heard::Produced(parts.collect())
            }
            Ask::End { .. } => {
                let it = answer::<EndTxnRequest>(version, frame)?;
                Heard::Epoch(ErrorCode(it.error_code), *it.producer_id, it.producer_epoch)
            }
        })
    }
}
