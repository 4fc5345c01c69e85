//! Drives shards in tests, in one thread and in simulated time.
//!
//! A [`Cluster`] gives its shards a [`Disk`] and a network, and a [`Node`] is a cluster of one.
//! `requests` and `admin` build requests, [`frame`] encodes them, and [`errors()`] looks through a
//! response. `sasl`, `fetch_session`, `shares` and `transactions` are the client's side of those
//! protocols. `server` is for the tests that need a real process.

pub mod admin;
mod closed_port;
mod cluster;
mod dice;
mod disk;
mod errors;
pub mod fetch_session;
pub mod node;
pub mod requests;
pub mod sasl;
pub mod server;
pub mod shares;
mod skip;
mod temp_dir;
pub mod transactions;
mod wire;

pub use closed_port::ClosedPort;
pub use cluster::clients::{Call, Outcome, PATIENCE_MS};
pub use cluster::mending::GroupCopy;
pub use cluster::{Cluster, START_MS};
pub use dice::Dice;
pub use disk::Disk;
pub use errors::{Errors, errors, unless};
pub use node::Node;
pub use skip::or_skip;
pub use temp_dir::TempDir;
pub use wire::{CORRELATION_ID, decode, frame, with_length};
