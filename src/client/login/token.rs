//! Gets the tokens of OAUTHBEARER: from a file, or from an identity provider for a client's id and
//! secret (RFC 6749, 4.4).

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;
use ureq::Agent;
use ureq::http::Uri;

use hutong_protocol::limits::SECURITY_FILE_BYTES_MAX;
use hutong_protocol::security::secret::Secret;
use hutong_tls::pem::Pem;
use hutong_tls::{https, secret_file};

/// How long an identity provider may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The lifetime in seconds that is assumed if the provider names none.
const LIFETIME_ASSUMED: u64 = 10;

/// Where tokens come from, and what is sent with them.
#[derive(Debug)]
pub struct Tokens {
    pub source: TokenSource,
    /// The SASL extensions that are sent with the token, each in the form `name=value`.
    pub extensions: Vec<String>,
}

/// Where tokens come from.
#[derive(Debug)]
pub enum TokenSource {
    /// A file with a token. It is read for each login, because another program may renew the token.
    File(PathBuf),
    Provider(Box<Provider>),
    /// A token that a visitor of the web UI has typed.
    Given(Secret),
}

impl Tokens {
    /// A token that is valid now.
    pub fn current(&self) -> Result<Secret> {
        Ok(match &self.source {
            TokenSource::File(path) => {
                token(&secret_file::read_small(path).map_err(Error::msg)?)
                    .with_context(|| format!("{} must hold only a token", path.display()))?
            }
            TokenSource::Provider(provider) => provider.token()?,
            TokenSource::Given(token) => token.clone(),
        })
    }

    /// The client's first message, with a current token.
    pub fn message(&self) -> Result<Vec<u8>> {
        let token = self.current()?;
        let extensions: String =
            self.extensions.iter().map(|extension| format!("\x01{extension}")).collect();
        Ok([b"n,,\x01auth=Bearer ", token.expose(), extensions.as_bytes(), b"\x01\x01"].concat())
    }
}

/// The token endpoint of an identity provider.
#[derive(Debug)]
pub struct Provider {
    url: Uri,
    agent: Agent,
    /// The header with the client's id and secret.
    authorization: Secret,
    scope: Option<String>,
    last: Mutex<Option<Issued>>,
}

#[derive(Debug)]
struct Issued {
    token: Secret,
    at: Instant,
    lifetime: Duration,
}

impl Provider {
    /// Checks the settings. Nothing is sent yet. Without `ca`, the CAs of the system are trusted.
    pub fn new(
        url: &str,
        id: &str,
        secret: &str,
        scope: Option<&str>,
        ca: Option<&Pem>,
    ) -> Result<Provider> {
        let is_http = |url: &Uri| matches!(url.scheme_str(), Some("http" | "https"));
        let url = url.parse().ok().filter(is_http).context(
            "sasl.oauthbearer.token.endpoint.url must be a URL with https:, http: or file:",
        )?;
        let basic = format!("Basic {}", BASE64.encode(format!("{id}:{secret}")));
        let authorization = Secret::new(basic);
        let scope = scope.map(str::to_owned);
        let roots = ca.map(Pem::certificates_der).transpose()?;
        let agent = https::agent(roots, is_loopback(&url), TIMEOUT);
        Ok(Provider { url, agent, authorization, scope, last: Mutex::default() })
    }

    fn token(&self) -> Result<Secret> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        // A SASL session ends when its token expires, so a token is only reused in the first half
        // of its lifetime.
        let issued = match last.take().filter(|issued| issued.at.elapsed() < issued.lifetime / 2) {
            Some(issued) => issued,
            None => self.ask().with_context(|| {
                let host = self.url.host().unwrap_or_default();
                format!("the identity provider at {host} gives no token")
            })?,
        };
        Ok(last.insert(issued).token.clone())
    }

    fn ask(&self) -> Result<Issued> {
        let at = Instant::now();
        let scope = self.scope.as_deref().map(|scope| ("scope", scope));
        let form = [("grant_type", "client_credentials")].into_iter().chain(scope);
        let request = self.agent.post(&self.url).header("Accept", "application/json");
        let request = request.header("Authorization", self.authorization.expose());
        let mut response = request.send_form(form)?;
        let status = response.status();
        ensure!(
            status.is_success(),
            "it answers {status}; check the URL, the client's id and secret, and the scope"
        );
        let body = response.body_mut().with_config().limit(SECURITY_FILE_BYTES_MAX as u64);
        let answer: Value = serde_json::from_slice(&body.read_to_vec()?).unwrap_or_default();
        let Some(token) = answer["access_token"].as_str().and_then(token) else {
            bail!("its answer has no access_token; is the URL that of its token endpoint?");
        };
        let seconds = answer["expires_in"].as_u64().unwrap_or(LIFETIME_ASSUMED);
        Ok(Issued { token, at, lifetime: Duration::from_secs(seconds) })
    }
}

fn is_loopback(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// The text as a token, if it has only the characters of one (RFC 6750, 2.1).
fn token(text: &str) -> Option<Secret> {
    let text = text.trim();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._~+/=".contains(c);
    (!text.is_empty() && text.chars().all(is_allowed)).then(|| Secret::new(text))
}
