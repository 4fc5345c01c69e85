//! Opens Raft groups from the files on a node's disk.
//!
//! - `open`: recovers a group from its checkpoint and its journal
//! - `loss`: notices that files of a group are missing, or older than the rest
//! - `owner`: notices files of another group or cluster
//! - `last_node`: turns a stopped node into a cluster of its own
//! - `fence`: keeps such a node from giving out a producer id, an epoch or a partition key again
//! - `unmarked`: finds deleted partitions that such a node's catalog still lists
//! - `moves`: ends the moves of partitions that were under way
//! - `progress`: drops the committed offsets whose processing results a backup may lack
//! - `expiry`: what retention would delete of a restored backup

pub mod expiry;
mod fence;
pub mod last_node;
pub mod loss;
pub mod moves;
pub mod open;
mod owner;
pub mod progress;
mod unmarked;
