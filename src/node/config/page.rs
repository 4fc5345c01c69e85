//! The settings of the page for browsers.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use super::checks::{ConfigError, http_address};
use super::options::RawConfig;

pub(super) const PORT_DEFAULT: u16 = 9088;

/// Where the page is served, and under which names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageConfig {
    /// With port 0 the system chooses the port.
    pub address: SocketAddr,
    /// Further names that a `Host` header may have: those of `--page-hosts`, and the name in
    /// `--page` if it has one. They are in lower case, without port and brackets.
    pub hosts: Vec<String>,
}

impl PageConfig {
    /// Returns `None` if the page is turned off.
    pub(super) fn new(raw: &RawConfig) -> Result<Option<PageConfig>, ConfigError> {
        if raw.no_page == Some(true) {
            return Ok(None);
        }
        let typed = raw.page_hosts.as_deref().unwrap_or_default().split(',').map(str::trim);
        let mut hosts =
            typed.filter(|it| !it.is_empty()).map(host).collect::<Result<Vec<_>, _>>()?;
        let mut address = SocketAddr::from((Ipv4Addr::LOCALHOST, PORT_DEFAULT));
        if let Some(text) = &raw.page {
            address = http_address("--page", text, PORT_DEFAULT)?;
            if text.parse::<SocketAddr>().is_err() {
                hosts.extend(text.rsplit_once(':').map(|(name, _)| name.to_ascii_lowercase()));
            }
        }
        Ok(Some(PageConfig { address, hosts }))
    }
}

fn host(typed: &str) -> Result<String, ConfigError> {
    if let Ok(address) = typed.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        return Ok(address.to_string());
    }
    if !typed.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)) {
        return Err(ConfigError(format!(
            "--page-hosts can't be read at {typed:?}: write host names without scheme, port or \
             wildcard, such as broker1,hutong.example.org."
        )));
    }
    Ok(typed.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(options: &str, file: &str) -> Result<Option<PageConfig>, ConfigError> {
        let [options, file] = [options, file].map(|text| RawConfig::from_text(text).unwrap());
        PageConfig::new(&options.over(file))
    }

    #[test]
    fn an_option_turns_the_page_on_or_off_whatever_the_file_says() {
        let port = |options, file| page(options, file).unwrap().map(|it| it.address.port());
        assert_eq!(port("", ""), Some(9088));
        assert_eq!(port("", "no-page = true"), None);
        assert_eq!(port("page = '127.0.0.1:1'", "no-page = true"), Some(1));
        assert_eq!(port("no-page = true", "page = '127.0.0.1:1'"), None);
    }

    #[test]
    fn hosts_are_plain_names() {
        let named = page("page = 'localhost:1'", "page-hosts = ['A.example', '[::2]']");
        assert_eq!(named.unwrap().unwrap().hosts, ["a.example", "::2", "localhost"]);
        assert!(page("page-hosts = 'a:80'", "").unwrap_err().0.contains("a:80"));
    }
}
