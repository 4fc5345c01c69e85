//! The URL of `--post`.

use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use ureq::http::Uri;

use hutong_client::connection::Endpoint;
use hutong_protocol::security::secret::Secret;

/// The environment variable with the password of the URL's user.
pub const PASSWORD_VARIABLE: &str = "HUTONG_POST_PASSWORD";

const WRONG: &str = "write a URL such as http://localhost:8080/job, or one with https, and put a \
                     password into --post-password-file";

#[derive(Clone, Debug)]
pub struct Url {
    /// The URL without its user, its password and its fragment.
    pub target: Uri,
    user: Option<Secret>,
    password: Option<Secret>,
    /// The host and the port. The log names only these, because the rest of a URL may hold a
    /// secret.
    pub server: Endpoint,
}

impl Url {
    pub fn has_password(&self) -> bool {
        self.password.is_some()
    }

    /// Gives the URL's user a password. An error calls its source `origin`.
    pub fn set_password(&mut self, origin: &str, password: Secret) -> Result<(), String> {
        if self.user.is_none() || self.has_password() {
            return Err(format!(
                "{origin} needs a URL with a user and without a password: write --post like \
                 http://USER@HOST/job"
            ));
        }
        self.password = Some(password);
        Ok(())
    }

    /// The value of the header `Authorization`, if the URL has a user.
    pub fn authorization(&self) -> Option<String> {
        let password = self.password.as_ref().map(Secret::expose).unwrap_or_default();
        let login = [self.user.as_ref()?.expose(), b":", password].concat();
        Some(format!("Basic {}", STANDARD.encode(login)))
    }

    pub fn has_tls(&self) -> bool {
        self.target.scheme_str() == Some("https")
    }

    /// The value of the header `Host`. It only has a port if that isn't the scheme's default.
    pub fn host(&self) -> String {
        let host = self.target.host().unwrap_or_default();
        match (self.has_tls(), self.server.port) {
            (true, 443) | (false, 80) => host.into(),
            (_, port) => format!("{host}:{port}"),
        }
    }
}

impl FromStr for Url {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Url, &'static str> {
        let whole: Uri = text.parse().map_err(|_| WRONG)?;
        let (scheme, authority) = whole.scheme_str().zip(whole.authority()).ok_or(WRONG)?;
        let (login, address) = match authority.as_str().rsplit_once('@') {
            Some((login, address)) => (Some(login), address),
            None => (None, authority.as_str()),
        };
        // RFC 3986 allows an empty port.
        let address = address.strip_suffix(':').unwrap_or(address);
        let host = authority.host();
        let port = match scheme {
            _ if host.is_empty() => return Err(WRONG),
            "http" | "https" if address != host => whole.port_u16().ok_or(WRONG)?,
            "http" => 80,
            "https" => 443,
            _ => return Err(WRONG),
        };
        let mut login = login.filter(|login| !login.is_empty()).into_iter().flat_map(decode);
        let query = whole.query().map(|query| format!("?{query}")).unwrap_or_default();
        Ok(Url {
            target: format!("{scheme}://{address}{}{query}", whole.path())
                .parse()
                .or(Err(WRONG))?,
            user: login.next(),
            password: login.next().filter(|password| !password.expose().is_empty()),
            server: Endpoint { host: host.trim_matches(['[', ']']).into(), port },
        })
    }
}

/// The user and the password in `USER:PASSWORD`, which a URL has percent-encoded (RFC 3986, section
/// 3.2.1).
fn decode(login: &str) -> impl Iterator<Item = Secret> {
    login.splitn(2, ':').map(|part| Secret::new(Vec::from_iter(percent_decode_str(part))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_rfc_3986_says() {
        for (text, target, port, login) in [
            ("http://h", "http://h/", 80, ""),
            ("HTTPS://h:/a%2Fb?c#d", "https://h/a%2Fb?c", 443, ""),
            ("http://[::1]:81?q", "http://[::1]:81/?q", 81, ""),
            ("http://a%40b:c%2F%23+:d@h:8/", "http://h:8/", 8, "a@b:c/#+:d"),
            ("http://token@h/", "http://h/", 80, "token:"),
        ] {
            let url: Url = text.parse().unwrap();
            let sent = url.authorization().map(|header| STANDARD.decode(&header.as_bytes()[6..]));
            assert_eq!((&*url.target.to_string(), url.server.port), (target, port));
            assert_eq!(sent.transpose().unwrap().unwrap_or_default(), login.as_bytes());
        }
        for (text, host) in [("https://u@h:443", "h"), ("http://[::1]:443/", "[::1]:443")] {
            assert_eq!(text.parse::<Url>().unwrap().host(), host);
        }
        for text in ["h:80", "ftp://h/", "http://:80/", "http://h:99999/", "http://h:x/"] {
            assert!(text.parse::<Url>().is_err(), "{text}");
        }
    }
}
