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
    set: Option<(Time, Timer)>,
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
        if self.set.as_ref().is_none_or(|(rings, _)| *rings <= now || *rings > deadline) {
            let mut timer = Timer::after(deadline.since(now));
            if Pin::new(&mut timer).poll(context).is_ready() {
                return Poll::Ready(());
            }
            self.set = Some((deadline, timer));
        }
        Poll::Pending
    }
}
