//! One blocking connection to a Kafka broker. It sends a request and waits for the response.
//!
//! The client is small on purpose. It sends each request in the highest version that both sides
//! know.

mod codes;
mod counted;
pub(crate) mod many;
mod meanings;
mod secure;

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::str::FromStr;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
};

pub use codes::{check, code_of, is_denial};
pub use codes::{error_name, explained, in_words, server_error, without_code};

use super::login::Login;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_tls::client::{ClientStream, is_tls_record, try_addresses};

/// The largest response that is accepted.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// How long a TCP connection may take. It is short, because more than one address may have to be
/// tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait before a broker that is still starting is asked again.
const START_PAUSE: Duration = Duration::from_millis(200);

/// Where a broker listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// A name or an address; an IPv6 address without its brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Endpoint, String> {
        let wrong = || format!("'{text}' is not of the form HOST:PORT");
        let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        if host.is_empty() || (bare.is_none() && host.contains(':')) {
            return Err(wrong());
        }
        let port = port.parse().map_err(|_| wrong())?;
        Ok(Endpoint { host: bare.unwrap_or(host).to_owned(), port })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Why a request got no response. Each message names the broker, because a command may talk to
/// several.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No connection could be made.
    #[error("can't reach {at}: {cause}")]
    Unreachable { at: Endpoint, cause: io::Error },
    /// The broker closed the connection before it said anything. A node does that while it doesn't
    /// serve yet.
    #[error(
        "{at} closed the connection at once: it is starting, or reaches no majority of its \
         cluster. Its log says what it waits for"
    )]
    Starting { at: Endpoint },
    /// The connection broke.
    #[error("{at} broke off while we asked for {what}: {cause}")]
    Broken { at: Endpoint, what: &'static str, cause: io::Error },
    /// No response came in time.
    #[error("{at} did not answer {what} within {} seconds", .timeout.as_secs())]
    TimedOut { at: Endpoint, what: &'static str, timeout: Duration },
    /// The broker knows no version of the request that we know.
    #[error("{at} doesn't know {what} in a version that we know")]
    Unsupported { at: Endpoint, what: &'static str },
    /// The response can't be decoded.
    #[error("{at} sent an answer to {what} that can't be read: {cause}; is it a Kafka broker?")]
    Unreadable { at: Endpoint, what: &'static str, cause: String },
    /// The request can't be encoded in the version that the broker knows.
    #[error("{at} is too old for this {what} request: {cause}")]
    Unwritable { at: Endpoint, what: &'static str, cause: String },
    /// The TLS handshake or the login failed, or was forgotten.
    #[error("can't connect to {at}: {why}")]
    Refused { at: Endpoint, why: String },
}

impl ClientError {
    /// Whether the settings of TLS or of the login must change before another try.
    pub fn is_refusal(&self) -> bool {
        matches!(self, ClientError::Refused { .. })
    }
}

/// A SASL login that the broker only accepts for a limited time.
#[derive(Clone, Copy)]
struct SaslSession {
    began: Instant,
    lifetime: Duration,
}

/// A connection, and the API versions that its broker knows.
pub struct Connection {
    pub(crate) at: Endpoint,
    stream: ClientStream,
    login: Login,
    /// The SASL session, if the broker limits its lifetime.
    session: Option<SaslSession>,
    /// Whether the broker has answered a request that a SASL listener takes only after a login.
    is_admitted: bool,
    /// Whether a request has got no response. A late response would be taken for that of the next
    /// request, so the connection can't be used again.
    is_broken: bool,
    pub(crate) timeout: Duration,
    versions: Vec<ApiVersion>,
    correlation_id: i32,
}

impl Connection {
    /// Connects with TLS and SASL as `login` has them, and asks for the API versions. Each later
    /// response must come within `timeout`.
    pub fn open_as(
        at: &Endpoint,
        timeout: Duration,
        login: &Login,
    ) -> Result<Connection, ClientError> {
        let mut connection = Connection {
            at: at.clone(),
            stream: secure::stream(dial(&login.address_of(at), timeout)?, at, login)?,
            login: login.clone(),
            session: None,
            is_admitted: false,
            is_broken: false,
            timeout,
            versions: Vec::new(),
            correlation_id: 0,
        };
        connection.versions = connection.ask_versions().map_err(|error| match error {
            ClientError::Broken { at, .. } => ClientError::Starting { at },
            error => error,
        })?;
        connection.log_in()?;
        Ok(connection)
    }

    /// Connects to the first of these brokers that answers. Waits for a broker that is still
    /// starting. `brokers` must not be empty.
    ///
    /// # Errors
    /// The first refusal, or else why the last broker couldn't be reached.
    pub fn open_first_as(
        brokers: &[Endpoint],
        timeout: Duration,
        login: &Login,
    ) -> Result<Connection, ClientError> {
        let until = Instant::now() + timeout;
        loop {
            let mut is_starting = false;
            let mut problem = None;
            for at in brokers {
                match Connection::open_as(at, timeout, login) {
                    Ok(connection) => return Ok(connection),
                    Err(error) => {
                        is_starting |= matches!(error, ClientError::Starting { .. });
                        problem = problem.filter(ClientError::is_refusal).or(Some(error));
                    }
                }
            }
            let problem = problem.expect("a broker is named");
            if !is_starting || problem.is_refusal() || Instant::now() >= until {
                return Err(problem);
            }
            std::thread::sleep(START_PAUSE);
        }
    }

    /// The lifetime of the session from its login on, if the broker limits it.
    pub fn session(&self) -> Option<Duration> {
        self.session.map(|session| session.lifetime)
    }

    /// The broker's address, if the last request got no response. The next one connects anew.
    pub(crate) fn broken_at(&self) -> Option<&Endpoint> {
        self.is_broken.then_some(&self.at)
    }

    /// Gives later responses this much time.
    pub fn with_timeout(self, timeout: Duration) -> Connection {
        Connection { timeout, ..self }
    }

    /// The stream, for a caller that writes its own frames.
    pub fn into_stream(self) -> ClientStream {
        self.stream
    }

    /// The version in which a request will be sent.
    pub fn version<R: Request>(&self) -> Result<i16, ClientError> {
        let ours = <R as Message>::VERSIONS;
        let theirs = self.versions.iter().find(|api| api.api_key == R::KEY);
        theirs
            .map(|api| VersionRange { min: api.min_version, max: api.max_version }.intersect(&ours))
            .filter(|both| !both.is_empty())
            .map(|both| both.max)
            .ok_or_else(|| ClientError::Unsupported { at: self.at.clone(), what: name::<R>() })
    }

    /// Sends a request and waits for its response.
    pub fn send<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.send_up_to(request, i16::MAX)
    }

    /// Like [`send`](Connection::send), for a request whose fields change after `version_max`.
    pub fn send_up_to<R: Request>(
        &mut self,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, ClientError> {
        self.renew()?;
        let version = self.version::<R>()?.min(version_max);
        let answer = self.ask_in(request, version).map_err(|error| match error {
            ClientError::Broken { .. } if !self.is_admitted => {
                Connection::find_forgotten(&self.at, &self.login).unwrap_or(error)
            }
            error => error,
        })?;
        self.is_admitted = true;
        Ok(answer)
    }

    /// Sends a request in the version after the newest one that `kafka-protocol` has. `raise`
    /// changes the request's body to that version, and `lower` the response's body back.
    pub(crate) fn send_in_next<R: Request>(
        &mut self,
        request: &R,
        raise: impl FnOnce(&mut Vec<u8>) -> anyhow::Result<()>,
        lower: impl FnOnce(&[u8]) -> anyhow::Result<Bytes>,
    ) -> Result<R::Response, ClientError> {
        let known = <R as Message>::VERSIONS.max;
        if !self.versions.iter().any(|api| api.api_key == R::KEY && api.max_version > known) {
            return Err(ClientError::Unsupported { at: self.at.clone(), what: name::<R>() });
        }
        // Only share sessions send a request in a version that `kafka-protocol` doesn't know. A new
        // connection would release their locked records, so the SASL login is renewed on this one.
        self.renew_in_place()?;
        let answer = self.exchange_body::<R>(known + 1, |frame| {
            let mut body = Vec::new();
            request.encode(&mut body, known)?;
            raise(&mut body).map(|()| frame.extend(body))
        })?;
        self.decode::<R>(lower(&answer).map_err(|cause| self.unreadable::<R>(cause))?, known)
    }

    fn ask<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.ask_in(request, self.version::<R>()?)
    }

    fn ask_in<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        let body = self.exchange(request, version)?;
        self.decode::<R>(body, version)
    }

    fn decode<R: Request>(&self, body: Bytes, version: i16) -> Result<R::Response, ClientError> {
        let is_flexible = R::header_version(version) >= 2;
        counted::decode(body, version, is_flexible).map_err(|cause| self.unreadable::<R>(cause))
    }

    fn ask_versions(&mut self) -> Result<Vec<ApiVersion>, ClientError> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("hutong"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let mut answer = self.ask_versions_in(&request, 3)?;
        if ErrorCode(answer.error_code) == ErrorCode::UNSUPPORTED_VERSION {
            answer = self.ask_versions_in(&ApiVersionsRequest::default(), 0)?;
        }
        if answer.error_code != 0 {
            let cause = explained(answer.error_code);
            return Err(self.unreadable::<ApiVersionsRequest>(cause));
        }
        Ok(answer.api_keys)
    }

    fn ask_versions_in(
        &mut self,
        request: &ApiVersionsRequest,
        version: i16,
    ) -> Result<ApiVersionsResponse, ClientError> {
        let body = self.exchange(request, version)?;
        // A broker that doesn't know the requested version always responds in version 0.
        let refused =
            body.get(..2) == Some(&ErrorCode::UNSUPPORTED_VERSION.code().to_be_bytes()[..]);
        let version = if refused { 0 } else { version };
        self.decode::<ApiVersionsRequest>(body, version)
    }

    /// Sends a request and returns the response without its header.
    fn exchange<R: Request>(&mut self, request: &R, version: i16) -> Result<Bytes, ClientError> {
        self.exchange_body::<R>(version, |frame| request.encode(frame, version))
    }

    /// Sends a request whose body `put` appends to the frame, and returns the response without its
    /// header.
    fn exchange_body<R: Request>(
        &mut self,
        version: i16,
        put: impl FnOnce(&mut Vec<u8>) -> anyhow::Result<()>,
    ) -> Result<Bytes, ClientError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let mut frame = Vec::new();
        put_frame_head::<R>(&mut frame, version, self.correlation_id, self.login.client_id())
            .and_then(|()| put(&mut frame))
            .and_then(|()| put_length(&mut frame))
            .map_err(|cause| {
                let at = self.at.clone();
                ClientError::Unwritable { at, what: name::<R>(), cause: cause.to_string() }
            })?;
        let deadline = Instant::now() + self.timeout;
        self.is_broken = true;
        let sent = self.stream.send(&frame);
        let answer = sent
            .and_then(|()| read_frame(&mut self.stream, deadline))
            .map_err(|cause| self.failed::<R>(cause))?;
        let mut body = answer;
        let header = ResponseHeader::decode(&mut body, R::Response::header_version(version))
            .map_err(|cause| self.unreadable::<R>(cause))?;
        if header.correlation_id != self.correlation_id {
            let got = header.correlation_id;
            let sent = self.correlation_id;
            return Err(self.unreadable::<R>(format!("it belongs to request {got}, not {sent}")));
        }
        self.is_broken = false;
        Ok(body)
    }

    fn failed<R: Request>(&self, cause: io::Error) -> ClientError {
        let at = self.at.clone();
        let what = name::<R>();
        let timeout = self.timeout;
        match cause.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => {
                ClientError::TimedOut { at, what, timeout }
            }
            ErrorKind::FileTooLarge => self.unreadable::<R>(cause),
            // The TLS layer reports all its errors as `InvalidData`.
            ErrorKind::InvalidData => self.refused(cause.to_string()),
            ErrorKind::UnexpectedEof => {
                let cause = io::Error::other("it closed the connection");
                ClientError::Broken { at, what, cause }
            }
            _ => ClientError::Broken { at, what, cause },
        }
    }

    fn unreadable<R: Request>(&self, cause: impl fmt::Display) -> ClientError {
        ClientError::Unreadable { at: self.at.clone(), what: name::<R>(), cause: cause.to_string() }
    }
}

/// The request's name in the protocol.
fn name<R: Request>() -> &'static str {
    let full = std::any::type_name::<R>();
    let last = full.rsplit("::").next().unwrap_or(full);
    last.strip_suffix("Request").unwrap_or(last)
}

/// Makes a TCP connection and sends nothing. Tries each address of the host's name.
pub fn dial(at: &Endpoint, timeout: Duration) -> Result<TcpStream, ClientError> {
    try_addresses(&at.host, at.port, timeout.min(CONNECT_TIMEOUT))
        .map_err(|cause| ClientError::Unreachable { at: at.clone(), cause })
}

/// Appends the start of a request's frame: four bytes for its length, still 0, and the header.
pub fn put_frame_head<R: Request>(
    out: &mut Vec<u8>,
    version: i16,
    correlation_id: i32,
    client_id: &'static str,
) -> anyhow::Result<()> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_static_str(client_id)));
    out.extend([0; 4]);
    header.encode(out, R::header_version(version))
}

/// Appends the complete frame of a request.
pub fn put_frame<R: Request>(
    out: &mut Vec<u8>,
    version: i16,
    correlation_id: i32,
    client_id: &'static str,
    request: &R,
) -> anyhow::Result<()> {
    let at = out.len();
    put_frame_head::<R>(out, version, correlation_id, client_id)?;
    request.encode(out, version)?;
    put_length(&mut out[at..])
}

/// Fills in the length at the front of a complete frame.
fn put_length(frame: &mut [u8]) -> anyhow::Result<()> {
    let length = u32::try_from(frame.len() - 4)?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

fn read_frame(stream: &mut ClientStream, deadline: Instant) -> io::Result<Bytes> {
    let mut prefix = [0; 4];
    stream.read_until(&mut prefix, deadline)?;
    if !stream.is_tls() && is_tls_record(&prefix) {
        return Err(io::Error::new(ErrorKind::InvalidData, secure::TLS_FORGOTTEN));
    }
    let length = prefix.as_slice().get_u32() as usize;
    if length > RESPONSE_BYTES_MAX {
        let cause = format!("it has {length} bytes, and we take {RESPONSE_BYTES_MAX} at most");
        return Err(io::Error::new(ErrorKind::FileTooLarge, cause));
    }
    let mut frame = vec![0; length];
    stream.read_until(&mut frame, deadline)?;
    Ok(Bytes::from(frame))
}
