//! The stages of a shard's life. The driver sees them by `Output::Ready` and `Output::Stopped`.

/// Whether a shard starts, serves clients, or stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Starting,
    Serving,
    Stopping,
    Stopped,
}
