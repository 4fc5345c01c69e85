//! The failure of a disk operation, as a value.

/// Why a disk operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IoFailure {
    /// The disk is full, or the quota is used up. The operation may succeed later.
    #[error("no space left on the device")]
    NoSpace,
    /// A read has failed because the disk can't read that place. Other places may be fine.
    #[error("{0}")]
    BadSector(String),
    /// Any other error, in the system's words.
    #[error("{0}")]
    Failed(String),
}

impl IoFailure {
    /// Whether bytes on the disk are damaged. Any other failure says nothing about them.
    pub fn is_bad_sector(&self) -> bool {
        matches!(self, IoFailure::BadSector(_))
    }
}
