//! Asks whether the user has a right, without using it. Brokers judge each part of a request by
//! itself, so a change of several parts asks first.

use anyhow::Result;
use kafka_protocol::messages::{DescribeGroupsRequest, MetadataRequest};

use crate::cluster::{Cluster, metadata_request};
use crate::connection::check;
use crate::group::coordinator::{Subject, group_id};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::security::acl::Operation;

/// The first versions of Metadata and of DescribeGroups that tell rights.
const OF_TOPICS_FROM: i16 = 8;
const OF_GROUPS_FROM: i16 = 3;

/// Each of these topics, with an error if it is missing or the user lacks the right on it.
pub fn on_topics(
    cluster: &mut Cluster,
    names: &[String],
    operation: Operation,
) -> Result<Vec<(String, Result<()>)>> {
    // The controller is the first to know of a new topic.
    let broker = cluster.controller()?;
    let mut request = metadata_request(Some(names), false);
    request.include_topic_authorized_operations =
        broker.version::<MetadataRequest>()? >= OF_TOPICS_FROM;
    let outcomes = broker.send(&request)?.topics.into_iter().map(|topic| {
        let code = match topic.error_code {
            0 if lacks(topic.topic_authorized_operations, operation) => {
                ErrorCode::TOPIC_AUTHORIZATION_FAILED.0
            }
            code => code,
        };
        (topic.name.unwrap_or_default().to_string(), check(code, None))
    });
    Ok(outcomes.collect())
}

/// Fails if the user lacks the right on a group.
pub fn on_group(cluster: &mut Cluster, id: &str, operation: Operation) -> Result<()> {
    let broker = Subject::Group(id).coordinator(cluster)?;
    let broker = cluster.broker(broker)?;
    let mut request = DescribeGroupsRequest::default().with_groups(vec![group_id(id)]);
    request.include_authorized_operations =
        broker.version::<DescribeGroupsRequest>()? >= OF_GROUPS_FROM;
    match broker.send(&request)?.groups.iter().any(|it| lacks(it.authorized_operations, operation))
    {
        true => check(ErrorCode::GROUP_AUTHORIZATION_FAILED.0, None),
        false => Ok(()),
    }
}

/// A broker that describes something allows at least that. So it hasn't told if no bit is set.
fn lacks(operations: i32, operation: Operation) -> bool {
    operations > 0 && operations & (1 << operation.code()) == 0
}
