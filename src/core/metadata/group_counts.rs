//! Counts a topic's partitions by Raft group, so that no command about one partition has to walk
//! its whole topic. The counts follow from the rest of the catalog, and aren't stored.

use hutong_protocol::model::ids::RaftGroupId;

/// The Raft groups that have partitions of one topic or will get some, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct GroupCounts(Vec<GroupCount>);

/// How many partitions of a topic one Raft group has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GroupCount {
    pub group: RaftGroupId,
    pub present: u32,
    /// The number once all unfinished moves have finished.
    pub after_moves: u32,
}

impl GroupCounts {
    pub fn iter(&self) -> impl Iterator<Item = &GroupCount> {
        self.0.iter()
    }

    /// Counts a partition that isn't moving.
    pub fn add(&mut self, group: RaftGroupId) {
        self.change(group, 1, 1);
    }

    /// Stops counting a partition that isn't moving.
    pub fn remove(&mut self, group: RaftGroupId) {
        self.change(group, -1, -1);
    }

    /// Notes that a partition will end up in the group `to` instead of `from`, since a move has
    /// begun or ended.
    pub fn redirect(&mut self, from: RaftGroupId, to: RaftGroupId) {
        self.change(from, 0, -1);
        self.change(to, 0, 1);
    }

    fn change(&mut self, group: RaftGroupId, present: i32, after_moves: i32) {
        let at = self.0.binary_search_by_key(&group, |count| count.group).unwrap_or_else(|at| {
            self.0.insert(at, GroupCount { group, present: 0, after_moves: 0 });
            at
        });
        let changed = |count: u32, by| count.checked_add_signed(by).expect("it was counted");
        let count = &mut self.0[at];
        count.present = changed(count.present, present);
        count.after_moves = changed(count.after_moves, after_moves);
        if count.present == 0 && count.after_moves == 0 {
            self.0.remove(at);
        }
    }
}
