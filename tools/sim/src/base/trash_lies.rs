//! The planted bugs of the trash that falsify the messages between the shards of one node.

use crate::base::lie::Lie;
use crate::base::move_lies::Receiver;
use hutong_core::metadata::{Catalog, Command, TrashChange};
use hutong_core::shard::message::ShardMessage;
use hutong_protocol::model::ids::shard_of_group;

/// The message that a shard gets in place of this one, if it is falsified.
pub fn falsified(lie: Lie, message: &ShardMessage, to: &Receiver<'_>) -> Option<ShardMessage> {
    match (lie, message) {
        (
            Lie::DropsTrashedPartitions | Lie::ForgetsTrashedTopic,
            ShardMessage::Applied { version, command },
        ) => {
            let Command::Trash(TrashChange::Put { id, terms, .. }) = command else { return None };
            let mut groups =
                to.catalog.topic_by_id(id)?.partitions.iter().map(|partition| partition.group);
            let has_partition = groups.any(|group| shard_of_group(group, to.shards) == to.shard);
            let command = Command::DeleteTopic { id: *id, terms: terms.clone() };
            (has_partition == (lie == Lie::DropsTrashedPartitions))
                .then_some(ShardMessage::Applied { version: *version, command })
        }
        (Lie::EncodesNoTrash, ShardMessage::Catalog { snapshot }) => {
            let mut catalog = Catalog::decode(snapshot).ok()?;
            let version = catalog.version;
            let oldest = catalog.trash().iter().next()?;
            let purge = TrashChange::Purge { id: oldest.topic.id, since: oldest.since };
            catalog.apply(&Command::Trash(purge)).ok()?;
            catalog.version = version;
            let mut snapshot = Vec::new();
            catalog.encode(&mut snapshot);
            Some(ShardMessage::Catalog { snapshot })
        }
        _ => None,
    }
}
