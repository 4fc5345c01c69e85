//! Consumer groups: their members, who reads which partition, and the committed offsets.
//!
//! Consumer groups are a replicated state machine ([`crate::replicated`]). Every replica has the
//! [`Store`]. The leader also has a [`Coordinator`], with the waiting requests and the
//! deadlines. In this module, "group" alone means a consumer group. "The new protocol" is that of
//! KIP-848.
//!
//! - `record`: the records about consumer groups in a journal
//! - `store`: the result of all records that were applied
//! - `live`: the leader's coordinator
//! - `registry`: the leader's working state of each *live* group, each in the form of its protocol.
//!   Its comment explains how the leader works ahead of the store
//! - `outbox`: the answers and records that were decided
//! - `classic/`: the classic protocol, in which the members assign the partitions
//! - `modern/`: the protocol of KIP-848, in which the coordinator assigns the partitions
//! - `consumer`: the requests of members that use the new protocol
//! - `either`: the requests of members that use the classic protocol, for groups of either protocol
//! - `switch`: moves a group with its members from one protocol to the other
//! - `staging`, `store/staged`: who may send offsets within a transaction, and the offsets that
//!   wait for its end
//! - `store/topics`: the topics that a group reads, and which of their partitions are new to it
//! - `room`: limits how much memory all consumer groups may take
//!
//! These modules take events and the time. They know a request only by its number, and hand out
//! [`Record`]s to be appended. An answer that depends on a record is given once the record is
//! applied.
//!
//! Nothing here does I/O, reads a clock, draws a random number or iterates over a hash map.

pub mod classic;
mod consumer;
mod either;
pub mod live;
pub mod modern;
mod outbox;
pub mod record;
mod registry;
mod room;
mod staging;
pub mod store;
mod switch;

#[cfg(test)]
mod tests;

pub use hutong_protocol::model::codec::DecodeError;
pub use live::Coordinator;
pub use record::{ClassicMember, ClassicState, CommittedOffset, Record};
pub use registry::LiveGroup;
pub use store::{Store, StoredGroup, StoredMembers};
