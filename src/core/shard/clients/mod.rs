//! The clients of this shard.
//!
//! - `connections/`: the requests of each client, and the responses in the same order. `throttle`
//!   pauses a connection
//! - `access/`: `mod` has the session of each connection, with its principal
//! - `access/login`, `access/checks`: the steps of a SASL login, and the checks of its tokens
//! - `access/needs`, `access/rights`: the right that each API needs, and whether a client has it
//! - `access/writable`: the same for Produce, with one bit for each topic
//! - `access/gate`: who may speak the peer protocol
//! - `access/quotas`: tracks how much of their quotas clients have used, and pauses them
//! - `access/audit`: reports logins and denials

pub mod access;
pub mod connections;
