//! Directories for tests that need real files.

use std::ops::Deref;
use std::path::Path;

/// An empty directory where temporary files go. It is removed when this is dropped.
pub struct TempDir(tempfile::TempDir);

impl Default for TempDir {
    fn default() -> TempDir {
        TempDir(tempfile::TempDir::with_prefix("hutong-test-").unwrap())
    }
}

impl Deref for TempDir {
    type Target = Path;

    fn deref(&self) -> &Path {
        self.0.path()
    }
}
