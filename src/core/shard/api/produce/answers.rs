//! The responses to Produce requests.

use std::borrow::Cow;
use std::rc::Rc;

use crate::metadata::Catalog;
use crate::shard::api::fetch::place;
use crate::shard::api::produce::MultiProduce;
use crate::shard::cluster::view::ClusterView;
use crate::shard::log::outcome::{Appended, ProduceOutcome};
use crate::shard::log::request_queue::SingleProduce;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::produce::{
    PRODUCE_TOPIC_IDS_FROM, PartitionOutcome, ProducePartition, ProduceRequest,
    ProduceResponseEncoder, ResponseTemplate, encode_single_response,
};
use hutong_protocol::kafka::record_batch::{BadRecords, BatchError};
use hutong_protocol::model::ids::{ListenerId, TopicId};

/// Finds a partition's current leader, for responses that send a producer to another broker.
#[derive(Clone, Copy)]
pub(crate) struct LeaderFinder<'a> {
    pub catalog: &'a Catalog,
    pub cluster: &'a ClusterView,
}

impl LeaderFinder<'_> {
    /// The leader of a partition and its epoch. `topic` is the topic's name or its id, whichever
    /// this `version` of Produce uses.
    fn of(self, version: i16, topic: &[u8], partition: i32) -> Option<(i32, i32)> {
        let topic = match version >= PRODUCE_TOPIC_IDS_FROM {
            true => self.catalog.topic_by_id(&TopicId(topic.try_into().ok()?)),
            false => self.catalog.topic(topic),
        };
        self.cluster.other_leader_of(place(topic?, partition)?)
    }
}

/// The response template that was used last. Responses for the same topic and version often follow
/// each other. If they don't, a new template costs little more than encoding a response.
#[derive(Debug, Default)]
pub struct LastTemplate(Option<TopicTemplate>);

/// The template of the Produce responses for one topic in one version.
#[derive(Debug)]
struct TopicTemplate {
    topic: Rc<[u8]>,
    version: i16,
    template: ResponseTemplate,
}

impl LastTemplate {
    #[inline]
    fn get(&mut self, topic: &Rc<[u8]>, version: i16) -> &ResponseTemplate {
        let fits = self
            .0
            .as_ref()
            .is_some_and(|last| Rc::ptr_eq(&last.topic, topic) && last.version == version);
        if !fits {
            self.0 = None;
        }
        let last = self.0.get_or_insert_with(|| TopicTemplate {
            topic: topic.clone(),
            version,
            template: ResponseTemplate::new(version, topic),
        });
        &last.template
    }
}

/// Encodes the response to a request whose only batch was appended.
#[inline(always)]
pub(crate) fn encode_appended(
    out: &mut Vec<u8>,
    templates: &mut LastTemplate,
    single: &SingleProduce,
    appended: Appended,
) {
    let template = templates.get(&single.topic, single.version);
    template.put(out, single.correlation_id, single.partition, &success(appended));
}

#[inline]
fn success(appended: Appended) -> PartitionOutcome<'static> {
    PartitionOutcome {
        error: ErrorCode::NONE,
        base_offset: appended.base_offset,
        log_append_time_ms: appended.append_time,
        log_start_offset: appended.log_start,
        error_message: None,
        current_leader: None,
    }
}

/// Encodes the response to a request with one batch, for a client of this listener.
pub(crate) fn encode_outcome(
    out: &mut Vec<u8>,
    leaders: LeaderFinder<'_>,
    single: &SingleProduce,
    outcome: ProduceOutcome,
    listener: ListenerId,
) {
    let message = message(&outcome);
    let wire = wire_outcome(outcome, message.as_deref(), || {
        leaders.of(single.version, &single.topic, single.partition)
    });
    encode_single_response(
        out,
        single.version,
        single.correlation_id,
        &single.topic,
        single.partition,
        &wire,
        leaders.cluster.hint(wire.current_leader, listener).as_slice(),
    );
}

/// Encodes the response to a request whose only batch was refused at once.
pub(crate) fn encode_refusal(
    out: &mut Vec<u8>,
    leaders: LeaderFinder<'_>,
    header: &RequestHeader,
    partition: &ProducePartition<'_>,
    outcome: ProduceOutcome,
    listener: ListenerId,
) {
    let message = message(&outcome);
    let version = header.api_version;
    let correlation_id = header.correlation_id;
    let leader = || leaders.of(version, partition.topic, partition.partition);
    let wire = wire_outcome(outcome, message.as_deref(), leader);
    let mut encoder = ProduceResponseEncoder::begin(out, version, correlation_id, 1);
    encoder.topic(partition.topic, 1);
    encoder.partition_blaming(partition.partition, &wire, bad_records(&outcome));
    encoder.finish(leaders.cluster.hint(wire.current_leader, listener).as_slice());
}

/// Encodes the response to a request with several batches. The topics are read from the request's
/// frame again, which was already decoded without an error.
pub(crate) fn encode_multi(
    out: &mut Vec<u8>,
    leaders: LeaderFinder<'_>,
    multi: &MultiProduce,
    listener: ListenerId,
) {
    let request = ProduceRequest::decode(&multi.header, &multi.frame).expect("decoded before");
    let mut parts = Vec::with_capacity(multi.outcomes.len());
    for partition in request.partitions() {
        parts.push(partition.expect("checked before"));
    }
    // Partitions of the same topic follow each other in the frame, and have the same slice as
    // their topic.
    let topics: Vec<&[ProducePartition<'_>]> =
        parts.chunk_by(|part, next| std::ptr::eq(part.topic, next.topic)).collect();
    let version = multi.header.api_version;
    let correlation_id = multi.header.correlation_id;
    let mut encoder = ProduceResponseEncoder::begin(out, version, correlation_id, topics.len());
    let mut hints = Vec::new();
    let mut outcomes = multi.outcomes.iter();
    for topic in topics {
        encoder.topic(topic[0].topic, topic.len());
        for partition in topic {
            let outcome = outcomes.next().expect("one for each partition");
            if let ProduceOutcome::Appended(appended) = outcome {
                encoder.partition(partition.partition, &success(*appended));
                continue;
            }
            let part = multi.outcomes.len() - outcomes.len() - 1;
            let message = message(outcome).or_else(|| mismatch_of(multi, part));
            let leader = || leaders.of(version, partition.topic, partition.partition);
            let wire = wire_outcome(*outcome, message.as_deref(), leader);
            hints.extend(leaders.cluster.hint(wire.current_leader, listener));
            encoder.partition_blaming(partition.partition, &wire, bad_records(outcome));
        }
    }
    hints.sort_unstable_by_key(|hint| hint.node_id);
    hints.dedup();
    encoder.finish(&hints);
}

/// Why the batch with the index `part` doesn't match its schemas, if it doesn't.
fn mismatch_of(multi: &MultiProduce, part: usize) -> Option<Cow<'_, str>> {
    multi.mismatches.as_ref()?.get(&part).map(|why| Cow::Borrowed(why.as_str()))
}

fn bad_records(outcome: &ProduceOutcome) -> BadRecords {
    match outcome {
        ProduceOutcome::BadBatch(BatchError::NoKey(records)) => *records,
        ProduceOutcome::Mismatch { index } => BadRecords::only(*index),
        _ => BadRecords::NONE,
    }
}

/// The error message for the client's log.
fn message(outcome: &ProduceOutcome) -> Option<Cow<'static, str>> {
    match outcome {
        ProduceOutcome::TimedOut => Some(Cow::Borrowed(
            "the level asked for was not reached in time; the records may still become durable",
        )),
        ProduceOutcome::Deposed => Some(Cow::Borrowed(
            "the leader has changed while the records were replicated; they may still become \
             durable",
        )),
        ProduceOutcome::NoSpace => Some(Cow::Borrowed("the broker's disk is full")),
        ProduceOutcome::BadBatch(error) => Some(Cow::Owned(error.to_string())),
        ProduceOutcome::Refused(_, message) => Some(Cow::Borrowed(message)),
        _ => None,
    }
}

/// Converts the outcome of a batch to the fields of the Produce response.
fn wire_outcome<'m>(
    outcome: ProduceOutcome,
    error_message: Option<&'m str>,
    leader: impl FnOnce() -> Option<(i32, i32)>,
) -> PartitionOutcome<'m> {
    if let ProduceOutcome::Appended(appended) = outcome {
        return success(appended);
    }
    let current_leader = match outcome {
        ProduceOutcome::Elsewhere => leader(),
        _ => None,
    };
    PartitionOutcome { error_message, current_leader, ..PartitionOutcome::failed(outcome.code()) }
}
