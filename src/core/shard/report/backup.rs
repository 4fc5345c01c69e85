//! Queries about a shard's groups, for backups and the bucket's garbage collector.

use crate::shard::Shard;
use crate::shard::peers::wire::admin_call::AdminCall;
use crate::shard::peers::wire::backup::{GroupPacks, GroupPoint};
use hutong_protocol::model::schemas::SCHEMAS_TOPIC;

impl Shard {
    /// The answer to a request of a backup or of the bucket's garbage collector.
    pub fn tell_backup(&self, call: &AdminCall) -> Vec<u8> {
        let mut out = Vec::new();
        match call {
            AdminCall::BackupPoint { .. } => {
                self.group_points().for_each(|point| point.encode(&mut out))
            }
            AdminCall::SchemasPoint => {
                self.schemas_point().into_iter().for_each(|point| point.encode(&mut out))
            }
            AdminCall::Packs => self.group_packs().for_each(|packs| packs.encode(&mut out)),
            _ => {}
        }
        out
    }

    /// The objects in the bucket of each group that this shard leads.
    pub fn group_packs(&self) -> impl Iterator<Item = GroupPacks> {
        self.groups.iter().map(|group| &group.log).filter(|log| log.is_serving()).map(|log| {
            GroupPacks {
                group: log.id,
                appended: log.last_entry().index,
                owner: log.stores.packs.owner,
                next: log.stores.packs.next,
                spans: log.stores.packs.spans().collect(),
            }
        })
    }

    /// The term, the commit index and the role of each group here, from which a backup chooses
    /// where to end its copy of the journals.
    pub fn group_points(&self) -> impl Iterator<Item = GroupPoint> {
        self.groups.iter().filter(|group| !group.is_installing()).map(|group| GroupPoint {
            group: group.log.id,
            term: group.log.replica.term(),
            committed: group.log.replica.committed_index(),
            voters: group.log.replica.voters().len() as u16,
            leads: group.log.is_serving(),
            counts: group.uncounted().is_none(),
        })
    }

    /// For a backup: the Raft state of the group with the registry's topic, if it runs on this
    /// shard.
    pub fn schemas_point(&self) -> Option<GroupPoint> {
        let group = self.catalog().topic(SCHEMAS_TOPIC.as_bytes())?.partitions[0].group;
        self.group_points().find(|point| point.group == group)
    }
}
