//! The interface between a worker's loop and a client, which owns one connection.

use crate::net::connection::Connection;
use crate::pace::Window;
use crate::report::Interval;

/// The broker doesn't lead a client's partitions any more, so the leaders must be looked up again.
#[derive(Debug, thiserror::Error)]
#[error("another broker leads the partition")]
pub struct Moved;

/// What a worker lends a client for a call.
pub struct Turn<'a> {
    pub now: u64,
    /// Whether the run is ending. A client then only sends requests that others wait for.
    pub ending: bool,
    pub window: &'a mut Window,
    pub interval: &'a mut Interval,
}

/// One client. The worker keeps its connection and lends it to each call.
pub trait Client: Send {
    /// Sets the partitions that the client uses from now on. The broker that it is connected to
    /// leads them all.
    fn assign(&mut self, partitions: Vec<u32>);

    /// Adds requests to the output, as many as are due and fit.
    fn fill(&mut self, to: &mut Connection, turn: &mut Turn<'_>);

    /// Handles all responses that have been read.
    ///
    /// # Errors
    /// The client needs another connection: its partitions have [`Moved`], or the broker sent
    /// something else than the next response. [`crate::login::Denied`] ends the run.
    fn take(&mut self, from: &mut Connection, turn: &mut Turn<'_>) -> anyhow::Result<()>;

    /// Notes that the connection is lost. Returns how many responses will never come.
    fn cut_off(&mut self, window: &mut Window) -> usize;

    /// Whether the client has nothing more to do.
    fn is_done(&self) -> bool {
        false
    }

    /// Whether the end of the run should wait for more than the responses of the client's window.
    fn is_waiting(&self) -> bool {
        false
    }
}
