//! The JSON API that the web UI's scripts call. It is internal to the web UI, and may change.

mod access;
mod as_shown;
pub mod changes;
mod clients;
mod download;
mod groups;
mod jobs;
mod lagging;
mod moves;
mod nodes;
mod records;
mod schemas;
mod seen;
mod topics;
mod transactions;
mod trash;
mod trouble;
mod wanted;

use std::collections::BTreeSet;
use std::time::Instant;

use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use serde_json::{Value, json};

use super::form::Form;
use super::problem::{Problem, Result};
use super::schemas::Schemas;
use crate::ui::limits::{WEB_UI_PARTITIONS_MAX, WEB_UI_ROWS_MAX};
use hutong_client::cluster::Cluster;
use hutong_client::connection::in_words;
use hutong_node::metrics::NodeFacts;
use hutong_node::metrics::node_stats::{BalancerMove, ByNode};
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
        "/api/trash" => trash::list,
        "/api/moves" => moves::of_topic,
        "/api/ranges" => records::ranges,
        "/api/records" => records::search,
        "/api/record" => records::one,
        "/api/download" => download::records,
        "/api/subjects" => schemas::subjects::list,
        "/api/subject" => schemas::subjects::one,
        "/api/schema" => schemas::subjects::schema,
        "/api/schema-changes" => schemas::differences::between,
        "/api/topic-schemas" => schemas::of_topic::schemas,
        "/api/groups" => groups::list,
        "/api/group" => groups::one,
        "/api/jobs" => jobs::list,
        "/api/letters" => jobs::letters,
        "/api/queue" => jobs::settings,
        "/api/reset" => changes::preview_reset,
        "/api/producer" => changes::producer,
        "/api/topic-id" => changes::topic_id,
        "/api/transactions" => transactions::list,
        "/api/clients" => clients::list,
        "/api/users" => access::users,
        "/api/acls" => access::acls,
        "/api/quotas" => access::quotas,
        "/api/trouble" => trouble::of_nodes,
        "/api/lagging" => lagging::list,
        "/api/holding" => groups::holding,
        "/api/due" => lagging::due,
        _ => return Err(unknown()),
    })
}

fn unknown() -> Problem {
    Problem::Missing("the node doesn't know this request: reload".into())
}

/// Fails unless the visitor may see the metrics. They name all topics and groups, so they need the
/// right ALTER on the cluster, whose holders could give themselves any other right.
pub fn may_see_all(visitor: &mut Visitor<'_>, _: &Form) -> Result<Value> {
    let why = || Problem::Forbidden("this needs the right ALTER on the cluster".into());
    visitor.may(Operation::Alter).then_some(Value::Null).ok_or_else(why)
}

type AskNodeStats<'a> = &'a dyn Fn() -> anyhow::Result<ByNode>;

/// The cluster as one visitor may see it, during one request.
pub struct Visitor<'a> {
    pub cluster: Cluster,
    described: DescribeClusterResponse,
    facts: &'a NodeFacts,
    node_stats: AskNodeStats<'a>,
    schemas: &'a Schemas<'a>,
    /// The instant from which the times in the web UI's JSON answers are counted. The browser
    /// computes rates from those times.
    epoch: Instant,
}

impl<'a> Visitor<'a> {
    /// Asks for the visitor's present rights on the cluster.
    pub fn new(
        mut cluster: Cluster,
        facts: &'a NodeFacts,
        node_stats: AskNodeStats<'a>,
        schemas: &'a Schemas<'a>,
        epoch: Instant,
    ) -> Result<Self> {
        let request = DescribeClusterRequest::default()
            .with_include_fenced_brokers(true)
            .with_include_cluster_authorized_operations(true);
        let described = cluster.any().send(&request)?;
        Ok(Visitor { cluster, described, facts, node_stats, schemas, epoch })
    }

    /// Whether the visitor has a right on the cluster.
    fn may(&self, operation: Operation) -> bool {
        self.described.cluster_authorized_operations & (1 << operation.code()) != 0
    }

    fn may_describe_cluster(&self) -> bool {
        self.may(Operation::Describe)
    }

    /// Fails if this node reaches no majority. It is called before a request to all brokers:
    /// without a majority, the metadata also names brokers that are down, and each would cause a
    /// timeout.
    fn check_majority(&mut self) -> Result<()> {
        let named = self.cluster.metadata(Some(&[]))?.brokers;
        let up = self.brokers_up();
        match named.iter().all(|broker| up.contains(&broker.node_id)) {
            true => Ok(()),
            false => Err(Problem::Unavailable(format!(
                "node {}, which serves this page, reaches no majority of its cluster",
                self.facts.node
            ))),
        }
    }

    /// Returns the live metrics of each node. They aren't read with the visitor's own login, so the
    /// right DESCRIBE on the cluster is checked here. The names of topics in them need ALTER.
    fn node_stats(&self) -> Result<ByNode> {
        let mut all =
            if self.may_describe_cluster() { (self.node_stats)()? } else { ByNode::new() };
        if !self.may(Operation::Alter) {
            let moves = all.values_mut().flatten().flat_map(|node| &mut node.stats.balancer_moves);
            moves.for_each(BalancerMove::hide_topic);
        }
        Ok(all)
    }

    fn seconds(&self, at: Instant) -> f64 {
        (at - self.epoch).as_secs_f64()
    }

    fn brokers_up(&self) -> BTreeSet<i32> {
        let unfenced = self.described.brokers.iter().filter(|broker| !broker.is_fenced);
        unfenced.map(|broker| *broker.broker_id).collect()
    }

    /// Requests the metadata of these topics, or of all. A cluster without a majority still names
    /// leaders that are down. They are replaced by -1 here, so that no request waits for them.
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
            _ => Err(Problem::Unavailable(in_words(topic.error_code))),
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

/// Builds a table of the rows that contain the form's filter text in any field, cut to the maximum
/// number of rows.
fn table(form: &Form, rows: impl Iterator<Item = Value>) -> Value {
    let fits = form.filter();
    let matches_filter = |row: &Value| {
        row.as_object().is_some_and(|row| row.values().filter_map(Value::as_str).any(&fits))
    };
    let mut rows = Vec::from_iter(rows.filter(matches_filter));
    let mut answer = json!({ "omitted": cut(&mut rows, WEB_UI_ROWS_MAX) });
    answer["rows"] = rows.into();
    answer
}

/// How many topics from the start of the list stay within [`WEB_UI_PARTITIONS_MAX`] partitions
/// together.
fn fitting(topics: &[MetadataResponseTopic]) -> usize {
    let sums = topics.iter().scan(0, |sum, topic| {
        *sum += topic.partitions.len();
        Some(*sum)
    });
    sums.take_while(|sum| *sum <= WEB_UI_PARTITIONS_MAX).count()
}
