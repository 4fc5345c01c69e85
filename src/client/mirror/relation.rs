//! Decides whether the source's or the target's position of a group in a partition wins. A position
//! is a committed offset, or the state of a share group's queue.
//!
//! The target remembers the position that was copied last, and the cluster whose position has
//! changed since then wins. If both have changed, or that isn't known, a cluster wins if the group
//! has finished there all records that it has finished in the other one, unless that could undo a
//! reset.

use hutong_protocol::kafka::mirror_fields::StateSnapshot;

/// The relation between a group's positions at the source and at the target, in one partition. The
/// variants are ordered from harmless to serious.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    Same,
    /// Only the target's position has changed since the last copy, so the group's consumers have
    /// moved to the target.
    Moved,
    /// The group has come further at the target, although the source's position may have changed
    /// too.
    Ahead,
    /// The consumer group's offset or queue on the target is out of date, and the source's must be
    /// copied.
    Outdated,
    /// The target's position is out of date, but can't be replaced while the group has members
    /// there.
    InUse,
    /// The source has no position for the group any more, and the target still has the copied one.
    Dropped,
    /// The target's position is ahead, but nothing shows that the group has run there. So the group
    /// may have been reset at the source.
    Unexplained,
    /// The position has changed in both clusters, and choosing either would undo the other change.
    Disputed,
}

/// Compares a group's position at the source with its position at the target. `log_start` is the
/// partition's start offset.
pub(super) fn judge(
    source: &StateSnapshot,
    target: Option<&StateSnapshot>,
    log_start: i64,
) -> Relation {
    let Some(target) = target else { return Relation::Outdated };
    let covers =
        |one: &StateSnapshot, other: &StateSnapshot| one.start.max(log_start) >= other.seen;
    let has_changed = target.has_run || target.is_reset;
    match target.copied {
        Some(copied) if copied == source.print && has_changed => Relation::Moved,
        Some(copied) if copied == source.print => Relation::Same,
        _ if target.print == source.print => Relation::Same,
        Some(_) if !has_changed => Relation::Outdated,
        // The group was reset at the target, and at the source it isn't before the offset that was
        // copied last. So copying would undo the reset.
        Some(copied) if target.is_reset && source.start >= copied as i64 => Relation::Disputed,
        None if covers(source, target) && covers(target, source) => Relation::Same,
        _ if covers(source, target) => Relation::Outdated,
        None if !has_changed => Relation::Unexplained,
        _ if covers(target, source) && !target.is_reset => Relation::Ahead,
        _ => Relation::Disputed,
    }
}
