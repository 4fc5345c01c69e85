//! Logs in again on a connection in use, before its SASL session ends (KIP-368).
//!
//! The login's requests go between those of the client, which sees nothing of them. Its requests in
//! flight are answered as usual, and its new ones wait until the login is done.

use std::io;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, ensure};
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;

use super::frames::{answer, frame};
use hutong_client::connection::error_name;
use hutong_client::login::{Exchange, Login, renew_after};

/// The version of both requests. Every broker that ends sessions knows it.
const VERSION: i16 = 1;

/// The SASL session of one connection.
pub struct Renewal {
    login: Login,
    step: Step,
    /// The correlation id of the login's requests. Clients count through all ids, so this one is
    /// kept as far as possible from that of the last response.
    correlation_id: i32,
    /// The login's next request, until the connection takes it.
    request: Option<Vec<u8>>,
}

enum Step {
    /// The time is that of the next login, if the session ends.
    LoggedIn(Option<Instant>),
    Handshake,
    Tokens(Box<Exchange>),
}

impl Renewal {
    /// A session that has just begun.
    pub fn new(login: Login, lifetime: Duration) -> Renewal {
        Renewal { login, step: logged_in(lifetime), correlation_id: i32::MIN, request: None }
    }

    /// Whether the client's requests must wait.
    pub fn is_under_way(&self) -> bool {
        !matches!(self.step, Step::LoggedIn(_))
    }

    /// The frame to send before further requests of the client, if there is one.
    ///
    /// # Errors
    /// The request can't be encoded.
    pub fn next_request(&mut self) -> io::Result<Option<Vec<u8>>> {
        if matches!(self.step, Step::LoggedIn(Some(due)) if Instant::now() >= due) {
            self.begin().map_err(failed)?;
        }
        Ok(self.request.take())
    }

    /// Looks at a response. Returns true if it belongs to the login, and not to the client.
    ///
    /// # Errors
    /// The broker has refused the login.
    pub fn takes(&mut self, response: &[u8]) -> io::Result<bool> {
        let Some(id) = response.first_chunk().copied().map(i32::from_be_bytes) else {
            return Ok(false);
        };
        if !self.is_under_way() {
            self.correlation_id = id ^ i32::MIN;
        }
        if id != self.correlation_id {
            return Ok(false);
        }
        self.go_on(response).map_err(failed)?;
        Ok(true)
    }

    fn begin(&mut self) -> anyhow::Result<()> {
        let mechanism = self.login.mechanism().context("no mechanism is set")?;
        let request = SaslHandshakeRequest::default()
            .with_mechanism(StrBytes::from_static_str(mechanism.name()));
        self.request = Some(frame(VERSION, self.correlation_id, &request)?);
        self.step = Step::Handshake;
        Ok(())
    }

    fn go_on(&mut self, response: &[u8]) -> anyhow::Result<()> {
        let token = if let Step::Tokens(exchange) = &mut self.step {
            let said = answer::<SaslAuthenticateRequest>(VERSION, response)?;
            ensure!(said.error_code == 0, error_name(said.error_code));
            let Some(token) = exchange.step(&said.auth_bytes).map_err(Error::msg)? else {
                let millis = u64::try_from(said.session_lifetime_ms).unwrap_or(0);
                self.step = logged_in(Duration::from_millis(millis));
                return Ok(());
            };
            token
        } else {
            let said = answer::<SaslHandshakeRequest>(VERSION, response)?;
            ensure!(said.error_code == 0, error_name(said.error_code));
            let (exchange, token) = self.login.begin().map_err(Error::msg)?;
            self.step = Step::Tokens(Box::new(exchange));
            token
        };
        let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
        self.request = Some(frame(VERSION, self.correlation_id, &request)?);
        Ok(())
    }
}

/// A lifetime of zero means that the session doesn't end.
fn logged_in(lifetime: Duration) -> Step {
    let due = Instant::now().checked_add(renew_after(lifetime));
    Step::LoggedIn(due.filter(|_| !lifetime.is_zero()))
}

fn failed(why: Error) -> io::Error {
    io::Error::other(format!("can't log in again: {why:#}; is the password or token still valid?"))
}
