//! Moves a partition from one Raft group, the *source*, to another, the *target*. This is a live
//! migration: copy while clients write, fence the source, copy the rest, and switch. This module
//! has what the two groups store and tell each other. `shard/api/moving` takes the steps:
//!
//! 1. **Begin.** The catalog creates a hidden partition in the target, the *copy*, with a fresh key
//!    (`metadata/moves`).
//! 2. **Copy.** The source's leader sends committed batches, one range of offsets at a time. The
//!    target only takes a range that starts where the copy ends, so repeats are harmless. No byte
//!    of a batch changes. The target uploads tiered records as they come, into packs of its own.
//! 3. **Fence.** When the copy has nearly everything, and the coordinators of open transactions
//!    answer, the source closes the partition to clients.
//! 4. **Adopt.** Once the fence is committed, the source sends the last range and a snapshot of the
//!    partition's other state. The target commits both. Before that, it becomes a participant of
//!    the partition's open transactions.
//! 5. **Finish or reopen.** The catalog takes whichever command comes first. After Finish, the copy
//!    is the partition. After Reopen, the source lifts its fence, and tries again later.
//!
//! Each fence belongs to one numbered *attempt*. The catalog only finishes its present attempt, and
//! a source only lifts a fence whose attempt the catalog has abandoned. So the two groups never
//! both accept records.
//!
//! A transaction that ends in steps 3 to 5 gets a marker in the fenced partition, where no client
//! sees it. Before the adoption, that marker is copied. After the adoption, the target writes a
//! marker of its own, so the copy may differ from the source. Therefore a copy that has inherited
//! open transactions is deleted if the partition is reopened.
//!
//! - `record`, `store`: the records in the journals of both groups, and the state that they make
//! - `snapshot`: the snapshot of the state that a partition has beside its batches
//! - `source_ends`: how far the source has tiered and compacted the partition
//! - `message`: the messages between the leaders of the two groups

mod message;
mod record;
mod snapshot;
mod source_ends;
mod store;

pub use message::{Adoption, Body, CopiedRange, Envelope, Header, Holding, Offer};
pub use record::MoveRecord;
pub use snapshot::{Epochs, StateSnapshot, StateSnapshotPart};
pub use source_ends::SourceEnds;
pub use store::{Arrival, Fence, MoveStore};
