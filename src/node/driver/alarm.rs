//! The timer of a driver.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use crate::os::executor::Timer;
use hutong_protocol::model::time::Time;

/// Waits for a deadline that changes with every turn. A timer that expires earlier than needed is
/// kept. To wake in vain now and then is cheaper than to set a new timer in every turn.
#[derive(Default)]
pub(crate) struct Alarm {
    set: Option<SetTimer>,
}

struct SetTimer {
    rings_at: Time,
    /// The timer only wakes the driver as long as it is kept.
    _timer: Timer,
}

impl Alarm {
    /// Ready once `deadline` has passed.
    pub fn poll(&mut self, context: &mut Context<'_>, now: Time, deadline: Time) -> Poll<()> {
        if now >= deadline {
            return Poll::Ready(());
        }
        if deadline == Time::NEVER {
            self.set = None;
            return Poll::Pending;
        }
        if self.set.as_ref().is_none_or(|set| set.rings_at <= now || set.rings_at > deadline) {
            let mut timer = Timer::after(deadline.since(now));
            if Pin::new(&mut timer).poll(context).is_ready() {
                return Poll::Ready(());
            }
            self.set = Some(SetTimer { rings_at: deadline, _timer: timer });
        }
        Poll::Pending
    }
}
