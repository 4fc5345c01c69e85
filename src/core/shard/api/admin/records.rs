//! The request DeleteRecords, which moves the start of partitions' logs.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

use crate::shard::api::admin::{Admin, Response, each_once, named_twice};
use crate::shard::api::fetch::place;
use crate::shard::boundary::request_ids::{LogStartRequest, RequestContext};
use crate::shard::log::entry::ControlItem;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Offset;

/// The offset in a DeleteRecords request that stands for the high watermark, so that all records
/// before it are deleted.
const TO_HIGH_WATERMARK: i64 = -1;

/// The shortest timeout if the Raft groups have no other members. A client's timeout is meant for
/// waiting on other nodes. Even if it is 0, the client wants to know whether its records were
/// deleted here.
const OWN_TIME: Duration = Duration::from_secs(5);

impl Admin<'_> {
    /// Handles a DeleteRecords request.
    pub fn delete_records(
        &mut self,
        request_context: RequestContext,
        request: DeleteRecordsRequest,
    ) {
        let mut moves: Vec<(usize, RaftGroupId, PartitionKey, Offset)> = Vec::new();
        let mut part = 0;
        let mut topics = Vec::new();
        let mut asked = BTreeMap::new();
        for topic in &request.topics {
            asked.entry(&topic.name).or_insert_with(Vec::new).extend(&topic.partitions);
        }
        for (name, asked) in asked {
            let before = moves.len();
            let mut partitions = Vec::new();
            for (wanted, again) in each_once(asked, |wanted| wanted.partition_index) {
                let mut result = DeleteRecordsPartitionResult::default()
                    .with_partition_index(wanted.partition_index)
                    .with_low_watermark(-1)
                    .with_error_code(ErrorCode::REQUEST_TIMED_OUT.code());
                match self.log_start_for(name, wanted.partition_index, wanted.offset) {
                    _ if again => result.error_code = named_twice().0.code(),
                    Ok((group, key, offset)) => moves.push((part, group, key, offset)),
                    Err(code) => result.error_code = code.code(),
                }
                partitions.push(result);
                part += 1;
            }
            if moves.len() > before {
                let action = || format!("ask to delete records of topic {}", name.as_str());
                self.control.changes.note(action);
            }
            topics.push(
                DeleteRecordsTopicResult::default()
                    .with_name(name.clone())
                    .with_partitions(partitions),
            );
        }
        let response = DeleteRecordsResponse::default().with_topics(topics);
        let response = Response::DeleteRecords(response);
        let mut deadline = self.deadline_after(request.timeout_ms);
        let is_alone =
            |id| self.groups.get(id).is_some_and(|group| group.log.replica.members().len() == 1);
        if moves.iter().all(|(_, group, ..)| is_alone(*group)) {
            deadline = deadline.max(self.now.time + OWN_TIME);
        }
        let requests = &mut *self.requests;
        let missing = moves.len();
        let id = requests.begin(request_context, deadline, response, missing, self.connections);
        for (part, group, key, offset) in moves {
            let group = self.groups.get_mut(group).expect("it was just seen");
            let request = Some(LogStartRequest { request: id, part });
            group.log.control.push(ControlItem::LogStart { partition: key, offset, request });
        }
        self.requests.answer_if_complete(id, self.connections);
    }

    fn log_start_for(
        &self,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<(RaftGroupId, PartitionKey, Offset), ErrorCode> {
        self.rights().topic(topic)?;
        let topic = self.control.catalog.topic(topic.as_bytes());
        let placement = topic.and_then(|topic| place(topic, partition));
        let placement = placement.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let group = self.groups.get(placement.group).filter(|group| group.log.is_serving());
        let version = self.control.catalog.version;
        let group = group.filter(|group| group.log.is_open(&placement, version));
        let group = group.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let partition = group.log.partitions.by_key(placement.key);
        let partition = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        if topic.is_some_and(|topic| topic.config.is_only_compacted) {
            return Err(ErrorCode::POLICY_VIOLATION);
        }
        let high_watermark = partition.high_watermark();
        let offset = match offset {
            TO_HIGH_WATERMARK => high_watermark,
            offset => Offset(offset),
        };
        if offset.0 < 0 || offset > high_watermark {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        Ok((placement.group, placement.key, offset))
    }
}

/// Fills in the error of a log start that couldn't be moved.
pub fn fail(response: &mut DeleteRecordsResponse, part: usize, code: ErrorCode) {
    let partitions = response.topics.iter_mut().flat_map(|topic| topic.partitions.iter_mut());
    if let Some(result) = partitions.into_iter().nth(part) {
        result.error_code = code.code();
    }
}

/// Fills in a log start that has moved. `None` means that the partition has been deleted.
pub fn fill(response: &mut DeleteRecordsResponse, part: usize, log_start: Option<i64>) {
    let partitions = response.topics.iter_mut().flat_map(|topic| topic.partitions.iter_mut());
    if let Some(result) = partitions.into_iter().nth(part) {
        result.low_watermark = log_start.unwrap_or(-1);
        result.error_code = match log_start {
            Some(_) => ErrorCode::NONE.code(),
            None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code(),
        };
    }
}
