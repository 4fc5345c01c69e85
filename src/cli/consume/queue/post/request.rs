//! A record as an HTTP request.

use ureq::http::HeaderValue;

use super::super::task::Task;
use super::url::Url;
use hutong_client::records::Record;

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

/// The bytes of the POST request for a record.
pub fn encode(url: &Url, content_type: &HeaderValue, task: &Task) -> Vec<u8> {
    let path = url.target.path_and_query().map_or("/", |path| path.as_str());
    let mut request = format!("POST {path} HTTP/1.1\r\n").into_bytes();
    let mut header = |name: &str, value: &[u8]| {
        request.extend([name.as_bytes(), b": ", value, b"\r\n"].concat());
    };
    header("host", url.host().as_bytes());
    header("user-agent", b"hutong");
    header("accept", b"*/*");
    header("content-type", content_type.as_bytes());
    header("content-length", task.input.len().to_string().as_bytes());
    if let Some(authorization) = url.authorization() {
        header("authorization", authorization.as_bytes());
    }
    for (name, value) in &task.fields {
        header(&format!("hutong-{}", name.to_lowercase()), value.as_bytes());
    }
    request.extend(b"\r\n");
    request.extend(&task.input);
    request
}
