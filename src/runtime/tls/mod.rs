//! TLS for clients and between nodes. Only this folder names the types of rustls.
//!
//! [`client`] and [`server`] begin a [`negotiation`], which ends in a [`session`]. That opens and
//! seals [`records`].
//! [`NodeTls`] holds a node's certificates, and replaces them when their files change.

mod certificates;
pub mod client;
mod control;
pub mod https;
pub mod mistakes;
pub mod negotiation;
mod node;
mod own_cluster;
pub mod pem;
pub mod records;
mod reload;
pub mod server;
pub mod session;
#[cfg(test)]
mod tests;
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
    #[cfg(target_arch = "x86_64")]
    use_wide_aes(&mut provider);
    provider.cipher_suites.sort_by_key(|it| it.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    provider.kx_groups =
        vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(provider)
}

/// aws-lc only uses the AES instructions for several blocks on CPUs with AVX-512. On others that
/// have them, such as AMD's Zen 3, ring seals and opens records twice as fast.
#[cfg(target_arch = "x86_64")]
fn use_wide_aes(provider: &mut CryptoProvider) {
    use rustls::crypto::ring::cipher_suite::{TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384};
    if !is_x86_feature_detected!("vaes") || is_x86_feature_detected!("avx512f") {
        return;
    }
    // A suite of TLS 1.2 also lists signatures, and ring knows fewer of them.
    let faster = [TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384];
    for suite in &mut provider.cipher_suites {
        *suite = faster.into_iter().find(|it| it.suite() == suite.suite()).unwrap_or(*suite);
    }
}
