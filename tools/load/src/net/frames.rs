//! Encodes any request and decodes its response. Produce and Fetch have faster code of their own.

use bytes::Bytes;
use kafka_protocol::messages::ResponseHeader;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};

use hutong_client::connection::{put_frame, put_frame_head};

/// How requests name their sender.
pub const CLIENT_ID: &str = "hutong-load";
/// Where the correlation id is in a request's frame. This counts the length prefix.
pub const CORRELATION_AT: usize = 8;

/// The complete frame of a request.
pub fn frame<R: Request>(
    version: i16,
    correlation_id: i32,
    request: &R,
) -> anyhow::Result<Vec<u8>> {
    let mut frame = Vec::new();
    put_frame(&mut frame, version, correlation_id, CLIENT_ID, request)?;
    Ok(frame)
}

/// The start of a request's frame. Its length and its correlation id are still 0.
pub fn head<R: Request>(version: i16) -> Vec<u8> {
    let mut head = Vec::new();
    put_frame_head::<R>(&mut head, version, 0, CLIENT_ID).expect("it has nothing but constants");
    head
}

/// Decodes a response from a frame without its length prefix.
pub fn answer<R: Request>(version: i16, frame: &[u8]) -> anyhow::Result<R::Response> {
    let mut bytes = Bytes::copy_from_slice(frame);
    ResponseHeader::decode(&mut bytes, R::Response::header_version(version))?;
    R::Response::decode(&mut bytes, version)
}
