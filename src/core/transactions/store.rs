//! The committed state of a group's transactions: the result of all records that were applied.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::id_state::{IdState, Phase};
use super::record::{Opened, TransactionRecord};
use super::words::Part;
use crate::replicated;
use hutong_protocol::model::codec::DecodeError;

/// The ids whose coordinator a group is, and the transactions in which it takes part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionStore {
    ids: BTreeMap<Rc<str>, StoredId>,
    open: BTreeMap<i64, Opened>,
}

/// One transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredId {
    pub state: IdState,
    /// The partitions and offsets that a client of transaction version 1 has added to the open
    /// transaction.
    pub parts: Vec<Part>,
}

impl TransactionStore {
    /// Applies the change that a record describes.
    pub fn apply(&mut self, record: TransactionRecord) {
        match record {
            TransactionRecord::Id { id, state } => match self.ids.get_mut(&id) {
                Some(stored) if state.phase == Phase::Ongoing => stored.state = state,
                Some(stored) => *stored = StoredId { state, parts: Vec::new() },
                None => {
                    self.ids.insert(id, StoredId { state, parts: Vec::new() });
                }
            },
            TransactionRecord::Added { id, parts } => {
                if let Some(stored) = self.ids.get_mut(&id) {
                    stored.parts.extend(parts);
                }
            }
            TransactionRecord::Expired { id } => {
                self.ids.remove(&id);
            }
            TransactionRecord::Opened(opened) => {
                self.open.insert(opened.producer.id, opened);
            }
            TransactionRecord::Ended { producer_id, .. } => {
                self.open.remove(&producer_id);
            }
        }
    }

    /// A transactional id whose coordinator this group is.
    pub fn id(&self, id: &str) -> Option<&StoredId> {
        self.ids.get(id)
    }

    /// All transactional ids whose coordinator this group is, sorted.
    pub fn ids(&self) -> impl ExactSizeIterator<Item = (&Rc<str>, &StoredId)> {
        self.ids.iter()
    }

    /// The transaction that a producer has open in this group.
    pub fn opened(&self, producer_id: i64) -> Option<&Opened> {
        self.open.get(&producer_id)
    }

    /// All transactions that are open in this group, by producer id.
    pub fn all_opened(&self) -> impl Iterator<Item = &Opened> {
        self.open.values()
    }

    /// Whether there is neither an id nor an open transaction.
    pub fn is_empty(&self) -> bool {
        self.ids.is_empty() && self.open.is_empty()
    }

    /// Appends the store, as the records that lead to it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        for (id, StoredId { state, parts }) in &self.ids {
            TransactionRecord::Id { id: id.clone(), state: state.clone() }.encode(out);
            if !parts.is_empty() {
                TransactionRecord::Added { id: id.clone(), parts: parts.clone() }.encode(out);
            }
        }
        self.all_opened().for_each(|opened| TransactionRecord::Opened(opened.clone()).encode(out));
    }

    /// Reads the store in `bytes`, which must contain nothing else.
    ///
    /// # Errors
    /// The bytes aren't a valid encoding of the store.
    pub fn decode(bytes: &[u8]) -> Result<TransactionStore, DecodeError> {
        let mut store = TransactionStore::default();
        for record in TransactionRecord::decode_all(bytes) {
            store.apply(record?);
        }
        Ok(store)
    }
}

impl replicated::Store for TransactionStore {
    fn is_empty(&self) -> bool {
        self.is_empty()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn load(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        TransactionStore::decode(bytes).map(|store| *self = store)
    }
}
