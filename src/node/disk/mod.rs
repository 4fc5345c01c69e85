//! Makes, reads and removes segments and dense files.
//!
//! - `segment_files`: makes, recycles and replaces segments and other files in helper threads
//! - `journal_files`: the open files of a shard
//! - `segment_source`: reads segments for recovery and the offline tools
//! - `dense_worker`, `dense_files/`: the thread that does the jobs on dense files, and its access
//!   to the disk
//! - `ring`: the sizes that bound a node's segments, including the recycled ones
//! - `recycled`: keeps the files of removed segments, for new segments and for dense files
//! - `removed`: frees the space of removed files bit by bit
//! - `zeros`: fills new segments with zeros while that makes journal writes faster
//! - `budget/`: divides what the journals leave of the disk among all other work
//! - `disk_room`: decides whether the disk has room for another segment
//! - `in_place`: keeps copied files, and those on btrfs, writable on a full disk
//! - `sync_probe`: measures which way to write is faster on this disk
//! - `failure`: tells a full disk from other errors

pub mod budget;
pub mod dense_files;
pub mod dense_worker;
pub mod disk_room;
pub mod failure;
pub(crate) mod in_place;
pub mod journal_files;
pub mod recycled;
pub mod removed;
pub mod ring;
pub mod segment_files;
pub mod segment_source;
pub mod sync_probe;
pub mod zeros;
