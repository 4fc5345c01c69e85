//! The failure of a disk operation, as a value.

/// Why a disk operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IoFailure {
    /// The disk is full, or the quota is used up. It may succeed later.
    #[error("no space left on the device")]
    NoSpace,
    /// Any other error, in the system's words.
    #[error("{0}")]
    Failed(String),
}
