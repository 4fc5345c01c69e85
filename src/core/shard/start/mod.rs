//! Opens Raft groups from the files on a node's disk.
//!
//! - `open`: recovers a group from its checkpoint and its journal
//! - `loss`: notices that files of a group are missing, or older than the rest
//! - `owner`: notices files of another group or cluster

pub mod loss;
pub mod open;
pub(super) mod owner;
