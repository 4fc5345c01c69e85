//! A topic for dead letters may get another source while a fetch waits for its records. The client
//! then needs the right to read that source, too.

use crate::shard::clients::fetch::FetchContext;
use crate::shard::clients::fetch::job::{Job, Named, Purpose};
use hutong_protocol::security::acl::{CLUSTER_NAME, ResourceKind};

impl Job {
    /// Checks the rights on topics for dead letters again, if the catalog has changed since the
    /// request came.
    #[inline]
    pub(super) fn guard_letters(&mut self, context: &FetchContext<'_>) {
        if let Purpose::Fetch(fetch) = &self.purpose
            && fetch.catalog_version != context.catalog.version
        {
            self.refuse_letters(context);
        }
    }

    #[cold]
    fn refuse_letters(&mut self, context: &FetchContext<'_>) {
        let Purpose::Fetch(fetch) = &self.purpose else { return };
        let rights = context.sessions.rights(context.catalog).of(fetch.ticket.into());
        // With the right of Kafka's followers, a client may fetch from every topic.
        if rights.has(ResourceKind::Cluster, CLUSTER_NAME) {
            return;
        }
        let mut parts = self.progress.parts.iter_mut();
        for (named, count) in &fetch.topics {
            let topic = match named {
                Named::Name(name) => context.catalog.topic(name.as_bytes()),
                Named::Id(id) => context.catalog.topic_by_id(id),
            };
            let denial = topic.and_then(|topic| rights.letters(topic).err());
            // A part that has begun to read ends before the letters of a new source.
            for part in parts.by_ref().take(*count).filter(|part| part.reader.is_none()) {
                part.error = denial.unwrap_or(part.error);
            }
        }
    }
}
