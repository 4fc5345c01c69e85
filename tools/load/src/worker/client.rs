//! The interface between a worker's loop and a client, which owns one connection.

use std::io;

use crate::net::connection::Connection;
use crate::report::Interval;

/// With this many unsent bytes, a client adds no more requests until some have been sent.
pub const UNSENT_BYTES_MAX: usize = 256 << 10;

/// Whether the broker still leads the client's partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leads {
    AsBefore,
    /// Another broker leads them now, so the leaders must be looked up again.
    Elsewhere,
}

/// One client. The worker keeps its connection and lends it to each call.
pub trait Client: Send {
    /// Sets the partitions that the client uses from now on. The broker that it is connected to
    /// leads them all.
    fn assign(&mut self, partitions: Vec<u32>);

    /// Adds requests to the output, as many as are due and fit. While the run is `ending`, it only
    /// adds those that others wait for.
    fn fill(&mut self, to: &mut Connection, now: u64, ending: bool, interval: &mut Interval);

    /// Handles all responses that have been read.
    ///
    /// # Errors
    /// The broker sent something else than the next response, so the connection can't be used any
    /// more. An error with a [`crate::login::Denied`] inside ends the run.
    fn take(
        &mut self,
        from: &mut Connection,
        now: u64,
        interval: &mut Interval,
    ) -> io::Result<Leads>;

    /// Notes that the connection is lost. Returns how many responses will never come.
    fn cut_off(&mut self) -> usize;

    /// In an open loop, notes that a request is due at this moment. Returns how many requests are
    /// waiting now.
    fn due(&mut self, moment: u64) -> usize {
        let _ = moment;
        0
    }

    /// Whether the client sends at a rate, so that [`Client::due`] must be called.
    fn is_paced(&self) -> bool {
        false
    }

    /// Whether the client has nothing more to do.
    fn is_done(&self) -> bool {
        false
    }

    /// Whether the end of the run should wait for something that this client is still to receive.
    fn is_waiting(&self) -> bool;

    /// How many responses are missing.
    fn awaited(&self) -> usize {
        0
    }

    /// How many requests were due but haven't been sent.
    fn unsent(&self) -> usize {
        0
    }
}
