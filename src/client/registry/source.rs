//! What carries a request to a registry, and how a request fails.

use std::time::Instant;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use ureq::http::StatusCode;

use super::limits::REGISTRY_MESSAGE_CHARS_MAX;
use hutong_protocol::model::text::printable;

/// All but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A way to read from a registry.
pub trait RegistrySource {
    /// Returns the status and the body of the answer to a GET request. `path` begins with a slash,
    /// and includes the query.
    ///
    /// # Errors
    /// Why there is no answer by the time `until`.
    fn get(&self, path: &str, until: Instant) -> Result<(u16, Vec<u8>), String>;
}

/// Why a registry hasn't given what was asked for, or why that is of no use.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Failure {
    /// There is no answer.
    #[error("{0}")]
    Unreachable(String),
    /// `code` is the registry's own error code, such as 40401, or else the HTTP status.
    #[error("{message} (error {code} of the registry)")]
    Refused { status: u16, code: i64, message: String },
    /// An answer, a schema or a record can't be read.
    #[error("{0}")]
    Unusable(String),
}

impl Failure {
    /// Whether the registry says that it has no such subject, version, schema or setting.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Failure::Refused { status: 404, .. })
    }

    /// Whether the registry has refused the login, or the login lacks a right.
    pub fn is_denied(&self) -> bool {
        matches!(self, Failure::Refused { status: 401 | 403, .. })
    }

    /// Whether the same request may succeed later.
    pub fn may_pass(&self) -> bool {
        matches!(self, Failure::Unreachable(_) | Failure::Refused { status: 408 | 429 | 500.., .. })
    }
}

/// The body of a refusal. Proxies send other things.
#[derive(Default, Deserialize)]
struct RefusalBody {
    error_code: Option<i64>,
    message: Option<String>,
}

/// Reads the JSON of what a [`RegistrySource`] has returned.
///
/// # Errors
/// There is no answer, it is a refusal, or it isn't a `T`.
pub fn read_answer<T: DeserializeOwned>(
    answer: Result<(u16, Vec<u8>), String>,
) -> Result<T, Failure> {
    let (status, body) = answer.map_err(Failure::Unreachable)?;
    let shortened = |text: &str| printable(&format!("{text:.REGISTRY_MESSAGE_CHARS_MAX$}"));
    if !(200..300).contains(&status) {
        let refusal: RefusalBody = serde_json::from_slice(&body).unwrap_or_default();
        let reason = StatusCode::from_u16(status).ok().and_then(|code| code.canonical_reason());
        let message = refusal.message.as_deref().or(reason).unwrap_or("refused");
        let message = shortened(message.replace(char::is_whitespace, " ").trim_end_matches('.'));
        let code = refusal.error_code.unwrap_or(status.into());
        return Err(Failure::Refused { status, code, message });
    }
    let body: &[u8] = if body.is_empty() { b"null" } else { &body };
    serde_json::from_slice(body).map_err(|error| {
        let why = shortened(&error.to_string());
        Failure::Unusable(format!("the answer isn't a schema registry's ({why}): check its URL"))
    })
}

/// A subject as a part of a URL.
pub fn in_path(subject: &str) -> String {
    utf8_percent_encode(subject, RESERVED).to_string()
}
