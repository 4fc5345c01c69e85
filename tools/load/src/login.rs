//! Makes connections that are logged in, and tells a broker's refusal from a broken connection.
//! Only the second is worth another try.

use anyhow::Context;
use hutong_client::connection::{ClientError, Endpoint, dial};
use hutong_client::login::Login;
use hutong_protocol::security::names::Protocol;

use crate::net::connection::Connection;
use crate::net::renewal::Renewal;
use crate::topic::ANSWER_TIMEOUT;

/// The broker's ACLs don't allow this operation on the topic of the run.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "this user may not {0} the topic (TOPIC_AUTHORIZATION_FAILED): log in as another one, or give \
     the right with `hutong acl`"
)]
pub struct Denied(&'static str);

impl Denied {
    pub const CREATE: Denied = Denied("create");
    pub const DESCRIBE: Denied = Denied("describe");
    pub const READ: Denied = Denied("read");
    pub const WRITE: Denied = Denied("write to");
}

/// Connects and logs in. This blocks, but the connection that it returns doesn't.
///
/// # Errors
/// A message that names the broker.
pub fn open(at: &Endpoint, login: &Login) -> anyhow::Result<Connection> {
    let connection = if login.protocol() == Protocol::Plaintext {
        // Nothing is sent, because the server may speak another protocol than Kafka's.
        Connection::new(dial(at, ANSWER_TIMEOUT)?, None, None)
    } else {
        let (stream, lifetime) = login.connect(at, ANSWER_TIMEOUT)?;
        let (socket, tls) = stream.into_parts();
        Connection::new(socket, tls, lifetime.map(|time| Renewal::new(login.clone(), time)))
    };
    connection.with_context(|| format!("can't use a connection to {at}"))
}

/// Whether the broker has refused the login.
pub fn is_refusal(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(ClientError::is_refusal)
}
