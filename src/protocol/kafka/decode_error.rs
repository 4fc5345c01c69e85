//! The errors of a request. The type is small and `Copy`, so creating one costs nothing.

use thiserror::Error;

/// Why a request could not be read. The caller decides whether to answer or to close.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The frame ends in the middle of a field.
    #[error("the request ends in the middle of a field")]
    Truncated,
    /// The API is offered, but not in this version.
    #[error("version {api_version} of API {api_key} is not supported")]
    UnsupportedVersion {
        /// The requested API.
        api_key: i16,
        /// The requested version.
        api_version: i16,
    },
    /// The API is not offered in any version.
    #[error("API {0} is not supported")]
    UnknownApi(i16),
    /// A count or length is larger than the frame allows.
    #[error("{0}")]
    Bounds(&'static str),
    /// The bytes don't follow the schema.
    #[error("{0}")]
    Malformed(&'static str),
}
