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
    let mut frame = Vec::new();
    put_frame(&mut frame, version, correlation_id, request)?;
    Ok(frame)
}

/// Appends the complete frame of a request.
pub fn put_frame<R: Request>(
    out: &mut Vec<u8>,
    version: i16,
    correlation_id: i32,
    request: &R,
) -> anyhow::Result<()> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_static_str("hutong-load")));
    let at = out.len();
    out.extend([0; 4]);
    header.encode(out, R::header_version(version))?;
    request.encode(out, version)?;
    let bytes = i32::try_from(out.len() - at - 4)?;
    out[at..at + 4].copy_from_slice(&bytes.to_be_bytes());
    Ok(())
}

/// Decodes a response from a frame without its length prefix.
pub fn answer<R: Request>(version: i16, frame: &[u8]) -> anyhow::Result<R::Response> {
    let mut bytes = Bytes::copy_from_slice(frame);
    ResponseHeader::decode(&mut bytes, R::Response::header_version(version))?;
    R::Response::decode(&mut bytes, version)
}
