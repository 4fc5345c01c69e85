//! A node's work with its bucket. `docs/dev/bucket.md` has the names of the objects, and the rules.
//!
//! - `link`: opens the bucket at the start
//! - `requests`: sends the shards' requests
//! - `claims`: the objects that say what a cluster or a backup needs
//! - `collector`: deletes what no claim holds
//! - `upkeep`: the thread that checks the bucket, and has backups made and garbage deleted

pub mod claims;
pub mod collector;
pub mod link;
pub(crate) mod requests;
pub(crate) mod upkeep;
