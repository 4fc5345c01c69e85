//! The part of the catalog that consumer groups need.

use kafka_protocol::messages::ApiKey;

use crate::coordinator::modern::Topics;
use crate::metadata::Catalog;
use crate::shard::clients::access::rights::Rights;
use hutong_protocol::model::ids::TopicId;

/// The topics in this shard's catalog, and the rights of the client that asks.
pub(super) struct KnownTopics<'a> {
    pub catalog: &'a Catalog,
    pub rights: Rights<'a>,
}

impl Topics for KnownTopics<'_> {
    fn version(&self) -> u64 {
        self.catalog.version
    }

    fn partitions(&self) -> usize {
        self.catalog.partition_count()
    }

    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        let topic = self.catalog.topic(name.as_bytes())?;
        Some((topic.id, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)))
    }

    fn name(&self, id: &TopicId) -> Option<String> {
        self.catalog.topic_by_id(id).map(|topic| topic.name.to_string())
    }

    fn each_name(&self, see: &mut dyn FnMut(&str)) {
        let visible =
            self.catalog.live_topics().filter(|topic| self.rights.sees_topic(&topic.name));
        visible.for_each(|topic| see(&topic.name));
    }

    fn can_list(&self) -> bool {
        use ApiKey::{ConsumerGroupHeartbeat, Heartbeat, JoinGroup, SyncGroup};
        let of_members = [ConsumerGroupHeartbeat, Heartbeat, JoinGroup, SyncGroup];
        !self.catalog.access().authorizer
            || of_members.map(|api| Some(api as i16)).contains(&self.rights.api())
    }
}
