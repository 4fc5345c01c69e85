//! A deleted topic stays in the trash, and comes back whole.
//!
//! - `contents`: what a topic keeps, and what goes on while it is in the trash
//! - `clients`: consumers and producers that run through a deletion and its undoing
//! - `commits`: the offsets that consumers commit for a topic that was replaced
//! - `purges`: when a topic leaves the trash for good, and what keeps it from being deleted
//! - `rights`: ACLs and the audit log
//! - `catalog`: the limits, the encoded catalog, and commands that come late

mod catalog;
mod clients;
mod commits;
mod contents;
mod purges;
mod rights;

use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest};
use uuid::Uuid;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_protocol::kafka::trash_fields::{Deletion, Replaced, Restore, Trash};
use hutong_protocol::model::ids::TopicId;
use hutong_testkit::Cluster;
use hutong_testkit::requests::{create_topic, metadata, produce_batch};
use hutong_testkit::transactions::{Partition, produced};

const TRASH_MS: &str = "hutong.trash.ms";
const DELETE_ENABLE: &str = "delete.topic.enable";

fn id_of(cluster: &Cluster, name: &str) -> TopicId {
    TopicId(cluster.topic_id(name).into_bytes())
}

/// Gives all nodes time to hear of a change of the catalog.
fn spread(cluster: &mut Cluster) {
    cluster.run_ms(20);
}

#[track_caller]
fn create(cluster: &mut Cluster, name: &str, settings: &[(&str, &str)]) -> TopicId {
    assert_eq!(cluster.call(0, 7, &create_topic(name, 1, -1, settings)).topics[0].error_code, 0);
    spread(cluster);
    id_of(cluster, name)
}

/// Deletes a topic as Kafka's clients do, and returns its id.
#[track_caller]
fn delete(cluster: &mut Cluster, name: &str) -> TopicId {
    let id = id_of(cluster, name);
    cluster.delete_topic(0, name);
    spread(cluster);
    id
}

fn restore_request(id: TopicId, name: &str, replaces: Option<Replaced>) -> CreateTopicsRequest {
    let topic = Restore { id, replaces }.named(name);
    CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(5000)
}

fn purge_request(id: TopicId) -> DeleteTopicsRequest {
    let topic = DeleteTopicState::default().with_name(None).with_topic_id(Uuid::from_bytes(id.0));
    Deletion::Purge
        .tag(DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(5000))
}

fn try_restore(cluster: &mut Cluster, id: TopicId, name: &str, of: Option<Replaced>) -> ErrorCode {
    let code = cluster.call(0, 7, &restore_request(id, name, of)).topics[0].error_code;
    spread(cluster);
    ErrorCode(code)
}

#[track_caller]
fn restore(cluster: &mut Cluster, id: TopicId, name: &str) {
    assert_eq!(try_restore(cluster, id, name, None), ErrorCode::NONE);
}

/// Restores a topic in place of the one that has this name, which gets `new_name`.
fn replace(cluster: &mut Cluster, id: TopicId, name: &str, new_name: &str) -> ErrorCode {
    let replaced = Replaced { id: id_of(cluster, name), new_name: new_name.to_owned() };
    try_restore(cluster, id, name, Some(replaced))
}

fn listed(cluster: &mut Cluster, node: usize) -> Trash {
    Trash::of(&cluster.call(node, 12, &Trash::ask(metadata(&[])))).expect("it was asked for")
}

/// The names in the trash, the oldest first.
fn in_trash(cluster: &Cluster) -> Vec<String> {
    cluster.catalog().trash().iter().map(|trashed| trashed.topic.name.to_string()).collect()
}

fn put_as(
    cluster: &mut Cluster,
    to: Partition,
    value: &str,
    by: BatchProducer,
) -> Result<i64, ErrorCode> {
    let batch = build_batch(&[(None, value.as_bytes())], cluster.clocks().wallclock.0, by);
    let leader = cluster.leader_of(to);
    produced(&cluster.call(leader, 11, &produce_batch(to.0, to.1, batch)))
}

#[track_caller]
fn put(cluster: &mut Cluster, to: Partition, values: &[&str]) {
    for value in values {
        put_as(cluster, to, value, BatchProducer::NONE).expect("it is taken");
    }
}
