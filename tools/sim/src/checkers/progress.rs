//! Checks the positions of each group. They keep their order: `start <= apply <= commit` and
//! `max(commit, flush) <= append`. They never go back while a process runs, except when uncommitted
//! entries are removed.
//!
//! `apply` and `commit` may be ahead of a node's own disk, because a majority of disks is enough.

use std::collections::BTreeMap;

use hutong_core::shard::Shard;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

/// Each group's positions after its shard's last turn.
#[derive(Debug, Default)]
pub struct ProgressCheck {
    last: BTreeMap<(usize, RaftGroupId), Positions>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Positions {
    start: Position,
    apply: Position,
    commit: Position,
    received: Position,
    flush: Position,
    append: Position,
}

impl ProgressCheck {
    /// Checks a shard after a turn.
    pub fn turned(&mut self, node: usize, shard: &Shard) -> Result<(), String> {
        for group in shard.groups().iter() {
            if group.is_installing() {
                self.fills(node, group.log.id);
                continue;
            }
            let progress = group.log.progress();
            let now = Positions {
                start: group.log.journal.start(),
                apply: group.log.applied().end,
                commit: progress.commit,
                received: progress.received,
                flush: progress.flush,
                append: progress.append,
            };
            let ordered = now.start <= group.log.journal.entry_start(now.apply)
                && now.apply <= now.commit
                && now.commit.max(now.flush).max(now.received) <= now.append
                && now.flush == group.log.journal.flush_position()
                && now.append == group.log.journal.append_position();
            if !ordered {
                return Err(format!("progress: group {} is out of order: {now:?}", group.log.id));
            }
            self.moved(node, group.log.id, now, group.log.replica.is_alone())?;
        }
        Ok(())
    }

    /// Notes that a replica is installing a snapshot, during which it isn't checked.
    /// Afterwards it is at least as far as before, but its journal begins where the leader's did,
    /// which may be earlier.
    fn fills(&mut self, node: usize, id: RaftGroupId) {
        self.last.entry((node, id)).and_modify(|positions| positions.start = Position(0));
    }

    fn moved(
        &mut self,
        node: usize,
        id: RaftGroupId,
        now: Positions,
        alone: bool,
    ) -> Result<(), String> {
        // In a cluster, another leader may remove uncommitted entries.
        let went_back = self.last.insert((node, id), now).filter(|before| {
            now.start < before.start
                || now.apply < before.apply
                || now.commit < before.commit
                || alone && now.received < before.received
                || alone && now.flush < before.flush
                || alone && now.append < before.append
        });
        if let Some(before) = went_back {
            return Err(format!("progress: group {id} went back from {before:?} to {now:?}"));
        }
        Ok(())
    }

    /// A node drops a group.
    pub fn let_go(&mut self, node: usize, group: RaftGroupId) {
        self.last.remove(&(node, group));
    }

    /// A process has ended.
    pub fn restarted(&mut self, node: usize) {
        self.last.retain(|(of, _), _| *of != node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_may_move_only_the_start_of_a_journal_back() {
        let passes = |is_filled, start, end| {
            let between = |start, end| {
                let [apply, commit, received, flush, append] = [Position(end); 5];
                Positions { start: Position(start), apply, commit, received, flush, append }
            };
            let mut check = ProgressCheck::default();
            let id = RaftGroupId(0);
            check.moved(0, id, between(20, 50), false).expect("nothing came before");
            if is_filled {
                check.fills(0, id);
            }
            check.moved(0, id, between(start, end), false).is_ok()
        };
        assert!(passes(true, 10, 50));
        assert!(!passes(true, 10, 40) && !passes(false, 10, 50));
    }
}
