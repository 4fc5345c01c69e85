//! Lets Ctrl-C and SIGTERM ask a tool to stop, so that it can finish in order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::Context;
use nix::sys::signal::{SigSet, Signal};

/// Sets `stop` on the first signal. A second one ends the process. It must be called before any
/// other thread is started, because those must not get the signals.
///
/// # Errors
/// The system refused.
pub fn stop_on_signal(stop: Arc<AtomicBool>) -> anyhow::Result<()> {
    let signals = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM]);
    signals.thread_block().context("can't hold signals back")?;
    thread::Builder::new()
        .name("signals".into())
        .spawn(move || {
            let _ = signals.wait();
            stop.store(true, Ordering::Relaxed);
            let _ = signals.wait();
            std::process::exit(130);
        })
        .context("can't start a thread")?;
    Ok(())
}
