//! Encodes any request and decodes its response. Produce and Fetch have faster code of their own.

use bytes::Bytes;
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

/// Where the correlation id is in a request's frame. This counts the length prefix.
pub const CORRELATION_AT: usize = 8;

/// The complete frame of a request.
pub fn frame<R: Request>(
    version: i16,
    correlation_id: i32,
    request: &R,
) -> anyhow::Result<Vec<u8>> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_static_str("hutong-load")));
    let mut frame = vec![0; 4];
    header.encode(&mut frame, R::header_version(version))?;
    request.encode(&mut frame, version)?;
    let bytes = i32::try_from(frame.len() - 4)?;
    frame[..4].copy_from_slice(&bytes.to_be_bytes());
    Ok(frame)
}

/// Decodes a response from a frame without its length prefix.
pub fn answer<R: Request>(version: i16, frame: &[u8]) -> anyhow::Result<R::Response> {
    let mut bytes = Bytes::copy_from_slice(frame);
    ResponseHeader::decode(&mut bytes, R::Response::header_version(version))?;
    R::Response::decode(&mut bytes, version)
}
