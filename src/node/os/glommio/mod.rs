//! The runtime of a build with `--features glommio`. It offers the items of `os::executor` and
//! `os::socket` on top of glommio, and keeps the same promises (`os/tests`).
//!
//! - `executor`: starts glommio on a thread, and keeps it from sleeping while a task has work
//! - `requirements`: refuses a start where glommio can't run
//! - `tasks`: spawns tasks, makes busy ones yield, and drops all at the end
//! - `timer`, `socket`, `disk_file`: glommio's timers, TCP sockets and direct files
//! - `closing`: closes sockets in batches
//! - `sc/`: a crate of its own, which repeats the system calls that glommio would panic at

mod closing;
mod disk_file;
pub mod executor;
mod requirements;
pub mod socket;
mod tasks;
#[cfg(test)]
mod tests;
mod timer;

use std::io;

use glommio_ng::GlommioError;

/// Takes the system's error out of glommio's. glommio's own conversion drops the error number, by
/// which the node tells a full disk from a broken one.
fn system_error(error: GlommioError<()>) -> io::Error {
    match error {
        GlommioError::EnhancedIoError { source, .. } => source,
        other => other.into(),
    }
}
