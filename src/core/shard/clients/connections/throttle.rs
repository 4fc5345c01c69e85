//! Connections that aren't read for a while, because their clients are over a quota.

use std::time::Duration;

use super::Connections;
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::Time;

/// A pause as the `throttle_time_ms` of a response.
pub fn throttle_ms(pause: Duration) -> i32 {
    i32::try_from(pause.as_micros().div_ceil(1000)).unwrap_or(i32::MAX)
}

impl Connections {
    /// Handles no more requests of a connection before this time. Its pending responses are still
    /// sent.
    pub(crate) fn throttle(&mut self, id: ConnectionId, until: Time) {
        let Some(connection) = self.find(id) else { return };
        if let Some(old) = connection.throttled_until.replace(until) {
            self.throttled.remove(&(old, id));
        }
        self.throttled.insert((until, id));
    }

    /// Ends a connection's pause, so that its requests are handled again.
    pub(crate) fn end_throttle(&mut self, id: ConnectionId) {
        if let Some(until) = self.find(id).and_then(|connection| connection.throttled_until.take())
        {
            self.throttled.remove(&(until, id));
            self.runnable.push(id);
        }
    }

    /// The connections that are paused.
    pub fn throttled(&self) -> Vec<ConnectionId> {
        self.throttled.iter().map(|(_, id)| *id).collect()
    }

    /// For how many more milliseconds a connection is paused.
    #[inline]
    pub fn throttle_ms(&self, id: ConnectionId) -> i32 {
        if self.throttled.is_empty() {
            return 0;
        }
        let until = self.by_id.get(&id).and_then(|slot| self.slots[*slot].throttled_until);
        until.map_or(0, |until| throttle_ms(until.since(self.now())))
    }

    pub(super) fn end_throttles(&mut self, now: Time) {
        while let Some((until, id)) = self.throttled.first().copied()
            && until <= now
        {
            self.end_throttle(id);
        }
    }
}
