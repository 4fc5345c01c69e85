//! Where a record of TLS ends, and the keys that open and seal records after the handshake.
//!
//! The ciphers, the nonces and the derivation of new keys are those of rustls. This file only
//! counts the records of each key.

use std::ops::Range;

use rustls::client::ClientConnectionData;
use rustls::crypto::cipher::{
    AeadKey, InboundOpaqueMessage, Iv, MessageDecrypter, MessageEncrypter, OutboundChunks,
    OutboundPlainMessage,
};
use rustls::kernel::KernelConnection;
use rustls::server::ServerConnectionData;
use rustls::{
    ConnectionTrafficSecrets, ContentType, Error, ExtractedSecrets, InvalidMessage,
    ProtocolVersion, SupportedCipherSuite,
};

/// The type, the version and the length.
const HEADER_BYTES: usize = 5;
/// The most plain text in a record.
pub(super) const PLAIN_BYTES_MAX: usize = 16 << 10;
/// The longest record, with its header (RFC 5246, 6.2.3).
pub const RECORD_BYTES_MAX: usize = HEADER_BYTES + PLAIN_BYTES_MAX + 2048;

/// The length of the first record of `wire`, if all of it is there.
pub(super) fn whole_record(wire: &[u8]) -> Result<Option<usize>, Error> {
    let Some(&[kind, major, _, high, low]) = wire.first_chunk() else { return Ok(None) };
    let bytes = HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]));
    if matches!(ContentType::from(kind), ContentType::Unknown(_)) || major != 3 {
        return Err(InvalidMessage::InvalidContentType.into());
    }
    if bytes > RECORD_BYTES_MAX {
        return Err(Error::PeerSentOversizedRecord);
    }
    Ok((bytes <= wire.len()).then_some(bytes))
}

/// The secrets of a connection, from which rustls derives new keys.
pub(super) enum Secrets {
    Client(KernelConnection<ClientConnectionData>),
    Server(KernelConnection<ServerConnectionData>),
}

/// The current key of each direction, and the number of its next record.
pub(super) struct Keys {
    pub(super) secrets: Secrets,
    pub(super) suite: SupportedCipherSuite,
    opener: (u64, Box<dyn MessageDecrypter>),
    sealer: (u64, Box<dyn MessageEncrypter>),
}

impl Keys {
    /// Goes on where the handshake has ended.
    pub(super) fn new(first: ExtractedSecrets, secrets: Secrets) -> Result<Keys, Error> {
        let suite = match &secrets {
            Secrets::Client(it) => it.negotiated_cipher_suite(),
            Secrets::Server(it) => it.negotiated_cipher_suite(),
        };
        let (opener, sealer) = (opener(suite, first.rx)?, sealer(suite, first.tx)?);
        Ok(Keys { secrets, suite, opener, sealer })
    }

    /// Only TLS 1.3 can change its keys.
    pub(super) fn is_tls13(&self) -> bool {
        self.suite.tls13().is_some()
    }

    /// Decrypts a whole record in place. Returns its true type, and where its plain text lies.
    pub(super) fn open(&mut self, record: &mut [u8]) -> Result<(ContentType, Range<usize>), Error> {
        let start = record.as_ptr().addr();
        let (header, body) = record.split_at_mut(HEADER_BYTES);
        let (kind, version) = (header[0].into(), u16::from_be_bytes([header[1], header[2]]).into());
        // In TLS 1.3 all records look like data, and the cipher doesn't check that.
        if self.is_tls13() && kind != ContentType::ApplicationData {
            return Err(unexpected(kind));
        }
        let (number, cipher) = &mut self.opener;
        let opened = cipher.decrypt(InboundOpaqueMessage::new(kind, version, body), *number)?;
        *number += 1;
        let at = opened.payload.as_ptr().addr() - start;
        Ok((opened.typ, at..at + opened.payload.len()))
    }

    /// Makes a record of at most [`PLAIN_BYTES_MAX`].
    pub(super) fn seal(
        &mut self,
        kind: ContentType,
        payload: OutboundChunks<'_>,
    ) -> Result<Vec<u8>, Error> {
        let (number, cipher) = &mut self.sealer;
        // A number is a nonce. It is used up even if the cipher fails.
        *number += 1;
        Ok(cipher.encrypt(plain(kind, payload), *number - 1)?.encode())
    }

    /// Whether this side's key may seal only one more record. AES-GCM gets weaker with each.
    pub(super) fn is_worn(&self) -> bool {
        let common = match self.suite {
            SupportedCipherSuite::Tls12(it) => &it.common,
            SupportedCipherSuite::Tls13(it) => &it.common,
        };
        self.sealer.0 + 1 >= common.confidentiality_limit
    }

    /// Changes to the other side's next key.
    pub(super) fn update_opener(&mut self) -> Result<(), Error> {
        let next = match &mut self.secrets {
            Secrets::Client(it) => it.update_rx_secret(),
            Secrets::Server(it) => it.update_rx_secret(),
        };
        self.opener = opener(self.suite, next?)?;
        Ok(())
    }

    /// Changes to this side's next key.
    pub(super) fn update_sealer(&mut self) -> Result<(), Error> {
        let next = match &mut self.secrets {
            Secrets::Client(it) => it.update_tx_secret(),
            Secrets::Server(it) => it.update_tx_secret(),
        };
        self.sealer = sealer(self.suite, next?)?;
        Ok(())
    }
}

/// The error for a record that may not come now.
pub(super) fn unexpected(got_type: ContentType) -> Error {
    Error::InappropriateMessage { expect_types: vec![ContentType::ApplicationData], got_type }
}

fn opener(
    suite: SupportedCipherSuite,
    (number, secrets): (u64, ConnectionTrafficSecrets),
) -> Result<(u64, Box<dyn MessageDecrypter>), Error> {
    let (key, iv) = key_and_iv(secrets)?;
    let cipher = match suite {
        SupportedCipherSuite::Tls13(it) => it.aead_alg.decrypter(key, iv),
        SupportedCipherSuite::Tls12(it) => {
            it.aead_alg.decrypter(key, &iv.as_ref()[..it.aead_alg.key_block_shape().fixed_iv_len])
        }
    };
    Ok((number, cipher))
}

fn sealer(
    suite: SupportedCipherSuite,
    (number, secrets): (u64, ConnectionTrafficSecrets),
) -> Result<(u64, Box<dyn MessageEncrypter>), Error> {
    let (key, iv) = key_and_iv(secrets)?;
    let mut cipher = match suite {
        SupportedCipherSuite::Tls13(it) => it.aead_alg.encrypter(key, iv),
        SupportedCipherSuite::Tls12(it) => {
            let (fixed, rest) = iv.as_ref().split_at(it.aead_alg.key_block_shape().fixed_iv_len);
            it.aead_alg.encrypter(key, fixed, rest)
        }
    };
    // aws-lc refuses a number that isn't higher than the last, after an XOR with the first that it
    // has seen. But the handshake has used the lowest numbers. So the cipher first seals a record
    // that is thrown away, with a number that no other record gets, and whose XOR keeps the order.
    cipher.encrypt(plain(ContentType::ApplicationData, OutboundChunks::new_empty()), 1 << 63)?;
    Ok((number, cipher))
}

fn plain(kind: ContentType, payload: OutboundChunks<'_>) -> OutboundPlainMessage<'_> {
    // The records of TLS 1.3 say 1.2 as well.
    OutboundPlainMessage { typ: kind, version: ProtocolVersion::TLSv1_2, payload }
}

fn key_and_iv(secrets: ConnectionTrafficSecrets) -> Result<(AeadKey, Iv), Error> {
    match secrets {
        ConnectionTrafficSecrets::Aes128Gcm { key, iv }
        | ConnectionTrafficSecrets::Aes256Gcm { key, iv }
        | ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => Ok((key, iv)),
        _ => Err(Error::General("the cipher is neither AES-GCM nor ChaCha20".into())),
    }
}
