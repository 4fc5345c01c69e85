//! What goes into a shard and what comes out of it, and small types that the other folders share.

pub mod access;
pub mod config;
pub mod endpoints;
pub mod ends;
pub mod input;
pub mod message;
pub mod output;
pub mod tickets;
