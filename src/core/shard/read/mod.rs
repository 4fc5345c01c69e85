//! Reads the records of partitions. This code knows no request, and sends no response: `api/fetch`
//! does that for consumers, queues, moves and the registry.
//!
//! A read is a *job*, which has one *part* for each partition. `source` reads the parts, and each
//! takes its next records from one of four tiers:
//!
//! 1. `cache`: the journal cache, in memory
//! 2. `journal/`: the journal's files
//! 3. `dense/`: the dense files
//! 4. `bucket/`: the packs in the bucket
//!
//! All tiers use these files:
//!
//! - `ids`: the ids of jobs and parts
//! - `progress`: the parts of a job, and how far each has been read
//! - `partition`: collects the batches of one part
//! - `search`: finds a record by its timestamp
//! - `sieve`: leaves aborted batches out for readers of committed records

pub(crate) mod bucket;
mod cache;
pub(crate) mod dense;
pub(crate) mod ids;
pub(crate) mod journal;
pub(crate) mod partition;
pub(crate) mod progress;
pub(crate) mod search;
mod sieve;
pub(crate) mod source;
