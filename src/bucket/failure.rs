//! How a request fails, and the limits of time and size that make it fail.

use std::ops::Range;
use std::time::Duration;

/// The timeout for a request without a payload, including the library's retries.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// An upload that moves fewer bytes a second is taken to hang. The limit is low, since several
/// uploads may share a slow link.
const BYTES_A_SECOND_MIN: u64 = 16_000;
const GET_BYTES_MAX: u64 = 1 << 30;
const PART_CHARS_MAX: usize = 300;

/// Why a request failed: one line with the address, the cause and the cure, and without a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The object doesn't exist, or it ends before the requested range does.
    #[error("{0}")]
    Missing(String),
    /// An operator must change something: keys, rights, the bucket, its region or the CA.
    #[error("{0}")]
    Refused(String),
    /// The store is unreachable, slow or failing, perhaps only for now. The request may still take
    /// effect.
    #[error("{0}")]
    Away(String),
    /// The store has rejected the request for now, and no longer works on it. So a retry is safe.
    #[error("{0}")]
    Busy(String),
}

impl Failure {
    pub(crate) fn absent() -> Failure {
        Failure::Missing("there is no such object".into())
    }

    pub(crate) fn too_short() -> Failure {
        Failure::Missing("the object ends before the wanted bytes do".into())
    }

    pub(crate) fn incomplete_listing(cause: &str) -> Failure {
        Failure::Away(format!("the listing is incomplete, since {cause}: check the store"))
    }

    /// Puts `subject` before the failure's message, and makes one line of limited length from both.
    pub(crate) fn after(mut self, subject: &str) -> Failure {
        let (Failure::Missing(why)
        | Failure::Refused(why)
        | Failure::Away(why)
        | Failure::Busy(why)) = &mut self;
        let line = format!("{subject:.PART_CHARS_MAX$}: {why:.PART_CHARS_MAX$}");
        *why = line.replace(char::is_control, " ");
        self
    }
}

/// The timeout for a request that uploads so many bytes.
pub fn timeout_for(bytes: usize) -> Duration {
    REQUEST_TIMEOUT + Duration::from_secs(bytes as u64 / BYTES_A_SECOND_MIN)
}

/// Runs a request, and fails with [`Failure::Away`] if it doesn't finish within the timeout.
pub async fn within<T>(
    timeout: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| {
        let why = format!("no answer within {timeout:.0?}: check the store and the network");
        Err(Failure::Away(why))
    })
}

/// How many bytes a read of `range`, or of the whole object, must return if the object has `size`
/// bytes.
pub fn length_to_read(range: Option<Range<u64>>, size: u64) -> Result<usize, Failure> {
    let range = range.unwrap_or(0..size);
    match range.end - range.start {
        _ if range.end > size => Err(Failure::too_short()),
        length @ ..=GET_BYTES_MAX => Ok(length as usize),
        _ => Err(Failure::Refused("it has more than 1GiB: check that it is Hutong's".into())),
    }
}
