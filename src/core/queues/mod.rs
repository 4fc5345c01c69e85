//! Queues, which implement Kafka's share groups. A *queue* is one share group's state in one
//! partition, and only lists the unfinished records. It names offsets and never positions, so it
//! doesn't keep the journal from being trimmed.
//!
//! A queue has one *priority level* for each priority. Every record before a level's `next` offset
//! is finished, unless it is in one of two kinds of ranges. An *offset range* (`RangeState`)
//! *lists* records that wait for a delivery or a dead letter, or that a consumer holds. A *delayed
//! range* (`DelayedRange`) only sums up delayed records, which are read again when the earliest is
//! due. A record is *dying* while it waits for its dead letter.
//!
//! - `ranges`: ranges of offsets, each with a value
//! - `record`, `store`: the records in the journal, and their result on every replica
//! - `leader`: the queues that a Raft group's leader works on, and its decisions
//! - `live`, `priority_level`: one such queue with its locks, and the records that it delivers next
//! - `retries`, `chains`: the order of delivery among failed records, and among those of one key
//! - `count`, `jobs`: count records for operators, and list them
//! - `acknowledge`: the ends of deliveries
//! - `classify`: classifies records by priority, filter and due time
//! - `letters`: dead letters
//! - `snapshot`: a queue's state snapshot, which a mirror copies to another cluster
//! - `members`: the members of share groups, and their partitions
//! - `message`: the request for a queue's state, from a coordinator to a partition's leader

mod acknowledge;
mod chains;
mod classify;
mod count;
mod jobs;
mod leader;
mod letters;
mod live;
pub mod members;
pub mod message;
mod priority_level;
mod ranges;
mod record;
mod retries;
mod snapshot;
mod store;

#[cfg(test)]
mod tests;

pub use acknowledge::{Acknowledgement, AcknowledgementBatch, QueueRefusal, acknowledgements};
pub use chains::KeyBacklog;
pub use count::CountingRead;
pub use jobs::FirstRanges;
pub use leader::QueueLeader;
pub use letters::{LetterSource, Letters};
pub use live::{Counts, Env, Kind, Live, NextRead, Oldest, Owner, Rules, Want};
pub use priority_level::Bound;
pub use record::{Edit, ImportedState, QueueId, QueueRecord};
pub use store::{Footprint, Queue, QueueStore};
