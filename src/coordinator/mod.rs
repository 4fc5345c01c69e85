//! Consumer groups: their members, who reads which partition, and the committed offsets.
//!
//! There are two kinds of state. The [`Store`] is the result of all records in a Raft group's
//! journal. Every replica has it, only applied entries change it, and a new leader starts from
//! it. The live state belongs to the leader alone. It says who waits for what, and until when.
//!
//! - [`classic`] has the protocol of groups whose members assign the partitions themselves.
//! - [`modern`] has the protocol of KIP-848, in which the coordinator assigns.
//! - `registry` has all live groups, each in the form of its protocol.
//! - `outbox` has what was decided: answers, and records to be appended.
//! - `consumer` handles requests of the new protocol.
//! - `either` handles requests of the classic protocol for groups of either protocol.
//! - `switch` moves a group with its members from one protocol to the other.
//! - `staging` decides who may send offsets within a transaction.
//! - `room` limits how much memory all groups take.
//!
//! These modules take events and the time. Callers are plain numbers to them. They hand out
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

pub use crate::model::codec::DecodeError;
pub use live::Coordinator;
pub use record::{ClassicMember, ClassicState, CommittedOffset, Record};
pub use registry::LiveGroup;
pub use store::{Members, Store, StoredGroup};
