//! What a file of client properties says about a schema registry, by the names that Confluent's
//! clients use.

use anyhow::{Context, Result, bail};

use super::Login;
use super::properties::{Properties, REGISTRY_PREFIX};
use hutong_protocol::security::names::Mechanism;
use hutong_protocol::security::secret::Secret;
use hutong_tls::client::ClientSettings;

/// The schema registry of a file, and how to log in there.
#[derive(Debug, Default)]
pub struct RegistryProperties {
    /// The first URL of `schema.registry.url`.
    pub url: Option<String>,
    pub login: RegistryLogin,
    pub tls: ClientSettings,
}

/// Where the login at a registry comes from.
#[derive(Debug, Default)]
pub enum RegistryLogin {
    /// The URL has it, or there is none.
    #[default]
    InUrl,
    Own(Login),
    /// The brokers' login counts for the registry, too.
    OfCluster,
}

/// Reads the text of a file. The files that it names are read as well.
pub(super) fn read(text: &str) -> Result<RegistryProperties> {
    let all = Properties::parse(text)?;
    let own = all.below(REGISTRY_PREFIX);
    let get = |name| own.get(name).or(all.get(name));
    let source = |name| get(name).map(str::to_ascii_uppercase);
    let sources =
        (source("basic.auth.credentials.source"), source("bearer.auth.credentials.source"));
    let login = match (sources.0.as_deref(), sources.1.as_deref()) {
        (Some("SASL_INHERIT"), _) | (_, Some("SASL_OAUTHBEARER_INHERIT")) => {
            RegistryLogin::OfCluster
        }
        (_, Some("OAUTHBEARER" | "CUSTOM")) => {
            bail!("bearer.auth.credentials.source must be STATIC_TOKEN or SASL_OAUTHBEARER_INHERIT")
        }
        (Some("URL"), _) => RegistryLogin::InUrl,
        _ => match (get("basic.auth.user.info"), get("bearer.auth.token")) {
            (Some(login), _) => {
                let parts = login.split_once(':');
                let (user, password) = parts.context("write basic.auth.user.info=USER:PASSWORD")?;
                RegistryLogin::Own(Login::of(Mechanism::Plain, user, Secret::new(password)))
            }
            (None, Some(token)) => {
                RegistryLogin::Own(Login::of(Mechanism::OauthBearer, "", Secret::new(token)))
            }
            (None, None) => RegistryLogin::InUrl,
        },
    };
    let url = own.get("url").and_then(|urls| urls.split(',').next()).map(str::to_owned);
    Ok(RegistryProperties { url, login, tls: own.tls().context("schema.registry.ssl")? })
}
