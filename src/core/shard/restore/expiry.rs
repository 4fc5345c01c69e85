//! Finds the records and committed offsets that retention would delete as soon as a restored backup
//! is started, so that retention can be held to prevent that.

use std::collections::{BTreeMap, BTreeSet};

use crate::dense::Manifest;
use crate::metadata::Catalog;
use crate::metadata::settings::retention_rules::RetentionRules;
use crate::packs::PackList;
use crate::partition::index::Retention;
use crate::shard::log::checkpoint::Checkpoint;
use crate::shard::log::packed::Packed;
use crate::shard::log::retention::Retained;
use crate::shard::log::settled::Settled;

/// The topics and consumer groups of a backup that have passed their retention.
#[derive(Debug, Default)]
pub struct Expired {
    pub topics: BTreeMap<String, ExpiredTopic>,
    /// The consumer groups with offsets that are older than `offsets.retention.minutes`.
    pub consumer_groups: BTreeSet<String>,
}

/// How many offsets of a topic retention would delete, and how many the topic has.
#[derive(Debug, Default)]
pub struct ExpiredTopic {
    pub expired: i64,
    pub all: i64,
}

impl Expired {
    /// Adds the expired records and offsets of one group. `now` is in milliseconds since 1970.
    pub fn add(&mut self, group: &Checkpoint, manifest: Manifest, catalog: &Catalog, now: i64) {
        let mut settled = Settled::default();
        settled.manifest = manifest;
        settled.packed = Packed::new(&group.stores.packs);
        settled.packed.list = Some(PackList::new(&group.stores.packs));
        for partition in group.partitions.iter() {
            let Some((topic, number)) = catalog.stored_partition(partition.key) else { continue };
            let settled = &settled;
            let stores = &group.stores;
            let packed_end = settled.packed.end(partition.key);
            let stored =
                Retained { catalog, topic, number, partition, settled, stores, packed_end };
            // Records that all queues have finished don't count as a loss. And
            // `hutong.retention.hold` is ignored, since it only delays a loss.
            let rules = RetentionRules::new(topic, &topic.config, false);
            let cut = stored.cut(RetentionRules { drops_finished: false, ..rules }, |limit| {
                let timestamp = limit.ms.map(|ms| now.saturating_sub(ms));
                Retention { timestamp, bytes: limit.bytes }
            });
            let counts = self.topics.entry(catalog.name_in_lists(topic)).or_default();
            let start = partition.log_start();
            let trashed = catalog.trash().get(&topic.id);
            let is_purged = trashed.is_some_and(|trashed| trashed.expires_at() <= now);
            let end = if is_purged { partition.log_end() } else { cut.start };
            counts.expired += end.0 - start.0;
            counts.all += partition.log_end().0 - start.0;
        }
        let kept = catalog.broker_config().offsets_retention_ms();
        for (id, stored) in group.stores.consumer_groups.groups() {
            let mut offsets = stored.offsets.values();
            if offsets
                .any(|offset| offset.expiry(offset.committed_at, kept).is_some_and(|at| at <= now))
            {
                self.consumer_groups.insert(id.to_owned());
            }
        }
    }
}
