//! Requests and responses as they are sent over a connection.

use bytes::Bytes;
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};

/// The correlation id of each request.
pub const CORRELATION_ID: i32 = 7;

/// A complete request frame, including its length. Its client id is `test`.
pub fn frame<R: Request>(version: i16, request: &R) -> Vec<u8> {
    frame_of("test", version, request)
}

pub(crate) fn frame_of<R: Request>(client_id: &'static str, version: i16, request: &R) -> Vec<u8> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(CORRELATION_ID)
        .with_client_id(Some(client_id.into()));
    let mut bytes = Vec::new();
    header.encode(&mut bytes, R::header_version(version)).expect("the header fits");
    request.encode(&mut bytes, version).expect("the request fits its version");
    with_length(&bytes)
}

/// The bytes with their length in front.
pub fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// Decodes a response frame without its length, and drops its header.
pub fn decode<M: Decodable + HeaderVersion>(version: i16, mut answer: Bytes) -> M {
    ResponseHeader::decode(&mut answer, M::header_version(version)).expect("a header");
    let response = M::decode(&mut answer, version).expect("a response");
    assert!(answer.is_empty(), "bytes are left behind a response");
    response
}
