//! Questions about share groups, and a consumer of one.
//!
//! - `describe`: a group's members, and how far it has come in each partition
//! - `holding`: the queues for which retention waits
//! - `member`: joins a group, sends heartbeats and leaves
//! - `session`: acquires and acknowledges records at one broker

pub mod describe;
pub mod holding;
pub mod member;
pub mod session;
