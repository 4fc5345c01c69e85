//! Makes groups from the files on a node's disk.
//!
//! - `open`: recovers a group from its checkpoint and its journal
//! - `loss`: notices that files of a group are missing, or older than the rest
//! - `owner`: notices files of another group or cluster
//! - `last_node`: turns a stopped node into a cluster of its own
//! - `fence`: keeps such a node from giving out a producer id, an epoch or a partition key again
//! - `unmarked`: finds the deleted partitions that its catalog still has
//! - `moves`: ends the moves of partitions that were under way
//! - `progress`: leaves out the offsets whose results a backup may lack
//! - `expiry`: what retention would delete of a backup, and how to hold it

pub mod expiry;
mod fence;
pub mod last_node;
pub mod loss;
pub mod moves;
pub mod open;
mod owner;
pub mod progress;
mod unmarked;
