//! TLS for clients and between nodes. Only this crate names the types of rustls.
//!
//! [`client`] and [`server`] begin a [`negotiation`], which ends in a [`session`]. That opens and
//! seals [`records`] with its `keys`.
//! [`NodeTls`] holds a node's certificates, and replaces them when their files change.

mod aead;
mod certificates;
pub mod client;
mod control;
pub mod dialer;
mod facts;
pub mod https;
mod keys;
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

use std::sync::Arc;

use rustls::CipherSuite;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{default_provider, kx_group};

pub use certificates::Expiry;
pub use node::NodeTls;

/// A node asks for this protocol in its handshake. So nodes and clients can share a port.
const NODE_ALPN: &[u8] = b"hutong-peer";

/// The algorithms of all TLS connections. The cheaper ones come first, except that the key exchange
/// that resists quantum computers leads.
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = default_provider();
    provider.cipher_suites.sort_by_key(|it| it.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    provider.kx_groups =
        vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(provider)
}
