//! Tiered storage: the records of a Raft group that lie in a bucket.
//!
//! A *pack* is a file of record batches (a dense file) that the group's leader has uploaded. A pack
//! is *live* from the journal record that adds it to the one that drops or replaces it. Packs cover
//! a partition without a gap, from its log start to its *packed end*, the first offset that isn't
//! uploaded yet. An *index* is an object that lists the blocks of many packs, so that checkpoints
//! stay small.
//!
//! Each cluster has a random number, its *owner*, with which the names of its objects begin. A
//! *claim* is a small object that lists the objects that a cluster or a backup still needs.
//!
//! - `name`: the names of packs and indexes
//! - `record`: the journal records about packs, and the bytes of an index
//! - `store`: the state that every replica has: the live objects, and the packed ends
//! - `list`, `row`: all packed blocks, on the replicas that read them
//! - `claims`: the contents of claims, and the objects that they protect from deletion
//! - `claim_names`: the kinds of claims, and what their names tell about owners
//! - `collector`: deletes old claims, and the objects that no claim holds
//! - `backups`: finds the newest backup
//! - `adoption`: finds what is deleted if one owner takes over another one's objects
//! - `ancestry`: proves that one cluster has had the records of another one

pub mod adoption;
mod ancestry;
pub mod backups;
pub mod claim_names;
pub mod claims;
pub mod collector;
mod list;
mod name;
pub mod record;
mod row;
mod store;

pub use list::{PackList, Use};
pub use name::{Name, Span};
pub use record::{Pack, PackRecord, UploadedIndex};
pub use store::{PackStore, UploadedEnd};

#[cfg(test)]
mod tests;
