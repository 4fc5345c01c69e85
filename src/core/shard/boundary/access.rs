//! The security facts that a shard is given: the node's settings, and the result of a TLS
//! handshake.

use std::time::Duration;

use crate::metadata::Catalog;
pub use hutong_protocol::security::names::TlsPeer;
use hutong_protocol::security::names::{Mechanism, PeerSecurity, Protocol};
use hutong_protocol::security::scram::Credential;
use hutong_protocol::security::secret::Secret;

/// The node's security settings. The default is a node that is open to everybody.
#[derive(Clone, Debug, Default)]
pub struct AccessConfig {
    /// The login settings of each listener, in the order of `ShardConfig::endpoints`. A listener
    /// without an entry is plain text.
    pub listeners: Vec<ListenerAccess>,
    /// Principals that may do everything on this node, such as `User:admin`.
    pub super_users: Vec<String>,
    pub peers: PeerSecurity,
    /// The user to create while the cluster has none.
    pub first_user: Option<FirstUser>,
    /// Whether ACLs are turned on before that user is created, if nobody has used the cluster yet.
    pub begins_with_acls: bool,
    /// Random bytes from the system, different for each shard and start. Nonces are made from them.
    /// The shard's random seed can't serve for that, because it is sent in each peer handshake.
    pub secret: Secret,
    /// Whether the shard returns `Output::Audit`.
    pub audit: bool,
    /// How many connections one address may have to each shard.
    pub connections_per_address_max: Option<u32>,
    /// Whether the operator allows secrets to travel in plain text (`--insecure`).
    pub insecure: bool,
}

impl AccessConfig {
    /// Whether ACLs have yet to be turned on. No client is served until then. This only applies to
    /// an unused cluster: a founding node that starts late must not change a cluster in use.
    pub(crate) fn must_enable_acls(&self, catalog: &Catalog) -> bool {
        self.begins_with_acls
            && catalog.access().version == 0
            && catalog.stored_topics().next().is_none()
    }
}

/// How the clients of one listener log in.
#[derive(Clone, Debug, Default)]
pub struct ListenerAccess {
    pub protocol: Protocol,
    pub mechanisms: Vec<Mechanism>,
    /// A client must log in again within this time (`connections.max.reauth.ms`).
    pub session_max: Option<Duration>,
}

/// The user of `--bootstrap-user`. It becomes a super user.
#[derive(Clone, Debug)]
pub struct FirstUser {
    pub name: String,
    /// The user's SCRAM credentials, one for each hash function.
    pub credentials: Vec<Credential>,
}
