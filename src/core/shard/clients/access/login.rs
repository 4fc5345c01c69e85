//! A SASL login on a connection, step by step.
//!
//! ```text
//! Fresh --SaslHandshake--> Exchange --tokens--> Done --SaslHandshake--> Exchange ...
//! ```
//!
//! After version 0 of the handshake, tokens are bare frames. After version 1, they come in
//! SaslAuthenticate requests. A client may log in again on the same connection (KIP-368). Without
//! a valid session, any request that doesn't belong to the current step closes the connection.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiKey, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::audit::Audit;
use super::checks::{Checks, Proof};
use super::{Client, Sessions};
use crate::metadata::access::Access;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::{RequestContext, RequestId};
use crate::shard::clients::connections::Connections;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::limits::{
    UNAUTHENTICATED_FRAME_BYTES_MAX, UNAUTHENTICATED_REQUESTS_MAX, USER_NAME_BYTES_MAX,
};
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::Time;
use hutong_protocol::security::names::{Mechanism, is_user_name, principal_of};

/// How long a login may take.
pub(super) const LOGIN_TIME: Duration = Duration::from_secs(10);
/// The shortest time between two repeated logins on a connection, as in Kafka.
const AGAIN_INTERVAL: Duration = Duration::from_secs(1);
/// How long a deleted user's connection stays open if a request waits for its response. That
/// request may be the one with which the user has deleted itself.
const LAST_RESPONSE_TIME: Duration = Duration::from_millis(100);

/// How far a login is.
pub(super) enum LoginStage {
    /// The client hasn't chosen a mechanism.
    Fresh {
        requests: u8,
    },
    Exchange(Box<Exchange>),
    /// The login has failed, and the connection is about to be closed. If there is a SASL token, it
    /// is answered with the error first.
    Failed(Option<Token>),
    /// The client has logged in, or needn't.
    Done,
}

/// The exchange of tokens.
pub(super) struct Exchange {
    pub mechanism: Mechanism,
    is_bare: bool,
    pub proof: Proof,
}

/// A login that has succeeded.
#[derive(Clone, Copy)]
pub(super) struct LoggedIn {
    mechanism: Mechanism,
    /// The client must not log in again before this time.
    again_from: Time,
}

/// A SASL token (one message of the login) that waits for its answer.
#[derive(Clone, Copy)]
pub(super) struct Token {
    pub request_id: RequestId,
    /// `None` if the token came as a bare frame, without a request header.
    header: Option<RequestHeader>,
    pub mechanism: Mechanism,
}

/// The parts of the shard that a login needs.
pub struct Login<'a> {
    pub access: &'a Access,
    pub sessions: &'a mut Sessions,
    pub checks: &'a mut Checks,
    pub connections: &'a mut Connections,
    pub audit: Audit<'a>,
}

impl Login<'_> {
    /// Whether the state of the login allows a frame to be handled as a request. If not, the frame
    /// was handled as a SASL token here, or the connection was closed.
    pub(crate) fn admits(&mut self, request_id: RequestId, frame: &[u8]) -> bool {
        let Some(session) = self.sessions.get_mut(request_id.connection) else {
            self.connections.close(request_id.connection);
            return false;
        };
        let is = |api: ApiKey| frame.starts_with(&(api as i16).to_be_bytes());
        let is_valid = session.logged_in.is_some() && self.audit.now.time < session.expires;
        let why = match &mut session.step {
            LoginStage::Done if self.audit.now.time < session.expires => return true,
            _ if frame.len() > UNAUTHENTICATED_FRAME_BYTES_MAX && session.logged_in.is_none() => {
                "it sent a large request before it logged in"
            }
            LoginStage::Done | LoginStage::Fresh { .. } if is(ApiKey::SaslHandshake) => {
                return true;
            }
            LoginStage::Done => "its session has ended, and it didn't log in again",
            LoginStage::Fresh { requests } if is(ApiKey::ApiVersions) => {
                *requests += 1;
                if *requests <= UNAUTHENTICATED_REQUESTS_MAX {
                    return true;
                }
                "it keeps asking for the API versions"
            }
            LoginStage::Fresh { .. } => {
                "it sent a request before it logged in: set its security.protocol to the listener's"
            }
            LoginStage::Exchange(exchange) if exchange.is_bare => {
                let mechanism = exchange.mechanism;
                self.on_token(Token { request_id, header: None, mechanism }, frame);
                return false;
            }
            LoginStage::Exchange(_) if is(ApiKey::SaslAuthenticate) => return true,
            // Some clients go on with their requests while they log in again.
            LoginStage::Exchange(_) if is_valid && !is(ApiKey::SaslHandshake) => return true,
            LoginStage::Exchange(_) | LoginStage::Failed(_) => {
                "it sent a request in the middle of its login"
            }
        };
        self.break_off(request_id.connection, why);
        false
    }

    /// Answers a SaslHandshake request.
    pub fn handshake(&mut self, request_context: RequestContext, request: &SaslHandshakeRequest) {
        let connection = request_context.connection();
        let now = self.audit.now.time;
        let Some(session) = self.sessions.get_mut(connection) else { return };
        let listener = self.audit.config.access.listeners.get(session.client.listener.0 as usize);
        let mut response = SaslHandshakeResponse::default();
        let Some(listener) = listener.filter(|listener| listener.protocol.has_sasl()) else {
            response.error_code = ErrorCode::ILLEGAL_SASL_STATE.code();
            return self.connections.respond(request_context, &response);
        };
        let names: Vec<_> = listener.mechanisms.iter().map(|offered| offered.name()).collect();
        response.mechanisms = names.iter().map(|name| StrBytes::from_static_str(name)).collect();
        let asked = listener.mechanisms.iter().find(|own| own.name() == request.mechanism.as_str());
        let is_bare = request_context.version() == 0;
        let (code, why) = match (asked.copied(), session.logged_in) {
            (None, _) => (
                ErrorCode::UNSUPPORTED_SASL_MECHANISM,
                format!("set its sasl.mechanism to one of {}", names.join(", ")),
            ),
            (Some(asked), Some(last)) if asked != last.mechanism || is_bare => {
                (ErrorCode::ILLEGAL_SASL_STATE, "it logs in again in another way".into())
            }
            (_, Some(last)) if now < last.again_from => {
                (ErrorCode::ILLEGAL_SASL_STATE, "it logs in more than once a second".into())
            }
            (Some(mechanism), last) => {
                let proof = Proof::None;
                session.step =
                    LoginStage::Exchange(Box::new(Exchange { mechanism, is_bare, proof }));
                if last.is_some() && session.expires != Time::NEVER {
                    let deadline = session.expires.max(now + LOGIN_TIME);
                    self.sessions.close_at(connection, Some(deadline));
                }
                self.sessions.inspects = true;
                return self.connections.respond(request_context, &response);
            }
        };
        self.connections.respond(request_context, &response.with_error_code(code.code()));
        self.break_off(connection, &why);
    }

    /// Handles a SaslAuthenticate request.
    pub(crate) fn authenticate(&mut self, request_context: RequestContext, bytes: &[u8]) {
        if let Some(&mut Exchange { mechanism, .. }) = self.exchange(request_context.connection()) {
            let request_id = request_context.id;
            let header = Some(request_context.header);
            return self.on_token(Token { request_id, header, mechanism }, bytes);
        }
        let why = "No login is under way: it begins with a handshake on a listener with SASL.";
        let response = SaslAuthenticateResponse::default()
            .with_error_code(ErrorCode::ILLEGAL_SASL_STATE.code())
            .with_error_message(Some(StrBytes::from_static_str(why)));
        self.connections.respond(request_context, &response);
    }

    pub(super) fn exchange(&mut self, connection: ConnectionId) -> Option<&mut Exchange> {
        match &mut self.sessions.get_mut(connection)?.step {
            LoginStage::Exchange(exchange) => Some(exchange),
            _ => None,
        }
    }

    /// Answers a token.
    pub(super) fn answer(&mut self, token: Token, answer: &str, lifetime: Option<Duration>) {
        let Some(header) = token.header else {
            return self.connections.answer_bare(token.request_id, answer.as_bytes());
        };
        let mut response = SaslAuthenticateResponse::default()
            .with_error_message(None)
            .with_auth_bytes(Bytes::copy_from_slice(answer.as_bytes()));
        if let Some(lifetime) = lifetime.filter(|_| header.api_version >= 1) {
            // To a client, 0 means that its session never ends. Java's and Node's timers overflow
            // with very large numbers.
            response.session_lifetime_ms = lifetime.as_millis().clamp(1, i32::MAX as u128) as i64;
        }
        self.connections.respond(RequestContext { id: token.request_id, header }, &response);
    }

    /// Ends a login whose client has proved that it is `user`. `valid` is for how long the proof
    /// holds, and `last` is the mechanism's final message to the client.
    pub(super) fn accept(&mut self, token: Token, user: &str, last: &str, valid: Option<Duration>) {
        let connection = token.request_id.connection;
        let now = self.audit.now.time;
        let Some(session) = self.sessions.get_mut(connection) else { return };
        let is_again = session.logged_in.is_some();
        if !is_user_name(user) {
            return self.refuse(token, Some(user), "no user may have this name");
        }
        if is_again && session.client.user() != user {
            return self.refuse(token, Some(user), "the connection belongs to another user");
        }
        let listener = &self.audit.config.access.listeners[session.client.listener.0 as usize];
        let lifetime = valid.into_iter().chain(listener.session_max).min();
        // A client with a short session must be allowed to log in again sooner.
        let pause = lifetime.map_or(AGAIN_INTERVAL, |lifetime| AGAIN_INTERVAL.min(lifetime / 4));
        let again_from = if is_again { now + pause } else { now };
        Rc::make_mut(&mut session.client).principal = principal_of(user);
        session.step = LoginStage::Done;
        session.logged_in = Some(LoggedIn { mechanism: token.mechanism, again_from });
        session.expires = lifetime.map_or(Time::NEVER, |lifetime| now + lifetime);
        self.audit.logged_in(&session.client, token.mechanism.name());
        self.sessions.close_at(connection, None);
        if is_again {
            self.audit.metrics.logins_repeated += 1;
        } else {
            self.audit.outputs.push_back(Output::Admit { connection });
        }
        self.answer(token, last, lifetime);
    }

    /// Ends a login that has failed. `why` is only for the logs.
    pub(super) fn refuse(&mut self, token: Token, claimed: Option<&str>, why: &str) {
        self.report_failure(token, claimed, why);
        self.fail_later(token);
    }

    pub(super) fn report_failure(&mut self, token: Token, claimed: Option<&str>, why: &str) {
        let Some(client) = self.sessions.client(token.request_id.connection) else { return };
        let mut client = Client::clone(client);
        if let Some(user) = claimed {
            client.principal = principal_of(&user[..user.floor_char_boundary(USER_NAME_BYTES_MAX)]);
        }
        self.audit.login_failed(&client, token.mechanism.name(), why);
    }

    /// Delays the error of a failed login, so that a client that tries again at once causes little
    /// load.
    pub(super) fn fail_later(&mut self, token: Token) {
        let connection = token.request_id.connection;
        let now = self.audit.now.time;
        let Some(session) = self.sessions.get_mut(connection) else { return };
        session.step = LoginStage::Failed(Some(token));
        let delay = self.checks.count_failure(&session.client.host, now);
        self.sessions.close_at(connection, Some(now + delay));
        self.connections.hold(token.request_id);
    }

    /// Closes a connection whose login can't go on.
    pub(super) fn break_off(&mut self, connection: ConnectionId, why: &str) {
        if let Some(session) = self.sessions.get_mut(connection) {
            session.step = LoginStage::Failed(None);
            self.audit.login_failed(&session.client, "SASL", why);
        }
        self.connections.close(connection);
    }

    /// Ends the sessions of users whose credentials were deleted.
    pub(crate) fn end_deleted_users(&mut self) {
        let mut ended = Vec::new();
        for (_, session) in &mut self.sessions.slots {
            let user = session.client.user();
            let exists = match session.logged_in.map(|login| login.mechanism) {
                Some(Mechanism::Scram(hash)) => self.access.credential(user, hash).is_some(),
                Some(Mechanism::Plain) => self.access.users.contains_key(user),
                Some(Mechanism::OauthBearer) | None => true,
            };
            if !exists {
                (session.step, session.logged_in) = (LoginStage::Failed(None), None);
                ended.push(session.connection);
            }
        }
        for connection in ended {
            let is_due = self.connections.is_held(connection);
            let left = if is_due { LAST_RESPONSE_TIME } else { Duration::ZERO };
            self.sessions.close_at(connection, Some(self.audit.now.time + left));
        }
        self.checks.forget_all_but(self.access);
    }

    /// Closes the next connection whose time is up, and returns it.
    pub(crate) fn expire_next(&mut self) -> Option<ConnectionId> {
        self.sessions.next_deadline().filter(|deadline| *deadline <= self.audit.now.time)?;
        let (_, connection) = self.sessions.deadlines.pop_first()?;
        match self.sessions.get(connection)?.step {
            LoginStage::Failed(Some(Token { request_id, header: Some(header), mechanism })) => {
                // An unknown user and a wrong password get the same message, so that it doesn't
                // reveal which users exist.
                let name = mechanism.name();
                let why = format!("Authentication failed: invalid credentials for {name}");
                let response = SaslAuthenticateResponse::default()
                    .with_error_code(ErrorCode::SASL_AUTHENTICATION_FAILED.code())
                    .with_error_message(Some(StrBytes::from_string(why)));
                self.connections.respond(RequestContext { id: request_id, header }, &response);
            }
            LoginStage::Exchange(_) => self.break_off(connection, "its login took too long"),
            _ => {}
        }
        self.connections.close(connection);
        Some(connection)
    }
}
