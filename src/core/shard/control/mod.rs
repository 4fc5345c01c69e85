//! What shard 0 does for the whole node.
//!
//! - `confirmations`: a quorum read, by which a majority confirms that the catalog is current
//! - `catalog_lag`: notices that the catalog stays behind that of another node
//! - `links`: which nodes run, and which of them don't reach each other
//! - `reports`: the sizes and the traffic of all groups
//! - `traffic_window`: finds the shards that stay overloaded

pub(crate) mod catalog_lag;
pub(crate) mod confirmations;
pub(crate) mod links;
pub(crate) mod reports;
pub(crate) mod traffic_window;
