//! Moves a partition from one Raft group, the *source*, to another, the *target*. This module has
//! what the two groups store and tell each other. `shard/moving` takes the steps:
//!
//! 1. **Begin.** The catalog gives a hidden *copy* a fresh key in the target (`metadata/moves`).
//! 2. **Copy.** The source's leader sends committed batches, one *excerpt* at a time. An excerpt
//!    only fits where the copy ends, so repeats are harmless. No byte of a batch changes.
//!    The target uploads tiered records as they come, into packs of its own.
//! 3. **Seal.** When the copy has nearly everything, and the coordinators of open transactions
//!    answer, the source closes the partition to clients.
//! 4. **Adopt.** Once the seal is committed, the source sends the last excerpt and an *image* of
//!    the partition's other state. The target commits both. Before that, it becomes a participant
//!    of the partition's open transactions.
//! 5. **Finish or reopen.** The catalog takes whichever command comes first. After Finish, the copy
//!    is the partition. After Reopen, the source lifts its seal, and seals again later.
//!
//! Each seal belongs to one *attempt*. The catalog only finishes its present attempt, and a source
//! only lifts a seal whose attempt the catalog has given up. So never do both groups take records.
//!
//! A transaction that ends in steps 3 to 5 gets a marker in the sealed partition, where no client
//! sees it. Before the adoption, that marker is copied. After it, the copy gets a marker of its
//! own. So a copy with inherited transactions is deleted if the partition is reopened.
//!
//! - `record`, `store`: the records in the journals of both groups, and their result
//! - `image`: the state that a partition has beside its batches
//! - `source_ends`: how far the source has tiered and compacted the partition
//! - `message`: what the leaders of the two groups send each other

mod image;
mod message;
mod record;
mod source_ends;
mod store;

pub use image::{Epochs, Image, ImagePart};
pub use message::{Adoption, Body, Envelope, Excerpt, Header, Holding, Offer};
pub use record::Record;
pub use source_ends::SourceEnds;
pub use store::{Arrival, Seal, Store};
