//! The settings of the web UI.

use std::net::{Ipv4Addr, SocketAddr};

use ureq::http::Uri;

use super::checks::{ConfigError, is_loopback};
use super::options::RawConfig;
use super::web::{self, Certificate};
use hutong_protocol::security::secret::Secret;

/// The port of the web UI, unless `--page` names another.
pub const PORT_DEFAULT: u16 = 9088;

/// Where the web UI is served, and under which names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebUiConfig {
    /// With port 0 the system chooses the port.
    pub address: SocketAddr,
    /// Further names that a `Host` header may have: those of `--page-hosts`, and the name in
    /// `--page` if it has one. They are in lower case, without port and brackets.
    pub hosts: Vec<String>,
    /// Whether visitors can change things. `None` means that those with a login can.
    pub changes: Option<bool>,
    pub certificate: Certificate,
    pub registry: Option<SchemaRegistry>,
}

/// Where the web UI gets the schemas of records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaRegistry {
    /// The schema registry's URL, without a login and without a slash at its end.
    pub url: String,
    /// The login at the schema registry, as `USER:PASSWORD`.
    pub login: Option<Secret>,
    pub is_loopback: bool,
}

impl SchemaRegistry {
    /// Parses the URL of a schema registry. Its password isn't percent-decoded, and may contain
    /// slashes, as those of hosted registries do.
    pub fn new(typed: &str) -> Option<SchemaRegistry> {
        let (scheme, rest) = typed.trim().split_once("://")?;
        let (login, place) =
            rest.rsplit_once('@').map_or((None, rest), |(login, place)| (Some(login), place));
        let url = format!("{scheme}://{}", place.trim_end_matches('/'));
        let uri: Uri = url.parse().ok().filter(|_| !place.contains(['?', '#', ',']))?;
        let is_loopback = is_loopback(uri.host().filter(|host| !host.is_empty())?);
        let registry = SchemaRegistry { url, login: login.map(Secret::new), is_loopback };
        matches!(uri.scheme_str(), Some("http" | "https")).then_some(registry)
    }
}

impl WebUiConfig {
    /// Validates the options of the web UI. Returns `None` if the web UI is turned off.
    pub(super) fn new(raw: &RawConfig) -> Result<Option<WebUiConfig>, ConfigError> {
        if raw.no_page == Some(true) {
            return Ok(None);
        }
        let mut hosts = web::hosts("--page-hosts", raw.page_hosts.as_deref())?;
        let address = match &raw.page {
            Some(text) => web::address("--page", text, PORT_DEFAULT, &mut hosts)?,
            None => SocketAddr::from((Ipv4Addr::LOCALHOST, PORT_DEFAULT)),
        };
        let files = (raw.page_certificate.clone(), raw.page_key.clone());
        let certificate = Certificate::new("--page", files, raw.page_tls)?;
        // The URL isn't quoted, because it may have a password in it.
        let why = "--page-schema-registry can't be read: write one URL, such as http://HOST:8081.";
        let registry = |typed| SchemaRegistry::new(typed).ok_or(ConfigError::Invalid(why.into()));
        let registry = raw.page_schema_registry.as_deref().map(registry).transpose()?;
        Ok(Some(WebUiConfig { address, hosts, changes: raw.page_changes, certificate, registry }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(options: &str, file: &str) -> Result<Option<WebUiConfig>, ConfigError> {
        let [options, file] = [options, file].map(|text| RawConfig::from_text(text).unwrap());
        WebUiConfig::new(&options.over(file))
    }

    #[test]
    fn an_option_turns_the_page_on_or_off_whatever_the_file_says() {
        let port = |options, file| page(options, file).unwrap().map(|page| page.address.port());
        assert_eq!(port("", ""), Some(9088));
        assert_eq!(port("", "no-page = true"), None);
        assert_eq!(port("page = '127.0.0.1:1'", "no-page = true"), Some(1));
        assert_eq!(port("no-page = true", "page = '127.0.0.1:1'"), None);
    }

    #[test]
    fn the_login_of_a_registry_is_kept_apart_from_its_url() {
        let registry = |url| page(&format!("page-schema-registry = '{url}'"), "");
        let hosted = registry("https://key:a/b+@c@schemas.example/api/").unwrap().unwrap();
        let url = "https://schemas.example/api".into();
        let login = Some(Secret::new("key:a/b+@c"));
        assert_eq!(hosted.registry, Some(SchemaRegistry { url, login, is_loopback: false }));
        assert!(registry("http://[::1]:8081").unwrap().unwrap().registry.unwrap().is_loopback);
        for wrong in ["a:8081", "ftp://key:hunter2@a", "http://", "http://a,http://b"] {
            let said = registry(wrong).unwrap_err().to_string();
            assert!(said.contains("http://HOST:8081") && !said.contains("hunter2"), "{said}");
        }
    }

    #[test]
    fn hosts_are_plain_names() {
        let named = page("page = 'localhost:1'", "page-hosts = ['A.example', '[::2]']");
        assert_eq!(named.unwrap().unwrap().hosts, ["a.example", "::2", "localhost"]);
        assert!(page("page-hosts = 'a:80'", "").unwrap_err().to_string().contains("a:80"));
    }
}
