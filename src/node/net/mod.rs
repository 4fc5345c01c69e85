//! Accepts and dials connections, and moves their frames.
//!
//! - `listener`: accepts clients and other nodes
//! - `wildcard`: lets `[::]` mean all addresses, also on a kernel without IPv6
//! - `shared_port`: passes the clients of a listener with one port to the shards that they name
//! - `connection`: reads frames from a client or another node, and writes the responses.
//!   `connection/entrance` has the TLS handshake of an accepted connection
//! - `unauthenticated`: the limit on connections that haven't logged in
//! - `dial`: connects to a shard of another node
//! - `transport`: a socket with or without TLS
//! - `frames`, `buffers`: cut received bytes into frames, and recycle the buffers for them
//! - `node_connection`: connects to a node from outside its cluster, and asks it one question at a
//!   time
//! - `journal_client`: asks a running node about its journals

pub mod buffers;
pub mod connection;
pub mod dial;
pub mod frames;
pub mod journal_client;
pub mod listener;
pub mod node_connection;
pub mod shared_port;
pub mod transport;
pub mod unauthenticated;
pub mod wildcard;
