//! Checks the positions of each group. They keep their order: `start <= apply <= commit` and
//! `max(commit, flush) <= append`. They never go back while a process runs, except when uncommitted
//! entries are removed.
//!
//! `apply` and `commit` may be ahead of a node's own disk, because a majority of disks is enough.

use std::collections::BTreeMap;

use hutong_core::journal::page::MemoryPage;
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
    pub fn turned(&mut self, node: usize, shard: &Shard<MemoryPage>) -> Result<(), String> {
        // A replica that is being filled isn't checked. When it is complete, it is at least as far
        // as before. But its journal then begins where its leader's did, which may keep more.
        for group in shard.groups().iter() {
            if group.is_filling() {
                self.last.entry((node, group.log.id)).and_modify(|it| it.start = Position(0));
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
            // In a cluster, another leader may remove uncommitted entries.
            let alone = group.log.replica.is_alone();
            let went_back = self.last.insert((node, group.log.id), now).filter(|before| {
                now.start < before.start
                    || now.apply < before.apply
                    || now.commit < before.commit
                    || alone && now.received < before.received
                    || alone && now.flush < before.flush
                    || alone && now.append < before.append
            });
            if let Some(before) = went_back {
                let id = group.log.id;
                return Err(format!("progress: group {id} went back from {before:?} to {now:?}"));
            }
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
