//! The algorithms and the protocol name that a handshake offers.

use std::sync::Arc;

use rustls::CipherSuite;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{default_provider, kx_group};

/// A node asks for this protocol in its handshake. So nodes and clients can share a port.
pub(super) const NODE_ALPN: &[u8] = b"hutong-peer";

/// The algorithms of all TLS connections. The cheaper ones come first, except that the key exchange
/// that resists quantum computers leads.
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = default_provider();
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    provider.kx_groups =
        vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(provider)
}
