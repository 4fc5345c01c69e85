//! What a node's own copy of the catalog says about the requests that may come over HTTP. A caller
//! needs no right to learn these from a refusal.

use super::{NodeFacts, SHARD_TIMEOUT, ask};
use crate::mail::{ShardQuestion, WriteRules};

impl NodeFacts {
    /// Which records a topic takes. `None` if the node doesn't know the topic, or doesn't answer.
    pub async fn write_rules(&self, topic: &str) -> Option<WriteRules> {
        self.ask_first_shard(|reply| ShardQuestion::WriteRules(topic.to_owned(), reply)).await
    }

    /// Whether ACLs are on, and one of them names a host. `None` if the node can't tell.
    pub async fn acls_name_hosts(&self) -> Option<bool> {
        Some(self.ask_first_shard(ShardQuestion::Surroundings).await?.acls_name_hosts)
    }

    async fn ask_first_shard<T>(
        &self,
        question: impl FnOnce(flume::Sender<Option<T>>) -> ShardQuestion,
    ) -> Option<T> {
        let answer = ask(&self.shards[0], question)?;
        tokio::time::timeout(SHARD_TIMEOUT, answer.recv_async()).await.ok()?.ok()?
    }
}
