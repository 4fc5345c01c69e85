//! Asks whether the user has a right, without using it. Brokers authorize each part of a request
//! separately, so a change of several topics checks first, to avoid being made only in part.

use anyhow::Result;
use kafka_protocol::messages::MetadataRequest;

use crate::cluster::{Cluster, metadata_request};
use crate::connection::check;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::security::acl::Operation;

/// The first version of Metadata that reports the user's authorized operations on a topic.
const OF_TOPICS_FROM: i16 = 8;

/// Each of these topics, with an error if it is missing or the user lacks the right on it.
pub fn on_topics(
    cluster: &mut Cluster,
    names: &[String],
    operation: Operation,
) -> Result<Vec<(String, Result<()>)>> {
    // The request goes to the controller, because other brokers may not know a new topic yet.
    let broker = cluster.controller()?;
    let mut request = metadata_request(Some(names), false);
    request.include_topic_authorized_operations =
        broker.version::<MetadataRequest>()? >= OF_TOPICS_FROM;
    let outcomes = broker.metadata(&request)?.topics.into_iter().map(|topic| {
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

/// Whether a bit field of authorized operations lacks this one. A field without any bit means that
/// the broker hasn't reported the rights, since describing the topic is one of them.
fn lacks(operations: i32, operation: Operation) -> bool {
    operations > 0 && operations & (1 << operation.code()) == 0
}
