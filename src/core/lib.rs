//! THE CORE of the broker, as a sans-I/O state machine: events and the time go in, and actions come
//! out. It does no I/O and has no clock, so the same code runs in the broker and in the simulator.
//!
//! - `journal`: the journal of one Raft group, as data structures. The journal is the Raft log
//! - `dense`: the files that hold records after they have left the journal
//! - `replica`: one member of a Raft group
//! - `partition`: a partition as consumers see it
//! - `replicated`: the common structure of the replicated state machines in the next five modules
//! - `coordinator`: consumer groups and their offsets
//! - `transactions`: transactions, and how they end
//! - `queues`: the queues of share groups, and their members
//! - `packs`: tiered storage, which keeps old records in a bucket
//! - `moves`: the state of partitions that move to another Raft group
//! - `metadata`: the catalog of topics, settings and nodes
//! - `shard`: combines all of these modules. Begin with `shard/boundary`, and then `shard/turn`

#![forbid(unsafe_code)]

pub mod coordinator;
pub mod dense;
pub mod journal;
pub mod metadata;
pub mod moves;
pub mod packs;
pub mod partition;
pub mod queues;
pub mod replica;
pub mod replicated;
pub mod shard;
pub mod transactions;
