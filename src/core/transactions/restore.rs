//! Transactions in journals that end at different moments, as those of a backup do.
//!
//! A coordinator whose journal ends before those of its participants would reuse epochs and
//! transaction numbers that they have seen. So every transactional id gets a new producer id, and
//! no transaction stays open. The result is an ordinary state: coordinators that owe outcomes to
//! their participants.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;

use super::id_state::{IdState, Phase};
use super::record::{Opened, TransactionRecord};
use super::store::TransactionStore;
use super::words::Outcome;
use hutong_protocol::model::ids::RaftGroupId;

/// Whether each transaction has committed, by producer id and number, as far as any journal tells.
#[derive(Debug, Default)]
pub struct KnownEnds(BTreeMap<(i64, u64), bool>);

impl KnownEnds {
    /// Notes the transaction outcomes in a Raft group's checkpoint.
    pub(crate) fn note_store(&mut self, store: &TransactionStore) {
        store.ids().for_each(|(_, stored)| self.note_state(&stored.state));
    }

    /// Notes the transaction outcomes in a record that is about to be applied to `store`.
    pub(crate) fn note_record(&mut self, record: &TransactionRecord, store: &TransactionStore) {
        match record {
            TransactionRecord::Id { state, .. } => self.note_state(state),
            TransactionRecord::Ended { producer_id, commit } => {
                if let Some(opened) = store.opened(*producer_id) {
                    self.note(*producer_id, opened.number, *commit);
                }
            }
            TransactionRecord::Added { .. }
            | TransactionRecord::Expired { .. }
            | TransactionRecord::Opened(_) => {}
        }
    }

    fn note_state(&mut self, state: &IdState) {
        for (_, outcome) in &state.unconfirmed {
            self.note(outcome.producer.id, outcome.number, outcome.commit);
        }
        // The phase `Aborted` proves nothing, since it may follow a commit of the same number.
        if state.phase == Phase::Committed {
            let producer = state.former.map_or(state.producer, |(former, _)| former);
            self.note(producer.id, state.number, true);
        }
    }

    /// Notes an outcome. When a cluster is recovered from its last node, that node may have a
    /// decision that the other nodes had replaced. Then its journals disagree, and the abort wins.
    fn note(&mut self, producer_id: i64, number: u64, commit: bool) {
        *self.0.entry((producer_id, number)).or_insert(commit) &= commit;
    }

    /// The outcome for an open transaction: an abort, unless a journal shows that it has committed.
    pub(crate) fn outcome_of(&self, &Opened { producer, number, .. }: &Opened) -> Outcome {
        Outcome { producer, number, commit: self.0.get(&(producer.id, number)) == Some(&true) }
    }
}

/// Fences all producers, and ends their open transactions. A transaction is aborted unless it is
/// known to have committed. `stores` has all groups, and `new_id` takes an unused producer id.
///
/// # Errors
/// The error of `new_id`.
pub fn fence_all<E>(
    stores: &mut BTreeMap<RaftGroupId, &mut TransactionStore>,
    ends: &KnownEnds,
    mut new_id: impl FnMut() -> Result<i64, E>,
) -> Result<(), E> {
    let mut states: BTreeMap<(RaftGroupId, Rc<str>), IdState> = BTreeMap::new();
    for (coordinator, store) in stores.iter() {
        for (id, stored) in store.ids() {
            let IdState { timeout_ms, number, since, .. } = stored.state;
            let state = IdState { number, ..IdState::new(new_id()?, timeout_ms, since) };
            states.insert((*coordinator, id.clone()), state);
        }
    }
    for (group, store) in stores.iter() {
        for opened in store.all_opened() {
            // The coordinator's journal may end before the id's first use.
            let state = match states.entry((opened.coordinator, opened.id.clone())) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => {
                    unknown.insert(IdState::new(new_id()?, opened.timeout_ms, opened.since))
                }
            };
            // InitProducerId waits for the outcomes up to this number.
            state.number = state.number.max(opened.number);
            state.unconfirmed.push((*group, ends.outcome_of(opened)));
        }
    }
    for ((coordinator, id), mut state) in states {
        state.unconfirmed.sort_by_key(|(_, outcome)| outcome.number);
        if let Some(store) = stores.get_mut(&coordinator) {
            store.apply(TransactionRecord::Id { id, state });
        }
    }
    Ok(())
}
