//! A node's work with the bucket of tiered storage. `docs/dev/formats.md` has the names of the
//! objects, and `docs/dev/design.md` the rules.
//!
//! - `link`: opens the bucket when the node starts, and keeps what is known of its health
//! - `requests`: sends the shards' requests to the bucket
//! - `pack_checks`: verifies an uploaded pack in a directory before the local records are deleted
//! - `claims`: reads and writes the objects that list what a cluster or a backup needs
//! - `maintenance`: starts the two threads below
//! - `watch`: the thread that checks whether the bucket can be used
//! - `rounds`: the thread that makes automatic backups, and collects garbage
//! - `error_log`: keeps these threads from repeating an error in the log
//!
//! The decisions about which objects may be deleted are made in `core/packs`.

pub mod claims;
mod error_log;
pub mod link;
pub(crate) mod maintenance;
mod pack_checks;
pub(crate) mod requests;
mod rounds;
mod watch;
