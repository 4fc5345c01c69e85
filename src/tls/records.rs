//! The bytes of a record of TLS: where it ends, and how it is sealed and opened with one key.
//!
//! The nonces, the authenticated headers and the rules of padding are those of rustls.

use aws_lc_rs::aead::{AES_128_GCM, AES_256_GCM, CHACHA20_POLY1305};
use rustls::crypto::cipher::{InboundOpaqueMessage, Iv, Nonce, make_tls12_aad, make_tls13_aad};
use rustls::{ConnectionTrafficSecrets, ContentType, Error, InvalidMessage, ProtocolVersion};

use super::aead::{Aead, TAG_BYTES};

/// The type, the version and the length.
pub(super) const HEADER_BYTES: usize = 5;
/// With AES in TLS 1.2, a record begins with so many last bytes of its nonce (RFC 5288, 3).
const SENT_NONCE_BYTES: usize = 8;
/// The most plain text in a record.
pub const PLAIN_BYTES_MAX: usize = 16 << 10;
/// The most that sealing adds to a plain text.
pub(super) const SEALING_BYTES_MAX: usize = HEADER_BYTES + SENT_NONCE_BYTES + TAG_BYTES;
/// The longest record, with its header (RFC 5246, 6.2.3).
pub const RECORD_BYTES_MAX: usize = HEADER_BYTES + PLAIN_BYTES_MAX + 2048;
/// The records of TLS 1.3 say 1.2 as well.
const VERSION: ProtocolVersion = ProtocolVersion::TLSv1_2;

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

/// The error for a record that may not come now.
pub(super) fn unexpected(got_type: ContentType) -> Error {
    Error::InappropriateMessage { expect_types: vec![ContentType::ApplicationData], got_type }
}

/// The key of one direction.
pub(super) struct RecordKey {
    aead: Aead,
    iv: Iv,
    /// The number of the next record, from which its nonce is made.
    number: u64,
    is_tls13: bool,
    sent_nonce_bytes: usize,
}

impl RecordKey {
    /// Takes a key that rustls has derived, and the number of its next record.
    pub(super) fn new(
        (number, secrets): (u64, ConnectionTrafficSecrets),
        is_tls13: bool,
    ) -> Result<RecordKey, Error> {
        use ConnectionTrafficSecrets::{Aes128Gcm, Aes256Gcm, Chacha20Poly1305};
        let with_aes = if is_tls13 { 0 } else { SENT_NONCE_BYTES };
        let unknown = || Error::General("the cipher is neither AES-GCM nor ChaCha20".into());
        let (algorithm, key, iv, sent_nonce_bytes) = match secrets {
            Aes128Gcm { key, iv } => (&AES_128_GCM, key, iv, with_aes),
            Aes256Gcm { key, iv } => (&AES_256_GCM, key, iv, with_aes),
            Chacha20Poly1305 { key, iv } => (&CHACHA20_POLY1305, key, iv, 0),
            _ => return Err(unknown()),
        };
        let aead = Aead::new(algorithm, key.as_ref()).ok_or_else(unknown)?;
        Ok(RecordKey { aead, iv, number, is_tls13, sent_nonce_bytes })
    }

    /// How many records have used this key.
    pub(super) fn records(&self) -> u64 {
        self.number
    }

    /// Appends a record of at most [`PLAIN_BYTES_MAX`] to `wire`.
    pub(super) fn seal(
        &mut self,
        kind: ContentType,
        plain: &[u8],
        wire: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let (number, start) = (self.number, wire.len());
        // A nonce is used up even if the cipher fails.
        self.number = number.checked_add(1).ok_or(Error::EncryptError)?;
        let Nonce(nonce) = Nonce::new(&self.iv, number);
        let sealed = if self.is_tls13 {
            // The true type follows the text, and is encrypted with it.
            let header = make_tls13_aad(plain.len() + 1 + TAG_BYTES);
            wire.extend(header);
            self.aead.seal(nonce, &header, (plain, &kind.to_array()), wire)
        } else {
            wire.push(kind.into());
            wire.extend(VERSION.to_array());
            wire.extend(((self.sent_nonce_bytes + plain.len() + TAG_BYTES) as u16).to_be_bytes());
            wire.extend(&nonce[nonce.len() - self.sent_nonce_bytes..]);
            let aad = make_tls12_aad(number, kind, VERSION, plain.len());
            self.aead.seal(nonce, &aad, (plain, &[]), wire)
        };
        sealed.ok_or(Error::EncryptError).inspect_err(|_| wire.truncate(start))
    }

    /// Decrypts a whole record to the front of `into`, which must be at least as long. Returns its
    /// true type, and the length of its plain text.
    pub(super) fn open(
        &mut self,
        record: &[u8],
        into: &mut [u8],
    ) -> Result<(ContentType, usize), Error> {
        let (header, body) = record.split_at(HEADER_BYTES);
        let (kind, version) = (header[0].into(), u16::from_be_bytes([header[1], header[2]]).into());
        let (sent_nonce, (text, tag)) = body
            .split_at_checked(self.sent_nonce_bytes)
            .and_then(|(sent_nonce, rest)| Some((sent_nonce, rest.split_last_chunk()?)))
            .ok_or(Error::DecryptError)?;
        let (number, into) = (self.number, &mut into[..text.len()]);
        self.number = number.checked_add(1).ok_or(Error::DecryptError)?;
        let Nonce(mut nonce) = Nonce::new(&self.iv, number);
        if self.is_tls13 {
            // All records look like data, and the authenticated header says so in any case.
            if kind != ContentType::ApplicationData {
                return Err(unexpected(kind));
            }
            let aad = make_tls13_aad(body.len());
            self.aead.open(nonce, &aad, (text, tag), into).ok_or(Error::DecryptError)?;
            let it =
                InboundOpaqueMessage::new(kind, version, into).into_tls13_unpadded_message()?;
            return Ok((it.typ, it.payload.len()));
        }
        let own_bytes = nonce.len() - sent_nonce.len();
        nonce[own_bytes..].copy_from_slice(sent_nonce);
        let aad = make_tls12_aad(number, kind, version, text.len());
        self.aead.open(nonce, &aad, (text, tag), into).ok_or(Error::DecryptError)?;
        if text.len() > PLAIN_BYTES_MAX {
            return Err(Error::PeerSentOversizedRecord);
        }
        Ok((kind, text.len()))
    }
}
