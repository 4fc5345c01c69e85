//! Spreads a question about many topics over several requests, since a broker closes the connection
//! at a request that is too large.

use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};

use super::{ClientError, Connection};
use hutong_protocol::limits::{FETCHED_PARTITION_BYTES, SMALL_FRAME_BYTES_MAX};

/// The most topics that one request names. So many fit even if each name has the greatest length.
pub(crate) const TOPICS_PER_REQUEST: usize = 3000;

impl Connection {
    /// Sends a Metadata request, in several parts if it names many topics. The response has the
    /// topics of all parts.
    pub(crate) fn metadata(
        &mut self,
        request: &MetadataRequest,
    ) -> Result<MetadataResponse, ClientError> {
        let named = request.topics.as_deref().unwrap_or_default();
        if named.len() <= TOPICS_PER_REQUEST {
            return self.send(request);
        }
        let mut part = request.clone();
        let mut whole = MetadataResponse::default();
        for some in named.chunks(TOPICS_PER_REQUEST) {
            part.topics = Some(some.to_vec());
            let mut topics = std::mem::take(&mut whole.topics);
            whole = self.send(&part)?;
            if whole.error_code != 0 {
                break;
            }
            topics.append(&mut whole.topics);
            whole.topics = topics;
        }
        Ok(whole)
    }
}

/// Divides partitions into lists that each fit into a request. The partitions of a topic should
/// follow each other, so that its name is counted once.
pub(crate) fn in_requests(
    mut partitions: &[(TopicName, i32)],
) -> impl Iterator<Item = &[(TopicName, i32)]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let mut last_topic = None;
        let fitting = partitions.iter().take_while(|(topic, _)| {
            if last_topic.replace(topic) != Some(topic) {
                bytes += topic.len() + FETCHED_PARTITION_BYTES;
            }
            bytes += FETCHED_PARTITION_BYTES;
            bytes <= SMALL_FRAME_BYTES_MAX
        });
        let (some, rest) = partitions.split_at_checked(fitting.count().max(1))?;
        partitions = rest;
        Some(some)
    })
}
