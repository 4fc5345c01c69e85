//! Kafka's transactions, as a two-phase commit across Raft groups.
//!
//! A transactional id belongs to one Raft group, its *coordinator*. A Raft group that has records
//! or offsets of a transaction is a *participant*. A *part* is what a transaction writes to: a
//! partition, or the consumer offsets that one Raft group stores. The coordinator records each
//! participant before the participant accepts any data: it *admits* the participant. Participants
//! don't vote. The coordinator decides the *outcome* in one record, and each participant then
//! appends one record with the markers.
//!
//! "Version 1" and "version 2" mean Kafka's `transaction.version`. Version 2 is KIP-890.
//!
//! Transactions are a replicated state machine ([`crate::replicated`]), with a [`TransactionStore`]
//! and a [`TransactionLeader`]. The leader reports no decision before it is applied.
//!
//! - `words`: the small types that all others share
//! - `id_state`: the state of a transactional id, and Kafka's rules for its requests
//! - `record`, `store`: the records in a journal, and the result of all that were applied
//! - `message`: the messages between a coordinator and its participants
//! - `leader`: the leader of one group, which is a coordinator and a participant at once
//! - `coordinator`, `timers`: new epochs, participants and ends; time-outs and expiry
//! - `admissions`: the participants that must know an outcome before a part is added again
//! - `participant`: asks the coordinator before data is accepted, and makes the markers
//! - `outbox`: the records, markers and messages that were decided
//! - `restore`: new producer ids and the ends of open transactions, when journals end at different
//!   moments

mod admissions;
mod coordinator;
mod id_state;
mod leader;
mod message;
mod outbox;
mod participant;
mod record;
mod restore;
mod store;
mod timers;
mod words;

pub use coordinator::EndRequest;
pub use id_state::{IdState, Phase};
pub(crate) use leader::TransactionBounds;
pub use leader::{Context, Numbers, TransactionLeader};
pub use message::{Enrolment, Envelope, Message};
pub use outbox::Ending;
pub use participant::Pass;
pub use record::{Opened, TransactionRecord};
pub use restore::{KnownEnds, fence_all};
pub use store::{StoredId, TransactionStore};
pub use words::{Answer, Caller, Fault, Outcome, Part, Producer, Protocol};

#[cfg(test)]
mod tests;
