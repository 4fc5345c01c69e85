//! The TLS handshake and the login of a connection.
//!
//! A listener that expects another protocol just closes the connection. A second connection then
//! finds out what the listener expects, so that the error can name the cure.

use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::{ClientError, Connection, Endpoint, SaslSession, server_error};
use crate::login::{Login, renew_after};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;
use hutong_protocol::security::names::Mechanism;
use hutong_protocol::security::scram::Hash;
use hutong_tls::client::ClientStream;

/// The timeout of the second connection that finds out which protocol a listener expects. It is
/// short, because the result only improves an error message.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The four ways in which the protocols of a tool and a listener can differ.
pub(super) const TLS_FORGOTTEN: &str = "the listener expects TLS; give --ssl-ca FILE, or set \
                                        security.protocol in the file of --command-config";
const TLS_UNWANTED: &str = "the listener has no TLS; use another port, or leave out --ssl-ca and \
                            HUTONG_SSL_CA, or change security.protocol";
const LOGIN_FORGOTTEN: &str = "the listener expects a login; give --user and --password-file, or \
                               --command-config with a security.protocol that has SASL";
const LOGIN_UNWANTED: &str = "the listener has no SASL; use another port, or leave out --user and \
                              HUTONG_USER, or change security.protocol";

/// Does the TLS handshake, if the login has TLS.
pub(super) fn stream(
    socket: TcpStream,
    at: &Endpoint,
    login: &Login,
) -> Result<ClientStream, ClientError> {
    let Some(tls) = login.tls() else { return Ok(ClientStream::plain(socket)) };
    let timeout = socket.read_timeout().ok().flatten().unwrap_or_default();
    ClientStream::secure(socket, &at.host, tls).map_err(|error| {
        let at = at.clone();
        let cause = error.downcast_ref::<io::Error>();
        match cause.map(io::Error::kind) {
            None | Some(ErrorKind::InvalidData) => {
                ClientError::Refused { at, why: error.root_cause().to_string() }
            }
            Some(ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                ClientError::TimedOut { at, what: "the TLS handshake", timeout }
            }
            _ if Connection::open_as(&at, PROBE_TIMEOUT, &Login::default()).is_ok() => {
                ClientError::Refused { at, why: TLS_UNWANTED.to_owned() }
            }
            _ => ClientError::Starting { at },
        }
    })
}

impl Connection {
    /// Logs in, if the login has a mechanism.
    pub(super) fn log_in(&mut self) -> Result<(), ClientError> {
        let Some(mechanism) = self.login.mechanism() else { return Ok(()) };
        self.choose(mechanism)?;
        let (mut exchange, first) = self.login.begin().map_err(|why| self.refused(why))?;
        let mut next = Some(first);
        while let Some(message) = next {
            let sent = Instant::now();
            let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
            let answer = self.ask(&request)?;
            if answer.error_code != 0 {
                let code = answer.error_code;
                let message = answer.error_message.as_ref();
                let why = failure(mechanism, code, message, self.login.stray_space());
                return Err(self.refused(why));
            }
            next = exchange.step(&answer.auth_bytes).map_err(|why| self.refused(why))?;
            let lifetime = u64::try_from(answer.session_lifetime_ms).ok().filter(|ms| *ms > 0);
            self.session =
                lifetime.map(|ms| SaslSession { began: sent, lifetime: Duration::from_millis(ms) });
        }
        Ok(())
    }

    /// Connects anew if the connection broke or the session is nearly over. Unlike a second login
    /// on the same connection, that also works after any pause.
    pub(super) fn renew(&mut self) -> Result<(), ClientError> {
        let is_due =
            |session: SaslSession| session.began.elapsed() >= renew_after(session.lifetime);
        if self.is_broken || self.session.is_some_and(is_due) {
            *self = Connection::open_as(&self.at, self.timeout, &self.login)?;
        }
        Ok(())
    }

    /// Like `renew`, but logs in again on the same connection while that is still possible.
    pub(super) fn renew_in_place(&mut self) -> Result<(), ClientError> {
        let is_due = |SaslSession { began, lifetime }| {
            (renew_after(lifetime)..lifetime).contains(&began.elapsed())
        };
        if !self.is_broken && self.session.is_some_and(is_due) && self.log_in().is_ok() {
            return Ok(());
        }
        self.renew()
    }

    /// Finds out whether a listener expects TLS or SASL that `login` lacks. If so, returns an error
    /// that names the missing option.
    pub(crate) fn find_forgotten(at: &Endpoint, login: &Login) -> Option<ClientError> {
        if login.mechanism().is_some() {
            return None;
        }
        let mut probe = match Connection::open_as(at, PROBE_TIMEOUT, login) {
            Ok(probe) => probe,
            Err(error) => return Some(error).filter(ClientError::is_refusal),
        };
        let code = probe.handshake(Mechanism::Scram(Hash::Sha256)).ok()?.error_code;
        matches!(ErrorCode(code), ErrorCode::NONE | ErrorCode::UNSUPPORTED_SASL_MECHANISM)
            .then(|| probe.refused(LOGIN_FORGOTTEN))
    }

    fn choose(&mut self, mechanism: Mechanism) -> Result<(), ClientError> {
        if self.version::<SaslHandshakeRequest>().is_err() {
            return Err(self.refused(LOGIN_UNWANTED));
        }
        let answer = self.handshake(mechanism)?;
        let offered: Vec<String> = answer.mechanisms.iter().map(|name| printable(name)).collect();
        match ErrorCode(answer.error_code) {
            ErrorCode::NONE => Ok(()),
            ErrorCode::ILLEGAL_SASL_STATE => Err(self.refused(LOGIN_UNWANTED)),
            ErrorCode::UNSUPPORTED_SASL_MECHANISM => Err(self.refused(format!(
                "the listener doesn't offer {}; set --sasl-mechanism to {}",
                mechanism.name(),
                offered.join(" or ")
            ))),
            ErrorCode(code) => Err(self.refused(server_error(code, None))),
        }
    }

    fn handshake(&mut self, mechanism: Mechanism) -> Result<SaslHandshakeResponse, ClientError> {
        let name = StrBytes::from_static_str(mechanism.name());
        self.ask(&SaslHandshakeRequest::default().with_mechanism(name))
    }

    /// The error for a mistake that another try won't cure.
    pub(super) fn refused(&self, why: impl Into<String>) -> ClientError {
        ClientError::Refused { at: self.at.clone(), why: why.into() }
    }
}

fn failure(
    mechanism: Mechanism,
    code: i16,
    message: Option<&StrBytes>,
    space: Option<&str>,
) -> String {
    let said = server_error(code, message);
    let name = mechanism.name();
    let check = match mechanism {
        _ if ErrorCode(code) != ErrorCode::SASL_AUTHENTICATION_FAILED => return said,
        Mechanism::OauthBearer => "the token's issuer, audience and expiry",
        _ => "the user's name and password",
    };
    let space = space.map(|space| format!(": the password {space}")).unwrap_or_default();
    format!("the login with {name} is refused; check {check}{space} ({said})")
}
