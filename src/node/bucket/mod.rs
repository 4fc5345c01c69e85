//! A node's work with its bucket. `docs/dev/bucket.md` has the names of the objects, and the rules.
//!
//! - `link`: opens the bucket at the start
//! - `requests`: sends the shards' requests
//! - `pack_checks`: reads a pack in a directory before its records leave the disk
//! - `claims`: the objects that say what a cluster or a backup needs
//! - `upkeep`: the thread that checks the bucket, and has backups made and garbage deleted
//!
//! What may be deleted is decided in `core/packs`.

pub mod claims;
pub mod link;
mod pack_checks;
pub(crate) mod requests;
pub(crate) mod upkeep;
