//! The name by which this program tells its release.
//!
//! Only the top crate knows the commit. Otherwise each commit would compile all crates again.

use std::sync::OnceLock;

use hutong_protocol::model::release::{self, Release};

static NAME: OnceLock<&str> = OnceLock::new();

/// Sets the name. Only the first call in a process has an effect.
pub fn set_name(name: &'static str) {
    let _ = NAME.set(name);
}

/// The version, with the commit if that is known.
pub fn name() -> &'static str {
    NAME.get().unwrap_or(&release::NAME)
}

/// This program's description of itself for other nodes.
pub fn release() -> Release {
    Release { name: name().to_owned(), ..Release::this() }
}
