//! The settings of a login, from options and properties. They may still be incomplete.

use std::sync::Arc;

use anyhow::{Context, Result};

use super::Login;
use super::exchange::Credentials;
use super::token::Tokens;
use hutong_protocol::security::names::Mechanism;
use hutong_protocol::security::scram::Hash;
use hutong_protocol::security::secret::Secret;
use hutong_tls::client::{ClientSettings, ClientTls};

/// The TLS and SASL settings of a connection. `None` means that the layer isn't used.
#[derive(Default)]
pub struct LoginSettings {
    pub tls: Option<ClientSettings>,
    pub sasl: Option<SaslSettings>,
}

/// The settings of all mechanisms.
#[derive(Default)]
pub(crate) struct SaslSettings {
    pub mechanism: Option<Mechanism>,
    pub user: Option<String>,
    pub password: Option<Secret>,
    pub tokens: Option<Tokens>,
}

impl LoginSettings {
    /// Checks that nothing is missing.
    pub(crate) fn into_login(self) -> Result<Login> {
        Ok(Login {
            tls: self.tls.as_ref().map(ClientTls::new).transpose()?,
            tls_settings: Arc::new(self.tls.unwrap_or_default()),
            credentials: self.sasl.map(SaslSettings::into_credentials).transpose()?,
            ..Login::default()
        })
    }
}

impl SaslSettings {
    fn into_credentials(self) -> Result<Credentials> {
        let mechanism = self.mechanism.unwrap_or(Mechanism::Scram(Hash::Sha256));
        let user = self.user.context(
            "the login has no user: give --user, or sasl.jaas.config or sasl.username in the file \
             of --command-config",
        );
        let password = self.password.context(
            "the login has no password: give --password-file or HUTONG_PASSWORD, or put it into \
             the file of --command-config",
        );
        let tokens = self.tokens.context(
            "OAUTHBEARER needs sasl.oauthbearer.token.endpoint.url in the file of \
             --command-config: the identity provider's URL, or file:PATH of a token",
        );
        Ok(match mechanism {
            Mechanism::Scram(hash) => Credentials::scram(hash, user?, password?),
            Mechanism::Plain => Credentials::Plain { user: user?, password: password? },
            Mechanism::OauthBearer => Credentials::Bearer(Arc::new(tokens?)),
        })
    }
}

/// The mechanism that a user has named.
pub fn mechanism(name: &str) -> Result<Mechanism> {
    Mechanism::from_name(name).with_context(|| {
        let all = Mechanism::ALL.map(Mechanism::name).join(", ");
        format!("the SASL mechanism {name:?} isn't supported: use one of {all}")
    })
}
