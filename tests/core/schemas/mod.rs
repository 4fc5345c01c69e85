//! Tests of the core's part in schemas. The tests stand in for the node's threads.
//!
//! - `log`: the requests by which a registry finds its topic, reads it and appends to it
//! - `protection`: what clients can't do with that topic, and the rights on subjects
//! - `held`: Produce requests that wait for the check of their records
//! - `backups`: the order of a backup's cut

mod backups;
mod held;
mod log;
mod protection;

use hutong_core::shard::boundary::schemas::{LogAnswer, LogRequest, RegistryTopic};
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId, shard_of_group};
use hutong_testkit::Cluster;

/// Makes one attempt of a request of a node's registry. Of a lone node's shards, that of the group
/// is asked.
fn ask(cluster: &mut Cluster, node: usize, group: RaftGroupId, request: LogRequest) -> LogAnswer {
    let shard = usize::from(shard_of_group(group, cluster.config_of(node).shards).0);
    let number = cluster.ask_schemas(node + shard, group, request);
    cluster.schema_answer(number)
}

/// Repeats a request until it has a final answer.
#[track_caller]
fn insist(
    cluster: &mut Cluster,
    node: usize,
    group: RaftGroupId,
    request: LogRequest,
) -> LogAnswer {
    for _ in 0..500 {
        match ask(cluster, node, group, request.clone()) {
            LogAnswer::Retry(_) => cluster.run_ms(20),
            answer => return answer,
        }
    }
    panic!("{request:?} gets no final answer");
}

/// The topic, which is created if it is missing.
#[track_caller]
fn topic(cluster: &mut Cluster, node: usize) -> RegistryTopic {
    match insist(cluster, node, CATALOG_GROUP, LogRequest::Find { create: true }) {
        LogAnswer::Found(Some(topic)) => topic,
        answer => panic!("{answer:?}"),
    }
}

/// A request to append one record, whose value is also its key.
fn appending(topic: RegistryTopic, end: i64, value: &[u8]) -> LogRequest {
    let batch = build_batch(&[(Some(value), value)], 0, BatchProducer::NONE).into();
    LogRequest::Append { topic: topic.id, end, batch }
}

#[track_caller]
fn append(cluster: &mut Cluster, node: usize, end: i64, value: &str) -> LogAnswer {
    let topic = topic(cluster, node);
    insist(cluster, node, topic.group, appending(topic, end, value.as_bytes()))
}
