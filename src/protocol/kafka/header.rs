//! The request header: the API, its version, and the number that the response must repeat.
//!
//! A header is read for every request. So reading it allocates nothing, and checks the client id
//! for UTF-8 only on demand.

use super::api;
use super::decode_error::DecodeError;
use super::wire::KafkaFields;

/// The header of a request, with the places of its parts in the frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The API's key. The API may not be offered.
    pub api_key: i16,
    /// The version. It may not be offered.
    pub api_version: i16,
    /// The response must have the same value.
    pub correlation_id: i32,
    /// Where the body begins in the frame. Meaningless if the API or version isn't offered.
    pub body_at: usize,
    client_id_at: u32,
    /// Negative for null.
    client_id_bytes: i16,
}

impl RequestHeader {
    /// Reads the header at the start of a frame without its length prefix.
    ///
    /// An unknown API or version is no error here, so that the caller still gets the correlation id
    /// and the client id. The decoder of the body refuses it. The API table tells header versions 1
    /// and 2 apart. Version 0 was only used for ControlledShutdown v0.
    #[inline]
    pub fn decode(frame: &[u8]) -> Result<RequestHeader, DecodeError> {
        let mut reader = KafkaFields::new(frame, 0);
        let api_key = reader.i16()?;
        let api_version = reader.i16()?;
        let correlation_id = reader.i32()?;
        if api_key == CONTROLLED_SHUTDOWN && api_version == 0 {
            return Ok(RequestHeader {
                api_key,
                api_version,
                correlation_id,
                body_at: reader.at(),
                client_id_at: 0,
                client_id_bytes: -1,
            });
        }
        let client_id_bytes = reader.i16()?;
        let client_id_at = reader.at() as u32;
        if client_id_bytes > 0 {
            reader.take(client_id_bytes as usize)?;
        } else if client_id_bytes < -1 {
            return Err(DecodeError::Malformed("the client id has a negative length"));
        }
        // The header of a future version is unknown, but isn't needed either. An ApiVersions
        // request of a future version must still be answered.
        if api::is_flexible(api_key, api_version) && api::is_offered(api_key, api_version) {
            reader.skip_tagged_fields()?;
        }
        Ok(RequestHeader {
            api_key,
            api_version,
            correlation_id,
            body_at: reader.at(),
            client_id_at,
            client_id_bytes,
        })
    }

    /// The client id. `frame` must be the frame of this header. `None` if the id is null or isn't
    /// UTF-8.
    pub fn client_id<'a>(&self, frame: &'a [u8]) -> Option<&'a str> {
        let bytes = usize::try_from(self.client_id_bytes).ok()?;
        let at = self.client_id_at as usize;
        std::str::from_utf8(frame.get(at..at + bytes)?).ok()
    }
}

/// The only API whose version 0 has a header without a client id.
const CONTROLLED_SHUTDOWN: i16 = 7;
