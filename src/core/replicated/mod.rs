//! The replicated state machine pattern, for all state that a Raft group keeps beside its
//! partitions' records, such as consumer groups and transactions.
//!
//! Every replica has a [`Store`], which only applied records change. The Raft group's leader starts
//! from the store, and keeps a working state that also has its decisions that aren't applied yet.
//! It puts these decisions into an [`Outbox`], which hands out numbered batches for the journal. An
//! answer that depends on a record waits in the outbox until the record is applied. The working
//! state and the outbox live for one term.
//!
//! - `outbox`: the batches of a leader, and the answers and steps that wait for them
//!
//! `shard/log/states` lists the kinds of state, and `shard/api/waitlist` keeps the requests
//! that wait for a leader.

use hutong_protocol::model::codec::DecodeError;

mod outbox;

pub use outbox::{Batch, FollowUp, Outbox};

/// The id of a request that waits for an answer. The shard chooses it, and never uses one twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Caller(pub u64);

/// The result of all applied records of one kind. Equal journals produce equal bytes.
pub trait Store {
    /// Whether the store is as if no record had ever been applied.
    fn is_empty(&self) -> bool;

    /// Appends the store to a checkpoint.
    fn encode(&self, out: &mut Vec<u8>);

    /// Replaces the store by the one in `bytes`, which must contain nothing else.
    ///
    /// # Errors
    /// The bytes aren't a valid encoding of the store.
    fn load(&mut self, bytes: &[u8]) -> Result<(), DecodeError>;
}
