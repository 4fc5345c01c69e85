//! The limits that queues put on retention, so that no unfinished record is deleted.
//!
//! With `hutong.retention.queues` set to `wait` or `follow`, all retention waits for a topic's
//! share groups. By default, only retention by age waits, and only if the topic inherits that limit
//! instead of setting its own.

use crate::metadata::{AlteredStart, Catalog, Reset, ShareSubscription};
use crate::partition::Partition;
use crate::queues::{QueueId, QueueStore};
use crate::shard::log::Log;
use crate::shard::log::retention::Retained;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

const NO_LIMIT: Offset = Offset(i64::MAX);

/// The offset before which all share groups of a topic have finished a partition's records. It is
/// the log start if the topic has none.
pub(super) fn finished_until(stored: &Retained<'_>) -> Offset {
    let Retained { topic, number, partition, catalog, stores, .. } = *stored;
    let readers = catalog.share_groups().readers(topic.id);
    let starts = readers.map(|(_, own)| start_of(own, partition.key, number, &stores.queues));
    let starts = starts.map(|start| start.unwrap_or(0));
    earliest(starts, partition, &stores.queues, catalog).unwrap_or(partition.log_start())
}

/// The offset from which on some share group needs a partition's records. There is no such limit in
/// a topic without share groups.
pub(super) fn spared_from(stored: &Retained<'_>) -> Offset {
    let Retained { topic, number, partition, catalog, stores, .. } = *stored;
    let queues = &stores.queues;
    let starts = catalog.share_groups().readers(topic.id).filter_map(|(group, own)| {
        // A queue that hasn't begun only needs the existing records if it will begin at the
        // earliest offset.
        let reset = catalog.group_configs().of_share(group).reset;
        let wants_all = matches!(reset, None | Some(Reset::Earliest)) || number >= own.partitions;
        start_of(own, partition.key, number, queues).or(wants_all.then_some(0))
    });
    earliest(starts, partition, queues, catalog).unwrap_or(NO_LIMIT)
}

/// The offset before which a subscription has finished a partition's records. `None` if its queue
/// hasn't begun, and nobody has set its start offset.
fn start_of(
    own: &ShareSubscription,
    key: PartitionKey,
    number: i32,
    queues: &QueueStore,
) -> Option<i64> {
    let altered: Option<&AlteredStart> = own.starts.get(&number);
    let wanted = altered.map_or(own.key, |altered| altered.number);
    let queue = queues.get(QueueId { partition: key, subscription: own.key });
    let begun = queue.filter(|queue| queue.number >= wanted);
    begun.map(|queue| queue.start()).or(altered.map(|altered| altered.offset))
}

/// The earliest of the `starts` of a partition's known queues. `None` if it has no queue at all.
fn earliest(
    starts: impl Iterator<Item = i64>,
    partition: &Partition,
    queues: &QueueStore,
    catalog: &Catalog,
) -> Option<Offset> {
    // This node's catalog may not know yet of the newest queues in the journal. Those count as
    // having finished nothing.
    let newer = queues
        .ids_from(QueueId { partition: partition.key, subscription: catalog.version + 1 })
        .take_while(|queue| queue.partition == partition.key);
    let start = starts.chain(newer.map(|_| 0)).min()?;
    Some(Offset(start).min(partition.stable_offset()).max(partition.log_start()))
}

/// The offsets at which the partitions with queues would begin if retention ignored the queues.
/// Each queue uses this to report how many expired records it keeps from being deleted.
#[derive(Debug, Default)]
pub(super) struct Expiries(Vec<(PartitionKey, Offset)>);

impl Expiries {
    pub fn note(&mut self, log: &Log, partition: PartitionKey, expired_until: Offset) {
        if log.stores.queues.ids_of(partition).next().is_some() {
            self.0.push((partition, expired_until));
        }
    }

    pub fn tell_queues(self, log: &mut Log) {
        let Some(leader) = &mut log.leaders.queues.leader else { return };
        self.0.into_iter().for_each(|(partition, until)| leader.note_expired(partition, until.0));
    }
}
