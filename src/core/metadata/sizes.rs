//! How much memory a catalog takes, and which commands make it grow.

use super::share_groups::ShareCounts;
use super::{Catalog, Command, ShareChange};

// About the memory of each item.
const PARTITION_BYTES: usize = 96;
const TOPIC_BYTES: usize = 4096;
const USER_BYTES: usize = 768;
const GROUP_SETTINGS_BYTES: usize = 1024;
const SHARE_GROUP_BYTES: usize = 1024;
const START_BYTES: usize = 64;
/// An ACL without its text, a quota, or a subscription.
const ITEM_BYTES: usize = 256;

impl Catalog {
    /// About the memory of this catalog, if it had so many partitions.
    pub(crate) fn bytes(&self, partitions: usize) -> usize {
        let access = &self.access;
        let ShareCounts { groups, subscriptions, starts } = self.share_groups.counts();
        partitions * PARTITION_BYTES
            + self.topic_count() * TOPIC_BYTES
            + access.users.len() * USER_BYTES
            + access.acls.bytes()
            + (access.acls.len() + access.quotas.len() + subscriptions) * ITEM_BYTES
            + self.group_configs.len() * GROUP_SETTINGS_BYTES
            + groups * SHARE_GROUP_BYTES
            + starts * START_BYTES
    }

    /// How many partitions a valid command adds. `None` unless it adds a topic, partitions or a
    /// share group.
    pub(crate) fn partitions_added(&self, command: &Command) -> Option<usize> {
        match command.unassigned() {
            Command::CreateTopic { partitions, .. } => Some(*partitions as usize),
            Command::CreatePartitions { id, total, .. } => {
                Some(*total as usize - self.topic_by_id(id)?.partitions.len())
            }
            Command::ChangeShareGroup {
                id,
                change: ShareChange::Subscribe(_) | ShareChange::AlterOffsets(_),
            } => self.share_groups.get(id).is_none().then_some(0),
            _ => None,
        }
    }
}
