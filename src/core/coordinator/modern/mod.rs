//! The consumer groups of KIP-848. Members state their subscriptions and the partitions that they
//! own. The coordinator computes a *target* assignment for each member, and moves the member
//! towards it, one heartbeat at a time. This is a state machine: requests, the time and the topics
//! go in, and records and answers come out.
//!
//! # How the leader works ahead of what is committed
//!
//! The shard that leads a group works with a [`ConsumerGroup`]. Each call applies its records to
//! the group at once and returns them in an [`CallOutcome`]. The caller must
//!
//! 1. append the records to the journal as one batch (`encode_batch`), in the order of the calls,
//!    and each of them once.
//! 2. hold the answer until that batch and all earlier batches of the group are committed. An
//!    answer without records may depend on the group's last batch, so it waits for that one. So a
//!    client never hears of a state that may still be lost. This includes errors.
//! 3. not apply the batch again when it is committed. Followers and restarts do that
//!    ([`ModernState::apply`](state::ModernState::apply)).
//! 4. drop the group when the shard loses the leadership or an append fails. The answers that were
//!    held are dropped, too, and the clients ask the new leader. The group is then built again from
//!    what is committed.
//!
//! A shard that begins to lead calls [`ConsumerGroup::take_over`] with the applied state. Timers
//! aren't part of that, so every member gets a whole session timeout again. The topics that match
//! regular expressions aren't part of it either, since they follow from the catalog. They are found
//! again at the first heartbeat. The hash of the topics then shows whether anything has changed
//! meanwhile.
//!
//! # Why no partition has two owners
//!
//! The state knows who holds a partition ([`ModernState::owner`](state::ModernState::owner)). A
//! member holds it from the moment it is told to use it. That ends when the member says that it has
//! released it, leaves, or is removed for being silent. A partition is only assigned to a member
//! when nobody holds it. Targets say where partitions should go, but give nobody a right to them.
//!
//! # Reading order
//!
//! - `partitions`, `member`, `record`, `state`: the data.
//! - `reconcile`, `assignor`: the decisions.
//! - `request`, `topics` (with `pattern`), `timers`, `pace`: what the decisions depend on.
//! - `group`, `heartbeat`, `offsets`, `describe`: the requests.
//! - `mixed` and `convert` (with `embedded`): classic members in such a group, and switching a
//!   group between the protocols.
//! - `batch`: keeps the records of a request small enough to be written together.

pub mod assignor;
mod batch;
mod codec;
mod convert;
mod describe;
pub mod embedded;
mod group;
mod heartbeat;
pub mod member;
mod mixed;
mod offsets;
mod pace;
pub mod partitions;
pub mod pattern;
mod reconcile;
pub mod record;
pub mod request;
pub mod state;
mod timers;
mod topics;

#[cfg(test)]
mod tests;

pub use assignor::Assignor;
pub use batch::{fits, too_large};
pub use convert::{SwitchedGroup, SwitchedMember};
pub use describe::{CompiledSubscriptions, DescribedGroup, DescribedMember};
pub use group::ConsumerGroup;
pub use hutong_protocol::model::codec::DecodeError;
pub use mixed::{ClassicJoin, ClassicJoinAnswer};
pub use partitions::{PartitionSet, TopicPartition};
pub use record::ModernRecord;
pub use request::{
    CallOutcome, Env, ErrorKind, GroupError, Heartbeat, HeartbeatAnswer, ModernSettings,
};
pub use state::{GroupState, ModernState};
pub use timers::Fenced;
pub use topics::Topics;
