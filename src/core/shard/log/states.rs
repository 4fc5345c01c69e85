//! The kinds of replicated state that a Raft group keeps beside its records. Each follows the
//! pattern that [`crate::replicated`] describes.
//!
//! A new kind gets a run in `journal/format`, its lines in this file, a handler in `api`, and
//! an arm in `turn/applied`. Appending, replaying, checkpoints and snapshots need no change.

use crate::coordinator::{self, Coordinator};
use crate::journal::format::RunKind;
use crate::moves::{self, CopiedRange};
use crate::packs;
use crate::queues::{self, Letters};
use crate::replicated::{Batch, Store};
use crate::shard::log::Log;
use crate::shard::log::arrival_times::ArrivalTimes;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::partitions::Partitions;
use crate::transactions::{self, Ending, TransactionLeader};
use hutong_protocol::model::codec::DecodeError;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Term;

/// A kind of replicated state. The number is the tag of its section in a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateKind {
    ConsumerGroups = 16,
    Transactions = 17,
    Queues = 18,
    Packs = 19,
    Moves = 20,
    ArrivalTimes = 21,
}

/// The committed state of each kind.
#[derive(Clone, Debug, Default)]
pub struct Stores {
    pub consumer_groups: coordinator::Store,
    pub transactions: transactions::TransactionStore,
    pub queues: queues::QueueStore,
    pub packs: packs::PackStore,
    pub moves: moves::MoveStore,
    pub arrival_times: ArrivalTimes,
    /// The consumer groups' part of the checkpoint that is being encoded in time slices.
    pub(super) draft: Option<coordinator::store::Draft>,
}

/// The leader-only state for each kind of replicated state. It exists while this node leads the
/// group.
#[derive(Debug, Default)]
pub struct LeaderStates {
    pub consumer_groups: Seat<Coordinator>,
    /// The state that the group's leader keeps about transactions. It is only created once the
    /// shard has dealt with a transaction.
    pub transactions: Seat<TransactionLeader>,
    /// The state that the group's leader keeps about queues. It is only created once the shard has
    /// dealt with a share group.
    pub queues: Seat<queues::QueueLeader>,
    /// The moving partition whose fence is queued or appended, but not applied yet. The leader
    /// fences one partition at a time.
    pub fencing: Option<PartitionKey>,
}

/// A batch of changes to one kind of replicated state, which goes into an entry.
#[derive(Clone, Debug)]
pub struct Decided {
    pub kind: StateKind,
    pub batch: Batch,
    /// On the leader, the transaction markers that go into the same entry.
    pub endings: Vec<Ending>,
    /// On the leader, the dead letters that go into the same entry.
    pub letters: Vec<Letters>,
    /// On the leader, the copied range of a moving partition that goes into the same entry.
    pub copied_range: Option<Box<(PartitionKey, CopiedRange)>>,
}

impl Decided {
    /// A batch of state changes that appends no records to any partition.
    pub(crate) fn new(kind: StateKind, batch: Batch) -> Decided {
        Decided { kind, batch, endings: Vec::new(), letters: Vec::new(), copied_range: None }
    }
}

/// The log's interface to the leader of one kind of replicated state.
pub(crate) trait Lead: Sized {
    const KIND: StateKind;

    fn seat(leaders: &mut LeaderStates) -> &mut Seat<Self>;

    /// The next batch to append, with what it adds to partitions.
    fn take_batch(&mut self) -> Option<Decided>;
}

impl Lead for Coordinator {
    const KIND: StateKind = StateKind::ConsumerGroups;

    fn seat(leaders: &mut LeaderStates) -> &mut Seat<Self> {
        &mut leaders.consumer_groups
    }

    #[inline]
    fn take_batch(&mut self) -> Option<Decided> {
        self.take_batch().map(|batch| Decided::new(Self::KIND, batch))
    }
}

impl Lead for TransactionLeader {
    const KIND: StateKind = StateKind::Transactions;

    fn seat(leaders: &mut LeaderStates) -> &mut Seat<Self> {
        &mut leaders.transactions
    }

    fn take_batch(&mut self) -> Option<Decided> {
        let (batch, endings) = self.take_batch()?;
        Some(Decided { endings, ..Decided::new(Self::KIND, batch) })
    }
}

impl Lead for queues::QueueLeader {
    const KIND: StateKind = StateKind::Queues;

    fn seat(leaders: &mut LeaderStates) -> &mut Seat<Self> {
        &mut leaders.queues
    }

    fn take_batch(&mut self) -> Option<Decided> {
        let (batch, letters) = self.take_batch()?;
        Some(Decided { letters, ..Decided::new(Self::KIND, batch) })
    }
}

impl StateKind {
    pub(crate) const ALL: [StateKind; 6] = [
        StateKind::ConsumerGroups,
        StateKind::Transactions,
        StateKind::Queues,
        StateKind::Packs,
        StateKind::Moves,
        StateKind::ArrivalTimes,
    ];

    /// The kind of the journal runs that hold the records of this state.
    pub(crate) fn run(self) -> RunKind {
        match self {
            StateKind::ConsumerGroups => RunKind::Coordinator,
            StateKind::Transactions => RunKind::Transactions,
            StateKind::Queues => RunKind::Queues,
            StateKind::Packs => RunKind::Packs,
            StateKind::Moves => RunKind::Moves,
            StateKind::ArrivalTimes => RunKind::ArrivalTimes,
        }
    }

    /// The name of this kind of state in error messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            StateKind::ConsumerGroups => "consumer groups",
            StateKind::Transactions => "transactions",
            StateKind::Queues => "queues",
            StateKind::Packs => "packs",
            StateKind::Moves => "moves",
            StateKind::ArrivalTimes => "arrival times",
        }
    }
}

impl Stores {
    pub(crate) fn of(&self, kind: StateKind) -> &dyn Store {
        match kind {
            StateKind::ConsumerGroups => &self.consumer_groups,
            StateKind::Transactions => &self.transactions,
            StateKind::Queues => &self.queues,
            StateKind::Packs => &self.packs,
            StateKind::Moves => &self.moves,
            StateKind::ArrivalTimes => &self.arrival_times,
        }
    }

    pub(crate) fn of_mut(&mut self, kind: StateKind) -> &mut dyn Store {
        match kind {
            StateKind::ConsumerGroups => &mut self.consumer_groups,
            StateKind::Transactions => &mut self.transactions,
            StateKind::Queues => &mut self.queues,
            StateKind::Packs => &mut self.packs,
            StateKind::Moves => &mut self.moves,
            StateKind::ArrivalTimes => &mut self.arrival_times,
        }
    }

    /// Applies a batch of state changes. If one of them adopts a moved partition's copy, that
    /// partition changes, too.
    ///
    /// # Errors
    /// Why a record can't be decoded. Those before it are applied.
    pub(crate) fn apply(
        &mut self,
        decided: &Decided,
        partitions: &mut Partitions,
    ) -> Result<(), String> {
        let Decided { kind, batch, .. } = decided;
        let applied = match kind {
            StateKind::ConsumerGroups => self.apply_consumer_groups(&batch.records),
            StateKind::Transactions => self.apply_transactions(&batch.records),
            StateKind::Queues => self.queues.apply_all(&batch.records),
            StateKind::Packs => packs::PackRecord::decode_all(&batch.records)
                .try_for_each(|record| record.map(|record| _ = self.packs.apply(&record))),
            StateKind::Moves => self.apply_moves(&batch.records, partitions),
            StateKind::ArrivalTimes => self.arrival_times.apply_all(&batch.records),
        };
        applied.map_err(|why| format!("in a record about {}, {why}", kind.name()))
    }

    /// Applies records about consumer groups. It skips staged offsets whose transaction has ended
    /// while they waited to be appended, since nothing would ever commit or drop them.
    fn apply_consumer_groups(&mut self, records: &[u8]) -> Result<(), DecodeError> {
        for record in coordinator::Record::decode_all(records) {
            let record = record?;
            if let coordinator::Record::OffsetsStaged { producer_id, number, .. } = record
                && self.transactions.opened(producer_id).is_none_or(|open| open.number != number)
            {
                continue;
            }
            if let Some(draft) = &mut self.draft {
                draft.save(&self.consumer_groups, record.group());
            }
            self.consumer_groups.apply(record);
        }
        Ok(())
    }

    fn apply_transactions(&mut self, records: &[u8]) -> Result<(), DecodeError> {
        for record in transactions::TransactionRecord::decode_all(records) {
            let record = record?;
            if let transactions::TransactionRecord::Ended { producer_id, commit } = record {
                if let Some(draft) = &mut self.draft {
                    let store = &self.consumer_groups;
                    store.staged_by(producer_id).for_each(|id| draft.save(store, id));
                }
                self.consumer_groups.end_transaction(producer_id, commit);
            }
            self.transactions.apply(record);
        }
        Ok(())
    }
}

impl LeaderStates {
    /// Drops the leader-only state of all kinds, including the changes that aren't queued for the
    /// journal yet.
    pub(crate) fn resign(&mut self) {
        self.consumer_groups.leader = None;
        self.transactions.leader = None;
        self.queues.leader = None;
        self.fencing = None;
    }

    /// Whether this node still has the leader of `kind` that it had in `term`.
    pub(super) fn has(&self, kind: StateKind, term: Term) -> bool {
        match kind {
            StateKind::ConsumerGroups => self.consumer_groups.is_held_in(term),
            StateKind::Transactions => self.transactions.is_held_in(term),
            StateKind::Queues => self.queues.is_held_in(term),
            // These records need no event when they are applied: no client waits for them, and
            // their leaders read their effect from the stores.
            StateKind::Packs | StateKind::Moves | StateKind::ArrivalTimes => false,
        }
    }
}

/// Holds the leader of one kind of replicated state, while this node leads the group.
#[derive(Debug)]
pub struct Seat<L> {
    pub leader: Option<Box<L>>,
    /// The leader's term. It outlasts a leader that has resigned, until `Log::lead` reports that.
    term: Option<Term>,
}

impl<L> Default for Seat<L> {
    fn default() -> Self {
        Seat { leader: None, term: None }
    }
}

impl<L> Seat<L> {
    fn is_held_in(&self, term: Term) -> bool {
        self.leader.is_some() && self.term == Some(term)
    }
}

impl Log {
    /// Creates or drops the leader-only state `L`, so that it exists exactly while this node leads.
    /// Returns whether the state of an earlier term was dropped. That state will never answer the
    /// requests that wait for it.
    #[inline]
    pub(crate) fn lead<L: Lead>(&mut self, recover: impl FnOnce(&Log, Term) -> L) -> bool {
        let led = (self.is_serving() && self.replica.is_leader()).then(|| self.replica.term());
        let led = led.filter(|term| *term == self.applied.term);
        let seat = L::seat(&mut self.leaders);
        if seat.term == led && seat.leader.is_some() == led.is_some() {
            return false;
        }
        // The leadership has changed, so the records of this kind of state that were decided in an
        // earlier term and aren't appended yet are dropped.
        self.control
            .retain(|item| !matches!(item, ControlItem::State(decided) if decided.kind == L::KIND));
        let leader = led.map(|term| Box::new(recover(self, term)));
        std::mem::replace(L::seat(&mut self.leaders), Seat { leader, term: led }).term.is_some()
    }

    /// Queues the state changes that leader `L` has decided for the journal. Returns whether there
    /// were any.
    #[inline]
    pub(crate) fn take_decisions<L: Lead>(&mut self) -> bool {
        let Some(leader) = &mut L::seat(&mut self.leaders).leader else { return false };
        let before = self.control.len();
        self.control.extend(std::iter::from_fn(|| leader.take_batch()).map(ControlItem::State));
        self.control.len() > before
    }
}
