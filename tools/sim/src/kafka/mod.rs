//! Kafka's protocol, as the clients see it.
//!
//! `wire` encodes frames and records. `topics` has the topics that clients know. `connection` has
//! the requests that are under way, and their replies. `fetch_session`, `groups`, `shares` and
//! `transactions` have the data of those parts of the protocol, and `deliveries` those of
//! idempotent producers. `policies` knows what a topic may delete.

mod connection;
pub mod deliveries;
mod fetch_session;
mod groups;
mod policies;
pub mod shares;
mod topics;
mod transactions;
pub mod wire;

pub use connection::{Asked, Circumstances, Connection, EARLIEST, LATEST, Reply, What};
pub use fetch_session::FetchSession;
pub use groups::{
    BOTH, Identity, OwnedPartitions, Speaker, assigned, assignment, claim, subscription,
};
pub use policies::{Policies, Policy};
pub use topics::{Keyed, Topic, Topics};
pub use transactions::{Answer, Epoch, Gain, Grant, Question, Reaction, Sender, Source, Step};
pub use wire::{
    Batch, Fetched, FetchedPart, LastRead, Record, RecordId, Role, SentBatch, response, text,
};
