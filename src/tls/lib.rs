//! TLS for clients and between nodes. Only this crate names the types of rustls.
//!
//! [`client`] and [`server`] begin a [`negotiation`], which ends in a [`session`]. Both give whole
//! [`records`] to a connection of rustls.
//! [`NodeTls`] holds a node's certificates, and replaces them when their files change.

mod algorithms;
mod certificates;
pub mod client;
pub mod dialer;
mod facts;
pub mod https;
pub mod mistakes;
pub mod negotiation;
mod node;
mod own_cluster;
pub mod pem;
pub mod records;
mod reload;
pub mod secret_file;
pub mod sender;
pub mod server;
pub mod session;
pub mod settings;
#[cfg(test)]
mod tests;
mod trusted;
mod verifiers;

pub use algorithms::provider;
pub use certificates::Expiry;
pub use node::NodeTls;
