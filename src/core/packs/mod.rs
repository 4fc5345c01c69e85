//! The records of a Raft group that lie in a bucket.
//!
//! A *pack* is a dense file that the group's leader has uploaded. It counts once a record in the
//! journal says so. Packs cover a partition from its log start to its *packed end*, without a gap.
//! An *index* is an object that lists the blocks of many packs, so that checkpoints stay small.
//!
//! - `name`: the names of objects
//! - `record`: the records in the journal, and the bytes of an index
//! - `store`: what every member knows: the objects that count, and the packed ends
//! - `list`, `row`: all packed blocks, on the members that read them
//! - `claims`: which objects a collector must leave alone
//! - `claim_names`: the kinds of claims, and what their names tell of owners
//! - `collector`: deletes old claims, and the objects that no claim holds
//! - `backups`: which backup is the newest
//! - `adoption`: what it costs if one owner takes another over, and whether records may be lost

pub mod adoption;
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
pub use record::{Index, Pack, Record};
pub use store::{End, Store};

#[cfg(test)]
mod tests;
