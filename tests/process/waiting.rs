//! Waits for conditions, and runs threads in the meantime.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Enough for an election or a restart. Debug builds are slow, and other tests use the same CPUs.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// Enough for several of them, and for catching up.
pub const LONG_PATIENCE: Duration = Duration::from_secs(120);

/// Waits for something to become true.
pub fn wait_until(what: &str, timeout: Duration, mut is_true: impl FnMut() -> bool) {
    wait_for(what, timeout, || is_true().then_some(()));
}

/// Looks for something until it is found.
pub fn wait_for<T>(what: &str, timeout: Duration, mut find: impl FnMut() -> Option<T>) -> T {
    let by = Instant::now() + timeout;
    loop {
        match find() {
            Some(found) => return found,
            None => assert!(Instant::now() < by, "{what}: not within {timeout:?}"),
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A thread that works until it is stopped or dropped.
pub struct Background<T = ()> {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<T>>,
}

impl<T: Send + 'static> Background<T> {
    /// `work` is given a function that tells whether to go on.
    pub fn start(work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static) -> Background<T> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || work(&|| !stopped.load(Ordering::Relaxed)));
        Background { stop, thread: Some(thread) }
    }

    /// Stops the work, and returns its result.
    pub fn stop(mut self) -> T {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().expect("the work in the background has failed")
    }
}

impl<T> Drop for Background<T> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
