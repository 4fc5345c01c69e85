//! How a tool secures its connections and logs in. `hutong` and `hutong-load` share it.
//!
//! Options and Kafka's client properties both become `Settings`. A [`Login`] is made from those,
//! once for all connections of a process.

mod exchange;
mod file;
mod jaas;
mod options;
mod properties;
mod registry;
mod settings;
#[cfg(test)]
mod tests;
mod token;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

pub use exchange::Exchange;
pub use file::PropertiesFile;
pub use options::LoginArgs;
pub use registry::{RegistryLogin, RegistryProperties};

use crate::command_line::UsageError;
use crate::connection::{ClientError, Connection, Endpoint};
use exchange::Credentials;
use hutong_protocol::security::names::{Mechanism, Protocol};
use hutong_protocol::security::scram::Hash;
use hutong_protocol::security::secret::Secret;
use hutong_tls::client::{ClientSettings, ClientStream, ClientTls};
use hutong_tls::dialer::Dialer;
use hutong_tls::secret_file::stray_space;
use token::{TokenSource, Tokens};

/// The client id of the web UI. It tells a visitor who looks at records from a consumer.
pub(crate) const WEB_UI_CLIENT_ID: &str = "hutong-web-ui";

/// The TLS settings and the credentials of a tool. The default is plain text without a login.
/// Clones share the salted password and the token.
#[derive(Clone, Debug, Default)]
pub struct Login {
    tls: Option<ClientTls>,
    /// The CAs and the certificate that options or properties have named.
    tls_settings: Arc<ClientSettings>,
    credentials: Option<Credentials>,
    /// Brokers whose host names aren't resolved by DNS, each with the IP address to use instead.
    resolved: Vec<(Endpoint, IpAddr)>,
    /// Whether the connections are those of the web UI, which has a client id of its own.
    is_web_ui: bool,
}

impl Login {
    /// The login that the text of a file with Kafka's client properties describes.
    ///
    /// # Errors
    /// Which property is wrong or missing.
    pub fn from_properties(text: &str) -> Result<Login, UsageError> {
        properties::read(text).and_then(settings::LoginSettings::into_login).map_err(usage)
    }

    /// Returns this login with other TLS settings.
    pub fn with_tls(self, tls: ClientTls) -> Login {
        Login { tls: Some(tls), ..self }
    }

    /// Returns this login for the connections of the web UI.
    pub fn of_web_ui(self) -> Login {
        Login { is_web_ui: true, ..self }
    }

    /// The client id in the requests.
    pub(crate) fn client_id(&self) -> &'static str {
        if self.is_web_ui { WEB_UI_CLIENT_ID } else { "hutong" }
    }

    /// Makes connections to `broker` go to the IP `address`, without DNS. Their TLS handshakes
    /// still use the broker's host name.
    pub fn resolve(&mut self, broker: Endpoint, address: IpAddr) {
        self.resolved.push((broker, address));
    }

    /// The endpoint to connect to for a broker: the IP address given to `resolve`, or else its own.
    pub(crate) fn address_of(&self, broker: &Endpoint) -> Endpoint {
        let found = self.resolved.iter().find(|(named, _)| named == broker);
        let host = found.map_or_else(|| broker.host.clone(), |(_, ip)| ip.to_string());
        Endpoint { host, port: broker.port }
    }

    /// A login in plain text. With OAUTHBEARER, `secret` is a token and `user` is ignored.
    pub fn of(mechanism: Mechanism, user: &str, secret: Secret) -> Login {
        let user = user.to_owned();
        let credentials = match mechanism {
            Mechanism::Scram(hash) => Credentials::scram(hash, user, secret),
            Mechanism::Plain => Credentials::Plain { user, password: secret },
            Mechanism::OauthBearer => {
                let tokens = Tokens { source: TokenSource::Given(secret), extensions: Vec::new() };
                Credentials::Bearer(tokens.into())
            }
        };
        Login { credentials: Some(credentials), ..Login::default() }
    }

    /// Builds a SCRAM login for another user with the same TLS settings. Returns `None` unless this
    /// login uses a password.
    pub(crate) fn for_user(&self, hash: Hash, user: &str, password: Secret) -> Option<Login> {
        self.mechanism().filter(|mechanism| *mechanism != Mechanism::OauthBearer)?;
        Some(Login {
            credentials: Login::of(Mechanism::Scram(hash), user, password).credentials,
            ..self.clone()
        })
    }

    /// The name of the user, if this login uses a password.
    pub(crate) fn user(&self) -> Option<&str> {
        self.credentials.as_ref()?.user()
    }

    /// Says so if this login's password begins or ends with a space.
    pub(crate) fn stray_space(&self) -> Option<&'static str> {
        stray_space(self.credentials.as_ref()?.password()?)
    }

    /// The TLS client, if connections use TLS.
    pub fn tls(&self) -> Option<&ClientTls> {
        self.tls.as_ref()
    }

    /// The CAs and the certificate that options or properties have named for TLS.
    pub fn tls_settings(&self) -> &ClientSettings {
        &self.tls_settings
    }

    /// The SASL mechanism, if connections log in.
    pub fn mechanism(&self) -> Option<Mechanism> {
        self.credentials.as_ref().map(Credentials::mechanism)
    }

    /// The protocol that the listener must have.
    pub fn protocol(&self) -> Protocol {
        match (self.credentials.is_some(), self.tls.is_some()) {
            (false, false) => Protocol::Plaintext,
            (false, true) => Protocol::Ssl,
            (true, false) => Protocol::SaslPlaintext,
            (true, true) => Protocol::SaslSsl,
        }
    }

    /// Begins a SASL exchange, and returns its first message. It may block to get a token.
    ///
    /// # Errors
    /// There is no mechanism, or no token.
    pub fn begin(&self) -> Result<(Exchange, Vec<u8>), String> {
        self.credentials.as_ref().ok_or("no user and no token is given")?.begin()
    }

    /// The value of the header `Authorization` with which this login would ask an HTTP server. It
    /// may block to get a token.
    ///
    /// # Errors
    /// There is no token.
    pub fn http_authorization(&self) -> Result<Option<Secret>, String> {
        self.credentials.as_ref().map(Credentials::http_authorization).transpose()
    }

    /// Connects and logs in. Returns the blocking stream, and the lifetime of its session if the
    /// broker limits it.
    ///
    /// # Errors
    /// The broker can't be reached, or refuses the login.
    pub fn connect(
        &self,
        at: &Endpoint,
        timeout: Duration,
    ) -> Result<(ClientStream, Option<Duration>), ClientError> {
        let connection = Connection::open_as(at, timeout, self)?;
        let session = connection.session();
        Ok((connection.into_stream(), session))
    }

    /// Makes logged-in connections for the peer protocol.
    pub fn dialer(&self) -> Dialer {
        // A node that doesn't serve clients yet answers the peer protocol, but no Kafka request. So
        // a plaintext connection skips ApiVersions.
        if self.protocol() == Protocol::Plaintext {
            return Dialer::default();
        }
        let login = self.clone();
        Dialer::new(move |host: &str, port: u16, timeout: Duration| {
            let (stream, _) = login.connect(&Endpoint { host: host.to_owned(), port }, timeout)?;
            stream.socket().set_read_timeout(Some(timeout))?;
            Ok(stream)
        })
    }

    /// Explains a failed greeting in the peer protocol: if the listener expects TLS or a login that
    /// was left out, the error is replaced by one that says so.
    pub fn explain(&self, at: &Endpoint, error: anyhow::Error) -> anyhow::Error {
        Connection::find_forgotten(at, self).map_or(error, anyhow::Error::new)
    }
}

/// How long after a login a SASL session of this lifetime is renewed. The remaining quarter is left
/// for requests in flight.
pub fn renew_after(lifetime: Duration) -> Duration {
    lifetime / 4 * 3
}

/// Random bytes from the system, for nonces and salts.
pub fn random<const N: usize>() -> Result<[u8; N], &'static str> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| "the system gives no random bytes")?;
    Ok(bytes)
}

fn usage(error: anyhow::Error) -> UsageError {
    UsageError(format!("{error:#}"))
}
