//! Counts the records that each client reads, for the list of clients.

use crate::shard::api::fetch::context::FetchContext;
use crate::shard::api::fetch::job::{Fetch, NamedTopic};
use crate::shard::clients::connections::Direction;
use crate::shard::read::progress::FetchPartition;
use hutong_protocol::kafka::fetch::NO_SESSION;
use hutong_protocol::model::ids::{ConnectionId, TopicId};

impl FetchContext<'_> {
    /// Counts the bytes that a client gets of a topic. Even with 0 bytes, the client is listed as a
    /// reader of the topic.
    pub(crate) fn count_read(&mut self, connection: ConnectionId, topic: TopicId, bytes: usize) {
        if !self.connections.count_records(connection, Direction::Read, &topic, bytes)
            && let Some(client) = self.sessions.client(connection)
        {
            self.connections.begin_flow(connection, client.user(), Direction::Read, topic, bytes);
        }
    }

    /// Counts the bytes of each topic in the response to a fetch. `parts` are its partitions.
    pub(super) fn count_fetch(&mut self, fetch: &Fetch, mut parts: &[FetchPartition]) {
        let connection = fetch.request_context.connection();
        // Topics without records are counted only now and then, but always in a fetch session. Its
        // responses leave out unchanged partitions, so an idle topic may appear only once.
        let notes_idle = fetch.session_id != NO_SESSION
            || self.connections.are_idle_topics_due(connection, fetch.topics.len());
        for (named, count) in &fetch.topics {
            let Some(of_topic) = parts.split_off(..*count) else { return };
            let served = || of_topic.iter().filter(|part| part.error.is_none());
            let readers = served().filter_map(|part| part.reader.as_ref());
            let bytes = readers.map(|reader| reader.answer_bytes()).sum();
            if bytes == 0 && !(notes_idle && served().next().is_some()) {
                continue;
            }
            let topic = match named {
                NamedTopic::Id(id) => Some(*id),
                NamedTopic::Name(name) => self.catalog.topic(name.as_bytes()).map(|topic| topic.id),
            };
            if let Some(topic) = topic {
                self.count_read(connection, topic, bytes);
            }
        }
    }
}
