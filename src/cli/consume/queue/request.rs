//! The URL of `--post`, and a record as an HTTP request.

use std::io::{self, Read};
use std::str::FromStr;
use std::time::Duration;

use ureq::Agent;
use ureq::http::{StatusCode, Uri};

use super::task::Task;
use hutong_client::connection::Endpoint;
use hutong_client::records::Record;

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// An answer's body is only read so that its connection can be used again. That is worth this much.
const BODY_BYTES_MAX: u64 = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct Url {
    pub whole: Uri,
    /// The log only names this part, because the others may hold a secret.
    pub server: Endpoint,
}

impl FromStr for Url {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Url, &'static str> {
        let wrong = "write a URL such as http://localhost:8080/job, or one with https";
        let whole: Uri = text.parse().map_err(|_| wrong)?;
        let host = whole.host().filter(|host| !host.is_empty()).ok_or(wrong)?;
        let has_port = whole.authority().is_some_and(|it| !it.as_str().ends_with(host));
        let port = match whole.scheme_str() {
            Some("http" | "https") if has_port => whole.port_u16().ok_or(wrong)?,
            Some("http") => 80,
            Some("https") => 443,
            _ => return Err(wrong),
        };
        Ok(Url { server: Endpoint { host: host.trim_matches(['[', ']']).into(), port }, whole })
    }
}

/// The headers for the parts of a record that the body lacks. The record's own headers share one,
/// so they keep their case and their order, and none can pass for a header of HTTP.
pub fn fields(record: &Record<'_>) -> impl Iterator<Item = (&'static str, String)> {
    // With %20, the decoders for forms and those for URLs agree.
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

/// Posts a task. Returns the answer's status, and its Retry-After.
pub fn send(
    agent: &Agent,
    url: Uri,
    is_json: bool,
    task: &Task,
) -> Result<(StatusCode, Option<Duration>), ureq::Error> {
    let config = agent.post(url).config().timeout_global(None);
    let config =
        config.timeout_connect(Some(CONNECT_TIMEOUT)).timeout_recv_body(Some(BODY_TIMEOUT));
    let kind = if is_json { "application/json" } else { "application/octet-stream" };
    let mut request = config.build().content_type(kind);
    for (name, value) in &task.fields {
        request = request.header(format!("Hutong-{name}"), value);
    }
    let (head, body) = request.send(&task.input[..])?.into_parts();
    let _ = io::copy(&mut body.into_reader().take(BODY_BYTES_MAX), &mut io::sink());
    let seconds = head.headers.get("retry-after").and_then(|it| it.to_str().ok()?.parse().ok());
    Ok((head.status, seconds.map(Duration::from_secs)))
}
