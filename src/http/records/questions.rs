//! What reads and writes ask the brokers, beside their records.

use std::collections::BTreeMap;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, InitProducerIdRequest, ListOffsetsRequest, TopicName};

use super::answers::check;
use crate::shared::brokers::Brokers;
use crate::shared::limits::PORT_BROKER_TIMEOUT;
use hutong_node::http::Refusal;
use hutong_protocol::kafka::record_batch::BatchProducer;

// The nodes of this release and of the one before it know these versions.
const LIST_OFFSETS_VERSION: i16 = 10;
const INIT_PRODUCER_ID_VERSION: i16 = 4;

impl Brokers {
    /// Asks a leader for the offset at a time, in each of these partitions. A partition ends before
    /// its first open transaction.
    pub async fn offsets(
        &self,
        leader: i32,
        topic: &TopicName,
        partitions: &[i32],
        time: i64,
    ) -> Result<Vec<Result<i64, Refusal>>, Refusal> {
        let asked = partitions.iter().map(|partition| {
            ListOffsetsPartition::default().with_partition_index(*partition).with_timestamp(time)
        });
        let asked = ListOffsetsTopic::default().with_partitions(asked.collect());
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_isolation_level(1)
            .with_timeout_ms(PORT_BROKER_TIMEOUT.as_millis() as i32)
            .with_topics(vec![asked.with_name(topic.clone())]);
        let answer = self.ask(leader, LIST_OFFSETS_VERSION, &request).await?;
        let told = answer.topics.iter().flat_map(|topic| &topic.partitions);
        let told = BTreeMap::from_iter(told.map(|told| (told.partition_index, told)));
        let offset = |partition: &i32| -> Result<i64, Refusal> {
            let why = "the leader's answer leaves out a partition";
            let told = told.get(partition).ok_or_else(|| Refusal::new(503, why))?;
            check(told.error_code, None).map(|()| told.offset)
        };
        Ok(partitions.iter().map(offset).collect())
    }

    /// Gets the id of a new idempotent producer.
    pub async fn new_producer(&self) -> Result<BatchProducer, Refusal> {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let answer = self.ask(self.node.first_broker(), INIT_PRODUCER_ID_VERSION, &request).await?;
        check(answer.error_code, None).map_err(|refusal| match refusal.status {
            // Whoever may write to any topic gets an id.
            403 => Refusal::new(403, NO_WRITE),
            _ => refusal,
        })?;
        Ok(BatchProducer {
            id: *answer.producer_id,
            epoch: answer.producer_epoch,
            base_sequence: 0,
        })
    }
}

const NO_WRITE: &str = "the user lacks the right WRITE on the topic, which an administrator gives \
                        with 'hutong acl allow USER write --topic NAME'";
