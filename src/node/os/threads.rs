//! Starts the thread of an executor, and threads for work that would block an executor.

use std::thread::JoinHandle;

use anyhow::{Context, Result, anyhow};

/// Starts a thread that makes an executor with `prepare`, and passes it to `run`. Returns once
/// `prepare` is done.
///
/// # Errors
/// The error of `prepare`, or a message if the system refuses a thread.
pub(super) fn start_thread<E, T: Send + 'static>(
    name: &str,
    prepare: impl FnOnce() -> Result<E> + Send + 'static,
    run: impl FnOnce(E) -> T + Send + 'static,
) -> Result<JoinHandle<T>> {
    let (begun, beginning) = flume::bounded(1);
    let handle = std::thread::Builder::new()
        .name(name.to_string())
        .spawn(move || {
            let executor = match prepare() {
                Ok(executor) => executor,
                Err(error) => {
                    let _ = begun.send(Err(error));
                    // The caller then ends the process, or continues without this thread.
                    loop {
                        std::thread::park();
                    }
                }
            };
            let _ = begun.send(Ok(()));
            run(executor)
        })
        .context("the system refuses a thread")?;
    beginning.recv().map_err(|_| anyhow!("its thread ended before it began"))??;
    Ok(handle)
}

/// Runs something that may take long on a thread of its own.
///
/// # Errors
/// If the system refuses a thread.
pub(crate) async fn spawn_blocking<T: Send + 'static>(
    name: &str,
    act: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<T> {
    let (tell, told) = flume::bounded(1);
    std::thread::Builder::new().name(name.to_string()).spawn(move || {
        let _ = tell.send(act());
    })?;
    told.recv_async().await.map_err(|_| std::io::Error::other("its thread has panicked"))
}
