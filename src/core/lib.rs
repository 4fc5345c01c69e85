//! THE CORE: events and the time go in, and actions come out. It does no I/O and has no clock, so
//! the same code runs in the broker and in the simulator.
//!
//! - `journal`: the journal of one Raft group, as data structures
//! - `dense`: the files in which records stay after the journal
//! - `replica`: one member of a Raft group
//! - `partition`: a partition as consumers see it
//! - `replicated`: the shape that the next five share
//! - `coordinator`: consumer groups and their offsets
//! - `transactions`: transactions, and how they end
//! - `queues`: the queues of share groups, and their members
//! - `packs`: the old records that lie in a bucket
//! - `moves`: the seals and the copies of partitions that move to another Raft group
//! - `metadata`: the catalog of topics, settings and nodes
//! - `shard`: joins them all. Begin with `shard/boundary`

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
