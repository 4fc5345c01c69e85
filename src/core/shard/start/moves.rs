//! Ends the moves of a restored backup, or of the last node of a cluster. Its journals end at
//! different moments, so the catalog, a move's source and its target may disagree.

use std::collections::BTreeMap;

use crate::metadata::{Catalog, Command, Handover, Move, MoveChange};
use crate::moves::Arrival;
use crate::shard::log::checkpoint::Checkpoint;
use crate::shard::peers::cut::Indexes;
use hutong_protocol::model::ids::RaftGroupId;

type Groups = BTreeMap<RaftGroupId, Checkpoint>;

/// Leaves each partition in one group, and lifts all seals. `until` has the entries up to which a
/// backup keeps the consumers' progress, and is empty for the files of a node.
///
/// # Errors
/// A sentence, if a partition has arrived after that entry. The backup may then lack its records,
/// or have its queues from too late a moment.
pub(super) fn end_moves(
    groups: &mut Groups,
    catalog: &mut Catalog,
    until: &Indexes,
) -> Result<(), String> {
    for topic in catalog.topics() {
        let mut late = topic.partitions.iter();
        if let Some(number) =
            late.position(|it| until.get(&it.group).is_some_and(|end| *end < it.arrived))
        {
            return Err(format!(
                "partition {number} of topic {} moved just as the journals were cut: try again",
                topic.name
            ));
        }
    }
    if until.is_empty() {
        let finished = catalog.moves().filter_map(|moving| finish(moving, groups, catalog));
        for command in Vec::from_iter(finished) {
            catalog.apply(&command).map_err(|error| error.to_string())?;
        }
    }
    catalog.abandon_moves();
    for group in groups.values_mut() {
        group.stores.moves.abandon(|key| catalog.partition(key).is_some());
    }
    Ok(())
}

/// The command that finishes a move whose adopted copy has more than its source has here. Then this
/// node has missed the end of the move, or holds no replica of the source.
fn finish(moving: &Move, groups: &Groups, catalog: &Catalog) -> Option<Command> {
    let Move { from, copy, target, attempt } = *moving;
    let (source, target) = (groups.get(&catalog.placement(from)?.group)?, groups.get(&target)?);
    let &Arrival::Adopted { term: target_term, .. } = target.stores.moves.arrivals().get(&copy)?
    else {
        return None;
    };
    let end_in = |group: &Checkpoint, key| group.partitions.by_key(key).map(|it| it.log_end());
    let handover =
        Handover { source_term: source.applied.term, target_term, arrived: target.applied.index };
    (end_in(target, copy) > end_in(source, from)).then_some(Command::Move(MoveChange::Finish {
        copy,
        attempt,
        handover,
    }))
}
