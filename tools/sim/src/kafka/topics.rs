//! The topics, as the clients know them.

use std::collections::BTreeMap;

use hutong_protocol::model::schemas::SCHEMAS_TOPIC;

use crate::base::{PartitionId, ShardAddress};
use crate::kafka::policies::Policies;

/// A topic that a client wanted to create.
#[derive(Clone, Debug, Default)]
pub struct Topic {
    pub name: String,
    /// Its id. It is known once a Metadata response has listed the topic.
    pub id: Option<[u8; 16]>,
    pub partitions: i32,
    /// The shard that leads each partition, if it is known. `terms` has the leaders' terms.
    pub leaders: Vec<Option<ShardAddress>>,
    pub terms: Vec<i32>,
    /// Whether old records may be deleted by retention.
    pub retained: bool,
    pub policies: Policies,
    /// Whether tiered storage moves the topic's records to the bucket.
    pub is_tiered: bool,
    /// Whether its records are checked against schemas.
    pub is_checked: bool,
    /// Set if it belongs to `clients/keyed`.
    pub keyed: Option<Keyed>,
    /// When its creation was acknowledged.
    pub created_at: Option<u64>,
    /// A client has asked for its deletion, so its records may vanish.
    pub doomed: bool,
    /// When its deletion was acknowledged.
    pub deleted_at: Option<u64>,
    /// The version of the catalog when the topic's deletion was confirmed. Only `clients/tenant`
    /// sets it.
    pub deleted_by_version: u64,
    /// When a client first asked to put it into the trash. It keeps all its records there.
    pub trashed_at: Option<u64>,
    /// Its `hutong.trash.ms`, if a client has asked for a short one.
    pub trash_ms: Option<u64>,
}

/// The settings of a topic whose records have keys.
#[derive(Clone, Copy, Debug)]
pub struct Keyed {
    pub delete_retention_ms: i64,
    pub min_lag_ms: i64,
    /// Whether the topic is always compacted, and has `max.compaction.lag.ms`.
    pub has_deadline: bool,
}

impl Topic {
    /// Whether clients may write to it and change it. Only registries write the topic of schemas.
    pub fn is_usable(&self) -> bool {
        self.id.is_some() && !self.doomed && self.name != SCHEMAS_TOPIC
    }

    /// Its partitions. It has none before its id is known.
    pub fn partition_ids(&self) -> impl Iterator<Item = PartitionId> {
        self.id.into_iter().flat_map(|id| (0..self.partitions).map(move |number| (id, number)))
    }
}

/// All topics.
#[derive(Debug, Default)]
pub struct Topics {
    pub by_name: BTreeMap<String, Topic>,
    /// The topics that `clients/tenant` has created, which all have the same name. No name in
    /// `by_name` is used twice.
    pub reused: Vec<Topic>,
    /// The topics that `clients/swapper` has created, which take each other's names.
    pub swapped: Vec<Topic>,
    /// A client has learned that its list of leaders is outdated.
    pub stale: bool,
}

impl Topics {
    /// A client is about to create a topic.
    pub fn create(&mut self, name: String, partitions: i32) -> &mut Topic {
        let topic = Topic {
            name: name.clone(),
            partitions,
            leaders: vec![None; partitions as usize],
            terms: vec![-1; partitions as usize],
            ..Topic::default()
        };
        self.stale = true;
        self.by_name.entry(name).or_insert(topic)
    }

    /// The topics that clients may use, apart from those with keys.
    pub fn live(&self) -> impl Iterator<Item = &Topic> {
        self.by_name
            .values()
            .filter(|topic| topic.id.is_some() && !topic.doomed && topic.keyed.is_none())
    }

    /// The partitions of these topics.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.live().flat_map(Topic::partition_ids)
    }

    /// Those of them that a shard leads.
    pub fn led_by(&self, place: ShardAddress) -> Vec<PartitionId> {
        self.partitions().filter(|partition| self.leader(partition) == Some(place)).collect()
    }

    /// The name of a partition's topic.
    pub fn name(&self, partition: &PartitionId) -> &str {
        &self.by_id(&partition.0).expect("topics are never forgotten").name
    }

    /// A topic that a client has wanted to create.
    pub fn named(&mut self, name: &str) -> &mut Topic {
        self.by_name.get_mut(name).expect("topics are never forgotten")
    }

    /// Finds a topic by its id.
    pub fn by_id(&self, id: &[u8; 16]) -> Option<&Topic> {
        let mut all = self.by_name.values().chain(&self.reused).chain(&self.swapped);
        all.find(|topic| topic.id.as_ref() == Some(id))
    }

    /// The same for a change.
    pub fn by_id_mut(&mut self, id: &[u8; 16]) -> Option<&mut Topic> {
        let mut all = self.by_name.values_mut().chain(&mut self.reused).chain(&mut self.swapped);
        all.find(|topic| topic.id.as_ref() == Some(id))
    }

    /// The shard that leads a partition, if it is known.
    pub fn leader(&self, partition: &PartitionId) -> Option<ShardAddress> {
        *self.by_id(&partition.0)?.leaders.get(partition.1 as usize)?
    }

    /// The latest leader epoch that a Metadata response has told for a partition, or -1.
    pub fn leader_epoch(&self, partition: &PartitionId) -> i32 {
        let topic = self.by_id(&partition.0);
        topic.and_then(|topic| topic.terms.get(partition.1 as usize).copied()).unwrap_or(-1)
    }

    /// Whether a topic's records must still exist.
    pub fn is_live(&self, id: &[u8; 16]) -> bool {
        self.by_id(id).is_some_and(|topic| !topic.doomed)
    }

    /// Forgets the leaders on a node, because its groups may have moved to other shards.
    pub fn forget_leaders(&mut self, node: usize) {
        let leaders = self.by_name.values_mut().flat_map(|topic| &mut topic.leaders);
        for leader in leaders {
            if leader.is_some_and(|leader| leader.node == node) {
                *leader = None;
            }
        }
        self.stale = true;
    }
}
