//! The settings of OAUTHBEARER. A token that can't be checked in full must never pass, so the keys,
//! the issuer and the audience have no defaults.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use ureq::http::Uri;

use super::SecurityOptions;
use crate::config::checks::{ConfigError, is_loopback, items, within};
use hutong_protocol::security::token::TokenRules;

const URL: &str = "--sasl-oauthbearer-jwks-endpoint-url";
const ISSUER: &str = "--sasl-oauthbearer-expected-issuer";
const AUDIENCE: &str = "--sasl-oauthbearer-expected-audience";
const CLAIM: &str = "--sasl-oauthbearer-sub-claim-name";
const SKEW: &str = "--sasl-oauthbearer-clock-skew-seconds";

/// The default tolerance for clock skew when a token's times are checked, in seconds, as in Kafka.
const SKEW_SECONDS_DEFAULT: u64 = 30;
const SKEW_SECONDS_MAX: u64 = 3600;

/// How tokens are checked.
#[derive(Clone, Debug)]
pub struct Oauth {
    pub keys: KeySource,
    pub rules: TokenRules,
}

/// Where the identity provider's public keys are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    File(PathBuf),
    /// A URL of the identity provider's keys. Its scheme is https, unless the host is a loopback
    /// address.
    Url {
        url: String,
        is_loopback: bool,
    },
}

impl Oauth {
    /// Validates the options. `is_offered` says whether a listener has the mechanism.
    pub(super) fn new(
        options: &SecurityOptions,
        is_offered: bool,
    ) -> Result<Option<Oauth>, ConfigError> {
        match (is_offered, options.about_oauth()) {
            (true, _) => {}
            (false, None) => return Ok(None),
            (false, Some(option)) => {
                return Err(ConfigError::Invalid(format!(
                    "--{option} has no effect, since no listener takes tokens: add OAUTHBEARER to \
                     --sasl-enabled-mechanisms."
                )));
            }
        }
        let url = needed(URL, options.sasl_oauthbearer_jwks_endpoint_url.as_deref())?;
        let issuer = needed(ISSUER, options.sasl_oauthbearer_expected_issuer.as_deref())?;
        let audiences = options.sasl_oauthbearer_expected_audience.as_deref().unwrap_or_default();
        needed(AUDIENCE, items(audiences, ',').next())?;
        let claim = options.sasl_oauthbearer_sub_claim_name.as_deref().unwrap_or("sub");
        let skew = options.sasl_oauthbearer_clock_skew_seconds;
        let skew = within(SKEW, skew, SKEW_SECONDS_DEFAULT, 0, SKEW_SECONDS_MAX)?;
        let rules = TokenRules {
            issuer: issuer.into(),
            audiences: items(audiences, ',').map(String::from).collect(),
            user_claim: needed(CLAIM, Some(claim))?.into(),
            clock_skew: Duration::from_secs(skew),
        };
        // The URL isn't quoted, because it may have a password in it.
        let keys = key_source(url).map_err(|why| {
            ConfigError::Invalid(format!("{URL} {why}: write https://HOST/PATH or file:PATH."))
        })?;
        Ok(Some(Oauth { keys, rules }))
    }
}

fn needed<'a>(flag: &str, value: Option<&'a str>) -> Result<&'a str, ConfigError> {
    value.map(str::trim).filter(|value| !value.is_empty()).ok_or_else(|| {
        ConfigError::Invalid(format!(
            "OAUTHBEARER can't check tokens without {flag}: give it a value."
        ))
    })
}

fn key_source(typed: &str) -> Result<KeySource, &'static str> {
    match typed.split_once(':') {
        None => return Ok(KeySource::File(typed.into())),
        Some((scheme, path)) if scheme.eq_ignore_ascii_case("file") => {
            return Ok(KeySource::File(path.strip_prefix("//").unwrap_or(path).into()));
        }
        Some(_) => {}
    }
    let url: Uri = typed.parse().map_err(|_| "is not a URL")?;
    let authority =
        url.authority().filter(|authority| !authority.host().is_empty()).ok_or("has no host")?;
    if authority.as_str().contains('@') {
        return Err("has a user in it, though the keys are public");
    }
    let is_loopback = is_loopback(authority.host());
    match (url.scheme_str(), is_loopback) {
        (Some("https"), _) | (Some("http"), true) => {
            Ok(KeySource::Url { url: url.to_string(), is_loopback })
        }
        (Some("http"), false) => Err("has no TLS, so anybody on the way could replace the keys"),
        _ => Err("has an unknown scheme"),
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeySource::File(path) => write!(f, "{}", path.display()),
            // A query may have a secret in it.
            KeySource::Url { url, .. } => f.write_str(url.split('?').next().unwrap_or(url)),
        }
    }
}
