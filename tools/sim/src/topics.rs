//! The topics, as the clients know them.

use std::collections::BTreeMap;

use crate::connection::PartitionId;
use crate::host::Place;

/// A topic that a client wanted to create. Names are never used twice.
#[derive(Clone, Debug)]
pub struct Topic {
    pub name: String,
    /// Its id. It is known once a Metadata response has listed the topic.
    pub id: Option<[u8; 16]>,
    pub partitions: i32,
    /// The shard that leads each partition, if it is known. `terms` has the leaders' terms.
    pub leaders: Vec<Option<Place>>,
    pub terms: Vec<i32>,
    /// Whether old records may be deleted by retention.
    pub retained: bool,
    /// Its `retention.ms`, if nothing else limits what it keeps.
    pub retention_ms: Option<i64>,
    /// Set if it belongs to `clients/keyed`.
    pub keyed: Option<Keyed>,
    /// When its creation was acknowledged.
    pub created_at: Option<u64>,
    /// A client has asked for its deletion, so its records may vanish.
    pub doomed: bool,
    /// When its deletion was acknowledged.
    pub deleted_at: Option<u64>,
}

/// The settings of a topic whose records have keys.
#[derive(Clone, Copy, Debug)]
pub struct Keyed {
    /// Whether a client has ever asked to compact it.
    pub may_compact: bool,
    pub delete_retention_ms: i64,
    pub min_lag_ms: i64,
}

/// All topics.
#[derive(Debug, Default)]
pub struct Topics {
    pub by_name: BTreeMap<String, Topic>,
    /// A client has learned that its list of leaders is outdated.
    pub stale: bool,
}

impl Topics {
    /// A client is about to create a topic.
    pub fn create(
        &mut self,
        name: String,
        partitions: i32,
        retained: bool,
        keyed: Option<Keyed>,
    ) -> &mut Topic {
        let topic = Topic {
            name: name.clone(),
            id: None,
            partitions,
            leaders: vec![None; partitions as usize],
            terms: vec![-1; partitions as usize],
            retained,
            retention_ms: None,
            keyed,
            created_at: None,
            doomed: false,
            deleted_at: None,
        };
        self.stale = true;
        self.by_name.entry(name).or_insert(topic)
    }

    /// The topics that clients may use, apart from those with keys.
    pub fn live(&self) -> impl Iterator<Item = &Topic> {
        self.by_name.values().filter(|it| it.id.is_some() && !it.doomed && it.keyed.is_none())
    }

    /// All partitions that clients may use, with their topics' names and their leaders.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, PartitionId, Option<Place>)> {
        self.live().flat_map(|topic| {
            let id = topic.id.unwrap_or_default();
            (0..)
                .zip(&topic.leaders)
                .map(move |(n, leader)| (topic.name.as_str(), (id, n), *leader))
        })
    }

    /// All partitions of the topics with keys, with their topics' names.
    pub fn keyed_partitions(&self) -> Vec<(String, PartitionId)> {
        let mut partitions = Vec::new();
        for topic in self.by_name.values().filter(|topic| topic.keyed.is_some()) {
            let Some(id) = topic.id else { continue };
            partitions.extend((0..topic.partitions).map(|n| (topic.name.clone(), (id, n))));
        }
        partitions
    }

    /// Finds a topic by its id.
    pub fn by_id(&self, id: &[u8; 16]) -> Option<&Topic> {
        self.by_name.values().find(|topic| topic.id.as_ref() == Some(id))
    }

    /// The shard that leads a partition, if it is known.
    pub fn leader(&self, partition: &PartitionId) -> Option<Place> {
        *self.by_id(&partition.0)?.leaders.get(partition.1 as usize)?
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
