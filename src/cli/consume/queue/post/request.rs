//! A record as an HTTP request.

use std::io;
use std::time::Duration;

use ureq::Agent;
use ureq::http::HeaderValue;

use super::super::task::Task;
use super::retry_after;
use super::socket::CONNECT_TIMEOUT;
use super::url::Url;
use hutong_client::records::{Record, now_ms};

pub struct Answer {
    pub status: u16,
    pub retry_after: Option<Duration>,
}

/// The HTTP headers for a record's timestamp, key and headers, which the request's body lacks. All
/// of the record's own headers go into one HTTP header, so they keep their case and their order,
/// and none can pass for a header of HTTP.
pub fn fields(record: &Record<'_>) -> impl Iterator<Item = (&'static str, String)> {
    // A space is written as `%20` and not as `+`, so that decoders for forms and for URLs read the
    // same.
    let encode =
        |bytes| String::from_iter(form_urlencoded::byte_serialize(bytes)).replace('+', "%20");
    let headers = Vec::from_iter(record.headers.map(|(name, value)| match value {
        Some(value) => format!("{}={}", encode(name), encode(value)),
        None => encode(name),
    }));
    let all = [
        ("Timestamp", Some(record.timestamp.to_string())),
        ("Key", record.key.map(encode)),
        ("Headers", (!headers.is_empty()).then(|| headers.join("&"))),
        ("Tombstone", record.value.is_none().then(|| "true".into())),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value?)))
}

/// Sends a record in a POST request. A 2xx status is only a success if the whole response body
/// arrives (RFC 9112, section 8), since an application may send its status first, and then do the
/// work.
pub fn send(
    agent: &Agent,
    url: &Url,
    content_type: &HeaderValue,
    task: &Task,
) -> Result<Answer, ureq::Error> {
    let config = agent.post(url.target.clone()).config().timeout_global(None);
    let mut request =
        config.timeout_connect(Some(CONNECT_TIMEOUT)).build().content_type(content_type);
    if let Some(authorization) = &url.authorization {
        request = request.header("Authorization", authorization);
    }
    for (name, value) in &task.fields {
        request = request.header(format!("Hutong-{name}"), value);
    }
    let (head, body) = request.send(&task.input[..])?.into_parts();
    if head.status.is_success() {
        io::copy(&mut body.into_reader(), &mut io::sink()).map_err(io::Error::other)?;
    }
    let retry_after = retry_after::pause(&head.headers, now_ms() / 1000);
    Ok(Answer { status: head.status.as_u16(), retry_after })
}
