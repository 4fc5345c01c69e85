//! Timers on top of glommio's.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// Becomes ready once its time has come, and never earlier.
pub struct Timer {
    at: Instant,
    registered: Option<glommio_ng::timer::Timer>,
}

impl Timer {
    /// A timer that expires after `wait`.
    pub fn after(wait: Duration) -> Timer {
        Timer { at: Instant::now() + wait, registered: None }
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        // A timer of glommio registers itself again at each poll, and only removes the last of
        // these entries when it is dropped. So each poll gets a new timer.
        self.registered = None;
        let Some(left) = self.at.checked_duration_since(Instant::now()) else {
            return Poll::Ready(());
        };
        let timer = self.registered.insert(glommio_ng::timer::Timer::new(left));
        Pin::new(timer).poll(context).map(drop)
    }
}

/// Waits for this long.
pub async fn sleep(wait: Duration) {
    Timer::after(wait).await;
}
