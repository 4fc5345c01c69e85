//! Ends the moves of a restored backup, or of the last node of a cluster. Its journals end at
//! different moments, so the catalog, a move's source and its target may disagree.

use std::collections::BTreeMap;

use crate::metadata::{Catalog, Command, Handover, Move, MoveChange};
use crate::moves::{Arrival, Seal};
use crate::partition::Partition;
use crate::shard::log::checkpoint::Checkpoint;
use crate::shard::peers::cut::Indexes;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Offset;

/// The end of the refusal of a backup that another cut may avoid.
pub const MOVED_AT_CUT: &str = "moved just as the journals were cut: try again";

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
            late.position(|place| until.get(&place.group).is_some_and(|end| *end < place.arrived))
        {
            return Err(format!("partition {number} of topic {} {MOVED_AT_CUT}", topic.name));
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
    let Move { from, copy, target, attempt, .. } = *moving;
    let (source, target) = (groups.get(&catalog.placement(from)?.group)?, groups.get(&target)?);
    let &Arrival::Adopted { attempt: adopted, term: target_term, ref epochs, inherited } =
        target.stores.moves.arrivals().get(&copy)?
    else {
        return None;
    };
    let image_end = Offset(epochs.end.0 - i64::from(inherited));
    let end_in = |group: &Checkpoint, key| group.partitions.by_key(key).map(Partition::log_end);
    // Behind the end of the image, a partition that is still sealed only has markers.
    let is_sealed =
        source.stores.moves.seals().get(&from) == Some(&Seal { copy, attempt: adopted });
    let source_end =
        end_in(source, from).map(|end| if is_sealed { end.min(image_end) } else { end });
    let has_more = source_end <= Some(image_end) && source_end < end_in(target, copy);
    let handover =
        Handover { source_term: source.applied.term, target_term, arrived: target.applied.index };
    has_more.then_some(Command::Move(MoveChange::Finish { copy, attempt, handover }))
}
