//! Spends the CPU time that TLS would take to encrypt requests, for a run in plain text.
//!
//! On a small machine the generator's own work shows in the latency. With this, two runs only
//! differ in what TLS costs the broker.

use std::fmt;

use hutong::runtime::tls::aead::{Aead, TAG_BYTES};
use hutong::runtime::tls::records::PLAIN_BYTES_MAX;

/// The cipher that a broker prefers. Nothing that it seals is sent, so key and nonce are no secret.
pub struct MockTls(Aead);

impl Default for MockTls {
    fn default() -> MockTls {
        MockTls(Aead::aes_128_gcm(&[0; 16]))
    }
}

impl MockTls {
    /// Encrypts `requests` in pieces of a record's size.
    pub fn seal(&self, requests: &[u8]) -> Vec<u8> {
        let records = requests.chunks(PLAIN_BYTES_MAX);
        let mut sealed = Vec::with_capacity(requests.len() + records.len() * TAG_BYTES);
        for record in records {
            self.0.seal(Default::default(), &[], (record, &[]), &mut sealed);
        }
        sealed
    }
}

impl fmt::Debug for MockTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MockTls")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_byte_is_encrypted_once() {
        let sealed = MockTls::default().seal(&vec![0; 40_000]);
        assert_eq!(sealed.len(), 40_000 + 3 * TAG_BYTES);
        assert!(!sealed.windows(8).any(|it| it == [0; 8]));
    }
}
