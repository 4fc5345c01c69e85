//! The settings of the ports for records over HTTP and for the schema registry.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ureq::http::Uri;

use super::checks::{ConfigError, items};
use super::listeners::Listener;
use super::options::RawConfig;
use super::security::{ListenerSecurity, ListenerTls, Security};
use super::web::{self, Certificate};

/// A REST API of a node. Each has a port of its own, with the same options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestApi {
    Records,
    Registry,
}

impl RestApi {
    /// The word with which its options begin, and its name in the audit log.
    pub fn name(self) -> &'static str {
        match self {
            RestApi::Records => "http",
            RestApi::Registry => "registry",
        }
    }

    /// What it is called in a message.
    pub fn words(self) -> &'static str {
        match self {
            RestApi::Records => "records over HTTP",
            RestApi::Registry => "the schema registry",
        }
    }

    /// The port that `--dev` opens. Other programs with such an API have it, too.
    fn usual_port(self) -> u16 {
        match self {
            RestApi::Records => 8082,
            RestApi::Registry => 8081,
        }
    }
}

/// Where a REST API is served, and to whom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestConfig {
    pub api: RestApi,
    /// With port 0 the system chooses the port.
    pub address: SocketAddr,
    /// Whether only `--dev` has asked for the port. The node then runs without it if it is taken.
    pub is_implied: bool,
    /// Further names that a `Host` header may have, in lower case and without ports.
    pub hosts: Vec<String>,
    /// The web sites whose scripts may call the port, as browsers name them in `Origin`.
    pub origins: Vec<String>,
    certificate: Certificate,
}

impl RestConfig {
    /// Validates the options. Returns `None` if the port is off.
    pub(super) fn new(raw: &RawConfig, api: RestApi) -> Result<Option<RestConfig>, ConfigError> {
        let (typed, is_off, hosts, origins, tls, files) = match api {
            RestApi::Records => (
                &raw.http,
                raw.no_http,
                &raw.http_hosts,
                &raw.http_origins,
                raw.http_tls,
                (raw.http_certificate.clone(), raw.http_key.clone()),
            ),
            RestApi::Registry => (
                &raw.registry,
                raw.no_registry,
                &raw.registry_hosts,
                &raw.registry_origins,
                raw.registry_tls,
                (raw.registry_certificate.clone(), raw.registry_key.clone()),
            ),
        };
        let flag = format!("--{}", api.name());
        let usual_port = api.usual_port();
        let mut hosts = web::hosts(&format!("{flag}-hosts"), hosts.as_deref())?;
        let address = match typed {
            _ if is_off == Some(true) => return Ok(None),
            Some(text) => web::address(&flag, text, usual_port, &mut hosts)?,
            None if raw.dev != Some(true) => return Ok(None),
            // A mapped port doesn't reach a container's loopback address.
            None if raw.opens_container && raw.security.insecure == Some(true) => {
                SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), usual_port)
            }
            None => SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), usual_port),
        };
        let origins = items(origins.as_deref().unwrap_or_default(), ',');
        Ok(Some(RestConfig {
            api,
            address,
            is_implied: typed.is_none(),
            hosts,
            origins: origins.map(|typed| origin(&flag, typed)).collect::<Result<_, _>>()?,
            certificate: Certificate::new(&flag, files, tls)?,
        }))
    }

    /// Whether only this machine can connect to the port.
    pub fn is_loopback(&self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }

    /// Fits the port to the node's listeners, and returns its TLS. Refuses a port that would be
    /// open by accident, or through which nobody could log in.
    pub(super) fn secure(
        &mut self,
        listeners: &[Listener],
        security: &Security,
    ) -> Result<Option<ListenerTls>, ConfigError> {
        self.hosts.extend(
            listeners.iter().map(|listener| listener.reach.advertise_host.to_ascii_lowercase()),
        );
        let flag = format!("--{}", self.api.name());
        let tls = self.certificate.tls(&flag, security)?;
        let what = match self.api {
            RestApi::Records => "records",
            RestApi::Registry => "schemas",
        };
        let address = self.address;
        let all = &security.listeners;
        let takes_login = |listener: &ListenerSecurity| {
            listener.protocol.has_sasl() && !listener.needs_certificate()
        };
        let has_login = all.iter().any(takes_login);
        let is_closed = self.is_loopback() || security.insecure;
        let why = if !has_login && all.iter().any(ListenerSecurity::needs_certificate) {
            "has no client's certificate to show, and every listener with a login asks for one: \
             add a SASL_SSL listener that doesn't"
                .to_owned()
        } else if !has_login && !is_closed {
            format!(
                "would let other machines read and write {what} without a login: add a SASL_SSL \
                 listener and {flag}-tls, or say with --insecure that this is meant"
            )
        } else if tls.is_none() && !is_closed {
            format!(
                "would take passwords from other machines in plain text: add {flag}-tls or \
                 {flag}-certificate, or say with --insecure that this is meant"
            )
        } else {
            return Ok(tls);
        };
        match self.is_implied {
            // Each request is then refused with the reason.
            true => Ok(tls),
            false => Err(ConfigError::Invalid(format!("{flag} {address} {why}."))),
        }
    }
}

/// Reads an origin, and writes it as a browser does.
fn origin(flag: &str, typed: &str) -> Result<String, ConfigError> {
    let origin = typed.trim_end_matches('/').to_ascii_lowercase();
    let parts = origin.parse::<Uri>().ok().map(Uri::into_parts);
    let named = parts.and_then(|parts| Some((parts.scheme?, parts.authority?)));
    match named {
        Some((scheme, place))
            if origin == format!("{scheme}://{place}") && !origin.contains(['*', '@']) =>
        {
            let usual_port = if scheme.as_str() == "https" { ":443" } else { ":80" };
            Ok(origin.strip_suffix(usual_port).unwrap_or(&origin).to_owned())
        }
        _ => Err(ConfigError::Invalid(format!(
            "{flag}-origins can't be read at {typed:?}: write each site with its scheme, and \
             without path or wildcard, such as https://shop.example,http://localhost:3000."
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Config;
    use super::*;

    fn raw(text: &str) -> RawConfig {
        RawConfig::from_text(text).unwrap()
    }

    fn address(raw: RawConfig) -> Option<String> {
        Config::new(raw, &[0]).unwrap().rest.map(|rest| rest.address.to_string())
    }

    #[test]
    fn the_port_is_off_unless_it_is_asked_for() {
        assert_eq!(address(raw("")), None);
        assert_eq!(address(raw("insecure = true").for_container()), None);
        assert_eq!(address(raw("dev = true")).unwrap(), "127.0.0.1:8082");
        assert_eq!(address(raw("dev = true\nno-http = true")), None);
        assert_eq!(address(raw("no-http = true").over(raw("http = '[::1]:1'"))), None);
        assert_eq!(
            address(raw("http = '[::1]:1'").over(raw("no-http = true"))).unwrap(),
            "[::1]:1"
        );
        let open = raw("dev = true\ninsecure = true");
        assert_eq!(address(open.clone()).unwrap(), "127.0.0.1:8082");
        assert_eq!(address(open.for_container()).unwrap(), "[::]:8082");
    }

    #[test]
    fn the_registry_has_options_of_its_own() {
        let address =
            |raw| Config::new(raw, &[0]).map(|config| Some(config.registry?.address.to_string()));
        assert_eq!(address(raw("http = '127.0.0.1:1'")).unwrap(), None);
        assert_eq!(address(raw("dev = true\nno-http = true")).unwrap().unwrap(), "127.0.0.1:8081");
        assert_eq!(address(raw("dev = true\nno-registry = true")).unwrap(), None);
        let given = raw("registry = '[::1]:1'").over(raw("no-registry = true"));
        assert_eq!(address(given).unwrap().unwrap(), "[::1]:1");
        let refused = address(raw("registry = '0.0.0.0:1'")).unwrap_err().to_string();
        assert!(
            refused.contains("write schemas without a login") && refused.contains("--registry-tls")
        );
    }

    #[test]
    fn origins_are_written_as_browsers_do() {
        assert_eq!(origin("--http", "HTTPS://Shop.example:443/").unwrap(), "https://shop.example");
        assert_eq!(origin("--http", "http://localhost:3000").unwrap(), "http://localhost:3000");
        for wrong in ["*", "null", "shop.example", "https://*.example", "https://a.example/b"] {
            assert!(origin("--http", wrong).is_err(), "{wrong}");
        }
    }
}
