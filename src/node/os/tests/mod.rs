//! Tests the promises that every runtime keeps, on the runtime of this build.

mod files;
mod sockets;
mod tasks;

use std::sync::OnceLock;

use super::executor::{BACKENDS, start_on, try_io_uring};
use crate::config::Io;
use hutong_testkit::or_skip;

/// The backends of this build, without io_uring if this machine refuses it.
pub(super) fn backends() -> Vec<Io> {
    static RING: OnceLock<Option<()>> = OnceLock::new();
    let ring =
        RING.get_or_init(|| or_skip("io_uring", try_io_uring().map_err(|refusal| refusal.cause)));
    BACKENDS.iter().copied().filter(|io| *io != Io::IoUring || ring.is_some()).collect()
}

/// Runs `main` on each backend.
pub(super) fn run<F: Future<Output = ()> + 'static>(
    main: impl FnOnce() -> F + Clone + Send + 'static,
) {
    for io in backends() {
        run_on(io, main.clone());
    }
}

/// Runs `main` on its own executor, and returns its result. A panic names the backend.
pub(super) fn run_on<M, F>(io: Io, main: M) -> F::Output
where
    M: FnOnce() -> F + Send + 'static,
    F: Future + 'static,
    F::Output: Send + 'static,
{
    start_on(io, &format!("{io:?}"), None, main).unwrap().join().unwrap()
}

/// A file of zeros that is deleted when this is dropped.
pub(super) struct Scratch {
    pub path: std::path::PathBuf,
}

impl Scratch {
    pub fn new(name: &str, bytes: usize) -> Scratch {
        let path = std::env::current_dir().unwrap().join(format!(".{name}-{}", std::process::id()));
        std::fs::write(&path, vec![0; bytes]).unwrap();
        Scratch { path }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}
