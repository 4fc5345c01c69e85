//! Responses in JSON. A refusal has the form that Confluent's clients read.

use serde_json::{Value, json};

use hutong_node::http::{Refusal, Response};

/// The usual content type.
pub const JSON: &str = "application/json";

/// The response to a request that is refused as a whole.
pub fn refused(refusal: &Refusal) -> Response {
    refused_with(refusal, json!({}))
}

/// Like [`refused`], with further fields.
pub fn refused_with(refusal: &Refusal, mut fields: Value) -> Response {
    fields["error_code"] = refusal.status.into();
    fields["message"] = refusal.why.as_str().into();
    response(refusal.status, JSON, fields.to_string().into_bytes())
}

/// A response with this JSON text.
pub fn response(status: u16, content_type: &'static str, mut body: Vec<u8>) -> Response {
    // The line feed keeps a shell's prompt out of the line.
    body.push(b'\n');
    let response = Response::new(status, content_type, body.into());
    match status {
        429 | 503 => response.with_header("retry-after", "1"),
        _ => response,
    }
}
