//! Turns a Raft group's budget into the limits of its state, and tells how much of each is used.

use crate::coordinator::CommittedOffset;
use crate::shard::boundary::limit_use::{FilledLimit, LimitUse};
use crate::shard::boundary::output::Output;
use crate::shard::log::Log;
use crate::shard::log::state_budget::{BudgetUser, StateBudget, StateRoom};
use crate::transactions::TransactionBounds;
use hutong_protocol::limits::{
    CONSUMER_GROUPS_MAX, OPEN_TRANSACTION_PARTS_MAX, QUEUES_MAX, QueueBounds,
    SHARE_MEMBER_TOPICS_MAX, TRANSACTIONAL_IDS_MAX,
};
use hutong_protocol::model::ids::FirstKey;
use hutong_protocol::model::time::Time;

impl Log {
    /// Whether [`Log::evict_producers`] has work to do.
    #[inline]
    pub(crate) fn has_too_many_producers(&self) -> bool {
        self.eviction.is_needed(&self.partitions, self.budget)
    }

    /// Does one time slice of the eviction, which looks at about `items` producers. Returns a
    /// warning now and then.
    #[cold]
    pub(crate) fn evict_producers(&mut self, items: usize, now: Time) -> Option<Output> {
        if !self.eviction.is_sweeping() {
            return self.eviction.begin(self.id, &mut self.partitions, self.budget, now);
        }
        self.eviction.sweep(&mut self.partitions, self.budget, items);
        if !self.eviction.is_sweeping() {
            // Otherwise a start would bring all evicted producers back from the journal at once.
            self.checkpoint.hurry(self.applied().end);
        }
        None
    }

    /// The room that the group's state has now.
    pub(crate) fn state_room(&self) -> StateRoom {
        let groups = &self.stores.consumer_groups;
        let coordinator = self.leaders.consumer_groups.leader.as_ref();
        let transactions = self.leaders.transactions.leader.as_ref();
        let used = BudgetUser::ALL.map(|user| match user {
            BudgetUser::Offsets => groups.bytes(),
            BudgetUser::Members => coordinator.map_or(0, |leader| leader.held_bytes()),
            BudgetUser::StagedOffsets => groups.staged_bytes(),
            BudgetUser::TransactionalIds => self.stores.transactions.ids().len(),
            BudgetUser::TransactionParts => transactions.map_or(0, |leader| leader.open_parts()),
            BudgetUser::Aborted => self.aborted_counted(),
            BudgetUser::Queues => self.stores.queues.iter().len(),
            BudgetUser::QueuePlaces => {
                let places = self.stores.queues.places();
                let parked = self.leaders.queues.leader.as_ref().map_or(0, |leader| leader.parked);
                places.ranges.max(places.delayed_ranges).max(parked as usize)
            }
        });
        StateRoom::new(self.budget.shared_bytes, used)
    }

    /// Whether a consumer group may commit this offset. One that takes no more memory than the
    /// offset that it replaces always fits.
    #[inline]
    pub(crate) fn has_room_for(&self, id: &str, key: FirstKey, offset: &CommittedOffset) -> bool {
        let store = &self.stores.consumer_groups;
        let replaced = || store.group(id)?.offsets.get(&key);
        store.bytes() < self.budget.offset_bytes_max
            || replaced().is_some_and(|old| offset.metadata.len() <= old.metadata.len())
    }

    /// The present limits on the group's transactions.
    pub(crate) fn transaction_bounds(&self) -> TransactionBounds {
        let room = self.state_room();
        TransactionBounds {
            ids: room.max(BudgetUser::TransactionalIds).min(TRANSACTIONAL_IDS_MAX),
            parts: room.max(BudgetUser::TransactionParts).min(OPEN_TRANSACTION_PARTS_MAX),
        }
    }

    /// The present limits on the group's queues.
    pub(crate) fn queue_bounds(&self) -> QueueBounds {
        let room = self.state_room();
        let fixed = self.memory.queues;
        QueueBounds {
            queues: room.max(BudgetUser::Queues).min(fixed.queues),
            places: room.max(BudgetUser::QueuePlaces).min(fixed.places),
            ..fixed
        }
    }

    /// Takes a new budget, and passes the limits on to the leaders that keep a copy of them.
    pub(crate) fn follow_budget(&mut self, budget: StateBudget) {
        self.budget = budget;
        self.recount_aborted();
        let for_transactions = self.transaction_bounds();
        if let Some(leader) = &mut self.leaders.transactions.leader {
            leader.bounds = for_transactions;
        }
        let for_queues = self.queue_bounds();
        if let Some(leader) = &mut self.leaders.queues.leader {
            leader.bounds = for_queues;
        }
    }

    /// How much of each of its limits the group uses.
    pub(crate) fn limit_uses(&self) -> impl Iterator<Item = LimitUse> {
        use {BudgetUser as User, FilledLimit as Limit};
        let room = self.state_room();
        let memory = &self.memory;
        let of = |limit, user, fixed_max| {
            LimitUse::by_memory(limit, room.used[user as usize], room.max(user), fixed_max)
        };
        let members = of(Limit::MemberMemory, User::Members, memory.consumer_groups);
        let workers = self.leaders.queues.leader.as_ref().map_or(0, |leader| leader.members.size());
        let groups = self.stores.consumer_groups.len();
        let offsets = of(Limit::OffsetMemory, User::Offsets, usize::MAX);
        let uses = [
            LimitUse::fixed(Limit::ConsumerGroups, groups, CONSUMER_GROUPS_MAX),
            offsets,
            LimitUse { limit: Limit::OffsetGrowth, max: self.budget.offset_bytes_max, ..offsets },
            // The other half is for the members that are there already.
            LimitUse { max: members.max / 2, ..members },
            of(Limit::StagedOffsets, User::StagedOffsets, memory.staged_offsets),
            of(Limit::TransactionalIds, User::TransactionalIds, TRANSACTIONAL_IDS_MAX),
            of(Limit::TransactionParts, User::TransactionParts, OPEN_TRANSACTION_PARTS_MAX),
            of(Limit::AbortedTransactions, User::Aborted, memory.aborted_transactions),
            of(Limit::Queues, User::Queues, QUEUES_MAX),
            of(Limit::QueuePlaces, User::QueuePlaces, memory.queues.places),
            LimitUse::fixed(Limit::ShareMembers, workers, SHARE_MEMBER_TOPICS_MAX),
        ];
        uses.into_iter().map(|used| LimitUse { group: Some(self.id), ..used })
    }
}
