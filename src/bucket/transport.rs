//! Sends the HTTP requests of the library `object_store` with Hutong's TLS, and interprets error
//! responses.
//!
//! An error response becomes a [`Failure`] here. The library would take every 404 for a
//! missing object, and its messages quote whole responses, in which stores repeat secret tokens.

use std::collections::HashMap;
use std::error::Error;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use futures_lite::StreamExt;
use http_body_util::BodyExt;
use hyper::header::{CONTENT_LENGTH, CONTENT_RANGE, HeaderValue, USER_AGENT};
use hyper::{Method, Request, StatusCode, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};

use hutong_tls::client::{ClientSettings, ClientTls};

use super::failure::{Failure, REQUEST_TIMEOUT, timeout_for, within};
use super::listing::PageRequest;
use super::upload::{UNSEEN_BYTES, Upload, while_moving};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an idle connection is reused. Some stores close one after 5 s, and a PUT that is sent
/// at that moment would fail.
const IDLE_MAX: Duration = Duration::from_secs(4);
const ERROR_BYTES_MAX: usize = 16 << 10;

const NEEDS_VIRTUAL_HOST: &str = "this store needs virtual-host addresses, and Hutong sends \
                                  path-style ones: allow those, or use another store";
const IS_LOCKED: &str = "the bucket has Object Lock or a retention policy, and Hutong must delete \
                         its objects: use a bucket without one";

/// Sends requests to one server, and keeps the connections.
type ServerRoute = Arc<dyn Fn(Request<Upload>) -> ResponseFuture + Send + Sync>;

#[derive(Clone)]
pub struct Transport {
    /// The bucket's URL. The library only sends requests to other URLs to fetch credentials.
    pub url: String,
    /// The TLS settings with the CA from `--bucket-ca`. They only apply to the bucket's server.
    tls: Option<ClientTls>,
    routes: Arc<Mutex<HashMap<String, ServerRoute>>>,
}

impl Transport {
    pub fn new(url: String, tls: Option<ClientTls>) -> Transport {
        Transport { url, tls, routes: Arc::default() }
    }

    /// Sends a request once. It follows no redirect, which could lead to a host that nobody named.
    pub async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, Failure> {
        let uri = request.uri().clone();
        let host = uri.authority().map_or("", |authority| authority.as_str());
        // `object_store` escapes the name of a Google bucket, which is undone for the comparison
        // with the bucket's URL.
        let url = uri.to_string().replace("%2D", "-").replace("%2E", ".").replace("%5F", "_");
        let is_store = url.starts_with(&self.url);
        let server = if is_store { host.into() } else { format!("{host}, asked for credentials,") };
        let length = request.body().content_length();
        let mut timeout = REQUEST_TIMEOUT / 2;
        if matches!(*request.method(), Method::PUT | Method::POST) {
            request.headers_mut().insert(CONTENT_LENGTH, length.into());
            timeout = timeout_for(length.min(UNSEEN_BYTES));
        }
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("hutong"));
        let has_moved = Arc::new(tokio::sync::Notify::new());
        let sent =
            self.route(&uri, host)?(request.map(|body| Upload::new(body, has_moved.clone())));
        let sent = async { sent.await.map_err(|error| unreached(&server, &error)) };
        let mut response = while_moving(timeout, &has_moved, sent).await?.map(|body| {
            let broken = |error| HttpError::new(HttpErrorKind::Interrupted, error);
            HttpResponseBody::new(body.map_err(broken))
        });
        if !response.status().is_success() {
            return within(REQUEST_TIMEOUT, async {
                Err(judge(&server, is_store, response).await)
            })
            .await;
        }
        if is_store && let Some(page) = PageRequest::of(&uri) {
            return page.checked(response).await;
        }
        // Some stores answer a request for a range with the status 200 instead of 206. The library
        // still checks that the range is the requested one.
        if response.headers().contains_key(CONTENT_RANGE) {
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        Ok(response)
    }

    fn route(&self, uri: &Uri, host: &str) -> Result<ServerRoute, Failure> {
        let origin = format!("{}://{host}/", uri.scheme_str().unwrap_or_default());
        let mut routes = self.routes.lock().expect("no holder panics");
        if !routes.contains_key(&origin) {
            let tls = if self.url.starts_with(&origin) { self.tls.clone() } else { None };
            let route = new_route(uri, tls).map_err(|why| Failure::Refused(why.into()))?;
            routes.insert(origin.clone(), route);
        }
        Ok(routes[&origin].clone())
    }
}

fn new_route(uri: &Uri, tls: Option<ClientTls>) -> Result<ServerRoute, &'static str> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    // Plain HTTP never goes through a proxy. The proxy could read it, and would reach its own
    // machine's metadata service instead of this machine's.
    if uri.scheme_str() == Some("http") {
        return Ok(route_by(tcp));
    }
    let system = || ClientTls::new(&ClientSettings { resumes: true, ..Default::default() }).ok();
    let tls = tls.or_else(system);
    let tls = tls.ok_or("this system trusts no CA: install ca-certificates, or say --bucket-ca")?;
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let proxy = if is_loopback { None } else { Matcher::from_env().intercept(uri) };
    let Some(proxy) = proxy else {
        return Ok(route_by(HttpsConnector::from((tcp, tls.config()))));
    };
    if proxy.uri().scheme_str() != Some("http") {
        return Err("the proxy's address must begin with http://: change HTTPS_PROXY or NO_PROXY");
    }
    let mut tunnel = Tunnel::new(proxy.uri().clone(), tcp);
    if let Some(login) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(login.clone());
    }
    Ok(route_by(HttpsConnector::from((tunnel, tls.config()))))
}

fn route_by(connector: impl Connect + Clone + Send + Sync + 'static) -> ServerRoute {
    let mut builder = Client::builder(TokioExecutor::new());
    let client = builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX).build(connector);
    Arc::new(move |request: Request<Upload>| client.request(request))
}

type ErrorSource<'a> = &'a (dyn Error + 'static);

/// An error and its causes, also those that an `io::Error` wraps.
pub fn causes(error: ErrorSource<'_>) -> impl Iterator<Item = ErrorSource<'_>> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as ErrorSource<'_>),
        None => error.source(),
    })
}

fn unreached(server: &str, error: &hyper_util::client::legacy::Error) -> Failure {
    let cause = causes(error).last().map(|cause| cause.to_string()).unwrap_or_default();
    let mut kinds = causes(error).filter_map(|cause| cause.downcast_ref().map(io::Error::kind));
    if !(error.is_connect() && kinds.any(|kind| kind == io::ErrorKind::InvalidData)) {
        let cure = "check its address and the network";
        return Failure::Away(format!("{server} can't be reached ({cause:.140}): {cure}"));
    }
    let cure = if cause.contains("certificate") {
        "name its CA with --bucket-ca, and use a host that its certificate has"
    } else {
        "if it has no TLS, begin its address with http://"
    };
    Failure::Refused(format!("TLS with {server} failed ({cause:.140}): {cure}"))
}

/// Turns an error response into a failure with a cure. Only the error code and the bucket's region
/// are quoted from the response, since the rest may contain secrets.
async fn judge(server: &str, is_store: bool, response: HttpResponse) -> Failure {
    let (head, body) = response.into_parts();
    let mut body = body.bytes_stream();
    let mut text = String::new();
    while text.len() < ERROR_BYTES_MAX {
        match body.next().await {
            Some(Ok(bytes)) => text += &String::from_utf8_lossy(&bytes),
            Some(Err(_)) if text.is_empty() => {
                return Failure::Away(format!("{server} broke its answer off: check the network"));
            }
            _ => break,
        }
    }
    let field = |header: &str, tag: &str| {
        let value = head.headers.get(header).and_then(|value| value.to_str().ok());
        let value = value.or_else(|| text.split(tag).nth(1)?.split('<').next())?;
        let is_plain = value.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
        (is_plain && value.len() < 50).then_some(value)
    };
    let status = head.status.as_u16();
    let code = field("x-ms-error-code", "<Code>").unwrap_or("");
    let says = format!("{server} answers {}", format!("{status} {code}").trim_end());
    let message = text.split("<Message>").nth(1).and_then(|rest| rest.split('<').next());
    let message = message.unwrap_or_default().to_lowercase();
    let cure = match (status, code) {
        (408 | 429 | 500.., _)
        | (_, "RequestTimeout" | "SlowDown" | "Throttling" | "OperationAborted")
        | (_, "IncompleteBody" | "XAmzContentSHA256Mismatch" | "IDPCommunicationError") => {
            // After a gateway's error, the store behind the gateway may still work on the request,
            // so a PUT must not be retried.
            let kind = if matches!(status, 502 | 504) { Failure::Away } else { Failure::Busy };
            return kind(format!("{says}: it is busy or failing, so try again later"));
        }
        _ if !is_store => "check the role or identity that --bucket-credentials stands for",
        (404, "NoSuchKey" | "BlobNotFound") => return Failure::absent(),
        (416, _) => return Failure::too_short(),
        (_, "SecondLevelDomainForbidden" | "PathStyleDomainForbidden")
        | (_, "VirtualHostDomainRequired" | "InvalidPathAccess") => NEEDS_VIRTUAL_HOST,
        _ if message.contains("virtual") && message.contains("host") => NEEDS_VIRTUAL_HOST,
        (_, "ObjectLocked" | "RetentionPolicyNotMet" | "MissingContentMD5") => IS_LOCKED,
        _ if ["object lock", "worm ", "immutable"]
            .iter()
            .any(|phrase| message.contains(phrase)) =>
        {
            IS_LOCKED
        }
        (404, _) => "create the bucket, or check its name and --bucket-endpoint",
        (300..=399, _) | (_, "AuthorizationHeaderMalformed") => {
            match field("x-amz-bucket-region", "<Region>") {
                Some(region) => &format!("say --bucket-region {region}"),
                None => "check --bucket-region and --bucket-endpoint",
            }
        }
        (_, "RequestTimeTooSkewed") => "set this machine's clock",
        (_, "ExpiredToken") => "renew the keys",
        (_, "InvalidObjectState" | "BlobArchived") => {
            "the object is in an archive class: bring it back, and remove the lifecycle rule"
        }
        (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidToken") => "check the keys",
        (401 | 403, _) => "check the keys, and that they may put, get, list and delete there",
        _ => "check --bucket-endpoint, --bucket-region and the keys",
    };
    Failure::Refused(format!("{says}: {cure}"))
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let may_repeat = request.method() != Method::PUT;
        // The library retries after an error of the kind `Request`, and never after `Unknown`.
        self.send(request).await.map_err(|failure| match failure {
            Failure::Away(_) | Failure::Busy(_) if may_repeat => {
                HttpError::new(HttpErrorKind::Request, failure)
            }
            _ => HttpError::new(HttpErrorKind::Unknown, failure),
        })
    }
}

impl object_store::client::HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}
