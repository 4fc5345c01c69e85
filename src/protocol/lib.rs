//! The types, limits and wire protocols that all of Hutong shares. Nothing here does I/O.
//!
//! - `model`: ids, positions, times and other plain values
//! - `limits`: the limits and sizes of the core and the node
//! - `kafka`: the protocol of clients
//! - `duplex`: the frames that nodes send to each other
//! - `security`: logins, principals and ACLs

#![forbid(unsafe_code)]

pub mod duplex;
pub mod kafka;
pub mod limits;
pub mod model;
pub mod security;
