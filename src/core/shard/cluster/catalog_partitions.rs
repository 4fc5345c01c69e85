//! Creates and removes the partitions in this shard's groups, so that they match the catalog.

use crate::metadata::{Applied, Catalog};
use crate::partition::Partition;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::model::ids::{CATALOG_GROUP, PartitionKey};

/// Creates or removes partitions as a command did in the catalog. The keys of removed partitions
/// are added to `deleted`, and so are those of the topics that have entered or left the trash.
pub(super) fn follow(
    catalog: &Catalog,
    applied: &Applied,
    groups: &mut RaftGroups,
    deleted: &mut Vec<PartitionKey>,
) {
    for log in groups.iter_mut().map(|group| &mut group.log) {
        log.settled.erasures.follow_command(catalog, applied, log.id, &log.stores.moves);
    }
    // Note the entry that has freed disk space, which for the trash only the command's result
    // shows. A member whose full disk keeps it from storing that entry needs a snapshot of the
    // catalog.
    if (matches!(applied, Applied::TopicDeleted { .. }) || !catalog.trash().purged().is_empty())
        && let Some(group) = groups.get_mut(CATALOG_GROUP)
    {
        group.log.space.freed = group.log.space.freed.max(group.log.applied().index);
    }
    for purged in catalog.trash().purged() {
        delete(&purged.keys, groups, deleted);
    }
    match applied {
        Applied::TopicCreated { id, keys } | Applied::PartitionsCreated { id, keys, .. } => {
            let share = keys.len() / catalog.groups() as usize;
            groups.iter_mut().for_each(|group| group.log.partitions.reserve(share));
            let all = catalog.topic_by_id(id).map_or(&[][..], |topic| &topic.partitions);
            for placement in all.iter().skip(all.len().saturating_sub(keys.len())) {
                if let Some(group) = groups.get_mut(placement.group) {
                    group.log.partitions.insert(Partition::new(placement.key));
                }
            }
        }
        Applied::TopicDeleted { keys, .. } => delete(keys, groups, deleted),
        Applied::TopicTrashed { keys, copies, .. } | Applied::TopicRestored { keys, copies } => {
            delete(copies, groups, deleted);
            deleted.extend(keys);
        }
        // To its clients, a promoted topic is like a restored one: it has new leader epochs.
        Applied::ConfigAltered { id, is_promoted: true } => {
            let all = catalog.topic_by_id(id).map_or(&[][..], |topic| &topic.partitions);
            deleted.extend(all.iter().map(|placement| placement.key));
        }
        Applied::MoveChanged { added, deleted: key } => {
            delete(key.as_slice(), groups, deleted);
            added.iter().for_each(|copy| add_partition(catalog, *copy, groups));
        }
        _ => {}
    }
}

fn delete(keys: &[PartitionKey], groups: &mut RaftGroups, deleted: &mut Vec<PartitionKey>) {
    for group in groups.iter_mut() {
        for key in keys {
            group.log.delete_partition(*key);
        }
    }
    deleted.extend(keys);
}

/// Adds an empty partition, or the hidden copy of a moving one, to the group that the catalog
/// names. Does nothing unless that group is on this shard and lacks the partition.
pub(super) fn add_partition(catalog: &Catalog, key: PartitionKey, groups: &mut RaftGroups) {
    let group = catalog.placement(key).map(|placement| placement.group);
    let group = group.or_else(|| Some(catalog.move_to(key)?.target));
    if let Some(group) = group.and_then(|group| groups.get_mut(group)) {
        group.log.partitions.insert(Partition::new(key));
    }
}

/// Adapts the partitions of all groups to a complete catalog. The partitions may come from recovery
/// or from other nodes.
///
/// Missing partitions are created empty, and deleted ones are removed. A partition that the catalog
/// doesn't know yet stays, because its group's journal may be ahead of the catalog's. Returns the
/// removed partitions.
pub(super) fn adopt(catalog: &Catalog, groups: &mut RaftGroups) -> Vec<PartitionKey> {
    let mut gone = Vec::new();
    for group in groups.iter_mut() {
        let keys = group.log.partitions.iter().map(|partition| partition.key);
        let deleted: Vec<PartitionKey> = keys.filter(|key| catalog.was_deleted(*key)).collect();
        for key in deleted {
            group.log.delete_partition(key);
            gone.push(key);
        }
    }
    for topic in catalog.stored_topics() {
        for placement in &topic.partitions {
            add_partition(catalog, placement.key, groups);
        }
    }
    catalog.moves().for_each(|moving| add_partition(catalog, moving.copy, groups));
    gone
}
