//! Makes blocking connections to other nodes, for threads that may block.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;

use super::client::ClientStream;

/// How a connection is made: as a node with its certificate, or as a client that logs in. The
/// default is plain text without a login.
#[derive(Clone)]
pub struct Dialer(Arc<Dial>);

type Dial = dyn Fn(&str, u16, Duration) -> Result<ClientStream> + Send + Sync;

impl Dialer {
    /// `dial` gets the host, the port and the time that it may take. Its errors name the address.
    pub fn new(
        dial: impl Fn(&str, u16, Duration) -> Result<ClientStream> + Send + Sync + 'static,
    ) -> Dialer {
        Dialer(Arc::new(dial))
    }

    /// Connects within `timeout`.
    ///
    /// # Errors
    /// A message that names the address.
    pub fn dial(&self, host: &str, port: u16, timeout: Duration) -> Result<ClientStream> {
        (self.0)(host, port, timeout)
    }
}

impl Default for Dialer {
    fn default() -> Dialer {
        Dialer::new(|host, port, timeout| ClientStream::connect(host, port, None, timeout))
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dialer")
    }
}
