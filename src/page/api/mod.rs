//! The answers in JSON that the browser asks for. They are made for this page, and may change.

mod groups;
mod nodes;
mod records;
mod topics;

use std::collections::BTreeSet;
use std::time::Instant;

use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use serde_json::Value;

use super::form::Form;
use super::problem::{Problem, Result};
use crate::page::limits::PAGE_PARTITIONS_MAX;
use hutong_client::cluster::Cluster;
use hutong_client::connection::explained;
use hutong_node::metrics::pulses::ByNode;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::security::acl::Operation;

/// Makes the answer to a query.
pub type Handler = fn(&mut Visitor<'_>, &Form) -> Result<Value>;

/// The handler of a path.
pub fn handler(path: &str) -> Result<Handler> {
    Ok(match path {
        "/api/nodes" => nodes::list,
        "/api/topics" => topics::list,
        "/api/partitions" => topics::partitions,
        "/api/settings" => topics::settings,
        "/api/ranges" => records::ranges,
        "/api/records" => records::search,
        "/api/record" => records::one,
        "/api/groups" => groups::list,
        "/api/group" => groups::one,
        _ => return Err(Problem::Missing("the node doesn't know this request: reload".into())),
    })
}

type AskPulses<'a> = &'a dyn Fn() -> anyhow::Result<ByNode>;

/// The cluster as one visitor may see it, during one request.
pub struct Visitor<'a> {
    pub cluster: Cluster,
    described: DescribeClusterResponse,
    pulses: AskPulses<'a>,
    /// Times in answers count from here. The browser computes rates from them.
    epoch: Instant,
}

impl<'a> Visitor<'a> {
    /// Asks for the visitor's present rights on the cluster.
    pub fn new(mut cluster: Cluster, pulses: AskPulses<'a>, epoch: Instant) -> Result<Self> {
        let request = DescribeClusterRequest::default()
            .with_include_fenced_brokers(true)
            .with_include_cluster_authorized_operations(true);
        let described = cluster.any().send(&request)?;
        Ok(Visitor { cluster, described, pulses, epoch })
    }

    fn may_describe_cluster(&self) -> bool {
        self.described.cluster_authorized_operations & (1 << Operation::Describe.code()) != 0
    }

    /// Only these don't come over the visitor's connections, so the right is checked here.
    fn pulses(&self) -> Result<ByNode> {
        Ok(if self.may_describe_cluster() { (self.pulses)()? } else { ByNode::new() })
    }

    fn seconds(&self, at: Instant) -> f64 {
        (at - self.epoch).as_secs_f64()
    }

    fn brokers_up(&self) -> BTreeSet<i32> {
        self.described.brokers.iter().filter(|it| !it.is_fenced).map(|it| *it.broker_id).collect()
    }

    /// These topics, or all. A cluster without a majority still names a leader that is down. It
    /// counts as none here, so that nothing waits for it.
    fn topics(&mut self, names: Option<&[String]>) -> Result<Vec<MetadataResponseTopic>> {
        let up = self.brokers_up();
        let mut topics = self.cluster.metadata(names)?.topics;
        for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            if !up.contains(&partition.leader_id) {
                partition.leader_id.0 = -1;
            }
        }
        Ok(topics)
    }

    /// The topic that a query names, with its partitions in order.
    fn topic(&mut self, form: &Form) -> Result<MetadataResponseTopic> {
        let missing = || Problem::Missing("there is no such topic".into());
        let mut topics = self.topics(Some(&[form.text("topic").to_owned()]))?;
        let mut topic = topics.pop().ok_or_else(missing)?;
        topic.partitions.sort_by_key(|partition| partition.partition_index);
        match ErrorCode(topic.error_code) {
            ErrorCode::NONE => Ok(topic),
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => Err(lacks(Operation::Describe)),
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::INVALID_TOPIC_EXCEPTION => {
                Err(missing())
            }
            _ => Err(Problem::Unavailable(explained(topic.error_code))),
        }
    }
}

fn lacks(operation: Operation) -> Problem {
    Problem::Forbidden(format!(
        "this needs the right {operation} on the topic, which an administrator gives with 'hutong \
         acl allow'"
    ))
}

/// Shortens a list. Returns how many entries are gone.
fn cut<T>(list: &mut Vec<T>, max: usize) -> usize {
    list.drain(max.min(list.len())..).count()
}

/// How many of the first topics can be asked for their offsets together.
fn fitting(topics: &[MetadataResponseTopic]) -> usize {
    let sums = topics.iter().scan(0, |sum, topic| {
        *sum += topic.partitions.len();
        Some(*sum)
    });
    sums.take_while(|sum| *sum <= PAGE_PARTITIONS_MAX).count()
}
