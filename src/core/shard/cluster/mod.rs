//! The cluster as this shard knows it.
//!
//! - `view/`: the nodes, and the leader and the members of each group
//! - `catalog_partitions`: creates and removes the partitions of groups as the catalog says
//! - `catalog_control`: holds this shard's copy of the catalog, and changes the catalog
//! - `changes`: remembers who asked for each change, for the audit log
//! - `repeats`: finds out whether a change whose leader was lost was committed, and retries it
//! - `partition_traffic`: finds the busiest partitions of this shard

pub mod catalog_control;
mod catalog_partitions;
pub mod changes;
pub(crate) mod partition_traffic;
mod repeats;
pub mod view;
