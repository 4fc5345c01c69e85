//! How the clients of each listener prove who they are.

use std::path::PathBuf;
use std::time::Duration;

use super::{LoginOptions, SecurityOptions};
use crate::config::checks::{ConfigError, items, one_of, within};
use crate::config::listeners::{Listener, protocol_option};
use hutong_protocol::security::names::{Mechanism, Protocol};
use hutong_protocol::security::scram::Hash;
use hutong_tls::settings::{ClientAuth, ListenerTls};

/// The security of one listener.
#[derive(Clone, Debug, Default)]
pub struct ListenerSecurity {
    pub name: String,
    pub protocol: Protocol,
    /// `None` if the protocol has no TLS.
    pub tls: Option<ListenerTls>,
    /// Empty if the protocol has no SASL.
    pub mechanisms: Vec<Mechanism>,
    /// A client must log in again within this time.
    pub session_max: Option<Duration>,
}

impl ListenerSecurity {
    /// Whether every client must prove who it is.
    pub(crate) fn needs_login(&self) -> bool {
        self.protocol.has_sasl() || self.needs_certificate()
    }

    /// Whether every client must show a certificate.
    pub fn needs_certificate(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required)
    }
}

/// The security of each listener, in the same order.
pub(super) fn secure_all(
    options: &SecurityOptions,
    listeners: &[Listener],
) -> Result<Vec<ListenerSecurity>, ConfigError> {
    check_shared_options(options, listeners)?;
    for (name, own) in &options.by_listener {
        check_own_options(name, own, listeners)?;
    }
    listeners.iter().map(|listener| secure(options, listener)).collect()
}

/// Checks that each option for all listeners has an effect on one of them.
fn check_shared_options(
    options: &SecurityOptions,
    listeners: &[Listener],
) -> Result<(), ConfigError> {
    let shared = &options.all_listeners;
    let with = |has: fn(Protocol) -> bool| listeners.iter().find(|listener| has(listener.protocol));
    let tls = shared.about_tls();
    let user = options.bootstrap_user.as_ref().map(|_| "bootstrap-user");
    let sasl = user.or(shared.about_sasl()).or(options.about_oauth());
    let unused = |option: &str, lacking: &str| {
        let last = &listeners[listeners.len() - 1];
        let wanted = match (tls.is_some(), sasl.is_some() || last.protocol.has_sasl()) {
            (true, true) => Protocol::SaslSsl,
            (true, false) => Protocol::Ssl,
            (false, _) => Protocol::SaslPlaintext,
        };
        let cure = protocol_option(listeners, wanted, |listener| listener == last);
        Err(ConfigError::Invalid(format!(
            "--{option} would protect nothing, since no listener has {lacking}: give it to one, \
             as with {cure}."
        )))
    };
    if let (Some(option), None) = (tls, with(Protocol::has_tls)) {
        return unused(option, "TLS");
    }
    if let (Some(option), None) = (sasl, with(Protocol::has_sasl)) {
        return unused(option, "SASL");
    }
    if client_auth(shared)? != ClientAuth::None
        && with(|protocol| protocol == Protocol::Ssl).is_none()
        && let Some(listener) = with(Protocol::has_tls)
    {
        return Err(ConfigError::Invalid(format!(
            "--ssl-client-auth is for listeners with SSL, as in Kafka, and there is none: for one \
             with SASL_SSL, write it below [listener.name.{}] in the file of --config.",
            listener.name.to_ascii_lowercase()
        )));
    }
    Ok(())
}

/// Checks that the options of one listener have an effect on it.
fn check_own_options(
    name: &str,
    own: &LoginOptions,
    listeners: &[Listener],
) -> Result<(), ConfigError> {
    let table = format!("[listener.name.{}]", name.to_ascii_lowercase().escape_debug());
    let Some(Listener { protocol, .. }) = listeners.iter().find(|listener| listener.name == name)
    else {
        let names: Vec<&str> = listeners.iter().map(|listener| listener.name.as_str()).collect();
        return Err(ConfigError::Invalid(format!(
            "{table} names no listener; there are: {}.",
            names.join(", ")
        )));
    };
    let tls = own.about_tls().filter(|_| !protocol.has_tls());
    match tls.or(own.about_sasl().filter(|_| !protocol.has_sasl())) {
        Some(option) => Err(ConfigError::Invalid(format!(
            "{option} in {table} would protect nothing, since that listener has {}: remove it, or \
             change --listener-security-protocol-map.",
            protocol.name()
        ))),
        None => Ok(()),
    }
}

fn secure(options: &SecurityOptions, listener: &Listener) -> Result<ListenerSecurity, ConfigError> {
    let name = listener.name.clone();
    let protocol = listener.protocol;
    let mut shared = options.all_listeners.clone();
    if protocol.has_sasl() {
        // As in Kafka (KIP-684), a SASL listener only asks for client certificates if its own
        // setting says so.
        shared.ssl_client_auth = None;
    }
    let own = options.by_listener.get(&name).cloned().unwrap_or_default().over(shared);
    let mut secured = ListenerSecurity { name, protocol, ..ListenerSecurity::default() };
    if protocol.has_tls() {
        secured.tls = Some(tls(&own, listener)?);
    }
    if protocol.has_sasl() {
        secured.mechanisms = mechanisms(&own, options.about_oauth().is_some())?;
        let flag = "--connections-max-reauth-ms";
        let ms = within(flag, own.connections_max_reauth_ms, 0, 0, i64::MAX as u64)?;
        secured.session_max = (ms > 0).then(|| Duration::from_millis(ms));
    }
    let is_overheard = !protocol.has_tls() && !listener.is_loopback();
    if secured.mechanisms.contains(&Mechanism::Plain)
        && is_overheard
        && options.insecure != Some(true)
    {
        return Err(ConfigError::Invalid(format!(
            "PLAIN would send passwords to the listener {} in plain text: give it SASL_SSL, take \
             PLAIN out of its sasl-enabled-mechanisms, or say with --insecure that this is meant.",
            listener.name
        )));
    }
    Ok(secured)
}

fn tls(own: &LoginOptions, listener: &Listener) -> Result<ListenerTls, ConfigError> {
    let needed = |file: &Option<PathBuf>, flag: &str, what: &str| {
        file.clone().ok_or_else(|| {
            ConfigError::Invalid(format!(
                "the listener {} has {} and no {what}: add {flag} FILE ('hutong cert' makes the \
                 files).",
                listener.name,
                listener.protocol.name()
            ))
        })
    };
    let client_auth = client_auth(own)?;
    let rules = own.ssl_principal_mapping_rules.as_deref().map(str::parse).transpose();
    let rules = rules
        .map_err(|why| ConfigError::Invalid(format!("--ssl-principal-mapping-rules: {why}.")))?;
    Ok(ListenerTls {
        certificate: needed(&own.ssl_certificate, "--ssl-certificate", "certificate")?,
        key: needed(&own.ssl_key, "--ssl-key", "private key")?,
        ca: match client_auth {
            ClientAuth::None => None,
            _ => Some(needed(&own.ssl_ca, "--ssl-ca", "CA for the certificates of clients")?),
        },
        client_auth,
        mapping: rules.unwrap_or_default(),
    })
}

fn client_auth(options: &LoginOptions) -> Result<ClientAuth, ConfigError> {
    let modes = [
        ("none", ClientAuth::None),
        ("requested", ClientAuth::Requested),
        ("required", ClientAuth::Required),
    ];
    one_of("--ssl-client-auth", options.ssl_client_auth.as_deref().unwrap_or("none"), modes)
}

fn mechanisms(own: &LoginOptions, has_oauth: bool) -> Result<Vec<Mechanism>, ConfigError> {
    const FLAG: &str = "--sasl-enabled-mechanisms";
    let Some(typed) = &own.sasl_enabled_mechanisms else {
        let scram = Hash::ALL.map(Mechanism::Scram);
        return Ok(scram.into_iter().chain(has_oauth.then_some(Mechanism::OauthBearer)).collect());
    };
    let mut mechanisms = Vec::new();
    for name in items(typed, ',') {
        let mechanism = one_of(FLAG, name, Mechanism::ALL.map(|choice| (choice.name(), choice)))?;
        if !mechanisms.contains(&mechanism) {
            mechanisms.push(mechanism);
        }
    }
    if mechanisms.is_empty() {
        return Err(ConfigError::Invalid(format!(
            "{FLAG} is empty: remove it, or name a mechanism."
        )));
    }
    Ok(mechanisms)
}
