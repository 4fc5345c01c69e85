//! The settings that the web UI and the port for records have in common. `flag` is the option with
//! the port's address, with whose name its other options begin.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use super::checks::{ConfigError, http_address, items};
use super::security::{ListenerTls, Security};

/// Which certificate a port shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Certificate {
    None,
    OfListener,
    /// The files of the certificate and of its key.
    Own(PathBuf, PathBuf),
}

impl Certificate {
    pub(super) fn new(
        flag: &str,
        (certificate, key): (Option<PathBuf>, Option<PathBuf>),
        tls: Option<bool>,
    ) -> Result<Certificate, ConfigError> {
        match (certificate, key, tls) {
            (None, None, Some(true)) => Ok(Certificate::OfListener),
            (None, None, _) | (.., Some(false)) => Ok(Certificate::None),
            (Some(certificate), Some(key), _) => Ok(Certificate::Own(certificate, key)),
            _ => Err(ConfigError::Invalid(format!(
                "{flag}-certificate and {flag}-key need each other."
            ))),
        }
    }

    /// The port's TLS on a node with these listeners. It never asks a client for a certificate.
    pub(super) fn tls(
        &self,
        flag: &str,
        security: &Security,
    ) -> Result<Option<ListenerTls>, ConfigError> {
        let (certificate, key) = match self {
            Certificate::None => return Ok(None),
            Certificate::Own(certificate, key) => (certificate.clone(), key.clone()),
            Certificate::OfListener => {
                let why = format!(
                    "{flag}-tls needs a listener with TLS, or {flag}-certificate and {flag}-key."
                );
                let tls = security.listeners.iter().find_map(|listener| listener.tls.clone());
                tls.map(|tls| (tls.certificate, tls.key)).ok_or(ConfigError::Invalid(why))?
            }
        };
        let (client_auth, mapping) = Default::default();
        Ok(Some(ListenerTls { certificate, key, ca: None, client_auth, mapping }))
    }
}

/// Reads a port's address. If it has a name, that is added to `hosts`.
pub(super) fn address(
    flag: &str,
    text: &str,
    usual_port: u16,
    hosts: &mut Vec<String>,
) -> Result<SocketAddr, ConfigError> {
    if text.parse::<SocketAddr>().is_err() {
        hosts.extend(text.rsplit_once(':').map(|(name, _)| name.to_ascii_lowercase()));
    }
    http_address(flag, text, usual_port)
}

/// Reads the list of host names in this option.
pub(super) fn hosts(option: &str, list: Option<&str>) -> Result<Vec<String>, ConfigError> {
    let host = |typed: &str| {
        if let Ok(address) = typed.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
            return Ok(address.to_string());
        }
        if !typed.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter)) {
            return Err(ConfigError::Invalid(format!(
                "{option} can't be read at {typed:?}: write host names without scheme, port or \
                 wildcard, such as broker1,hutong.example.org."
            )));
        }
        Ok(typed.to_ascii_lowercase())
    };
    items(list.unwrap_or_default(), ',').map(host).collect()
}
