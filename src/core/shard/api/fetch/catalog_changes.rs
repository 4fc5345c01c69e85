//! Checks a fetch again if the catalog has changed while it waited. Its topic may have been deleted
//! into the trash, where its partitions still exist. Or a dead-letter topic may now take letters
//! from one more source topic, and the client then needs the right to read that source, too.

use crate::shard::api::fetch::job::{Job, NamedTopic, Purpose};
use crate::shard::api::fetch::{FetchContext, place};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::security::acl::{CLUSTER_NAME, ResourceKind};

impl Job {
    /// Checks the topics again, if the catalog has changed since the request came.
    #[inline]
    pub(super) fn follow_catalog(&mut self, context: &FetchContext<'_>) {
        if let Purpose::Fetch(fetch) = &self.purpose
            && fetch.catalog_version != context.catalog.version
        {
            self.check_again(context);
        }
    }

    #[cold]
    fn check_again(&mut self, context: &FetchContext<'_>) {
        let Purpose::Fetch(fetch) = &self.purpose else { return };
        let rights = context.sessions.rights(context.catalog).of(fetch.request_context.into());
        // Kafka's followers need a right on the cluster. A client with that right may fetch from
        // every topic.
        let reads_all = rights.has(ResourceKind::Cluster, CLUSTER_NAME);
        let mut parts = self.progress.parts.iter_mut();
        for (named, count) in &fetch.topics {
            let topic = match named {
                NamedTopic::Name(name) => context.catalog.topic(name.as_bytes()),
                NamedTopic::Id(id) => context.catalog.topic_by_id(id),
            };
            let denial = topic.filter(|_| !reads_all).and_then(|topic| rights.letters(topic).err());
            // A partition that has begun to read needs no new check. Its read ends before any dead
            // letter from the newly added source topic.
            for part in parts.by_ref().take(*count).filter(|part| part.reader.is_none()) {
                let placement = topic.and_then(|topic| place(topic, part.partition));
                if part.error.is_none() && placement.is_none_or(|at| at.key != part.asked.key) {
                    part.error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
                }
                part.error = denial.unwrap_or(part.error);
            }
        }
    }
}
