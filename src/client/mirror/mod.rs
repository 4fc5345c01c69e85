//! Copies topics from any Kafka cluster to Hutong, with their offsets.
//!
//! To the *source* a mirror is a consumer of committed records. It keeps no state: the ends of the
//! *copies* on the *target* say where to go on.
//!
//! - `survey`: the topics of both clusters, and the ends of their partitions
//! - `settings`: creates the copies, and keeps their settings like the source's
//! - `fetch`: the Fetch requests
//! - `cursor`: turns the source's batches into those of the copy
//! - `audit`: finds out whether the copy of a partition may go on
//! - `stream`, `reader`, `writer`: the threads that carry the records
//! - `partitions`: gives each partition a stream, and a new one after a failure
//! - `groups`, `queues`: read the places of groups, and copy them
//! - `verdict`: decides whose place counts, the source's or the target's
//! - `access`, `receipts`: compare and copy ACLs and quotas, each only once
//! - `expiry`: finds the records that retention will delete after a promotion
//! - `notes`: tells the user of each trouble once
//! - `run`: drives all of these

pub mod access;
pub mod audit;
mod cursor;
pub mod expiry;
mod fetch;
pub mod groups;
mod notes;
mod partitions;
mod queues;
mod reader;
mod receipts;
pub mod run;
pub mod settings;
mod stream;
pub mod survey;
pub mod verdict;
pub mod writer;
