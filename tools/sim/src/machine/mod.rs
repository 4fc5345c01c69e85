//! The simulated machines.
//!
//! `host` is a machine, and `node` the process on it. `access` has the settings of a process in a
//! run with security.

pub mod access;
mod host;
mod node;

pub use host::{Host, Replica, Work, replicas, true_wallclock};
pub use node::{BASE_PORT, Life, Node, Running, config, holds, joined, newest_release, node_ids};
