//! The source for a registry at a URL.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use serde_json::Value;
use ureq::http::{Method, Request};
use ureq::{Agent, AsSendBody};

use super::limits::REGISTRY_ANSWER_BYTES_MAX;
use super::source::RegistrySource;
use crate::login::Login;
use hutong_protocol::model::text::printable;
use hutong_protocol::security::names::Mechanism;
use hutong_protocol::security::secret::Secret;
use hutong_tls::client::ClientSettings;
use hutong_tls::https;

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// The agent's own timeout never counts, since each request brings one.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(60);

/// A registry at a URL, with the login there. Threads can share it, and its connections stay open.
pub struct Http {
    url: String,
    is_loopback: bool,
    login: Login,
    agent: OnceLock<Agent>,
}

impl Http {
    /// A registry that the system trusts. `url` has no login and no slash at its end, and `basic`
    /// is `USER:PASSWORD`. The system's CAs are read at the first request.
    pub fn new(url: &str, basic: Option<&Secret>, is_loopback: bool) -> Http {
        let login = basic.map(|basic| {
            let mut parts = basic.expose().splitn(2, |byte| *byte == b':');
            let user = String::from_utf8_lossy(parts.next().unwrap_or_default());
            Login::of(Mechanism::Plain, &user, Secret::new(parts.next().unwrap_or_default()))
        });
        let login = login.unwrap_or_default();
        Http { url: url.to_owned(), is_loopback, login, agent: OnceLock::new() }
    }

    /// Sends the password or the tokens of this login with each request.
    pub fn with_login(self, login: Login) -> Http {
        Http { login, ..self }
    }

    /// Trusts the CAs of these settings, and shows their certificate.
    ///
    /// # Errors
    /// A sentence that names the file with the mistake.
    pub fn with_tls(self, tls: &ClientSettings) -> anyhow::Result<Http> {
        let agent = https::agent_with(tls, self.is_loopback, UNUSED_TIMEOUT)?;
        Ok(Http { agent: agent.into(), ..self })
    }

    /// The registry's URL, without a login.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Like [`RegistrySource::get`], for any method.
    ///
    /// # Errors
    /// Why there is no answer by the time `until`.
    pub fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        until: Instant,
    ) -> Result<(u16, Vec<u8>), String> {
        let url = &self.url;
        let mut request = Request::builder().method(method).uri(format!("{url}{path}"));
        request = request.header("Accept", format!("{MEDIA_TYPE}, application/json"));
        if let Some(authorization) = self.login.http_authorization()? {
            request = request.header("Authorization", authorization.expose());
        }
        let answer = match body {
            Some(body) => {
                self.run(request.header("Content-Type", MEDIA_TYPE).body(body.to_string()), until)
            }
            None => self.run(request.body(()), until),
        };
        answer.map_err(|error| {
            let why = match error {
                ureq::Error::Io(error) => error.to_string(),
                ureq::Error::Timeout(_) => "it takes too long".to_owned(),
                error => error.to_string(),
            };
            printable(&format!("no answer from the registry at {url}: {why}"))
        })
    }

    fn run(
        &self,
        request: ureq::http::Result<Request<impl AsSendBody>>,
        until: Instant,
    ) -> Result<(u16, Vec<u8>), ureq::Error> {
        let agent = self
            .agent
            .get_or_init(|| https::agent_for(&self.url, self.is_loopback, UNUSED_TIMEOUT));
        let timeout = until.saturating_duration_since(Instant::now());
        let request = agent.configure_request(request?).timeout_global(Some(timeout)).build();
        let mut response = agent.run(request)?;
        let status = response.status().as_u16();
        let body = response.body_mut().with_config().limit(REGISTRY_ANSWER_BYTES_MAX);
        Ok((status, body.read_to_vec()?))
    }
}

impl RegistrySource for Http {
    fn get(&self, path: &str, until: Instant) -> Result<(u16, Vec<u8>), String> {
        self.send(Method::GET, path, None, until)
    }
}
