//! Offline recovery: makes a cluster out of a stopped node's files, or out of a backup. No running
//! shard uses this code.
//!
//! - `last_node`: turns a stopped node into a cluster of its own
//! - `fence`: keeps such a node from giving out a producer id, an epoch or a partition key again
//! - `unmarked`: finds deleted partitions that such a node's catalog still lists
//! - `moves`: ends the moves of partitions that were under way
//! - `progress`: drops the committed offsets whose processing results a backup may lack
//! - `expiry`: what retention would delete of a restored backup

pub mod expiry;
mod fence;
pub mod last_node;
pub mod moves;
pub mod progress;
mod unmarked;
