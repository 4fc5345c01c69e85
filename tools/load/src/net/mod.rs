//! The sockets of one thread: waits for them, and splits what they receive into frames.
//!
//! These are plain non-blocking sockets with epoll, without an executor. A generator must know
//! exactly when it sent a request, so nothing else may decide when its code runs.
//!
//! - `links`: the event loop of every command, which also makes lost connections again
//! - `calls`: requests over links to whichever broker leads, matched with their responses
//! - `connection`, `poller`: one socket with its buffers, and the wait for many
//! - `frames`: encodes requests and decodes responses
//! - `renewal`: logs in again before a SASL session ends

pub mod calls;
pub mod connection;
pub mod frames;
pub mod links;
pub mod poller;
pub mod renewal;
