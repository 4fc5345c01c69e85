//! The requests and responses of HTTP, and their bytes.

use std::net::IpAddr;

use hutong_protocol::limits::{HTTP_HEADERS_MAX, HTTP_REQUEST_BYTES_MAX};

/// The two ends of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub client: IpAddr,
    pub server: IpAddr,
}

/// A complete request.
#[derive(Debug)]
pub struct Request {
    pub route: Route,
    pub method: String,
    pub path: String,
    /// The query string behind the `?`, still percent-encoded.
    pub query: String,
    headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Request {
    /// Reads a request. `None` while it is incomplete. Bytes that can't become a valid request get
    /// their refusal now, and not at the deadline.
    pub(super) fn parse(bytes: &[u8], route: Route) -> Result<Option<Request>, Response> {
        let bad = || Response::error(400, "this port speaks HTTP/1.1\n");
        let too_large = |status| {
            let why = format!("a request may have {HTTP_REQUEST_BYTES_MAX} bytes\n");
            Response::error(status, why)
        };
        let mut headers = [httparse::EMPTY_HEADER; HTTP_HEADERS_MAX];
        let mut head = httparse::Request::new(&mut headers);
        let head_bytes = match head.parse(&bytes[..bytes.len().min(HTTP_REQUEST_BYTES_MAX)]) {
            Ok(httparse::Status::Complete(head_bytes)) => head_bytes,
            Ok(_) if bytes.len() < HTTP_REQUEST_BYTES_MAX => return Ok(None),
            Ok(_) => return Err(too_large(431)),
            Err(_) => return Err(bad()),
        };
        let target = head.path.filter(|path| path.starts_with('/')).ok_or_else(bad)?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let headers = head.headers.iter().map(|header| {
            (header.name.to_ascii_lowercase(), String::from_utf8_lossy(header.value).into_owned())
        });
        let request = Request {
            route,
            method: head.method.unwrap_or_default().to_owned(),
            path: path.to_owned(),
            query: query.to_owned(),
            headers: headers.collect(),
            body: Vec::new(),
        };
        let length = request.header("content-length").map_or(Ok(0), str::parse::<usize>);
        let length = length.map_err(|_| bad())?;
        if length > HTTP_REQUEST_BYTES_MAX - head_bytes {
            return Err(too_large(413));
        }
        Ok(bytes[head_bytes..].get(..length).map(|body| Request { body: body.to_vec(), ..request }))
    }

    /// The value of a header that occurs exactly once. `name` is in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut all = self.headers.iter().filter(|(own, _)| own == name);
        all.next().filter(|_| all.next().is_none()).map(|(_, value)| value.trim())
    }
}

/// A complete response.
#[derive(Clone, Debug)]
pub struct Response {
    pub status: u16,
    content_type: &'static str,
    body: String,
}

impl Response {
    /// A successful response.
    pub fn ok(content_type: &'static str, body: String) -> Response {
        Response { status: 200, content_type, body }
    }

    /// An error response.
    pub fn error(status: u16, why: impl Into<String>) -> Response {
        Response { status, content_type: "text/plain; charset=utf-8", body: why.into() }
    }

    /// The response to a method other than GET.
    pub fn only_get() -> Response {
        Response::error(405, "only GET is taken\n")
    }

    /// Encodes the response. `headers` are further lines of its head.
    pub fn encode(&self, headers: &str) -> Vec<u8> {
        let Response { status, content_type, body } = self;
        let (reason, own) = match status {
            200 => ("OK", ""),
            400 => ("Bad Request", ""),
            401 => ("Unauthorized", "WWW-Authenticate: Hutong-Session\r\n"),
            403 => ("Forbidden", ""),
            404 => ("Not Found", ""),
            405 => ("Method Not Allowed", "Allow: GET\r\n"),
            413 => ("Content Too Large", ""),
            431 => ("Request Header Fields Too Large", ""),
            503 => ("Service Unavailable", ""),
            _ => ("", ""),
        };
        let text = format!(
            "HTTP/1.1 {status} {reason}\r\nContent-Type: {content_type}\r\nContent-Length: \
             {}\r\n{own}{headers}Cache-Control: no-store\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        text.into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(bytes: &[u8]) -> Result<Option<Request>, u16> {
        let address = IpAddr::from([127, 0, 0, 1]);
        Request::parse(bytes, Route { client: address, server: address })
            .map_err(|response| response.status)
    }

    #[test]
    fn a_request_is_complete_with_its_last_byte() {
        let bytes = b"POST /a?b=c HTTP/1.0\nCONTENT-length: 2\n\nxy";
        assert!((0..bytes.len()).all(|end| matches!(parse(&bytes[..end]), Ok(None))));
        let request = parse(bytes).unwrap().unwrap();
        assert_eq!((&*request.path, &*request.query, &*request.body), ("/a", "b=c", &b"xy"[..]));
    }

    #[test]
    fn what_is_no_request_is_refused() {
        for bad in [
            &b"GET /\r\n\r\n"[..],
            b"GET / SPDY/3\r\n\r\n",
            b"GET x HTTP/1.1\n\n",
            b"\xff\xfe",
            b"GET / x HTTP/1.1\r\n\r\n",
            b"GET / HTTP/1.1\r\nContent-Length: -1\r\n\r\n",
        ] {
            assert_eq!(parse(bad).err(), Some(400), "{bad:?}");
        }
    }

    #[test]
    fn the_head_says_how_long_the_body_is() {
        let text = String::from_utf8(Response::error(405, "ä").encode("")).unwrap();
        assert!(text.starts_with("HTTP/1.1 405 Method Not Allowed\r\n"), "{text}");
        assert!(text.contains("\r\nContent-Length: 2\r\nAllow: GET\r\n"), "{text}");
        assert!(text.ends_with("\r\n\r\nä"));
    }
}
