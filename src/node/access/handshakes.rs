//! The threads that compute TLS handshakes. A key exchange and a signature take about as long as a
//! durable write, and all clients of a shard would wait for each of them.

use anyhow::{Context, Result};
use async_task::Runnable;

use crate::os::host;
use hutong_protocol::limits::HANDSHAKE_STEPS_MAX;

/// The queue of TLS handshake steps. All shards share it, so that many new connections at one shard
/// can use several CPUs.
#[derive(Clone, Debug)]
pub struct Handshakes(flume::Sender<Runnable>);

impl Handshakes {
    /// Starts one thread for each shard. They may use the same CPUs as the calling one.
    pub(super) fn start(shards: u16) -> Result<Handshakes> {
        let (sender, steps) = flume::bounded(usize::from(shards) * HANDSHAKE_STEPS_MAX);
        for _ in 0..shards {
            let steps: flume::Receiver<Runnable> = steps.clone();
            let work = move || {
                // TLS handshakes get a low priority. Clients that haven't logged in can keep their
                // threads busy, and those may share their CPUs with shards.
                host::lower_thread_priority();
                for step in steps {
                    step.run();
                }
            };
            let thread = std::thread::Builder::new().name("handshakes".into());
            thread.spawn(work).context("can't start the threads for TLS handshakes")?;
        }
        Ok(Handshakes(sender))
    }

    /// Runs a step of a TLS handshake on another thread. If the caller stops waiting, a step that
    /// hasn't begun is skipped.
    pub async fn compute<T: Send + 'static>(&self, step: impl FnOnce() -> T + Send + 'static) -> T {
        // A channel would wake the shard while its lock is held, and the shard would then wait for
        // a thread of low priority. A task hands its result over without a lock.
        let (step, result) = async_task::spawn(async { step() }, drop);
        self.0.send_async(step).await.expect("the threads run as long as there is a sender");
        result.await
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn steps_run_on_another_thread_unless_their_connection_has_gone() {
        let threads = Handshakes::start(1).unwrap();
        let (release, released) = flume::bounded(0);
        let (tell, told) = flume::unbounded();
        let mut slow = Box::pin(threads.compute(move || released.recv().unwrap()));
        assert_eq!(block_on(poll_once(&mut slow)), None);
        assert_eq!(block_on(poll_once(threads.compute(move || tell.send(()).unwrap()))), None);
        release.send(7).unwrap();
        assert_eq!(block_on(slow), 7);
        let name = block_on(threads.compute(|| std::thread::current().name().map(String::from)));
        assert_eq!(name.as_deref(), Some("handshakes"));
        assert_eq!(told.try_recv(), Err(flume::TryRecvError::Disconnected));
    }
}
