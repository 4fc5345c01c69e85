//! The sockets of one thread: waits for them, and splits what they receive into frames.
//!
//! These are plain non-blocking sockets with epoll, without an executor. A generator must know
//! exactly when it sent a request, so nothing else may decide when its code runs.

pub mod connection;
pub mod frames;
pub mod links;
pub mod poller;
pub mod renewal;
