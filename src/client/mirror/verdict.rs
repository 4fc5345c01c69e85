//! Decides whose place counts for a group in a partition: the source's or the target's.
//!
//! From level 4 on, the target remembers the place that was copied last. The side that has changed
//! since then wins. If both have, or nobody knows, the side wins that has finished all that the
//! other one has, unless that could undo a reset.

use hutong_protocol::kafka::mirror_fields::Image;

/// How the two places of a group in a partition stand to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Same,
    /// Only the target's has changed, so the group has moved.
    Moved,
    /// The group has come further at the target, although the source's place may have changed too.
    Ahead,
    /// The source's place must be copied.
    Outdated,
    /// The same, but the group has members at the target.
    InUse,
    /// The source has no place any more, and the target still has the copied one.
    Dropped,
    /// The target's is ahead, and nothing shows that the group has run there.
    Unexplained,
    /// Both have changed, and either would undo the other.
    Disputed,
}

/// Compares the source's place with the target's. The partition begins at `log_start`.
pub(super) fn judge(source: &Image, target: Option<&Image>, log_start: i64) -> Verdict {
    let Some(target) = target else { return Verdict::Outdated };
    let covers = |one: &Image, other: &Image| one.start.max(log_start) >= other.seen;
    let has_changed = target.has_run || target.is_reset;
    match target.copied {
        Some(copied) if copied == source.print && has_changed => Verdict::Moved,
        Some(copied) if copied == source.print => Verdict::Same,
        _ if target.print == source.print => Verdict::Same,
        Some(_) if !has_changed => Verdict::Outdated,
        // A group that was set back in both clusters goes on at the source.
        Some(copied) if target.is_reset && source.start >= copied as i64 => Verdict::Disputed,
        None if covers(source, target) && covers(target, source) => Verdict::Same,
        _ if covers(source, target) => Verdict::Outdated,
        None if !has_changed => Verdict::Unexplained,
        _ if covers(target, source) && !target.is_reset => Verdict::Ahead,
        _ => Verdict::Disputed,
    }
}
