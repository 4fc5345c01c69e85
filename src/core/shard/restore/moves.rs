//! Ends the unfinished partition moves in a restored backup, or on the last node of a cluster. The
//! journals end at different moments, so the catalog, a move's source and its target may disagree.

use std::collections::BTreeMap;

use crate::metadata::placement::coordinator_of;
use crate::metadata::{Catalog, Command, Handover, Move, MoveChange};
use crate::moves::{Arrival, Fence};
use crate::partition::Partition;
use crate::shard::log::checkpoint::Checkpoint;
use crate::shard::peers::backup_point::Indexes;
use crate::transactions::{Opened, Producer, TransactionRecord};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::LogIndex;
use hutong_protocol::model::time::Wallclock;

/// Why the journals of a backup or of a node can't be turned into a new cluster.
#[derive(Debug, thiserror::Error)]
pub enum Unusable {
    /// A partition moved just as the backup point was taken. Another backup may avoid this.
    #[error("partition {number} of topic {topic} moved just as the journals were cut: try again")]
    MovedAtPoint { topic: String, number: usize },
    #[error("{0}")]
    Other(String),
}

impl From<String> for Unusable {
    fn from(why: String) -> Unusable {
        Unusable::Other(why)
    }
}

type Groups = BTreeMap<RaftGroupId, Checkpoint>;

/// The topics and numbers of the partitions that have moved into a group after the entry that
/// `last_of` returns for that group.
pub(super) fn arrived_behind(
    catalog: &Catalog,
    last_of: impl Fn(RaftGroupId) -> Option<LogIndex>,
) -> Vec<(String, usize)> {
    let mut late = Vec::new();
    for topic in catalog.stored_topics() {
        for (number, place) in topic.partitions.iter().enumerate() {
            if last_of(place.group).is_some_and(|last| last < place.arrived) {
                late.push((topic.name.to_string(), number));
            }
        }
    }
    late
}

/// Leaves each partition in one group, and lifts all fences. `until` has the entries up to which a
/// backup keeps the consumers' progress, and is empty for the files of a node.
///
/// # Errors
/// If a partition has arrived after its group's entry in `until`. The backup may then lack its
/// records, or have its queues from too late a moment.
pub(super) fn end_moves(
    groups: &mut Groups,
    catalog: &mut Catalog,
    until: &Indexes,
) -> Result<(), Unusable> {
    let late = arrived_behind(catalog, |group| until.get(&group).copied());
    if let Some((topic, number)) = late.into_iter().next() {
        return Err(Unusable::MovedAtPoint { topic, number });
    }
    if until.is_empty() {
        let finished = catalog.moves().filter_map(|moving| finish(moving, groups, catalog));
        for command in Vec::from_iter(finished) {
            catalog.apply(&command).map_err(|error| error.to_string())?;
        }
    }
    catalog.abandon_moves();
    for group in groups.values_mut() {
        abort_in_partial_copies(group, catalog);
        group.stores.moves.abandon(|key| catalog.stored_partition(key).is_some());
    }
    Ok(())
}

/// Arranges the abort of the open transactions in a moved partition whose copy is incomplete,
/// although the catalog says that the move has finished. That happens if the node has lost the end
/// of the target's journal. The transactions' markers were lost too, and the target group is no
/// participant in them, so nothing else would ever end them.
fn abort_in_partial_copies(group: &mut Checkpoint, catalog: &Catalog) {
    let Checkpoint { partitions, stores, .. } = group;
    let is_partial = |key| stores.moves.is_copying(key) && catalog.stored_partition(key).is_some();
    let partial = partitions.iter().filter(|partition| is_partial(partition.key));
    for (producer_id, _) in partial.flat_map(Partition::open_transactions) {
        let id = format!("hutong-recovered-{producer_id}");
        // This replaces the producer's open transaction in this group, if it has one. That may be a
        // later transaction, whose commit would show the aborted records of the copy.
        stores.transactions.apply(TransactionRecord::Opened(Opened {
            coordinator: coordinator_of(&id, catalog.layout().formed_groups),
            id: id.into(),
            producer: Producer { id: producer_id, epoch: i16::MAX },
            // Transactions count from 1. So `fence` knows of no commit, and has this one aborted.
            number: 0,
            // With these times, the made-up transactional id expires soon after the abort.
            since: Wallclock(0),
            timeout_ms: 0,
        }));
    }
}

/// The command that finishes a move, if the adopted copy has more records than the source partition
/// on this node. Then this node has missed the end of the move, or holds no replica of the source.
fn finish(moving: &Move, groups: &Groups, catalog: &Catalog) -> Option<Command> {
    let Move { from, copy, target, attempt, .. } = *moving;
    let source = groups.get(&catalog.placement(from)?.group)?;
    let target = groups.get(&target)?;
    let &Arrival::Adopted { attempt: adopted, term: target_term, ref epochs, .. } =
        target.stores.moves.arrivals().get(&copy)?
    else {
        return None;
    };
    let state_snapshot_end = epochs.end;
    let end_in = |group: &Checkpoint, key| group.partitions.by_key(key).map(Partition::log_end);
    // A source partition that is still fenced only has transaction markers after the end of its
    // state snapshot. Those don't count.
    let is_fenced =
        source.stores.moves.fences().get(&from) == Some(&Fence { copy, attempt: adopted });
    let source_end =
        end_in(source, from).map(|end| if is_fenced { end.min(state_snapshot_end) } else { end });
    let has_more = source_end <= Some(state_snapshot_end) && source_end < end_in(target, copy);
    let handover =
        Handover { source_term: source.applied.term, target_term, arrived: target.applied.index };
    has_more.then_some(Command::Move(MoveChange::Finish { copy, attempt, handover }))
}
