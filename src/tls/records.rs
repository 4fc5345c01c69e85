//! Finds where a record of TLS ends, and gives it to rustls.
//!
//! rustls is given one whole TLS record at a time. So it never buffers data that the socket
//! wouldn't signal as readable, and records without data can be counted.

use rustls::{Connection, ContentType, Error, InvalidMessage, IoState};

/// The size of a TLS record's header, which has its type, version and length.
pub(super) const HEADER_BYTES: usize = 5;
/// The most plain text in a record.
pub const PLAIN_BYTES_MAX: usize = 16 << 10;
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

/// Lets rustls handle one whole record. Its plain text must be read before the next one.
pub(super) fn hand_over(tls: &mut Connection, mut record: &[u8]) -> Result<IoState, Error> {
    while !record.is_empty() {
        // rustls takes nothing more when an unfinished message has filled its buffer.
        if !matches!(tls.read_tls(&mut record), Ok(1..)) {
            return Err(InvalidMessage::HandshakePayloadTooLarge.into());
        }
    }
    tls.process_new_packets()
}
