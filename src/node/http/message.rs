//! Requests and responses, as the sites see them.

use std::net::IpAddr;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};

/// The two ends of a connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionEnds {
    pub client: IpAddr,
    pub server: IpAddr,
}

/// A request.
#[derive(Debug)]
pub struct Request {
    pub route: ConnectionEnds,
    /// HEAD counts as GET. The server leaves the body of its response out.
    pub method: String,
    pub path: String,
    /// The query string behind the `?`, still percent-encoded.
    pub query: String,
    headers: HeaderMap,
    /// Empty until the site has put the result of [`Call::body`](super::Call::body) here.
    pub body: Vec<u8>,
}

impl Request {
    pub(super) fn new(head: Parts, route: ConnectionEnds) -> Request {
        let method = if head.method == Method::HEAD { Method::GET } else { head.method };
        Request {
            route,
            method: method.as_str().to_owned(),
            path: head.uri.path().to_owned(),
            query: head.uri.query().unwrap_or_default().to_owned(),
            headers: head.headers,
            body: Vec::new(),
        }
    }

    /// The value of a header that occurs exactly once, and is text. `name` is in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut all = self.headers.get_all(name).into_iter();
        let only = all.next().filter(|_| all.next().is_none())?;
        str::from_utf8(only.as_bytes()).ok().map(str::trim)
    }

    /// All headers, with their names in lower case.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()))
    }
}

/// A complete response.
#[derive(Clone, Debug)]
pub struct Response {
    pub status: u16,
    content_type: &'static str,
    headers: Vec<(&'static str, HeaderValue)>,
    pub body: Bytes,
}

impl Response {
    /// A response with any status.
    pub fn new(status: u16, content_type: &'static str, body: Bytes) -> Response {
        Response { status, content_type, headers: Vec::new(), body }
    }

    /// A successful response.
    pub fn ok(content_type: &'static str, body: String) -> Response {
        Response::new(200, content_type, body.into())
    }

    /// An error response.
    pub fn error(status: u16, why: impl Into<String>) -> Response {
        Response::new(status, "text/plain; charset=utf-8", Bytes::from(why.into()))
    }

    /// The response to a method other than GET and HEAD.
    pub fn only_get() -> Response {
        Response::error(405, "only GET is taken\n").with_header("allow", "GET, HEAD")
    }

    /// Adds a header, unless its value has control characters. `name` is in lower case.
    pub fn with_header(mut self, name: &'static str, value: &str) -> Response {
        self.headers.extend(HeaderValue::from_str(value).ok().map(|value| (name, value)));
        self
    }

    pub(super) fn for_hyper(
        self,
        of_site: &[(&'static str, &'static str)],
    ) -> hyper::Response<Full<Bytes>> {
        let mut response = hyper::Response::new(Full::new(self.body));
        *response.status_mut() =
            StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        let of_site = of_site.iter().map(|&(name, value)| (name, HeaderValue::from_static(value)));
        for (name, value) in of_site.chain(self.headers) {
            headers.append(name, value);
        }
        response
    }
}
