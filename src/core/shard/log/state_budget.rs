//! Divides a Raft group's memory for replicated state among the kinds of that state.
//!
//! Half of the budget is reserved for the kinds in equal parts, so that none can starve another.
//! The other half goes to the kinds that need it first. Only the leader refuses anything, so the
//! budget needn't be the same on all members.

/// The kinds of state that share a Raft group's budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BudgetUser {
    Offsets,
    Members,
    StagedOffsets,
    TransactionalIds,
    TransactionParts,
    Aborted,
    Queues,
    QueuePlaces,
}

impl BudgetUser {
    pub const ALL: [BudgetUser; 8] = [
        BudgetUser::Offsets,
        BudgetUser::Members,
        BudgetUser::StagedOffsets,
        BudgetUser::TransactionalIds,
        BudgetUser::TransactionParts,
        BudgetUser::Aborted,
        BudgetUser::Queues,
        BudgetUser::QueuePlaces,
    ];

    /// About the memory of one item, in the store and at the leader together. It is 1 for the kinds
    /// that count their bytes.
    const fn item_bytes(self) -> usize {
        match self {
            BudgetUser::Offsets | BudgetUser::Members | BudgetUser::StagedOffsets => 1,
            BudgetUser::TransactionalIds => 1536,
            BudgetUser::TransactionParts => 64,
            BudgetUser::Aborted => 16,
            BudgetUser::Queues => 3072,
            // One limit holds for three kinds of places, and a queue may have all of them.
            BudgetUser::QueuePlaces => 3 * 64,
        }
    }
}

/// The memory that a Raft group's state may take on each of its members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StateBudget {
    /// The bytes that the [`BudgetUser`]s share.
    pub(super) shared_bytes: usize,
    /// The bytes for idempotent producers. They are evicted and never refused, so they would take
    /// all of a shared budget.
    pub(super) producer_bytes: usize,
    /// Existing consumer groups may grow beyond their share, up to this size. Much more would
    /// leave the node too little memory to start again.
    pub(super) offset_bytes_max: usize,
}

impl StateBudget {
    /// The budget of a group that has this share of a node's (see `cluster/view/budgets`).
    pub fn of_share(bytes: usize) -> StateBudget {
        StateBudget { shared_bytes: bytes / 2, producer_bytes: bytes / 8, offset_bytes_max: bytes }
    }
}

/// How many items of each kind a Raft group may have now.
pub(crate) struct StateRoom {
    pub used: [usize; BudgetUser::ALL.len()],
    reserved_bytes: usize,
    /// The half of the budget that isn't reserved.
    open_bytes: usize,
}

impl StateRoom {
    /// The room in a budget, if each kind has so many items.
    pub fn new(budget_bytes: usize, used: [usize; BudgetUser::ALL.len()]) -> StateRoom {
        let open_bytes = budget_bytes / 2;
        StateRoom { used, reserved_bytes: open_bytes / used.len(), open_bytes }
    }

    /// The most items of a kind, as long as the other kinds stay as they are.
    pub fn max(&self, user: BudgetUser) -> usize {
        let others = BudgetUser::ALL.into_iter().filter(|other| *other != user);
        let bytes = others.map(|other| self.used[other as usize] * other.item_bytes());
        let taken: usize = bytes.map(|bytes| bytes.saturating_sub(self.reserved_bytes)).sum();
        (self.reserved_bytes + self.open_bytes.saturating_sub(taken)) / user.item_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_that_fill_up_in_any_order_fit_together_and_starve_none() {
        const BUDGET: usize = 32 << 20;
        for first in 0..BudgetUser::ALL.len() {
            let mut used = [0; BudgetUser::ALL.len()];
            for user in BudgetUser::ALL.into_iter().cycle().skip(first).take(2 * used.len()) {
                used[user as usize] = StateRoom::new(BUDGET, used).max(user);
            }
            let bytes = BudgetUser::ALL.map(|user| used[user as usize] * user.item_bytes());
            assert!(bytes.iter().sum::<usize>() <= BUDGET, "{bytes:?}");
            assert!(bytes[first] > BUDGET / 2, "{bytes:?}");
            assert!(bytes.iter().all(|bytes| *bytes > BUDGET / 17), "{bytes:?}");
        }
    }
}
