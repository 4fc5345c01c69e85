//! Lists the topics of a backup. It only reads checkpoints, so it is quick.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use uuid::Uuid;

use super::stored::Backup;
use hutong_core::metadata::placement::REPLICAS_DEFAULT;
use hutong_core::metadata::{Catalog, Topic};
use hutong_protocol::model::ids::{RaftGroupId, TopicId};

/// A topic in a backup.
#[derive(Clone, Debug)]
pub struct StoredTopic {
    pub name: String,
    pub id: Uuid,
    /// When the topic was deleted, in milliseconds since 1970, if it is in the backup's trash.
    pub deleted_at_ms: Option<i64>,
    /// The origin of the topic, if it was a mirror's copy.
    pub mirror_source: Option<String>,
    pub partitions: usize,
    /// How many offsets lie between the starts and the ends of its partitions.
    pub records: u64,
    /// The number of its replicas, if that wasn't the usual one of its cluster.
    pub replicas: Option<i16>,
    /// Whether some of its records are only in a bucket.
    pub has_packs: bool,
    /// The consumer groups that have offsets in it.
    pub consumer_groups: BTreeSet<String>,
    /// The share groups that read it.
    pub share_groups: BTreeSet<String>,
    /// The Raft groups that have its partitions.
    pub(super) groups: BTreeSet<RaftGroupId>,
}

impl StoredTopic {
    fn new(topic: &Topic, catalog: &Catalog) -> StoredTopic {
        let groups = BTreeSet::from_iter(topic.partitions.iter().map(|place| place.group));
        let readers = catalog.share_groups().readers(topic.id);
        StoredTopic {
            name: topic.name.to_string(),
            id: Uuid::from_bytes(topic.id.0),
            deleted_at_ms: catalog.trash().get(&topic.id).map(|trashed| trashed.at.0),
            mirror_source: topic.config.mirror_source().cloned(),
            partitions: topic.partitions.len(),
            records: 0,
            replicas: unusual_replicas(&groups, catalog),
            has_packs: false,
            consumer_groups: BTreeSet::new(),
            share_groups: readers.map(|(id, _)| id.to_owned()).collect(),
            groups,
        }
    }

    pub(super) fn topic_id(&self) -> TopicId {
        TopicId(self.id.into_bytes())
    }
}

/// The number of replicas that these Raft groups were made for, unless one is an ordinary group. A
/// topic's own number doesn't tell that, since it is 1 for all topics of a single node.
fn unusual_replicas(groups: &BTreeSet<RaftGroupId>, catalog: &Catalog) -> Option<i16> {
    let wanted = groups.iter().map(|group| {
        let copies = catalog.layout().groups.get(group.0 as usize)?.copies;
        (![0, REPLICAS_DEFAULT].contains(&copies.into())).then_some(copies as i16)
    });
    wanted.collect::<Option<Vec<_>>>()?.into_iter().max()
}

impl Backup {
    /// All topics of the backup, also those in its trash, sorted by name.
    ///
    /// # Errors
    /// If a checkpoint is damaged.
    pub fn topics(&self) -> Result<Vec<StoredTopic>> {
        let catalog = self.catalog()?;
        let mut all = Vec::new();
        let mut by_key = BTreeMap::new();
        let mut by_first_key = BTreeMap::new();
        for topic in catalog.stored_topics() {
            for place in &topic.partitions {
                by_key.insert(place.key, all.len());
                by_first_key.insert(place.first_key, all.len());
            }
            all.push(StoredTopic::new(topic, &catalog));
        }
        for group in self.groups()? {
            let checkpoint = self.checkpoint(group)?;
            for partition in checkpoint.partitions.iter() {
                let Some(&at) = by_key.get(&partition.key) else { continue };
                let start = partition.log_start();
                all[at].records += partition.log_end().0.abs_diff(start.0);
                all[at].has_packs |= start < checkpoint.stores.packs.end(partition.key);
            }
            for (id, stored) in checkpoint.stores.consumer_groups.groups() {
                let keys = stored.offsets.keys().chain(stored.staged.keys());
                for &at in BTreeSet::from_iter(keys.filter_map(|key| by_first_key.get(key))) {
                    all[at].consumer_groups.insert(id.to_owned());
                }
            }
        }
        all.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(all)
    }

    /// Whether the backup's cluster had its ACLs on.
    ///
    /// # Errors
    /// If the checkpoint with the catalog is damaged.
    pub fn has_acls(&self) -> Result<bool> {
        Ok(self.catalog()?.access().authorizer)
    }
}
