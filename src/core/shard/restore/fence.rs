//! Keeps a restored backup, or the last node of a cluster, from giving out producer ids, epochs and
//! partition keys that were used before.
//!
//! The journals end at different moments. So the catalog may not know of producer ids and partition
//! keys that other groups have, and a coordinator may not know of epochs that its participants have
//! seen.

use std::collections::BTreeMap;

use crate::metadata::command::PRODUCER_IDS_PER_BLOCK_MAX;
use crate::metadata::{Applied, Catalog, Command};
use crate::shard::log::checkpoint::Checkpoint;
use crate::transactions::{KnownEnds, fence_all};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};

/// Producer ids from this one on were made up by a client, since the catalog never gives them out.
/// They are ignored when the catalog's next id is moved past those found in batches, because that
/// could use up all ids.
const MADE_UP_FROM: i64 = 1 << 62;

/// Advances the catalog's counters past all producer ids and partition keys that the groups have,
/// and fences all transactional producers.
///
/// # Errors
/// An error message, if there are no more producer ids.
pub(super) fn fence(
    groups: &mut BTreeMap<RaftGroupId, Checkpoint>,
    catalog: &mut Catalog,
    ends: &KnownEnds,
) -> Result<(), String> {
    let producer_id = groups.values().flat_map(producer_ids).filter(|id| *id < MADE_UP_FROM).max();
    catalog.pass(producer_id, groups.values().flat_map(partition_keys).max());
    catalog.count_restore();
    groups.values_mut().for_each(|group| group.stores.queues.go_back_to(catalog.version));
    // The original cluster may still write objects with the same numbers to the bucket, so the copy
    // needs an owner of its own there.
    groups.values_mut().for_each(|group| group.stores.packs.owner = None);
    let mut allocate = |count| match catalog.apply(&Command::AllocateProducerIds { count }) {
        Ok(Applied::ProducerIds { first, .. }) => Ok(first),
        Ok(other) => unreachable!("a block of producer ids is {other:?}"),
        Err(error) => Err(error.to_string()),
    };
    // A whole block of ids is skipped, since producers that still run may have ids that no journal
    // here has.
    allocate(PRODUCER_IDS_PER_BLOCK_MAX)?;
    let stores =
        groups.iter_mut().map(|(group, checkpoint)| (*group, &mut checkpoint.stores.transactions));
    fence_all(&mut stores.collect(), ends, || allocate(1))
}

fn producer_ids(group: &Checkpoint) -> impl Iterator<Item = i64> {
    let of_ids = group.stores.transactions.ids().map(|(_, stored)| stored.state.producer.id);
    let of_open = group.stores.transactions.all_opened().map(|opened| opened.producer.id);
    let of_batches = group.partitions.iter().flat_map(|partition| partition.producers.sorted());
    of_ids.chain(of_open).chain(of_batches.map(|(id, _)| id))
}

/// The partition keys that a group knows in any way. A new topic with one of them would inherit the
/// offsets that consumer groups have committed for it.
fn partition_keys(group: &Checkpoint) -> impl Iterator<Item = PartitionKey> {
    let consumers = group.stores.consumer_groups.groups();
    let of_offsets = consumers.flat_map(|(_, stored)| {
        stored.offsets.keys().chain(stored.staged.keys()).chain(stored.topics.keys())
    });
    let keys = group.partitions.iter().map(|partition| partition.key);
    keys.chain(of_offsets.map(|key| PartitionKey(key.0)))
        .chain(group.stores.packs.ends.keys().copied())
}
